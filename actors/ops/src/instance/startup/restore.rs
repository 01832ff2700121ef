//! The start of a suspended instance, whose guest continues from its saved memory.

use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, GuestSpec, Instance, MemoryId, Node};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceStartup;
use gantry_model::params::BackendOverrides;
use gantry_model::rpc::calls::InstanceLoad;
use gantry_model::rpc::facts::Facts;
use gantry_model::rpc::report::GuestState;

use crate::steps::{cdrom, guest, saved_memory};
use crate::{format_names, wrong_state};

/// Returns the spec with which the guest continues, if its node can run it.
pub(super) fn check(
    op: &InstanceStartup,
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    memory: MemoryId,
) -> Result<GuestSpec, Fault> {
    let name = &instance.name;
    let has_parameters = !op.hvparams.is_empty() || op.beparams != BackendOverrides::default();
    if has_parameters || op.startup_paused || op.no_remember {
        return Err(wrong_state(format!(
            "instance {name} is suspended, and continues as it was; start it without parameters, \
             --paused and --no-remember"
        )));
    }
    check_other_nodes_answer(state, facts, instance)?;
    let spec = saved_memory::spec_to_load(state, facts, instance, memory)
        .map_err(|fault| saved_memory::with_advice(fault, &advice(name)))?;
    let node = guest::primary(state, instance)?;
    let used = spec.balloon.unwrap_or(spec.memory);
    guest::check_can_run(state, facts, node, &cdrom::spec_for_query(&spec), used)?;
    Ok(spec)
}

/// A node that is cut off may have started the guest locally, and cannot report that.
fn check_other_nodes_answer(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<(), Fault> {
    if instance.disks.is_empty() {
        return Ok(());
    }
    let asked = guest::other_node_queries(state, instance);
    let asked = asked.filter_map(|(node, _)| state.nodes.get(&node)).filter(|node| !node.offline);
    let silent = asked.filter(|node| guest::reported_guest(facts, instance, node).is_err());
    let Some(names) = format_names(silent.map(|node| &node.name)) else { return Ok(()) };
    Err(wrong_state(format!(
        "the saved memory of instance {} may be outdated, because these nodes can write to its \
         disks and do not answer: {names}; wait for them, or mark them offline if nobody has \
         started it there; {}",
        instance.name,
        advice(&instance.name)
    )))
}

fn advice(name: &InstanceName) -> String {
    format!("after `gnt-instance shutdown --discard-memory {name}`, the instance can boot")
}

/// Undoes the beginning of the run, so that the watcher leaves the instance alone.
pub(super) fn mark_down_action(spec: &GuestSpec) -> StepAction {
    let change = InstanceChange::AdminState(AdminState::Down);
    StepAction::change(ConfigDelta::InstanceChange {
        instance: spec.instance,
        expected: None,
        change,
    })
}

/// The log gives the memory up when it is loaded, and before the guest executes. So it is used at
/// most once, and an earlier failure leaves the instance suspended.
pub(super) fn steps(spec: &GuestSpec, node: &Node, memory: MemoryId) -> Vec<Step> {
    let name = format!("load the memory of instance {}", spec.name);
    let load = StepAction::call(node.uuid, InstanceLoad { spec: spec.clone(), memory });
    let hint = format!("it is still suspended; {}", advice(&spec.name));
    let used = StepAction::change(saved_memory::suspension_delta(spec.instance, None));
    let mut steps = vec![
        Step::new(name, load).undone_by(guest::kill_action(spec, node)).with_failure_hint(hint),
        Step::new("mark the saved memory as used", used).settles(),
    ];
    steps.extend(super::resume_steps(spec, node, GuestState::Arriving));
    steps
}
