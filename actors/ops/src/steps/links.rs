//! Allocates ports, minors and secrets for new DRBD disks, and checks the free space for new disks.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{
    DiskKind, PORT_FIRST, PORT_LAST, PORT_SPARE_LAST, SharedSecret, StoragePool, drbd_metadata_size,
};
use gantry_model::config::{Disk, Instance, Node};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::NodeName;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;

use super::guest;
use crate::require_answer;

/// The free ports in Ganeti's range. The starting point is derived from the facts, so that
/// concurrent jobs rarely select the same port.
pub(crate) fn find_free_ports<'a>(
    state: &'a ClusterState,
    facts: &Facts,
) -> impl Iterator<Item = u16> + use<'a> {
    let n_ports = PORT_LAST - PORT_FIRST + 1;
    let bytes = guest::derive_uuid(facts, "network port", 0).into_bytes();
    let begin = u16::from_be_bytes([bytes[0], bytes[1]]) % n_ports;
    let ports = (0..n_ports).map(move |step| PORT_FIRST + (begin + step) % n_ports);
    ports.filter(|port| !state.network_ports.contains_key(port))
}

/// Assigns a port and a new secret to each link without a port, and updates the addresses of all
/// links. If a port was cleared for reassignment, the DRBD minor stays the same.
pub(crate) fn assign_links(
    state: &ClusterState,
    facts: &Facts,
    instance: &mut Instance,
) -> Result<(), Fault> {
    let console_port = instance.network_port;
    let spare =
        (PORT_LAST + 1..=PORT_SPARE_LAST).filter(|port| !state.network_ports.contains_key(port));
    // Finding them reads all instances, and most have no link to assign.
    let blocked = LazyCell::new(|| state.ports_of_ganeti_minors());
    let mut free = find_free_ports(state, facts)
        .chain(spare)
        .filter(|port| Some(*port) != console_port && !blocked.contains(port));
    for disk in &mut instance.disks {
        let Some(link) = disk.location.link_mut().filter(|link| link.port == 0) else { continue };
        link.port = free.next().ok_or_else(|| {
            let text = format!("all ports from {PORT_FIRST} to {PORT_SPARE_LAST} are taken");
            Fault::new(FaultCode::InsufficientResources, text)
        })?;
        if link.salt.0.is_empty() || link.is_ganeti_style() {
            link.minor = link.port - PORT_FIRST;
        }
        if state.adoption.is_some() && !link.is_ganeti_style() {
            // `refresh_links` enters the secondary node.
            link.ganeti_minors = Some([(instance.primary, link.minor); 2]);
        }
        link.salt =
            SharedSecret(guest::derive_uuid(facts, "secret", disk.index).simple().to_string());
    }
    state.refresh_links(instance);
    Ok(())
}

/// The step that reserves the ports of `disks` that `old` does not use yet. The nodes use the ports
/// long before the disks are in the configuration.
pub(crate) fn reserve_ports_step<'a>(
    instance: &Instance,
    disks: impl Iterator<Item = &'a Disk>,
    old: Option<&Instance>,
) -> Option<Step> {
    let is_new = |port: &u16| old.is_none_or(|old| old.ports().all(|used| used != *port));
    let ports: Vec<u16> = disks.flat_map(|disk| disk.location.ports()).filter(is_new).collect();
    if ports.is_empty() {
        return None;
    }
    let reserve = ConfigDelta::PortsReserve { instance: instance.uuid, ports: ports.clone() };
    let release = ConfigDelta::PortsRelease { instance: instance.uuid, ports };
    Some(
        Step::new("reserve ports", StepAction::change(reserve))
            .undone_by(StepAction::change(release)),
    )
}

/// The error for disks that do not fit into a node's storage pool.
pub(crate) fn no_space_error(pool: &StoragePool, node: &NodeName, needed: MiB, free: MiB) -> Fault {
    let mut text =
        format!("not enough space in {pool} on node {node}: needed {needed}, free {free}");
    if let Some(explain) = pool.template().features().explain_full_pool {
        text = format!("{text} {}", explain(pool.name()));
    }
    Fault::new(FaultCode::InsufficientResources, text)
}

/// The space that disks need in each storage pool of one node.
pub(crate) struct RequiredSpace(BTreeMap<StoragePool, MiB>);

impl RequiredSpace {
    pub(crate) fn for_disks<'a>(disks: impl IntoIterator<Item = &'a Disk>) -> Self {
        let mut space = BTreeMap::new();
        for disk in disks.into_iter().filter(|disk| disk.template().rules().kind != DiskKind::Fake)
        {
            let volumes = disk.location.logical_volumes();
            let metadata = volumes.get(1).map(|(group, _)| {
                (StoragePool::named(disk.template(), group), drbd_metadata_size(disk.size))
            });
            let data = (disk.location.storage_pool(), disk.size);
            for (pool, size) in [data].into_iter().chain(metadata) {
                space.entry(pool).or_insert(MiB(0)).0 += size.0;
            }
        }
        Self(space)
    }

    /// The space that an instance takes on each of its nodes, with the volumes of its snapshots.
    pub(crate) fn for_instance(instance: &Instance) -> Self {
        let mut space = Self::for_disks(&instance.disks);
        for snapshot in &instance.snapshots {
            let disks = instance.disks.iter();
            space.add_snapshot(disks.filter(|disk| snapshot.disks.contains(&disk.uuid)));
        }
        space
    }

    /// The space that one more snapshot takes at once.
    pub(crate) fn for_snapshot(instance: &Instance) -> Self {
        let mut space = Self(BTreeMap::new());
        space.add_snapshot(instance.disks.iter());
        space
    }

    fn add_snapshot<'a>(&mut self, disks: impl Iterator<Item = &'a Disk>) {
        for disk in disks.filter(|disk| disk.template().features().snapshots_are_volumes) {
            self.0.entry(disk.location.storage_pool()).or_insert(MiB(0)).0 += disk.size.0;
        }
    }

    pub(crate) fn total(&self) -> MiB {
        MiB(self.0.values().map(|size| size.0).sum())
    }

    pub(crate) fn queries(&self, node: NodeUuid) -> impl Iterator<Item = (NodeUuid, FactQuery)> {
        let pools = self.0.keys();
        pools.map(move |pool| (node, TypedQuery::free_space(pool).into()))
    }

    pub(crate) fn check(&self, facts: &Facts, node: &Node) -> Result<(), Fault> {
        for (pool, needed) in &self.0 {
            let free = require_answer(facts, node, &TypedQuery::free_space(pool))?;
            if free < needed {
                return Err(no_space_error(pool, &node.name, *needed, *free));
            }
        }
        Ok(())
    }
}
