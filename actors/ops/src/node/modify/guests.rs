//! Handles the guests of a node that goes offline or comes back online.
//!
//! Nothing contacts an offline node, so it should run no guests. While it is offline, other nodes
//! may take over its instances. Its stale guests must be stopped before the node is used again. If
//! such a guest is the instance's only running one, the node stays offline instead.

use std::sync::Arc;

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::Fencing;
use gantry_model::config::{AdminState, Instance, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::NodeName;
use gantry_model::rpc::calls::InstanceStop;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::require_answer;
use crate::steps::guest;

/// Maximum number of instance names in an error message. More would bury the advice that follows.
const NAMES_MAX: usize = 5;

/// A stale guest, whose instance has moved to another node or was removed.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct StaleGuest {
    /// The instance's name.
    name: String,
    /// The call that stops only this guest.
    stop: InstanceStop,
}

/// Returns locks for the instances that may have been failed over while the node was offline.
pub(super) fn locks(
    state: &ClusterState,
    node: &Node,
) -> impl Iterator<Item = (LockName, LockMode)> {
    let secondaries =
        state.instances.values().filter(|instance| instance.secondary == Some(node.uuid));
    secondaries.map(|instance| (LockName::instance(&instance.name), LockMode::Exclusive))
}

/// Fails with `WrongState` if the node runs guests. A node that does not answer passes: either it
/// is down, or it cannot be told to stop them.
pub(super) fn check_idle(state: &ClusterState, facts: &Facts, node: &Node) -> Result<(), Fault> {
    let Some(guests) = facts.answer(node.uuid, &TypedQuery::guests()) else { return Ok(()) };
    let mut names: Vec<&str> = guests
        .iter()
        .filter(|report| !report.state.is_off())
        .filter(|report| state.instances.contains_key(&report.instance))
        .map(|report| report.name.as_str())
        .collect();
    if names.is_empty() {
        return Ok(());
    }
    names.sort_unstable();
    let name = &node.name;
    let n_guests = names.len();
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let text = format!(
        "Node {name} is up and runs {n_guests} instance(s): {}{more}; move them with \
         `gnt-instance migrate` or `gnt-instance failover`, or shut them down first; --force \
         marks the node offline anyway, and they keep running",
        names.join(", ")
    );
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Returns the node's guests whose instances have moved to another node or were removed.
fn find_displaced_guests<'a>(
    state: &'a ClusterState,
    facts: &'a Facts,
    node: &'a Node,
) -> impl Iterator<Item = (&'a GuestReport, Option<&'a Arc<Instance>>)> {
    let guests = facts.answer(node.uuid, &TypedQuery::guests()).map_or(&[][..], Vec::as_slice);
    let with_instance = guests.iter().map(|guest| (guest, state.instances.get(&guest.instance)));
    with_instance
        .filter(|(_, instance)| instance.is_none_or(|instance| instance.primary != node.uuid))
}

/// Returns queries that ask the new primary nodes of these instances whether they run them.
pub(super) fn more_facts(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
) -> Vec<(NodeUuid, FactQuery)> {
    let elsewhere = find_displaced_guests(state, facts, node).filter_map(|(_, instance)| instance);
    elsewhere.map(|instance| (instance.primary, guest::guest_query(instance))).collect()
}

