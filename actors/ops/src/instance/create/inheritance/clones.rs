//! Where a clone differs from other copies: it runs beside its source, in the same cluster.

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{ACCESS, Backing, DiskKind};
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::{Disk, DiskTemplate, Instance, OrDefault};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::{DiskRequest, InstanceClone, InstanceCreate, IpChoice, NicRequest};

use super::{Inherited, Original, Relation, inherit};
use crate::instance::create::{disks, mirrored};
use crate::steps::description::describe;
use crate::steps::guest;
use crate::wrong_input;

pub(crate) fn holds_data(template: DiskTemplate) -> bool {
    template.rules().kind != DiskKind::Fake
}

/// Builds the creation of a clone of `source`, which has only the disks that are cloned.
pub(crate) fn for_clone(
    op: &InstanceClone,
    source: &Instance,
    state: &ClusterState,
) -> Result<Inherited, Fault> {
    let template = op.disk_template.unwrap_or(source.disk_template);
    if holds_data(template) != holds_data(source.disk_template) {
        return Err(wrong_input(format!(
            "disk_template: an instance of template {} cannot be cloned to template {template}",
            source.disk_template
        )));
    }
    let mut description = describe(state, source)?;
    // A clone is often temporary, so it is not protected and has no scheduled snapshots.
    let mut settings = std::mem::take(&mut description.settings);
    settings.protected = false;
    settings.snapshots = Default::default();
    // What stays in the description is left out with a note.
    description.settings.pci_devices = std::mem::take(&mut settings.pci_devices);
    description.settings.affinity = std::mem::take(&mut settings.affinity);
    let mut requested = InstanceCreate {
        pnode: op.pnode.clone(),
        snode: op.snode.clone(),
        iallocator: op.iallocator.clone(),
        nics: op.nics.clone().unwrap_or_default(),
        no_nics: !has_nics(op),
        settings: Some(settings.rows().into_iter().collect()),
        start: op.start,
        ignore_ipolicy: op.ignore_ipolicy,
        wait_for_sync: op.wait_for_sync,
        ..InstanceCreate::new(op.new_name.clone(), template)
    };
    if op.pnode.is_none() && op.iallocator.is_none() {
        let name_of = |node: NodeUuid| state.nodes.get(&node).map(|node| node.name.clone());
        let secondary = source.secondary.filter(|_| template.is_mirrored());
        requested.snode = secondary.and_then(name_of);
        requested.pnode = name_of(source.primary);
    }
    for (disk, described) in source.disks.iter().zip(&description.disks) {
        requested.disks.push(in_same_storage(described.request.clone(), op, template, disk));
    }
    for (index, nic) in description.nics.iter_mut().enumerate() {
        renew_addresses(&mut nic.request, &requested_nic(op, index), state);
    }
    disks::check_arguments(&requested)?;
    let mut new = inherit(&requested, &Original::trusted(Relation::Clone, description), state)?;
    check_nics(op, source, state, &new.op)?;
    // The creation adds the communication NIC itself, after all others.
    for index in (0..source.nics.len()).rev() {
        if has_nics(op) && source.nics[index].is_for_communication() {
            new.machine.nics.push(new.machine.nics[index]);
            new.remove_nic(index);
            new.op.instance_communication = true;
        }
    }
    // Firmware disks may have been added.
    disks::check_arguments(&new.op)?;
    mirrored::check_arguments(&new.op)?;
    new.warnings.extend(notes(op, guest::find(state, &op.instance_name)?, source));
    Ok(new)
}

/// With the same template, the new disk is in the pool of its source, so it can share its blocks.
fn in_same_storage(
    mut request: DiskRequest,
    op: &InstanceClone,
    template: DiskTemplate,
    disk: &Disk,
) -> DiskRequest {
    let features = template.features();
    let is_same_template = template == disk.template();
    if is_same_template {
        let is_in_group = features.backing == Backing::VolumeGroup;
        request.vg = is_in_group.then(|| disk.location.pool().to_owned());
        request.spindles = disk.location.spindles();
    }
    if !is_same_template || !op.ext_params.is_empty() {
        request.ext_params.clone_from(&op.ext_params);
    }
    // Firmware disks need a device on the node, whatever the default access is.
    if features.userspace_access && disk.is_firmware() {
        request.ext_params.insert(ACCESS.to_owned(), "kernelspace".to_owned());
    } else if features.userspace_access && is_same_template {
        let access = if disk.location.is_userspace() { "userspace" } else { "kernelspace" };
        request.ext_params.entry(ACCESS.to_owned()).or_insert_with(|| access.to_owned());
    }
    request
}

