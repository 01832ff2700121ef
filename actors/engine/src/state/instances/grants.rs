//! Records what the calls of jobs give to guests.
//!
//! Every call is in the log before it is sent, so this covers each way to start a guest and needs
//! no entry of its own.

use std::sync::Arc;

use gantry_model::config::Nic;
use gantry_model::config::running::Grants;
use gantry_model::deltas::InstanceChange;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::{MemoryAction, NodeCall};

use crate::state::ClusterState;

impl ClusterState {
    /// Updates the grants of the instance that `call` starts, migrates or changes, if any.
    pub fn record_grants(&mut self, call: &NodeCall) {
        match call {
            NodeCall::InstanceStart(start) => {
                self.change_grants(start.spec.instance, |grants| grants.record_start(&start.spec));
            }
            NodeCall::InstanceAccept(accept) => {
                self.change_grants(accept.spec.instance, |grants| grants.record_spec(&accept.spec));
            }
            NodeCall::InstanceLoad(load) => {
                self.change_grants(load.spec.instance, |grants| grants.record_spec(&load.spec));
            }
            // The guest of a snapshot gets only what is configured.
            NodeCall::InstanceSavedMemory(call)
                if matches!(call.action, MemoryAction::CopyFrom(_)) =>
            {
                self.change_grants(call.instance, |grants| *grants = Grants::default());
            }
            NodeCall::InstanceChangeOwner(call) => {
                self.change_grants(call.spec.instance, |grants| grants.record_spec(&call.spec));
            }
            NodeCall::InstanceHotplug(plug) => {
                self.change_grants(plug.instance, |grants| grants.record_hotplug(&plug.change));
            }
            _ => {}
        }
    }

    /// Returns the NICs that `change` takes from an instance, with their rules filled in.
    pub(in crate::state) fn find_removed_nics(
        &self,
        uuid: InstanceUuid,
        change: &InstanceChange,
    ) -> Vec<Nic> {
        let InstanceChange::Hardware(hardware) = change else { return Vec::new() };
        let Some(instance) = self.instances.get(&uuid) else { return Vec::new() };
        let is_removed = |nic: &&Nic| hardware.nics.iter().all(|kept| kept.uuid != nic.uuid);
        // A NIC whose rules are unknown is left out, so its guest cannot migrate without them.
        let with_rules = |nic: &Nic| {
            let firewall = self.running_firewall_of(&instance.grants, nic).ok()?;
            Some(Nic { firewall, ..nic.clone() })
        };
        instance.nics.iter().filter(is_removed).filter_map(with_rules).collect()
    }

    /// This changes nothing that users see, so the serial number and mtime stay the same.
    pub(in crate::state) fn change_grants(
        &mut self,
        uuid: InstanceUuid,
        change: impl FnOnce(&mut Grants),
    ) {
        if let Some(instance) = self.instances.get_mut(&uuid) {
            change(&mut Arc::make_mut(instance).grants);
        }
    }
}
