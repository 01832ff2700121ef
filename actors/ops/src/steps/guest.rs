//! What several units on instances share: finding one, its guest's description, its locks.

mod admission;

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known};
use gantry_model::config::{
    AdminState, Cluster, Defaults, Disk, GuestSpec, Instance, Node, Volume,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid, RunEpoch, Serial};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Act, Step};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::params::{HvParams, MemoryRangeError, ParamError, SecurityModel};
use gantry_model::rpc::calls::{InstanceStart, InstanceStop};
use gantry_model::rpc::facts::{FactQuery, Facts, Question};
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_model::units::{MiB, Millis};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

pub(crate) use self::admission::{can_run, fits_on_node, has_memory};
use super::firmware;
use crate::steps::mirror::Replicas;
use crate::{first_stage, last_stage, need, one_stage};

/// The cluster; every unit but none before its first entry needs it.
pub(crate) fn cluster(state: &ClusterState) -> Result<&Arc<Cluster>, Fault> {
    state.cluster.as_ref().ok_or_else(|| Fault::new(FaultCode::WrongState, "there is no cluster"))
}

/// What instances on a node inherit from its group and from the cluster.
pub(crate) fn defaults(state: &ClusterState, node: NodeUuid) -> Result<Defaults<'_>, Fault> {
    let cluster = cluster(state)?;
    Ok(state.defaults_on(node).unwrap_or(Defaults::of(cluster)))
}

/// The instance is marked down, and its node says that it does not run.
pub(crate) fn check_stopped(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    purpose: &str,
) -> Result<(), Fault> {
    let name = &instance.name;
    let text = if instance.admin_state == AdminState::Up {
        format!("Instance '{name}' is marked to be up, cannot {purpose}; shut it down first")
    } else if running(facts, instance, primary(state, instance)?)?.is_some() {
        format!("Instance {name} is running, cannot {purpose}; shut it down first")
    } else {
        return not_elsewhere(state, facts, instance, None);
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// An instance by name.
pub(crate) fn find<'a>(
    state: &'a ClusterState,
    name: &InstanceName,
) -> Result<&'a Arc<Instance>, Fault> {
    state.instance_by_name(name).ok_or_else(|| not_known("Instance", name.as_str()))
}

/// Its primary node, online or not.
pub(crate) fn primary_even_if_offline<'a>(
    state: &'a ClusterState,
    instance: &Instance,
) -> Result<&'a Arc<Node>, Fault> {
    state.nodes.get(&instance.primary).ok_or_else(|| {
        let text = format!("primary node of instance {} does not exist", instance.name);
        Fault::new(FaultCode::InternalError, text)
    })
}

/// Its primary node, which must be online.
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

/// The same of its secondary node, if it has one.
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

/// Its secondary node, if it has one that is in use. One that is offline is not asked for anything.
pub(crate) fn online_secondary<'a>(
    state: &'a ClusterState,
    instance: &Instance,
) -> Option<&'a Arc<Node>> {
    state.nodes.get(&instance.secondary?).filter(|node| !node.offline)
}

/// The instance alone.
pub(crate) fn instance_lock(state: &ClusterState, name: &InstanceName) -> Result<LockStage, Fault> {
    find(state, name)?;
    Ok(one_stage([(LockName::instance(name), LockMode::Exclusive)]))
}

/// The instance, then what its node lends it: which node that is, is only certain under the first.
/// `with_node`: all its nodes, and not only what they lend.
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

/// Nodes, and what they lend.
pub(crate) fn node_locks(
    nodes: impl Iterator<Item = NodeUuid>,
) -> impl Iterator<Item = (LockName, LockMode)> {
    nodes
        .flat_map(|node| [LockName::node(node), LockName::node_res(node)])
        .map(|name| (name, LockMode::Exclusive))
}

