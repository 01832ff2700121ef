//! Describes a clone as a creation: what it takes over from its source, and what is new.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{ACCESS, Backing, DiskKind};
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::config::{Disk, DiskTemplate, Instance, Nic, OrDefault, OrNone};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::{DiskRequest, InstanceClone, InstanceCreate, IpChoice, NicRequest};
use gantry_model::params::RawHvParams;

use crate::instance::create::inheritance::nics::merge_nic;
use crate::instance::create::{disks, mirrored};
use crate::steps::{firmware, guest};
use crate::wrong_input;

pub(super) fn holds_data(template: DiskTemplate) -> bool {
    template.rules().kind != DiskKind::Fake
}

/// Returns the part of the creation that does not depend on the source.
pub(super) fn base(op: &InstanceClone, template: DiskTemplate) -> InstanceCreate {
    InstanceCreate {
        pnode: op.pnode.clone(),
        snode: op.snode.clone(),
        iallocator: op.iallocator.clone(),
        no_install: true,
        start: op.start,
        ignore_ipolicy: op.ignore_ipolicy,
        wait_for_sync: op.wait_for_sync,
        ..InstanceCreate::new(op.new_name.clone(), template)
    }
}

/// Builds the creation of a clone of `source`, with empty disks.
pub(super) fn build(
    op: &InstanceClone,
    state: &ClusterState,
    source: &Instance,
) -> Result<InstanceCreate, Fault> {
    let template = op.disk_template.unwrap_or(source.disk_template);
    if holds_data(template) != holds_data(source.disk_template) {
        return Err(wrong_input(format!(
            "disk_template: an instance of template {} cannot be cloned to template {template}",
            source.disk_template
        )));
    }
    let nics = if has_nics(op) { nic_requests(op, state, source)? } else { Vec::new() };
    let mut request = InstanceCreate {
        disks: source.disks.iter().map(|disk| disk_request(op, template, disk)).collect(),
        nics,
        instance_communication: has_nics(op) && source.nics.iter().any(Nic::is_for_communication),
        hypervisor: Some(source.hypervisor()),
        hvparams: RawHvParams::from(&source.hvparams),
        beparams: source.beparams.clone(),
        os_type: Some(source.os.clone()).filter(|os| !os.is_empty()),
        osparams: source.osparams.clone(),
        osparams_private: source.osparams_private.clone(),
        tags: source.tags.clone(),
        settings: Some(inherited_settings(source)).filter(|settings| !settings.is_empty()),
        ..base(op, template)
    };
    if op.pnode.is_none() && op.iallocator.is_none() {
        let name_of = |node: NodeUuid| state.nodes.get(&node).map(|node| node.name.clone());
        let secondary = source.secondary.filter(|_| template.is_mirrored());
        request.snode = secondary.and_then(name_of);
        request.pnode = name_of(source.primary);
    }
    firmware::add_missing_disks(&mut request, guest::cluster(state)?);
    disks::check_arguments(&request)?;
    mirrored::check_arguments(&request)?;
    Ok(request)
}

/// A clone is often temporary, so it is not protected and has no scheduled snapshots.
fn inherited_settings(source: &Instance) -> BTreeMap<String, String> {
    let mut settings = source.settings.clone();
    settings.protected = false;
    settings.snapshots = Default::default();
    settings.rows().into_iter().map(|(name, text)| (name.to_owned(), text)).collect()
}

/// With the same template, the new disk is in the pool of its source, so it can share its blocks.
fn disk_request(op: &InstanceClone, template: DiskTemplate, disk: &Disk) -> DiskRequest {
    let mut request = DiskRequest {
        size: disk.size,
        mode: disk.mode,
        name: disk.name.clone(),
        ext_params: op.ext_params.clone(),
        ..DiskRequest::default()
    };
    let features = template.features();
    let is_same_template = template == disk.template();
    if is_same_template {
        let is_in_group = features.backing == Backing::VolumeGroup;
        request.vg = is_in_group.then(|| disk.location.pool().to_owned());
        request.spindles = disk.location.spindles();
        if op.ext_params.is_empty() {
            request.ext_params = disk.location.provider_options();
        }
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

/// Returns the source's NICs with the changes of `op`, and those that `op` adds. The creation adds
/// the communication NIC itself.
fn nic_requests(
    op: &InstanceClone,
    state: &ClusterState,
    source: &Instance,
) -> Result<Vec<NicRequest>, Fault> {
    let default_mode = guest::cluster(state)?.nicparams.mode;
    let mut nics = Vec::new();
    for (index, nic) in source.nics.iter().enumerate() {
        let requested = requested_nic(op, index);
        if nic.is_for_communication() {
            if requested != NicRequest::default() {
                return Err(wrong_input(format!(
                    "interface {index} is for the metadata service and cannot be changed; --net \
                     {} adds another one",
                    source.nics.len()
                )));
            }
            continue;
        }
        let mut inherited = nic_request(state, nic);
        // As in an import, a NIC that joins a network trades its address for one from the pool.
        if requested.requested_network().is_some() && nic.network.is_none() {
            inherited.ip = nic.addresses().next().map(|_| IpChoice::Pool);
        }
        let merged = merge_nic(inherited, requested, false);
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
        nics.push(merged);
    }
    nics.extend(op.nics.iter().flatten().skip(source.nics.len()).cloned());
    Ok(nics)
}

/// The same connection and firewall with a new MAC address. Only a network has a pool for new IP
/// addresses.
fn nic_request(state: &ClusterState, nic: &Nic) -> NicRequest {
    let antispoof = nic.firewall.antispoof;
    let firewall = Some(RuleSetList(nic.firewall.rule_sets.clone()));
    let request = NicRequest { name: nic.name.clone(), firewall, ..NicRequest::default() };
    let Some(network) = nic.network.and_then(|network| state.networks.get(&network)) else {
        return NicRequest {
            mode: nic.nicparams.mode.map(OrDefault::Own),
            link: nic.nicparams.link.clone(),
            vlan: nic.nicparams.vlan.clone(),
            antispoof,
            ..request
        };
    };
    // `ip=pool` gives an IPv6 address only in a network without IPv4.
    let needs_ip = nic.ip.is_some_and(|ip| ip.is_ipv4() || network.subnet.is_none());
    let needs_ip6 = nic.ip6.is_some() || (nic.ip.is_some() && !needs_ip);
    NicRequest {
        network: Some(OrNone(Some(network.name.clone()))),
        ip: needs_ip.then_some(IpChoice::Pool),
        ip6: Some(if needs_ip6 { IpChoice::Pool } else { IpChoice::None }),
        // An address from a pool would turn on a check that the source does not have.
        antispoof: antispoof.or((needs_ip || needs_ip6).then_some(AntiSpoof::Off)),
        ..request
    }
}

/// Returns lines for the job log about what the clone does not get. `source` has only the disks of
/// `original` that are cloned.
pub(super) fn notes(op: &InstanceClone, original: &Instance, source: &Instance) -> Vec<String> {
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
