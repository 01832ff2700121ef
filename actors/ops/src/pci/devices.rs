//! Finds the devices that an opcode names among the functions of their nodes.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::pci::{HostFunction, NodeDevice, PciDevice, PciPool, PciPoolKind};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::PciPoolName;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use crate::{node, one_stage, require_answer, wrong_input, wrong_state};

pub(super) fn lock_pools() -> LockStage {
    one_stage([(LockName::pci_pools(), LockMode::Exclusive)])
}

/// The step that stores a pool, or removes it.
pub(super) fn store_step(verb: &str, name: &PciPoolName, pool: Option<&PciPool>) -> Step {
    let delta = ConfigDelta::PciPool { name: name.clone(), pool: pool.cloned() };
    Step::new(format!("{verb} pool {name}"), StepAction::change(delta))
}

/// Asks those `nodes` for their functions that are not offline.
pub(super) fn query_functions(
    state: &ClusterState,
    nodes: impl IntoIterator<Item = NodeUuid>,
) -> Vec<(NodeUuid, FactQuery)> {
    let mut nodes = BTreeSet::from_iter(nodes);
    nodes.retain(|node| state.nodes.get(node).is_some_and(|node| !node.offline));
    nodes.into_iter().map(|node| (node, FactQuery::PciFunctions)).collect()
}

/// Fails if a guest has a device that `old` has and `new` lacks. The pool would count its other
/// devices wrongly, and another pool could count on this one.
pub(super) fn check_removed_are_free(
    state: &ClusterState,
    facts: &Facts,
    old: &PciPool,
    new: Option<&PciPool>,
) -> Result<(), Fault> {
    for (uuid, devices) in &old.nodes {
        let Some(node) = state.nodes.get(uuid).filter(|node| !node.offline) else { continue };
        let left = new.map_or(&[][..], |new| new.devices_on(*uuid));
        for device in devices.iter().filter(|old| !left.iter().any(|new| new.overlaps(old))) {
            let all = require_answer(facts, node, &TypedQuery::pci_functions())?;
            let mut functions = all.iter().filter(|one| device.has_function(one.address));
            if let Some(guest) = functions.find_map(|function| function.guest.as_ref()) {
                return Err(wrong_state(format!(
                    "instance {guest} has {device} of node {}; stop it first",
                    node.name
                )));
            }
        }
    }
    Ok(())
}

/// The devices that an opcode adds to a pool.
#[derive(Clone, Copy)]
pub(super) struct Additions<'a> {
    pub(super) devices: &'a [NodeDevice],
    pub(super) virtual_functions_of: &'a [NodeDevice],
}

struct FoundDevice {
    node: NodeUuid,
    device: PciDevice,
    kind: PciPoolKind,
}

impl Additions<'_> {
    pub(super) fn is_empty(self) -> bool {
        self.devices.is_empty() && self.virtual_functions_of.is_empty()
    }

    pub(super) fn queries(self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let mut nodes = BTreeSet::new();
        for named in self.devices.iter().chain(self.virtual_functions_of) {
            nodes.insert(node::find(state, &named.node)?.uuid);
        }
        Ok(nodes.into_iter().map(|node| (node, FactQuery::PciFunctions)).collect())
    }

    /// Returns `pool` with these devices. A new pool gets its kind from the first of them.
    pub(super) fn add_to(
        self,
        state: &ClusterState,
        facts: &Facts,
        name: &PciPoolName,
        mut pool: Option<PciPool>,
    ) -> Result<PciPool, Fault> {
        for FoundDevice { node, device, kind } in self.find(state, facts)? {
            let pool = pool.get_or_insert_with(|| PciPool { kind, nodes: Default::default() });
            if kind != pool.kind {
                return Err(wrong_input(format!(
                    "{device} of node {} cannot be in pool {name}: the virtual functions of \
                     network cards need a pool without other devices",
                    state.name_of_node(node)
                )));
            }
            let devices = pool.nodes.entry(node).or_default();
            devices.retain(|known| !known.overlaps(&device));
            devices.push(device);
            devices.sort_by_key(|device| device.addresses().next());
            state.check_pci_devices(name, node, devices)?;
        }
        pool.ok_or_else(|| wrong_input("devices: a new pool needs at least one device"))
    }

    fn find(self, state: &ClusterState, facts: &Facts) -> Result<Vec<FoundDevice>, Fault> {
        let singles = self.devices.iter().map(|named| (named, false));
        let cards = self.virtual_functions_of.iter().map(|named| (named, true));
        let mut found = Vec::new();
        for (named, is_card) in singles.chain(cards) {
            let node = node::find(state, &named.node)?;
            let all = require_answer(facts, node, &TypedQuery::pci_functions())?;
            let refuse = |obstacle| wrong_state(format!("node {}: {obstacle}", node.name));
            let function = HostFunction::find(all, named.address).map_err(refuse)?;
            let functions = if is_card { virtual_functions(named, all)? } else { vec![function] };
            for function in functions {
                let device = function.whole_device(all);
                device.check(all).map_err(refuse)?;
                let kind = if function.is_virtual_nic() {
                    PciPoolKind::Sriov
                } else {
                    PciPoolKind::Devices
                };
                found.push(FoundDevice { node: node.uuid, device, kind });
            }
        }
        Ok(found)
    }
}

fn virtual_functions<'a>(
    card: &NodeDevice,
    all: &'a [HostFunction],
) -> Result<Vec<&'a HostFunction>, Fault> {
    let NodeDevice { node, address } = card;
    let belongs = |function: &&HostFunction| {
        function.virtual_function.is_some_and(|origin| origin.physical_function == *address)
    };
    let functions: Vec<&HostFunction> = all.iter().filter(belongs).collect();
    if functions.is_empty() {
        return Err(wrong_state(format!(
            "node {node}: {address} has no virtual functions; if the card has SR-IOV, write their \
             number to /sys/bus/pci/devices/{address}/sriov_numvfs there"
        )));
    }
    Ok(functions)
}