/// What the node is told of a guest that is to be started.
pub(crate) fn spec(
    state: &ClusterState,
    instance: &Instance,
    epoch: RunEpoch,
) -> Result<GuestSpec, Fault> {
    spec_at(state, instance, instance.primary, epoch)
}

fn spec_at(
    state: &ClusterState,
    instance: &Instance,
    node: NodeUuid,
    epoch: RunEpoch,
) -> Result<GuestSpec, Fault> {
    let defaults = defaults(state, node)?;
    let cluster = defaults.cluster;
    let networks = instance.nics.iter().filter_map(|nic| state.networks.get(&nic.network?));
    let beparams = instance.beparams.over(&cluster.beparams);
    let hvparams = cluster.hvparams_of(instance);
    let from_pool =
        matches!(&hvparams, HvParams::Kvm(kvm) if kvm.security_model == SecurityModel::Pool);
    Ok(GuestSpec {
        instance: instance.uuid,
        name: instance.name.clone(),
        uid_pool: if from_pool { cluster.settings.uid_pool.clone() } else { Vec::new() },
        hvparams,
        memory: MiB(u64::from(beparams.maxmem)),
        vcpus: beparams.vcpus,
        disks: instance.volumes(node),
        nics: instance.nics.iter().map(|nic| defaults.filled(nic)).collect(),
        networks: networks.map(|network| (network.uuid, network.variables())).collect(),
        places: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cloud_init: crate::steps::os_parameters::cloud_init(cluster, instance)?,
        metadata: crate::steps::os_parameters::metadata(state, instance)?,
        cpu_level: super::cpu::common_cpu_level(state, node),
        epoch,
        network_port: instance.network_port,
        tags: instance.tags.clone(),
    })
}

/// The same for a node that the instance moves to.
pub(crate) fn spec_on(
    state: &ClusterState,
    instance: &Instance,
    node: &Node,
) -> Result<GuestSpec, Fault> {
    spec_at(state, instance, node.uuid, state.next_epoch(instance))
}

/// Asks whether the guest runs.
pub(crate) fn guest_question(instance: &Instance) -> Question<Option<GuestReport>> {
    Question::guest(instance.uuid, instance.hypervisor())
}

/// The same for a list of questions.
pub(crate) fn guest_query(instance: &Instance) -> FactQuery {
    guest_question(instance).into()
}

/// Whether the guest runs, as its node says.
pub(crate) fn running<'a>(
    facts: &'a Facts,
    instance: &Instance,
    node: &Node,
) -> Result<Option<&'a GuestReport>, Fault> {
    need(facts, node, &guest_question(instance)).map(Option::as_ref)
}

/// No guest runs whose epoch the next start could not have: its node would refuse that start.
pub(crate) fn not_newer(
    report: Option<&GuestReport>,
    instance: &Instance,
    node: &Node,
    next: RunEpoch,
) -> Result<(), Fault> {
    match report {
        Some(report) if report.epoch >= next => Err(other_start(report, instance, node)),
        _ => Ok(()),
    }
}

/// The guest that runs is not that of the last start on record.
pub(crate) fn other_start(report: &GuestReport, instance: &Instance, node: &Node) -> Fault {
    let text = format!(
        "node {} runs a guest of instance {} from another start (epoch {}, the last one is {}); \
         stop it first",
        node.name, instance.name, report.epoch, instance.run_epoch
    );
    Fault::new(FaultCode::WrongState, text)
}

/// Asks every node that may have a guest of the instance, the primary node last.
pub(crate) fn all_queries(
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let own = (primary(state, instance)?.uuid, guest_query(instance));
    Ok(elsewhere_queries(state, instance).chain([own]).collect())
}

