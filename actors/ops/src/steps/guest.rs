//! Helpers shared by the logical units for instances: lookups, locks, guest specs, checks and
//! steps.

mod admission;

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use gantry_engine::guests::build_spec;
use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::{
    AdminState, Cluster, Defaults, Disk, GuestSpec, Instance, Node, Volume,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid, RunEpoch, Serial};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::params::{MemoryRangeError, ParamError};
use gantry_model::rpc::calls::{InstanceStart, InstanceStop};
use gantry_model::rpc::facts::{FactQuery, Facts, MovableGuest, TypedQuery};
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

pub(crate) use self::admission::{
    check_can_run, check_fits_on_node, check_memory, is_memory_reservable,
    limit_for_parallel_start, release_node,
};
use super::firmware;
use crate::steps::mirror::Replicas;
use crate::{first_stage, last_stage, one_stage, require_answer};

/// Returns the cluster object, which exists once the cluster is initialized.
pub(crate) fn cluster(state: &ClusterState) -> Result<&Arc<Cluster>, Fault> {
    state.cluster.as_ref().ok_or_else(|| Fault::new(FaultCode::WrongState, "there is no cluster"))
}

/// What instances on a node inherit from its group and from the cluster.
pub(crate) fn defaults(state: &ClusterState, node: NodeUuid) -> Result<Defaults<'_>, Fault> {
    let cluster = cluster(state)?;
    Ok(state.defaults_on(node).unwrap_or(Defaults::for_cluster(cluster)))
}

/// Checks that the instance is not marked up and that no node runs it.
pub(crate) fn check_stopped(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    purpose: &str,
) -> Result<(), Fault> {
    let name = &instance.name;
    let text = if instance.admin_state == AdminState::Up {
        format!(
            "Instance '{name}' is marked to be up, cannot {purpose}; shut it down first, with \
             `gnt-instance shutdown {name}`"
        )
    } else if reported_guest(facts, instance, primary(state, instance)?)?.is_some() {
        format!("Instance {name} is running, cannot {purpose}; shut it down first")
    } else {
        return check_not_running_elsewhere(state, facts, instance, None);
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Looks up an instance by name.
pub(crate) fn find<'a>(
    state: &'a ClusterState,
    name: &InstanceName,
) -> Result<&'a Arc<Instance>, Fault> {
    state.instance_by_name(name).ok_or_else(|| not_known_fault("Instance", name.as_str()))
}

/// Returns the instance's primary node, even if it is offline.
pub(crate) fn primary_even_if_offline<'a>(
    state: &'a ClusterState,
    instance: &Instance,
) -> Result<&'a Arc<Node>, Fault> {
    state.nodes.get(&instance.primary).ok_or_else(|| {
        let text = format!("primary node of instance {} does not exist", instance.name);
        Fault::new(FaultCode::InternalError, text)
    })
}

/// Returns the instance's primary node, which must be online.
pub(crate) fn primary<'a>(
    state: &'a ClusterState,
    instance: &Instance,
) -> Result<&'a Arc<Node>, Fault> {
    let node = primary_even_if_offline(state, instance)?;
    if node.offline {
        let text = format!("node {} of instance {} is offline", node.name, instance.name);
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    Ok(node)
}

/// Returns the instance's secondary node, if any, which must be online.
pub(crate) fn secondary<'a>(
    state: &'a ClusterState,
    instance: &Instance,
) -> Result<Option<&'a Arc<Node>>, Fault> {
    let found = instance.secondary.and_then(|node| state.nodes.get(&node));
    match found.filter(|node| node.offline) {
        Some(node) => {
            let text =
                format!("secondary node {} of instance {} is offline", node.name, instance.name);
            Err(Fault::new(FaultCode::WrongState, text))
        }
        None => Ok(found),
    }
}