fn has_nics(op: &InstanceClone) -> bool {
    op.nics.as_ref().is_none_or(|nics| !nics.is_empty())
}

/// Returns what `op` changes in the source's NIC with this index.
fn requested_nic(op: &InstanceClone, index: usize) -> NicRequest {
    op.nics.iter().flatten().nth(index).cloned().unwrap_or_default()
}

/// Keeps the connection and the firewall, but no address. Only a network has a pool for new ones.
fn renew_addresses(nic: &mut NicRequest, requested: &NicRequest, state: &ClusterState) {
    nic.mac = None;
    let ip = nic.ip.take();
    let ip6 = nic.ip6.take();
    let Some(network) = nic.requested_network().and_then(|name| state.find_network(name).ok())
    else {
        // As in an import, a NIC that joins a network trades its address for one from the pool.
        nic.ip = requested.requested_network().and(ip.or(ip6)).map(|_| IpChoice::Pool);
        return;
    };
    // `ip=pool` gives an IPv6 address only in a network without IPv4.
    let is_ipv4 = matches!(ip, Some(IpChoice::Address(ip)) if ip.is_ipv4());
    let needs_ip = is_ipv4 || (ip.is_some() && network.subnet.is_none());
    let needs_ip6 = ip6.is_some() || (ip.is_some() && !needs_ip);
    nic.ip = needs_ip.then_some(IpChoice::Pool);
    nic.ip6 = Some(if needs_ip6 { IpChoice::Pool } else { IpChoice::None });
    // An address from a pool would turn on a check that the source does not have.
    nic.antispoof = nic.antispoof.or((needs_ip || needs_ip6).then_some(AntiSpoof::Off));
}

fn check_nics(
    op: &InstanceClone,
    source: &Instance,
    state: &ClusterState,
    new: &InstanceCreate,
) -> Result<(), Fault> {
    let default_mode = guest::cluster(state)?.nicparams.mode;
    for (index, (nic, merged)) in source.nics.iter().zip(&new.nics).enumerate() {
        if nic.is_for_communication() {
            if requested_nic(op, index) != NicRequest::default() {
                return Err(wrong_input(format!(
                    "interface {index} is for the metadata service and cannot be changed; --net \
                     {} adds another one",
                    source.nics.len()
                )));
            }
            continue;
        }
        let mode = merged.mode.and_then(OrDefault::into_own).unwrap_or(default_mode);
        let needs_address = mode.features().needs_address && merged.requested_network().is_none();
        let has_address =
            [merged.ip, merged.ip6].into_iter().flatten().any(|ip| ip != IpChoice::None);
        if needs_address && !has_address {
            return Err(wrong_input(format!(
                "interface {index} is routed, so the clone needs an address of its own; add --net \
                 {index}:ip=ADDRESS"
            )));
        }
    }
    Ok(())
}

/// Returns lines for the job log about what the clone does not get. `source` has only the disks of
/// `original` that are cloned.
fn notes(op: &InstanceClone, original: &Instance, source: &Instance) -> Vec<String> {
    let mut lines = Vec::new();
    for disk in &original.disks {
        if source.disks.iter().all(|cloned| cloned.uuid != disk.uuid) {
            lines.push(format!(" - INFO: Disk {} of {} is not cloned", disk.index, original.name));
        }
    }
    for (index, nic) in original.nics.iter().enumerate() {
        let requested = requested_nic(op, index);
        let is_decided = !has_nics(op)
            || requested.ip.or(requested.ip6).is_some()
            || requested.requested_network().is_some();
        if !is_decided && nic.addresses().next().is_some() && nic.network.is_none() {
            lines.push(format!(
                " - WARNING: Interface {index} gets no IP address, because it is in no network"
            ));
        }
    }
    lines
}