/// Fails with `WrongState` if the instance should be running and only `node` runs it.
fn check_not_only_guest(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
    instance: &Instance,
) -> Result<(), Fault> {
    if instance.admin_state != AdminState::Up {
        return Ok(());
    }
    let primary = guest::primary_even_if_offline(state, instance)?;
    let report = guest::reported_guest(facts, instance, primary)?;
    if report.is_some_and(|report| !report.state.is_off()) {
        return Ok(());
    }
    let name = &instance.name;
    let node = &node.name;
    let primary = &primary.name;
    let text = format!(
        "Instance {name} should run on node {primary}, but runs only on node {node}. Bringing \
         {node} online would kill it. Shut it down cleanly first with `gnt-instance shutdown \
         {name}`, then start it with `gnt-instance startup {name}`"
    );
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Returns the stale guests that the node must stop.
pub(super) fn find_stale_guests(
    state: &ClusterState,
    facts: &Facts,
    node: &Node,
) -> Result<Vec<StaleGuest>, Fault> {
    require_answer(facts, node, &TypedQuery::guests())?;
    let alive =
        find_displaced_guests(state, facts, node).filter(|(report, _)| !report.state.is_off());
    for (_, instance) in alive {
        if let Some(instance) = instance {
            check_not_only_guest(state, facts, node, instance)?;
        }
    }
    // Keep the source guest of a post-copy migration: `migrate --cleanup` fetches its memory.
    let outdated = find_displaced_guests(state, facts, node)
        .filter(|(report, _)| report.state != GuestState::Leaving);
    let old = outdated.map(|(report, _)| {
        let instance = state.instances.get(&report.instance);
        let stop = InstanceStop {
            instance: report.instance,
            hypervisor: report.hypervisor,
            timeout: Millis(0),
            epoch: Some(report.epoch),
            disks: instance.map(|instance| instance.volumes(node.uuid)).unwrap_or_default(),
        };
        StaleGuest { name: report.name.to_string(), stop }
    });
    let mut old: Vec<_> = old.collect();
    // Even if the guest has exited, a mapping that Ceph has blocklisted must not be used again.
    for instance in state
        .instances
        .values()
        .filter(|instance| instance.disk_template.features().fencing == Fencing::Blocklist)
        .filter(|instance| instance.unstopped.contains(&node.uuid))
    {
        if old.iter().all(|guest| guest.stop.instance != instance.uuid) {
            let stop = InstanceStop {
                instance: instance.uuid,
                hypervisor: instance.hypervisor(),
                timeout: Millis(0),
                epoch: None,
                disks: instance.volumes(node.uuid),
            };
            old.push(StaleGuest { name: instance.name.to_string(), stop });
        }
    }
    Ok(old)
}

/// Returns the steps that stop the stale guests, each with a warning that names the instance.
pub(super) fn steps(node: NodeUuid, node_name: &NodeName, old: &[StaleGuest]) -> Vec<Step> {
    let step = |guest: &StaleGuest| {
        let name = &guest.name;
        let action = StepAction::call(node, guest.stop.clone());
        if guest.stop.epoch.is_none() {
            return Step::new(format!("release the disks of instance {name}"), action);
        }
        Step::new(format!("stop an outdated guest of instance {name}"), action).with_message(
            format!(
                " - WARNING: Node {node_name} still runs an outdated guest of instance {name}; \
             killing it"
            ),
        )
    };
    old.iter().map(step).collect()
}

#[cfg(test)]
mod tests {
    use gantry_model::config::AdminState;
    use gantry_model::errors::FaultCode;
    use gantry_model::ids::RunEpoch;
    use gantry_model::opcodes::NodeSetParams;

    use crate::fixture::node_id;
    use crate::samples::{modify_node, with_mirrored, with_old_guest};

    fn bring_back() -> NodeSetParams {
        NodeSetParams { offline: Some(false), ..modify_node(2) }
    }

    // covers: I19 P35
    #[test]
    fn stale_guest_is_stopped_when_its_node_comes_back() {
        let mut fixture = with_old_guest();
        let names = fixture.step_names(bring_back());
        assert_eq!(names[..2], ["stop an outdated guest of instance web1", "modify node node2"]);
        let locks = fixture.locks(bring_back()).concat();
        assert!(locks.contains(&"instance/web1 Hold(Exclusive)".to_owned()), "{locks:?}");
        fixture.run(bring_back());
        assert!(fixture.nodes.guests.is_empty());
        assert!(!fixture.state.nodes[&node_id(2)].offline);
    }

    #[test]
    fn guest_that_still_belongs_to_the_node_keeps_running() {
        let mut fixture = with_mirrored();
        fixture.change_node(2, |node| node.offline = true);
        fixture.run(bring_back());
        let guest = fixture.nodes.guests.values().next().expect("it runs on");
        assert_eq!(guest.epoch, RunEpoch(1));
    }

    #[test]
    fn the_only_running_copy_of_an_instance_is_not_ended() {
        let mut fixture = with_old_guest();
        fixture.set_admin_state(AdminState::Up);
        let (code, text) = fixture.check_error(bring_back());
        assert_eq!(code, FaultCode::WrongState);
        assert!(text.contains("should run on node node3, but runs only on node node2"), "{text}");
        assert!(text.contains("`gnt-instance shutdown web1`"), "{text}");
    }

    #[test]
    fn a_guest_that_has_shut_down_does_not_keep_its_node_offline() {
        let mut fixture = with_old_guest();
        fixture.set_admin_state(AdminState::Up);
        for guest in fixture.nodes.guests.values_mut() {
            guest.state = super::GuestState::Shutdown;
        }
        fixture.run(bring_back());
        assert!(!fixture.state.nodes[&node_id(2)].offline);
    }

    #[test]
    fn node_with_running_guests_goes_offline_only_if_forced_or_unreachable() {
        let mut fixture = with_mirrored();
        let set_offline = || NodeSetParams { offline: Some(true), ..modify_node(2) };
        let (code, text) = fixture.check_error(set_offline());
        assert_eq!(code, FaultCode::WrongState);
        assert!(text.starts_with("Node node2 is up and runs 1 instance(s): web1;"), "{text}");
        let forced = NodeSetParams { force: true, ..set_offline() };
        assert_eq!(fixture.step_names(forced)[0], "modify node node2");
        fixture.unreachable.insert(node_id(2));
        fixture.run(set_offline());
        assert!(fixture.state.nodes[&node_id(2)].offline);
    }
}