/// Returns the instance's secondary node if it has one that is online.
pub(crate) fn online_secondary<'a>(
    state: &'a ClusterState,
    instance: &Instance,
) -> Option<&'a Arc<Node>> {
    state.nodes.get(&instance.secondary?).filter(|node| !node.offline)
}

/// Locks only the instance.
pub(crate) fn instance_lock(state: &ClusterState, name: &InstanceName) -> Result<LockStage, Fault> {
    find(state, name)?;
    Ok(one_stage([(LockName::instance(name), LockMode::Exclusive)]))
}

/// Locks the instance and then the resources of its primary node, which is only stable under the
/// instance lock. With `with_node`, the second stage locks all its nodes and their resources.
pub(crate) fn instance_then_node_locks(
    stage: u32,
    state: &ClusterState,
    name: &InstanceName,
    with_node: bool,
) -> Result<LockStage, Fault> {
    let instance = find(state, name)?;
    if stage == 0 {
        return Ok(first_stage([(LockName::instance(name), LockMode::Exclusive)]));
    }
    if !with_node {
        return Ok(last_stage([(LockName::node_res(instance.primary), LockMode::Exclusive)]));
    }
    Ok(last_stage(node_locks(instance.nodes())))
}

/// Makes `steps` release the node locks at once if the instance's disks are on shared storage. They
/// take no space from a node, and if their storage hangs, the locks would block the node's other
/// instances.
pub(crate) fn release_nodes_of_shared_disks(instance: &Instance, steps: &mut [Step]) {
    let is_shared = !instance.disks.is_empty()
        && instance.disks.iter().all(|disk| disk.template().is_reachable_everywhere());
    if is_shared && let Some(first) = steps.first_mut() {
        first.keeps = Some(vec![
            (LockName::bgl(), LockMode::Shared),
            (LockName::instance(&instance.name), LockMode::Exclusive),
        ]);
    }
}

/// Exclusive locks on nodes and on their resources.
pub(crate) fn node_locks(
    nodes: impl Iterator<Item = NodeUuid>,
) -> impl Iterator<Item = (LockName, LockMode)> {
    nodes
        .flat_map(|node| [LockName::node(node), LockName::node_res(node)])
        .map(|name| (name, LockMode::Exclusive))
}

/// Builds the spec with which the primary node starts the guest.
pub(crate) fn spec(
    state: &ClusterState,
    instance: &Instance,
    epoch: RunEpoch,
) -> Result<GuestSpec, Fault> {
    build_spec(state, instance, instance.primary, epoch)
}

/// Builds the spec for the next epoch on a node that the instance moves to.
pub(crate) fn spec_for_target(
    state: &ClusterState,
    instance: &Instance,
    node: &Node,
) -> Result<GuestSpec, Fault> {
    build_spec(state, instance, node.uuid, state.next_epoch(instance))
}

/// Returns the spec with which `target` continues the guest as it runs.
pub(crate) fn incoming_spec(
    state: &ClusterState,
    instance: &Instance,
    target: &Node,
    movable: &MovableGuest,
) -> Result<GuestSpec, Fault> {
    let mut configured = spec_for_target(state, instance, target)?;
    for (sent, nic) in configured.nics.iter_mut().zip(&instance.nics) {
        sent.firewall = state.running_firewall_of(&instance.grants, nic)?;
    }
    movable.spec.for_migration(&configured, &instance.grants).ok_or_else(|| {
        let name = &instance.name;
        let text = format!("the guest of instance {name} uses something that is not configured");
        Fault::new(FaultCode::WrongState, text)
    })
}

/// The typed query for the state of the instance's guest.
pub(crate) fn typed_guest_query(instance: &Instance) -> TypedQuery<Option<GuestReport>> {
    TypedQuery::guest(instance.uuid, instance.hypervisor())
}

/// The same query as a [`FactQuery`].
pub(crate) fn guest_query(instance: &Instance) -> FactQuery {
    typed_guest_query(instance).into()
}

