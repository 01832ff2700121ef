//! Checks that the pools can give instances what they ask for.

use gantry_engine::state::ClusterState;
use gantry_model::config::pci::{PciDemand, PciPoolKind, count_pci_demand};
use gantry_model::config::{AdminState, Cluster, Instance, InstanceSettings, NicParams, Node};
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::ids::InstanceUuid;
use gantry_model::names::{PciPoolName, join_names};
use gantry_model::opcodes::{InstanceCreate, NicRequest};

use crate::steps::guest;
use crate::wrong_input;

/// Checks the pool that a NIC, a network or the cluster's default names, if it names one.
pub(crate) fn check_link(state: &ClusterState, params: &NicParams) -> Result<(), Fault> {
    params.pci_pool().map_or(Ok(()), |pool| check_kind(state, &pool, PciPoolKind::Sriov))
}

fn check_kind(state: &ClusterState, name: &PciPoolName, wanted: PciPoolKind) -> Result<(), Fault> {
    match state.find_pci_pool(name)?.kind {
        kind if kind == wanted => Ok(()),
        PciPoolKind::Devices => Err(wrong_input(format!(
            "link: pool {name} has no virtual functions of a network card; the setting \
             pci_devices takes its devices"
        ))),
        PciPoolKind::Sriov => Err(wrong_input(format!(
            "pci_devices: pool {name} has the virtual functions of a network card; an interface \
             with mode=sriov,link={name} and a vlan takes one"
        ))),
    }
}

/// Checks the pools of a new or changed instance, and that its node has the devices.
pub(crate) fn check_instance(state: &ClusterState, instance: &Instance) -> Result<(), Fault> {
    let defaults = guest::defaults(state, instance.primary)?;
    for pool in &instance.settings.pci_devices {
        check_kind(state, pool, PciPoolKind::Devices)?;
    }
    for nic in &instance.nics {
        check_link(state, &defaults.nic_parameters(nic))?;
    }
    let node = guest::primary_even_if_offline(state, instance)?;
    let demand = defaults.pci_demand(instance);
    if instance.admin_state == AdminState::Up {
        check_free(state, node, Some(instance.uuid), &demand)
    } else {
        check_present(state, node, &demand)
    }
}

/// Checks that `node` has these devices, even if running guests have them now.
pub(crate) fn check_present(
    state: &ClusterState,
    node: &Node,
    demand: &PciDemand,
) -> Result<(), Fault> {
    for (pool, &n_needed) in demand {
        let n_present = state.find_pci_pool(pool)?.devices_on(node.uuid).len();
        if n_present < n_needed {
            let text = format!(
                "node {} has {n_present} PCI device(s) in pool {pool}, and the instance needs \
                 {n_needed}; `gantry pci show {pool}` lists the nodes",
                node.name
            );
            return Err(shortage(text));
        }
    }
    Ok(())
}

/// Checks that no other instance than `instance` needs these devices of `node`.
pub(crate) fn check_free(
    state: &ClusterState,
    node: &Node,
    instance: Option<InstanceUuid>,
    demand: &PciDemand,
) -> Result<(), Fault> {
    check_present(state, node, demand)?;
    for (pool, &n_needed) in demand {
        let n_present = state.find_pci_pool(pool)?.devices_on(node.uuid).len();
        let n_used = state.count_used_pci_devices(pool, node.uuid, instance);
        if n_used + n_needed > n_present {
            let users =
                state.pci_users(pool, node.uuid).filter(|(user, _)| Some(user.uuid) != instance);
            let text = format!(
                "node {} has too few free PCI devices in pool {pool}: needed {n_needed}, free {}; \
                 these instances have the others: {}",
                node.name,
                n_present.saturating_sub(n_used),
                join_names(users.map(|(user, _)| &user.name))
            );
            return Err(shortage(text));
        }
    }
    Ok(())
}

/// The error for a new instance whose devices no node can provide.
pub(crate) fn shortage_on_all_nodes(demand: &PciDemand) -> Fault {
    let needs = demand.iter().map(|(pool, n_needed)| format!("{n_needed} of pool {pool}"));
    shortage(format!(
        "no node has enough free PCI devices: {}; `gantry pci show` lists them",
        join_names(needs)
    ))
}

fn shortage(text: String) -> Fault {
    Fault::new(FaultCode::InsufficientResources, text).with_detail(FaultDetail::NoPciDevice)
}

/// What a new instance will need, before it has a node. A network counts with its connection to
/// the first group; the node that is chosen is checked with its own.
pub(crate) fn demand_of_request(
    state: &ClusterState,
    cluster: &Cluster,
    op: &InstanceCreate,
    settings: &InstanceSettings,
) -> PciDemand {
    let pool_of = |nic: &NicRequest| {
        let network = nic.requested_network().and_then(|name| state.find_network(name).ok());
        let connection = network.and_then(|network| {
            state.groups_connected_to(network.uuid).next()?.networks.get(&network.uuid)
        });
        nic.nicparams().apply_to(connection.unwrap_or(&cluster.nicparams)).pci_pool()
    };
    count_pci_demand(settings.pci_devices.iter().cloned().chain(op.nics.iter().filter_map(pool_of)))
}