/// Asks the other nodes that may have a guest of the instance: its secondary node, where a move may
/// have left one, former nodes that could not stop theirs, and all that reach its disks.
pub(crate) fn elsewhere_queries(
    state: &ClusterState,
    instance: &Instance,
) -> impl Iterator<Item = (NodeUuid, FactQuery)> + use<> {
    let former = instance.unstopped.iter().filter(|node| state.nodes.contains_key(*node));
    let secondary = instance.secondary.filter(|node| state.nodes.contains_key(node));
    let reaches = |node: &&Arc<Node>| node.vm_capable && !node.offline;
    let everywhere = instance.disk_template.is_everywhere();
    let reaching = state.nodes.values().filter(|_| everywhere).filter(reaches);
    let target = migration_target(state, instance).map(|node| node.uuid);
    let nodes =
        former.copied().chain(secondary).chain(target).chain(reaching.map(|node| node.uuid));
    let nodes: BTreeSet<NodeUuid> = nodes.filter(|node| *node != instance.primary).collect();
    let query = guest_query(instance);
    nodes.into_iter().map(move |node| (node, query.clone()))
}

/// A guest of the instance on another node than its primary one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stray {
    node: NodeUuid,
    name: NodeName,
    epoch: RunEpoch,
    /// Whether it executes, and is not only what a migration has left.
    executes: bool,
    /// Whether the guest still fetches memory from it.
    pub(crate) is_leaving: bool,
    /// Whether it is what a finished migration left behind. It can never run again.
    is_leftover: bool,
}

/// What the other nodes said. A node that does not answer is left out.
pub(crate) fn strays(state: &ClusterState, facts: &Facts, instance: &Instance) -> Vec<Stray> {
    let question = guest_question(instance);
    let stray = |(node, _)| {
        let report = facts.answer(node, &question)?.as_ref()?;
        let name = state.nodes.get(&node)?.name.clone();
        let executes = report.state == GuestState::Running;
        let is_leaving = report.state == GuestState::Leaving;
        let is_lost = is_leaving && facts.answer(instance.primary, &question) == Some(&None);
        let is_leftover =
            (report.state == GuestState::Moved || is_lost) && report.epoch < instance.run_epoch;
        Some(Stray { node, name, epoch: report.epoch, executes, is_leaving, is_leftover })
            .filter(|_| report.state != GuestState::Shutdown)
    };
    elsewhere_queries(state, instance).filter_map(stray).collect()
}

/// The node of an unfinished migration, if the guest may run there. With local disks it never does
/// before the configuration says so.
fn migration_target<'a>(state: &'a ClusterState, instance: &Instance) -> Option<&'a Arc<Node>> {
    let is_local = instance.disk_template.rules().reach == gantry_model::config::disks::Reach::Node;
    let open = instance.open_migration.filter(|_| !is_local)?;
    state.nodes.get(&open.target).filter(|node| node.vm_capable && !node.offline)
}