/// Returns the guest that `node` reported for the instance, if any.
pub(crate) fn reported_guest<'a>(
    facts: &'a Facts,
    instance: &Instance,
    node: &Node,
) -> Result<Option<&'a GuestReport>, Fault> {
    require_answer(facts, node, &typed_guest_query(instance)).map(Option::as_ref)
}

/// Checks that the guest executes, because it must take part in `purpose`.
pub(crate) fn check_executes(report: &GuestReport, purpose: &str) -> Result<(), Fault> {
    if report.state == GuestState::Running {
        return Ok(());
    }
    let name = &report.name;
    let text = format!(
        "instance {name} is paused or suspended, and cannot {purpose}; first run `gnt-instance \
         startup {name}`, or shut it down"
    );
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Checks that the reported guest is older than epoch `next`; otherwise the node would reject the
/// start.
pub(crate) fn check_not_newer(
    report: Option<&GuestReport>,
    instance: &Instance,
    node: &Node,
    next: RunEpoch,
) -> Result<(), Fault> {
    match report {
        Some(report) if report.epoch >= next => Err(epoch_mismatch(report, instance, node)),
        _ => Ok(()),
    }
}

/// The error for a guest whose epoch differs from the last recorded start.
pub(crate) fn epoch_mismatch(report: &GuestReport, instance: &Instance, node: &Node) -> Fault {
    let text = format!(
        "node {} runs a guest of instance {} from another start (epoch {}, the last one is {}); \
         stop it first",
        node.name, instance.name, report.epoch, instance.run_epoch
    );
    Fault::new(FaultCode::WrongState, text)
}

/// Queries every node that may have a guest of the instance, the primary node last.
pub(crate) fn all_guest_queries(
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let on_primary = (primary(state, instance)?.uuid, guest_query(instance));
    Ok(other_node_queries(state, instance).chain([on_primary]).collect())
}

/// Queries the other nodes that may have a guest of the instance: the secondary node, a migration
/// target, former nodes that could not stop their guest, and all nodes that share its disks.
pub(crate) fn other_node_queries(
    state: &ClusterState,
    instance: &Instance,
) -> impl Iterator<Item = (NodeUuid, FactQuery)> + use<> {
    let former = instance.unstopped.iter().filter(|node| state.nodes.contains_key(*node));
    let secondary = instance.secondary.filter(|node| state.nodes.contains_key(node));
    let can_host = |node: &&Arc<Node>| node.vm_capable && !node.offline;
    let is_shared = instance.disk_template.is_reachable_everywhere();
    let sharing = state.nodes.values().filter(|_| is_shared).filter(can_host);
    let target = migration_target(state, instance).map(|node| node.uuid);
    let nodes = former.copied().chain(secondary).chain(target).chain(sharing.map(|node| node.uuid));
    let nodes: BTreeSet<NodeUuid> = nodes.filter(|node| *node != instance.primary).collect();
    let query = guest_query(instance);
    nodes.into_iter().map(move |node| (node, query.clone()))
}

/// A guest of the instance on a node other than its primary node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct StrayGuest {
    node: NodeUuid,
    node_name: NodeName,
    epoch: RunEpoch,
    /// Whether it is running, and not just a remnant of a migration.
    is_running: bool,
    /// Whether it is the source of a post-copy migration, from which the guest still fetches
    /// memory.
    pub(crate) is_postcopy_source: bool,
    /// Whether it is what a finished migration left behind. It can never run again.
    is_leftover: bool,
}

