//! Applies changed firewall settings to the NICs that an instance keeps. This needs no hotplug.
//!
//! A NIC that gets another network keeps the rules of the former one. The new ones come with the
//! hotplug, which may fail, or with the next start.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::rpc::facts::Facts;

use super::Plan;
use crate::firewall::rollout::{NodeUpdate, skipped_warning};
use crate::steps::guest;

pub(super) fn plan_changes(
    state: &ClusterState,
    facts: &Facts,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let mut grants = plan.old.grants.clone();
    grants.record_changed_nics(&plan.old.nics, &plan.new.nics);
    let mut update = NodeUpdate::default();
    for nic in &plan.new.nics {
        let Some(old) = plan.old.nics.iter().find(|old| old.uuid == nic.uuid) else { continue };
        let old = state.running_firewall_of(&plan.old.grants, old)?;
        let new = state.running_firewall_of(&grants, nic)?;
        if old != new {
            update.new.push(nic.uuid, new);
            update.old.push(nic.uuid, old);
        }
    }
    if update.new.updates.is_empty() {
        return Ok(());
    }
    // The node is also told if the guest is stopped, because `gantry local start` may start it.
    if guest::reported_guest(facts, &plan.old, &plan.node).is_ok() {
        plan.steps_before.push(update.into_step(&plan.node));
    } else {
        plan.log_lines.push(skipped_warning(&plan.node));
    }
    Ok(())
}