/// The target of an unfinished migration may run the guest, so its silence proves nothing. Only of
/// a node that is marked offline has somebody said that it runs nothing.
fn migration_target_answers(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<(), Fault> {
    let Some(target) = migration_target(state, instance) else { return Ok(()) };
    if facts.answer(target.uuid, &guest_question(instance)).is_some() {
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

/// The guest does not run on another node, except for the one that is to take it over.
pub(crate) fn not_elsewhere(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    target: Option<NodeUuid>,
) -> Result<(), Fault> {
    migration_target_answers(state, facts, instance)?;
    let mut strays = strays(state, facts, instance).into_iter().filter(|stray| !stray.is_leftover);
    let Some(Stray { node, name: place, is_leaving, .. }) =
        strays.find(|stray| Some(stray.node) != target)
    else {
        return Ok(());
    };
    let name = &instance.name;
    let text = match instance.secondary == Some(node) {
        _ if is_leaving => format!(
            "a part of the memory of instance {name} is still on node {place}; `gnt-instance \
             migrate --cleanup {name}` fetches it, `gnt-instance shutdown {name}` discards it"
        ),
        true => format!(
            "instance {name} runs on its secondary node {place}; `gnt-instance migrate --cleanup \
             {name}` makes that its primary node, `gnt-instance shutdown {name}` stops it there"
        ),
        false if instance.open_migration.is_some_and(|open| open.target == node) => format!(
            "a migration of instance {name} to node {place} did not finish; `gnt-instance migrate \
             --cleanup {name}` finds out where it runs"
        ),
        false => format!(
            "instance {name} still runs on its former node {place}; `gnt-instance shutdown {name}` \
             stops it there. After a recovery of the cluster, `gnt-instance migrate --cleanup \
             {name}` may be able to keep it running"
        ),
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// The step that records the run of a stray guest if it began after the last one on record: no
/// other start may have its epoch.
pub(crate) fn note_stray(instance: &Instance, stray: &Stray) -> Option<Step> {
    let change = InstanceChange::Start { epoch: stray.epoch, remember: false };
    // The instance may just have been marked as down.
    let delta = ConfigDelta::InstanceChange { instance: instance.uuid, expected: None, change };
    (stray.epoch > instance.run_epoch)
        .then(|| Step::new(format!("record the run on node {}", stray.name), Act::change(delta)))
}

/// The steps that end what finished migrations have left behind. It keeps disks open, so it goes
/// before a guest starts.
pub(crate) fn stop_leftovers(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Vec<Step> {
    let leftovers = strays(state, facts, instance).into_iter().filter(|stray| stray.is_leftover);
    leftovers.map(|stray| stop_stray(instance, &stray, Millis(0))).collect()
}

/// The step that stops a guest on another node.
pub(crate) fn stop_stray(instance: &Instance, stray: &Stray, timeout: Millis) -> Step {
    let stop = InstanceStop {
        instance: instance.uuid,
        hypervisor: instance.hypervisor(),
        // What does not execute hears nothing.
        timeout: if stray.executes { timeout } else { Millis(0) },
        epoch: Some(stray.epoch),
        disks: instance.volumes(stray.node),
    };
    let name = format!("stop instance {} on node {}", instance.name, stray.name);
    Step::new(name, Act::call(stray.node, stop))
}

/// A parameter that cannot be as it is wanted.
pub(crate) fn refused(error: &ParamError) -> Fault {
    Fault::new(FaultCode::WrongInput, error.to_string())
}

/// Whether its parameters go together, with the cluster's where it has none.
pub(crate) fn check_parameters(cluster: &Cluster, instance: &Instance) -> Result<(), Fault> {
    let beparams = instance.beparams.over(&cluster.beparams);
    let hvparams = cluster.hvparams_of(instance);
    hvparams.check(beparams.vcpus).map_err(|error| refused(&error))?;
    hvparams.kind().check_disks(instance.disks.len()).map_err(|error| refused(&error))?;
    firmware::check(instance, &hvparams).and_then(|()| super::parameters::check_modes(instance))?;
    beparams.check_memory_range().map_err(|MemoryRangeError { minmem, maxmem }| {
        let text = format!(
            "beparams: minmem of {minmem} MiB exceeds maxmem of {maxmem} MiB; -B memory=SIZE sets \
             both"
        );
        Fault::new(FaultCode::WrongInput, text)
    })
}

/// Not marked offline.
pub(crate) fn not_offline(instance: &Instance) -> Result<(), Fault> {
    if instance.admin_state == AdminState::Offline {
        let text = format!("instance {} is marked offline", instance.name);
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    Ok(())
}

/// A change of an instance that still is as it was read.
pub(crate) fn change(instance: InstanceUuid, read: Serial, change: InstanceChange) -> Act {
    Act::change(ConfigDelta::InstanceChange { instance, expected: Some(read), change })
}

/// The step that starts a guest.
pub(crate) fn start_step(spec: &GuestSpec, node: &Node, paused: bool) -> Step {
    let stop = InstanceStop {
        instance: spec.instance,
        hypervisor: spec.hvparams.kind(),
        timeout: Millis(0),
        epoch: Some(spec.epoch),
        disks: spec.disks.clone(),
    };
    let start = InstanceStart { spec: spec.clone(), paused };
    Step::new(format!("start instance {}", spec.name), Act::call(node.uuid, start))
        .undone_by(Act::call(node.uuid, stop))
}

/// The step that lets a guest execute which exists and does not. Its failure leaves the guest as it
/// was: nothing is taken back.
pub(crate) fn continue_step(spec: &GuestSpec, node: &Node) -> Step {
    let start = InstanceStart { spec: spec.clone(), paused: false };
    Step::new(format!("resume instance {}", spec.name), Act::call(node.uuid, start))
}

/// Removes the remains of a guest that shut itself down (row I5) or was lost in a migration.
/// Its hypervisor still holds it, and would refuse to start another one beside it.
pub(crate) fn clean_up_steps(spec: &GuestSpec, node: &Node) -> Vec<Step> {
    let stop = InstanceStop {
        instance: spec.instance,
        hypervisor: spec.hvparams.kind(),
        timeout: Millis(0),
        epoch: None,
        disks: spec.disks.clone(),
    };
    let stop =
        Step::new(format!("clean up after instance {}", spec.name), Act::call(node.uuid, stop));
    iter::once(stop).chain(Replicas::among(spec.disks.clone(), node.uuid).use_alone()).collect()
}

/// The step that stops a guest.
pub(crate) fn stop_step(instance: &Instance, timeout: Millis, may_fail: bool) -> Step {
    stop(instance, timeout, instance.volumes(instance.primary)).may_fail_if(may_fail)
}

/// The same where its disks stay set up, because it is started again on its node.
pub(crate) fn stop_with_disks_step(instance: &Instance, timeout: Millis) -> Step {
    stop(instance, timeout, Vec::new())
}

fn stop(instance: &Instance, timeout: Millis, disks: Vec<Volume>) -> Step {
    let epoch = None;
    let hypervisor = instance.hypervisor();
    let stop = InstanceStop { instance: instance.uuid, hypervisor, timeout, epoch, disks };
    Step::new(format!("stop instance {}", instance.name), Act::call(instance.primary, stop))
}

/// The step that marks an instance as down before its guest is stopped. If the stop fails, the mark
/// stays: nobody is to start what was to end. If it is canceled, the guest goes on as it was wanted
/// before.
pub(crate) fn mark_down_step(instance: &Instance) -> Step {
    let down = InstanceChange::AdminState(AdminState::Down);
    let up = ConfigDelta::InstanceChange {
        instance: instance.uuid,
        expected: None,
        change: InstanceChange::AdminState(AdminState::Up),
    };
    Step::new("mark instance as down", change(instance.uuid, instance.serial, down))
        .undone_if_canceled(Act::change(up))
}

/// The line that an image is being copied, in Ganeti's words.
pub(crate) fn imaging(instance: &Instance, node: &Node, disk: &Disk) -> String {
    format!(
        " - INFO: Imaging disk '{}' for instance '{}' on node '{}'",
        disk.index, instance.name, node.name
    )
}

/// Longest time a guest may be given to shut down: a day. Longer is a mistake in the unit, and the
/// job would hold its locks for that long.
pub(crate) const SHUTDOWN_TIMEOUT_MAX: Millis = Millis(24 * 3600 * 1000);

/// Checks a shutdown time-out.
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

/// An id that follows from the facts, so that a check asked twice answers the same.
pub(crate) fn derived(facts: &Facts, what: &str, index: u32) -> Uuid {
    let mut hasher = Sha256::new();
    hasher.update(facts.seed.map(u64::to_be_bytes).as_flattened());
    hasher.update(facts.now.0.to_be_bytes());
    hasher.update(what.as_bytes());
    hasher.update(index.to_be_bytes());
    let hash = hasher.finalize();
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash[..16]);
    uuid::Builder::from_random_bytes(bytes).into_uuid()
}