/// Returns the guests that other nodes reported. Nodes that did not respond are skipped.
pub(crate) fn find_stray_guests(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Vec<StrayGuest> {
    let query = typed_guest_query(instance);
    let stray = |(node, _)| {
        let report = facts.answer(node, &query)?.as_ref()?;
        let node_name = state.nodes.get(&node)?.name.clone();
        let is_running = report.state == GuestState::Running;
        let is_postcopy_source = report.state == GuestState::Leaving;
        let is_lost = is_postcopy_source && facts.answer(instance.primary, &query) == Some(&None);
        let is_leftover =
            (report.state == GuestState::Moved || is_lost) && report.epoch < instance.run_epoch;
        (!report.state.is_off()).then_some(StrayGuest {
            node,
            node_name,
            epoch: report.epoch,
            is_running,
            is_postcopy_source,
            is_leftover,
        })
    };
    other_node_queries(state, instance).filter_map(stray).collect()
}

/// The target node of an unfinished migration, if the guest may be running there. With local disks,
/// the guest never runs there before the configuration is updated.
fn migration_target<'a>(state: &'a ClusterState, instance: &Instance) -> Option<&'a Arc<Node>> {
    let is_local = instance.disk_template.rules().reach == gantry_model::config::disks::Reach::Node;
    let open = instance.open_migration.filter(|_| !is_local)?;
    state.nodes.get(&open.target).filter(|node| node.vm_capable && !node.offline)
}

