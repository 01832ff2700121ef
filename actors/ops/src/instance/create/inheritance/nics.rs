//! The NICs that a new instance inherits.

use gantry_engine::state::ClusterState;
use gantry_model::config::MacAddress;
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::{Address, Cluster, Network, OrDefault, OrNone};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::{InstanceCreate, IpChoice, NicRequest};

use super::{Inherited, Original, Relation, untrusted};
use crate::instance::checks::addresses::AddressRules;
use crate::steps::guest;

/// Adds the original's NICs. The keys that `requested` gives for a NIC take precedence.
pub(super) fn inherit(
    requested: &InstanceCreate,
    original: &Original,
    state: &ClusterState,
    new: &mut Inherited,
) -> Result<(), Fault> {
    let cluster = guest::cluster(state)?;
    let described = if requested.no_nics { &[][..] } else { &original.description.nics };
    let is_same_name = new.old_name == requested.instance_name;
    new.op.nics.clear();
    for (index, nic) in described.iter().enumerate() {
        let own = requested.nics.get(index).cloned().unwrap_or_default();
        let mut inherited = nic.request.clone();
        // Only a trusted description may keep a new address from the pool unprotected.
        inherited
            .antispoof
            .take_if(|antispoof| *antispoof == AntiSpoof::Off && !original.is_trusted);
        if original.relation != Relation::Clone {
            inherited = adapt_to_cluster(inherited, requested, cluster);
        }
        new.op.nics.push(merge_nic(inherited, own, is_same_name));
        new.machine.nics.push(nic.device);
    }
    new.op.nics.extend(requested.nics.iter().skip(described.len()).cloned());
    new.machine.nics.resize(new.op.nics.len(), None);
    if original.is_trusted {
        return Ok(());
    }
    untrusted::check_routes(requested, &new.op.nics, cluster)?;
    untrusted::remove_communication_nics(requested, new);
    Ok(())
}

fn adapt_to_cluster(mut nic: NicRequest, op: &InstanceCreate, cluster: &Cluster) -> NicRequest {
    if nic.network.is_some() {
        // Nothing depends on this NIC's address, and the target cluster uses the same range.
        if nic.is_for_communication() {
            let local = cluster.settings.communication_network.clone();
            nic.network = local.map(|name| OrNone(Some(name))).or(nic.network);
            nic.ip = Some(IpChoice::Pool);
        }
        return NicRequest { mode: None, link: None, vlan: None, ..nic };
    }
    let defaults = &cluster.nicparams;
    nic.mode.take_if(|mode| op.identify_defaults && *mode == OrDefault::Own(defaults.mode));
    nic.link.take_if(|link| link.is_empty() || (op.identify_defaults && *link == defaults.link));
    // An empty VLAN must be kept if the cluster's default is not empty.
    nic.vlan.get_or_insert_default();
    nic.vlan.take_if(|vlan| (op.identify_defaults || vlan.is_empty()) && *vlan == defaults.vlan);
    nic
}

/// Applies the keys of a `--net` option to a NIC of the original.
fn merge_nic(
    mut inherited: NicRequest,
    mut requested: NicRequest,
    is_same_name: bool,
) -> NicRequest {
    let is_other_network = requested.network != inherited.network;
    let leaves_network = inherited.network.is_some() && is_other_network;
    if requested.requested_network().is_some() && is_other_network {
        let old_address = inherited.ip.or(inherited.ip6).filter(|ip| *ip != IpChoice::None);
        inherited = NicRequest { ip: old_address.map(|_| IpChoice::Pool), ..disconnect(inherited) };
    } else if leaves_network && (requested.link.is_some() || requested.network.is_some()) {
        inherited = disconnect(inherited);
    }
    inherited.ip6.take_if(|_| requested.ip == Some(IpChoice::None));
    let addresses = [requested.ip.or(inherited.ip), requested.ip6.or(inherited.ip6)];
    let has_address = addresses.into_iter().flatten().any(|choice| choice != IpChoice::None);
    if inherited.antispoof == Some(AntiSpoof::Ip) && !has_address {
        inherited.antispoof = Some(AntiSpoof::Mac);
    }
    // As in Ganeti, `auto` keeps the inherited MAC address if the instance keeps its name.
    requested.mac.take_if(|mac| mac == "auto" && is_same_name);
    requested.with_defaults(inherited)
}

/// Removes what belongs to the NIC's network or link.
fn disconnect(nic: NicRequest) -> NicRequest {
    NicRequest { ip: None, ip6: None, network: None, mode: None, link: None, vlan: None, ..nic }
}

/// Whether the new instance could have the address, in whichever node group it is placed.
fn is_available(op: &InstanceCreate, state: &ClusterState, network: &Network, ip: Address) -> bool {
    let conflicts_check = op.conflicts_check;
    state.groups.keys().filter_map(|group| state.defaults_in(*group)).all(|defaults| {
        let rules = AddressRules { state, defaults, instance: None, conflicts_check };
        rules.check_in_network(network, ip, &[]).is_ok()
    })
}

/// Replaces the MAC and IP addresses of the original that are already in use.
///
/// A copy stays in the networks of its original, so it needs other addresses. An opcode that
/// specifies any NIC is taken to ask for a copy. A restore also gets other IP addresses, because
/// its networks may have changed since the backup.
pub(super) fn replace_used_addresses(
    op: &InstanceCreate,
    relation: Relation,
    state: &ClusterState,
    new: &mut Inherited,
) -> Result<(), Fault> {
    for (index, nic) in new.op.nics.iter_mut().enumerate() {
        let requested = op.nics.get(index).cloned().unwrap_or_default();
        if let Some(mac) = nic.mac.take_if(|mac| {
            requested.mac.is_none()
                && mac.parse().is_ok_and(|mac: MacAddress| state.macs.contains_key(&mac))
        }) {
            if op.nics.is_empty() {
                let text = format!(
                    "MAC address {mac} already in use in cluster; to import a copy, add --net \
                     0:mac=generate"
                );
                return Err(Fault::new(FaultCode::ResourceNotUnique, text));
            }
            new.warnings.push(format!(
                " - INFO: Interface {index} gets a new MAC address, because {mac} is in use"
            ));
        }
        if op.nics.is_empty() && relation != Relation::Restore {
            continue;
        }
        let network =
            state.networks.values().find(|network| Some(&network.name) == nic.requested_network());
        for (choice, requested) in [(&mut nic.ip, requested.ip), (&mut nic.ip6, requested.ip6)] {
            if let Some(IpChoice::Address(ip)) = *choice
                && requested.is_none()
                && network.is_some_and(|network| !is_available(op, state, network, Address(ip)))
            {
                *choice = Some(IpChoice::Pool);
                new.warnings.push(format!(
                    " - WARNING: Interface {index} gets another address of its network, because \
                     {ip} is not available"
                ));
            }
        }
    }
    Ok(())
}