/// Checks that the target of an unfinished migration responds, because it may be running the guest.
/// Only marking the node offline confirms that it runs nothing.
fn check_migration_target_responds(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<(), Fault> {
    let Some(target) = migration_target(state, instance) else { return Ok(()) };
    if facts.answer(target.uuid, &typed_guest_query(instance)).is_some() {
        return Ok(());
    }
    let name = &instance.name;
    let node = &target.name;
    let text = format!(
        "instance {name} may be running on node {node}, which does not answer: a migration to \
         that node did not finish. When the node is back, run `gnt-instance migrate --cleanup \
         {name}`. If its machine is dead, make sure that it stays off and run `gnt-node modify \
         --offline yes {node}`"
    );
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Checks that the guest does not run on another node, except on `target`.
pub(crate) fn check_not_running_elsewhere(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    target: Option<NodeUuid>,
) -> Result<(), Fault> {
    check_migration_target_responds(state, facts, instance)?;
    let mut strays =
        find_stray_guests(state, facts, instance).into_iter().filter(|stray| !stray.is_leftover);
    let Some(StrayGuest { node, node_name, is_postcopy_source, .. }) =
        strays.find(|stray| Some(stray.node) != target)
    else {
        return Ok(());
    };
    let name = &instance.name;
    let text = if is_postcopy_source {
        format!(
            "a part of the memory of instance {name} is still on node {node_name}; `gnt-instance \
             migrate --cleanup {name}` fetches it, `gnt-instance shutdown {name}` discards it"
        )
    } else if instance.secondary == Some(node) {
        format!(
            "instance {name} runs on its secondary node {node_name}; `gnt-instance migrate \
             --cleanup {name}` makes that its primary node, `gnt-instance shutdown {name}` stops \
             it there"
        )
    } else if instance.open_migration.is_some_and(|open| open.target == node) {
        format!(
            "a migration of instance {name} to node {node_name} did not finish; `gnt-instance \
             migrate --cleanup {name}` finds out where it runs"
        )
    } else {
        format!(
            "instance {name} still runs on its former node {node_name}; `gnt-instance shutdown \
             {name}` stops it there. After a recovery of the cluster, `gnt-instance migrate \
             --cleanup {name}` may be able to keep it running"
        )
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// The step that records a stray guest's epoch if it is newer than the recorded one, so that no
/// other start reuses it.
pub(crate) fn record_stray_step(instance: &Instance, stray: &StrayGuest) -> Option<Step> {
    let change = InstanceChange::Start { epoch: stray.epoch, remember: false };
    // The instance may just have been marked as down.
    let delta = ConfigDelta::InstanceChange { instance: instance.uuid, expected: None, change };
    (stray.epoch > instance.run_epoch).then(|| {
        Step::new(format!("record the run on node {}", stray.node_name), StepAction::change(delta))
    })
}

/// The steps that stop the remnants of finished migrations. Remnants keep disks open, so these
/// steps must run before a guest starts.
pub(crate) fn stop_leftovers_steps(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Vec<Step> {
    let leftovers =
        find_stray_guests(state, facts, instance).into_iter().filter(|stray| stray.is_leftover);
    leftovers.map(|stray| stop_stray_step(instance, &stray, Millis(0))).collect()
}

/// The step that stops a guest on another node.
pub(crate) fn stop_stray_step(instance: &Instance, stray: &StrayGuest, timeout: Millis) -> Step {
    let stop = InstanceStop {
        instance: instance.uuid,
        hypervisor: instance.hypervisor(),
        // A guest that is not running cannot react to a shutdown request.
        timeout: if stray.is_running { timeout } else { Millis(0) },
        epoch: Some(stray.epoch),
        disks: instance.volumes(stray.node),
    };
    let name = format!("stop instance {} on node {}", instance.name, stray.node_name);
    Step::new(name, StepAction::call(stray.node, stop))
}

/// Converts a parameter error into a `WrongInput` fault.
pub(crate) fn param_fault(error: &ParamError) -> Fault {
    Fault::new(FaultCode::WrongInput, error.to_string())
}

/// Checks that an instance's effective parameters are consistent.
pub(crate) fn check_parameters(cluster: &Cluster, instance: &Instance) -> Result<(), Fault> {
    let beparams = instance.beparams.apply_to(&cluster.beparams);
    let hvparams = cluster.hvparams_of(instance);
    hvparams.check(beparams.vcpus).map_err(|error| param_fault(&error))?;
    hvparams.kind().check_disks(instance.disks.len()).map_err(|error| param_fault(&error))?;
    firmware::check(instance, &hvparams)?;
    super::cdrom::check_isos(cluster, &hvparams)?;
    super::parameters::check_modes(instance)?;
    crate::instance::settings::check_disk_limits(instance, &hvparams)?;
    beparams.check_memory_range().map_err(|MemoryRangeError { minmem, maxmem }| {
        let text = format!(
            "beparams: minmem of {minmem} MiB exceeds maxmem of {maxmem} MiB; -B memory=SIZE sets \
             both"
        );
        Fault::new(FaultCode::WrongInput, text)
    })
}

/// Checks that the instance is not marked offline.
pub(crate) fn check_not_offline(instance: &Instance) -> Result<(), Fault> {
    if instance.admin_state == AdminState::Offline {
        let text = format!("instance {} is marked offline", instance.name);
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    Ok(())
}

/// The action that changes an instance, provided that it still has this serial number.
pub(crate) fn change_action(
    instance: InstanceUuid,
    serial: Serial,
    change: InstanceChange,
) -> StepAction {
    StepAction::change(ConfigDelta::InstanceChange { instance, expected: Some(serial), change })
}

/// The action that kills the guest of `spec`, but none of another epoch.
pub(crate) fn kill_action(spec: &GuestSpec, node: &Node) -> StepAction {
    let stop = InstanceStop {
        instance: spec.instance,
        hypervisor: spec.hvparams.kind(),
        timeout: Millis(0),
        epoch: Some(spec.epoch),
        disks: spec.disks.clone(),
    };
    StepAction::call(node.uuid, stop)
}

/// The step that starts a guest.
pub(crate) fn start_step(spec: &GuestSpec, node: &Node, paused: bool) -> Step {
    let start = InstanceStart { spec: spec.clone(), paused };
    Step::new(format!("start instance {}", spec.name), StepAction::call(node.uuid, start))
        .undone_by(kill_action(spec, node))
}

/// The step that resumes an existing guest. A failure leaves the guest unchanged, so the step has
/// no rollback.
pub(crate) fn resume_step(spec: &GuestSpec, node: &Node) -> Step {
    let start = InstanceStart { spec: spec.clone(), paused: false };
    Step::new(format!("resume instance {}", spec.name), StepAction::call(node.uuid, start))
}

/// Removes the remains of a guest that shut itself down or was lost in a migration. The hypervisor
/// still has that guest, and would refuse to start another one.
pub(crate) fn clean_up_steps(spec: &GuestSpec, node: &Node) -> Vec<Step> {
    let stop = InstanceStop {
        instance: spec.instance,
        hypervisor: spec.hvparams.kind(),
        timeout: Millis(0),
        epoch: None,
        disks: spec.disks.clone(),
    };
    let stop = Step::new(
        format!("clean up after instance {}", spec.name),
        StepAction::call(node.uuid, stop),
    );
    iter::once(stop)
        .chain(Replicas::from_volumes(spec.disks.clone(), node.uuid).single_primary_steps())
        .collect()
}

/// The step that stops a guest.
pub(crate) fn stop_step(instance: &Instance, timeout: Millis, may_fail: bool) -> Step {
    build_stop_step(instance, timeout, instance.volumes(instance.primary)).may_fail_if(may_fail)
}

/// The step that stops a guest but keeps its disks active, for a restart on the same node.
pub(crate) fn stop_keeping_disks_step(instance: &Instance, timeout: Millis) -> Step {
    build_stop_step(instance, timeout, Vec::new())
}

fn build_stop_step(instance: &Instance, timeout: Millis, disks: Vec<Volume>) -> Step {
    let epoch = None;
    let hypervisor = instance.hypervisor();
    let stop = InstanceStop { instance: instance.uuid, hypervisor, timeout, epoch, disks };
    Step::new(format!("stop instance {}", instance.name), StepAction::call(instance.primary, stop))
}

/// The step that marks an instance as down before its guest is stopped. If the stop fails, the
/// instance stays marked down, so that nothing restarts it. If the job is canceled, the instance is
/// marked up again.
pub(crate) fn mark_down_step(instance: &Instance) -> Step {
    let down = InstanceChange::AdminState(AdminState::Down);
    let up = ConfigDelta::InstanceChange {
        instance: instance.uuid,
        expected: None,
        change: InstanceChange::AdminState(AdminState::Up),
    };
    Step::new("mark instance as down", change_action(instance.uuid, instance.serial, down))
        .undone_if_canceled(StepAction::change(up))
}

/// The job log line for copying an image, in Ganeti's wording.
pub(crate) fn imaging_message(instance: &Instance, node: &Node, disk: &Disk) -> String {
    format!(
        " - INFO: Imaging disk '{}' for instance '{}' on node '{}'",
        disk.index, instance.name, node.name
    )
}

/// The longest shutdown timeout: one day. A larger value is probably in the wrong unit, and the job
/// would hold its locks for that long.
pub(crate) const SHUTDOWN_TIMEOUT_MAX: Millis = Millis(24 * 3600 * 1000);

/// Checks that a shutdown timeout is within the limit.
pub(crate) fn check_timeout(timeout: Millis) -> Result<(), Fault> {
    if timeout > SHUTDOWN_TIMEOUT_MAX {
        let text = format!(
            "shutdown timeout of {} s exceeds the limit of {} s",
            timeout.0 / 1000,
            SHUTDOWN_TIMEOUT_MAX.0 / 1000
        );
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    Ok(())
}

/// Derives a UUID from the facts, so that repeating a check gives the same plan.
pub(crate) fn derive_uuid(facts: &Facts, purpose: &str, index: u32) -> Uuid {
    let mut hasher = Sha256::new();
    hasher.update(facts.seed.map(u64::to_be_bytes).as_flattened());
    hasher.update(facts.now.0.to_be_bytes());
    hasher.update(purpose.as_bytes());
    hasher.update(index.to_be_bytes());
    let hash = hasher.finalize();
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash[..16]);
    uuid::Builder::from_random_bytes(bytes).into_uuid()
}
