//! Target node lookup and failover planning, shared by failover and migration.
//!
//! A migration of a stopped instance uses the failover steps too. The source node must have stopped
//! the guest, or be marked offline, which confirms that the machine is dead. A node that is merely
//! unreachable may still run the guest.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::memory;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::disks::Fencing;
use gantry_model::config::replicas::Handover;
use gantry_model::config::{AdminState, DiskTemplate, GuestSpec, Instance, Node};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::rpc::calls::{InstanceStop, ReplicaChange};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use super::changed_blocks::ChangesMove;
use super::growth::PendingGrowths;
use super::{cdrom, fence, target_node};
use crate::steps::allocator::locks_after_selection;
use crate::steps::mirror::Replicas;
use crate::steps::policy::check_new_group;
use crate::steps::replica_checks::{Consent, check_usable_alone};
use crate::steps::{allocator, guest, mirror};
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, first_stage, last_stage};

/// The words for an operation in Ganeti's error messages.
#[derive(Clone, Copy)]
pub(crate) struct Wording {
    /// Completes `does not allow …`.
    pub(crate) noun: &'static str,
    /// Completes `cannot be … to arbitrary nodes`.
    pub(crate) participle: &'static str,
}

/// An opcode that moves an instance to another node.
pub(crate) trait MoveOpcode: LogicalUnit + Clone {
    /// The words for this operation in error messages.
    const WORDING: Wording;

    fn instance_name(&self) -> &InstanceName;
    /// The requested target node, if any.
    fn target_node(&self) -> Option<&NodeName>;
    /// The allocator that selects the target if none is requested.
    fn iallocator(&self) -> Option<&String>;
    /// Returns a copy of the opcode with this target node.
    fn with_target(&self, node: NodeName) -> Self;
}

/// Looks up the instance of an opcode and its target node.
pub(crate) fn find<'a, M: MoveOpcode>(
    op: &M,
    state: &'a ClusterState,
) -> Result<(&'a Instance, &'a Arc<Node>), Fault> {
    let instance = guest::find(state, op.instance_name())?;
    let template = instance.disk_template;
    if template.is_mirrored() && op.iallocator().is_some() {
        return Err(fixed_target_error(template, M::WORDING));
    }
    Ok((instance, find_target(state, instance, op.target_node(), M::WORDING)?))
}

fn fixed_target_error(template: DiskTemplate, wording: Wording) -> Fault {
    let text = format!(
        "Instances with disk types {template} cannot be {} to arbitrary nodes (neither an \
         iallocator nor a target node can be passed)",
        wording.participle
    );
    Fault::new(FaultCode::WrongInput, text)
}

/// Determines the target node: the secondary node for mirrored disks, or the requested node for
/// shared disks.
fn find_target<'a>(
    state: &'a ClusterState,
    instance: &Instance,
    requested: Option<&NodeName>,
    wording: Wording,
) -> Result<&'a Arc<Node>, Fault> {
    let refuse = |code, text: String| Err(Fault::new(code, text));
    let template = instance.disk_template;
    let find =
        |name| state.node_by_name(name).ok_or_else(|| not_known_fault("Node", name.as_str()));
    let requested = requested.map(find).transpose()?;
    if template.is_mirrored() {
        let secondary = instance.secondary.and_then(|node| state.nodes.get(&node));
        let Some(secondary) = secondary else {
            let text = format!("No secondary node but using {template} disk types");
            return refuse(FaultCode::InternalError, text);
        };
        if requested.is_some_and(|requested| requested.uuid != secondary.uuid) {
            return Err(fixed_target_error(template, wording));
        }
        return Ok(secondary);
    }
    if !template.is_reachable_everywhere() {
        let text = format!("Instance's disk layout '{template}' does not allow {}", wording.noun);
        return refuse(FaultCode::WrongState, text);
    }
    match requested {
        None => refuse(FaultCode::WrongInput, "no node given: name the new one with -n".into()),
        Some(node) if node.uuid == instance.primary => {
            let text =
                format!("Cannot migrate instance {} to its primary ({})", instance.name, node.name);
            refuse(FaultCode::WrongState, text)
        }
        Some(node) => Ok(node),
    }
}

/// Locks the instance, then its nodes and all possible targets.
pub(crate) fn locks(
    op: &impl MoveOpcode,
    stage: u32,
    state: &ClusterState,
) -> Result<LockStage, Fault> {
    guest::find(state, op.instance_name())?;
    if stage == 0 {
        return Ok(first_stage([(LockName::instance(op.instance_name()), LockMode::Exclusive)]));
    }
    if target_node::instance_needing_target(op, state).is_some() {
        return Ok(allocator::lock_all_nodes(state));
    }
    let (instance, target) = find(op, state)?;
    let nodes: BTreeSet<NodeUuid> = instance.nodes().chain([target.uuid]).collect();
    // A failover changes nothing on a dead node, and must not hold up its other instances.
    let is_dead = |node: &NodeUuid| {
        *node != target.uuid && state.nodes.get(node).is_some_and(|node| node.offline)
    };
    let (dead, alive): (Vec<_>, Vec<_>) = nodes.into_iter().partition(is_dead);
    let shared = guest::node_locks(dead.into_iter()).map(|(name, _)| (name, LockMode::Shared));
    Ok(last_stage(guest::node_locks(alive.into_iter()).chain(shared)))
}

/// The [`locks`] to keep when an allocator has selected the target.
pub(crate) fn kept_locks(instance: &Instance, target: NodeUuid) -> Vec<(LockName, LockMode)> {
    locks_after_selection(&instance.name, instance.nodes().chain([target]))
}

/// Like [`find`], but the target may also be the node of an asynchronous replica.
fn find_for_hook<'a>(
    op: &impl MoveOpcode,
    state: &'a ClusterState,
) -> Option<(&'a Instance, &'a Arc<Node>)> {
    let instance = state.instance_by_name(op.instance_name())?;
    match instance.replica_node() {
        Some(node) => Some((instance, state.nodes.get(&node)?)),
        None => find(op, state).ok(),
    }
}

/// The hook of an opcode that moves an instance. It runs on the master, the instance's nodes and
/// the target node, or on all possible targets while none is selected.
pub(crate) fn hook(hook: &'static str, op: &impl MoveOpcode, state: &ClusterState) -> Option<Hook> {
    let (instance, targets) = match target_node::instance_needing_target(op, state) {
        Some(instance) => (instance, target_node::possible_targets(state, instance)),
        None => find_for_hook(op, state).map(|(instance, target)| (instance, vec![target.uuid]))?,
    };
    let nodes = state.master.into_iter().chain(instance.nodes()).chain(targets);
    Some(Hook::for_nodes(hook, HookObject::Instance, nodes.collect()))
}

/// The hook environment with the old and new nodes, which is the same for pre and post hooks.
pub(crate) fn hook_env(states: &HookStates<'_>, op: &impl MoveOpcode) -> HookEnv {
    let env = states.instance(op.instance_name());
    let before = states.before;
    let Some(instance) = before.instance_by_name(op.instance_name()) else { return env };
    let target = find_for_hook(op, before).map(|(_, node)| node.name.to_string());
    let source = before.name_of_node(instance.primary);
    let secondaries = instance.secondary.map(|node| (before.name_of_node(node), source.clone()));
    let (old_secondary, new_secondary) = secondaries.unwrap_or_default();
    env.set("OLD_PRIMARY", source)
        .set("NEW_PRIMARY", target.unwrap_or_default())
        .set("OLD_SECONDARY", old_secondary)
        .set("NEW_SECONDARY", new_secondary)
}

/// The plan of a failover.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FailoverPlan {
    /// The instance before the failover.
    instance: Instance,
    /// Whether its guest starts on the target node.
    is_up: bool,
    source: Node,
    /// Whether the source node can stop the guest. If not, it is marked offline.
    source_reachable: bool,
    target: Node,
    /// The guest's spec with its new epoch.
    spec: GuestSpec,
    /// Whether the disks in `lost` are used although they may have missed writes.
    forced: bool,
    /// The epoch of an outdated guest that remains on the target node.
    outdated_epoch: Option<RunEpoch>,
    /// The steps that stop the remnants of migrations on any node.
    cleanup_steps: Vec<Step>,
    /// The steps that fetch the guest's ISOs to the target node.
    iso_steps: Vec<Step>,
    /// The steps that take its changed blocks along.
    changes_steps: Vec<Step>,
    /// The replicas on the source node that are inactive, for example after a reboot, and so cannot
    /// sync to the target. `None` if the source node is unreachable.
    inactive_on_source: Option<Replicas>,
    /// The inactive replicas on the target node.
    inactive_on_target: Replicas,
    /// The steps that keep unreachable nodes from writing to shared disks.
    fence_steps: Vec<Step>,
    /// The indexes of the disks whose source replica cannot be compared with the target replica.
    lost_disks: Vec<u32>,
    growths: PendingGrowths,
    /// The first lines for the job log.
    pub(crate) log_lines: Vec<String>,
    /// Whether an allocator selected the target, in which case all nodes are locked.
    is_target_selected: bool,
}

impl FailoverPlan {
    /// Records that an allocator selected the target. `message` becomes the first log line.
    pub(crate) fn with_selected_target(mut self, message: String) -> Self {
        self.log_lines.insert(0, message);
        self.is_target_selected = true;
        self
    }

    pub(crate) fn target(&self) -> &NodeName {
        &self.target.name
    }
}

/// The checks that the opcode overrides.
#[derive(Clone, Copy)]
pub(crate) struct Overrides {
    /// Whether the target's replicas may be used if they have, or may have, missed writes.
    pub(crate) consistency: Consent,
    /// Whether policy violations only cause a warning.
    pub(crate) policy: bool,
}

/// The queries for a failover. They include a source that is marked offline, because it may still
/// be running the guest.
pub(crate) fn facts(
    state: &ClusterState,
    instance: &Instance,
    target: &Node,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    mirror::check_usable(target)?;
    let source = guest::primary_even_if_offline(state, instance)?;
    let mut queries = vec![(target.uuid, guest::guest_query(instance))];
    if instance.admin_state == AdminState::Up {
        let spec = cdrom::spec_for_query(&guest::spec_for_target(state, instance, target)?);
        queries.push((target.uuid, FactQuery::Node));
        queries.push((target.uuid, TypedQuery::can_run(spec).into()));
    }
    queries.extend(Replicas::for_node(instance, target.uuid).queries());
    queries.push((source.uuid, guest::guest_query(instance)));
    queries.extend(Replicas::for_node(instance, source.uuid).queries());
    queries.extend(
        guest::other_node_queries(state, instance).filter(|(node, _)| *node != target.uuid),
    );
    Ok(queries)
}

/// Checks that the failover is possible, and plans it.
pub(crate) fn check(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    target: &Node,
    ignored: Overrides,
) -> Result<FailoverPlan, Fault> {
    let source = guest::primary_even_if_offline(state, instance)?;
    mirror::check_usable(target)?;
    guest::check_not_running_elsewhere(state, facts, instance, Some(target.uuid))?;
    let mut log_lines = Vec::new();
    log_lines.extend(check_new_group(state, source, target, instance, ignored.policy)?);
    log_lines.extend(super::affinity::warnings(state, instance, target.uuid));
    let mut spec = guest::spec_for_target(state, instance, target)?;
    let mut iso_steps = Vec::new();
    let is_up = state.should_run(instance);
    if is_up {
        let min_memory = memory::min_memory(state, instance);
        spec.balloon =
            guest::check_can_run(state, facts, target, &cdrom::spec_for_query(&spec), min_memory)?;
        // The guest of a dead node must not wait for a copy, which may also fail.
        if source.offline {
            log_lines.extend(cdrom::eject_missing_isos(state, &mut spec, target.uuid));
        }
        iso_steps = cdrom::prepare_start(state, &mut spec, target)?;
    } else {
        log_lines.push(MEMORY_NOT_CHECKED.to_owned());
    }
    let source_reachable = check_source(facts, instance, source)?;
    let on_source = Replicas::for_node(instance, source.uuid);
    let inactive_on_source = source_reachable.then(|| on_source.clone().keep_inactive(facts));
    let consent = ignored.consistency;
    let forced = consent == Consent::Forced;
    let lost_disks = match &inactive_on_source {
        None => on_source.indexes(),
        // The other replica will never catch up with storage that has failed.
        Some(_) if forced => on_source.keep_failed(facts).indexes(),
        Some(asleep) => find_lost_inactive_disks(facts, instance, asleep, target)?,
    };
    for disk in instance.disks.iter().filter(|disk| lost_disks.contains(&disk.index)) {
        let warning = check_usable_alone(state, facts, instance, disk, target, consent)?;
        log_lines.extend(warning);
    }
    log_lines.extend(forced_failover_warning(facts, instance, target).filter(|_| forced));
    let outdated_epoch = find_outdated_guest(facts, instance, target)?;
    let inactive_on_target = Replicas::for_node(instance, target.uuid).keep_inactive(facts);
    let is_unconfirmed = !source_reachable || fence::has_lost_target(state, instance);
    // Forcing skips the wait for a lease that never expires. It does not skip the blocklist,
    // because scripts often force a failover.
    let skips_lease = forced && instance.disk_template.features().fencing == Fencing::LockLease;
    let fence_steps = if is_unconfirmed && !skips_lease {
        fence::steps(instance, target.uuid)
    } else {
        Vec::new()
    };
    let cleanup_steps = guest::stop_leftovers_steps(state, facts, instance);
    let growths = PendingGrowths::new(state, instance, target.uuid);
    let changes = ChangesMove { old: instance, new: instance, source, target, is_live: false };
    let has_same_data = source_reachable && !forced && lost_disks.is_empty();
    let changes_steps = if has_same_data { changes.steps(state) } else { Vec::new() };
    let source = source.as_ref().clone();
    let target = target.clone();
    let instance = instance.clone();
    let is_target_selected = false;
    Ok(FailoverPlan {
        instance,
        is_up,
        source,
        source_reachable,
        target,
        spec,
        forced,
        outdated_epoch,
        cleanup_steps,
        iso_steps,
        changes_steps,
        inactive_on_source,
        inactive_on_target,
        fence_steps,
        lost_disks,
        growths,
        log_lines,
        is_target_selected,
    })
}

/// Ganeti's job log line for a stopped instance.
const MEMORY_NOT_CHECKED: &str = " - INFO: Not checking memory on the secondary node as instance \
                         will not be started";

/// The disks whose inactive primary replica has lost its storage, if the target can replace them.
fn find_lost_inactive_disks(
    facts: &Facts,
    instance: &Instance,
    inactive: &Replicas,
    target: &Node,
) -> Result<Vec<u32>, Fault> {
    let lost = inactive.clone().keep_failed(facts).indexes();
    let [replacements, _] = Replicas::for_node(instance, target.uuid).split(&lost);
    replacements.check_can_replace(facts, instance)?;
    Ok(lost)
}

/// Explains why a forced failover waits, if the primary node is writing alone.
fn forced_failover_warning(facts: &Facts, instance: &Instance, target: &Node) -> Option<String> {
    let primary = Replicas::for_node(instance, instance.primary);
    let behind = Replicas::for_node(instance, target.uuid).keep_behind_peers(&primary, facts);
    let index = behind.iter().next()?.index;
    Some(format!(
        " - WARNING: The primary node answers and has the current data of disk {index}, so \
         --ignore-consistency does not apply; waiting for the replicas to connect"
    ))
}

/// Whether the source node can stop the guest. An unreachable node may still be running it, so that
/// is an error unless the node is marked offline.
pub(crate) fn check_source(
    facts: &Facts,
    instance: &Instance,
    source: &Node,
) -> Result<bool, Fault> {
    if let Some(Fact::Unreachable { reason }) =
        facts.get(source.uuid, &guest::guest_query(instance))
    {
        if source.offline {
            return Ok(false);
        }
        let name = &instance.name;
        let node = &source.name;
        let text = format!(
            "Could not shutdown instance {name} on node {node}, which does not answer ({reason}) \
             and may still run it; if its machine is dead, make sure that it stays off, run \
             `gnt-node modify --offline yes {node}`, and try again"
        );
        return Err(Fault::new(FaultCode::EnvironmentError, text));
    }
    guest::reported_guest(facts, instance, source).map(|_| true)
}

/// Returns the epoch of an outdated guest on the target node. Fails if the guest there is current.
pub(crate) fn find_outdated_guest(
    facts: &Facts,
    instance: &Instance,
    target: &Node,
) -> Result<Option<RunEpoch>, Fault> {
    match guest::reported_guest(facts, instance, target)? {
        Some(report) if report.epoch >= instance.run_epoch => {
            let text = format!(
                "node {} already runs instance {}; `gnt-instance migrate --cleanup {}` finds out \
                 where it belongs",
                target.name, instance.name, instance.name
            );
            Err(Fault::new(FaultCode::WrongState, text))
        }
        report => Ok(report.map(|report| report.epoch)),
    }
}

/// Collects steps, and attaches pending job log lines to the next step that is added.
pub(crate) struct StepBuilder {
    pub(crate) steps: Vec<Step>,
    lines: Vec<String>,
}

impl StepBuilder {
    /// Creates a builder without steps and with these pending lines.
    pub(crate) fn with_lines(lines: Vec<String>) -> Self {
        Self { steps: Vec::new(), lines }
    }

    pub(crate) fn log(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    pub(crate) fn add(&mut self, mut step: Step) {
        if !self.lines.is_empty() {
            self.lines.extend(step.log_message.take());
            step.log_message = Some(self.lines.join("\n"));
            self.lines.clear();
        }
        self.steps.push(step);
    }

    /// Adds a no-op step for the pending lines, if there are any.
    pub(crate) fn flush(&mut self) {
        if !self.lines.is_empty() {
            self.add(Step::new("end".to_owned(), StepAction::Wait { duration: Millis(0) }));
        }
    }

    pub(crate) fn add_all(&mut self, steps: impl IntoIterator<Item = Step>) {
        for step in steps {
            self.add(step);
        }
    }

    /// Returns the steps. From the first one on, the opcode keeps only the locks in `kept`, if
    /// given.
    pub(crate) fn build(mut self, kept: Option<Vec<(LockName, LockMode)>>) -> Vec<Step> {
        if let Some(first) = self.steps.first_mut().filter(|_| kept.is_some()) {
            first.keeps = kept;
        }
        self.steps
    }
}

fn offline_warning(instance: &Instance, source: &Node) -> String {
    format!(
        " - WARNING: Could not shutdown instance {} on node {}, proceeding anyway; please make \
         sure node {} is down; error details: Node is marked offline",
        instance.name, source.name, source.name
    )
}

/// Returns the steps of a failover. Once the instance is assigned to the target node it stays
/// there, even if its start fails. `kept_locks` returns those that remain if an allocator has
/// selected the target.
pub(crate) fn steps(
    plan: &FailoverPlan,
    shutdown_timeout: Millis,
    kept_locks: fn(&Instance, NodeUuid) -> Vec<(LockName, LockMode)>,
    done: &[StepRecord],
) -> Vec<Step> {
    let FailoverPlan { instance, source, source_reachable, target, spec, .. } = plan;
    let is_up = plan.is_up;
    let mut builder = StepBuilder::with_lines(plan.log_lines.clone());
    builder.add_all(plan.cleanup_steps.iter().cloned());
    builder.add_all(plan.iso_steps.iter().cloned());
    let [_, on_source] = Replicas::for_node(instance, source.uuid).split(&plan.lost_disks);
    let [replacements, on_target] =
        Replicas::for_node(instance, target.uuid).split(&plan.lost_disks);
    // Also checked for a stopped instance, because the source node may be gone at its next start.
    builder.log(if is_up || instance.secondary.is_some() {
        "* checking disk consistency between source and target"
    } else {
        "* not checking disk consistency as instance is not running"
    });
    for inactive in plan.inactive_on_source.iter().cloned() {
        let [_, intact] = inactive.split(&plan.lost_disks);
        builder.add_all(intact.demote_steps());
    }
    builder.add_all(on_target.demote_steps());
    builder.add_all(on_target.await_sync_steps());
    if !plan.forced {
        // An inactive replica only reports whether it is consistent after it has been activated.
        let unchecked = if *source_reachable { &replacements } else { &plan.inactive_on_target };
        builder.add_all(unchecked.change_steps(&ReplicaChange::Verify));
    }
    // The primary node notices a failed link first, and then the guest should keep running.
    builder.add_all(on_source.change_steps(&ReplicaChange::Confirm).into_iter().filter(|_| is_up));
    builder.log("* shutting down instance on source node");
    if *source_reachable {
        builder.add(guest::stop_step(instance, shutdown_timeout, false));
    } else {
        builder.log(offline_warning(instance, source));
    }
    // The stop succeeds once the guest has exited, even if a disk stayed open.
    builder.add_all(on_source.demote_steps());
    // The link may have failed while the guest wrote its last blocks.
    builder.add_all(on_target.await_sync_steps().into_iter().filter(|_| is_up));
    builder.add_all(on_source.change_steps(&ReplicaChange::Confirm));
    builder
        .add_all(plan.outdated_epoch.map(|epoch| stop_outdated_step(instance, target.uuid, epoch)));
    builder.add_all(plan.fence_steps.iter().cloned());
    if *source_reachable {
        builder.add_all(fence::release_or_fence(instance, target.uuid, plan.forced, done));
    }
    // This must precede the configuration change, after which no command could repeat it.
    if plan.forced {
        builder.add_all(replacements.force_primary_steps());
    }
    builder.log("* deactivating the instance's disks on source node");
    let mut handovers = on_target.handover_deltas(Handover::InSync);
    handovers.extend(replacements.handover_deltas(if plan.forced {
        Handover::Forced
    } else {
        Handover::WithoutPeer
    }));
    let mut assign = assign_step(instance, source, target, spec.epoch, *source_reachable);
    // Use the same log entry: the source may have reported unreplicated writes since the check.
    if let StepAction::Config(deltas) = &mut assign.action {
        deltas.extend(handovers);
        deltas.extend(keep_down_delta(instance, is_up));
    }
    builder.add(assign);
    builder.add_all(plan.changes_steps.iter().cloned());
    builder.add_all(plan.growths.steps(done));
    if is_up {
        let node = &target.name;
        builder.log(format!("* activating the instance's disks on target node {node}"));
        builder.log(format!("* starting the instance on the target node {node}"));
        builder.add(guest::start_step(spec, target, false));
    }
    builder.build(plan.is_target_selected.then(|| kept_locks(instance, target.uuid)))
}

/// Marks an instance down whose user has shut it down. That is only known for the current run of
/// its guest, so the watcher would start it after a move.
pub(crate) fn keep_down_delta(instance: &Instance, is_up: bool) -> Option<ConfigDelta> {
    (instance.admin_state == AdminState::Up && !is_up).then_some(ConfigDelta::InstanceChange {
        instance: instance.uuid,
        expected: None,
        change: InstanceChange::AdminState(AdminState::Down),
    })
}

/// The step that makes `target` the primary node in `epoch`, and swaps the roles of the replicas.
/// `stopped` means that the source node no longer runs the guest.
pub(crate) fn assign_step(
    instance: &Instance,
    source: &Node,
    target: &Node,
    epoch: RunEpoch,
    stopped: bool,
) -> Step {
    let change = InstanceChange::Move {
        primary: target.uuid,
        secondary: instance.disk_template.is_mirrored().then_some(source.uuid),
        epoch,
        stopped,
    };
    let action = guest::change_action(instance.uuid, instance.serial, change);
    Step::new(format!("assign the instance to node {}", target.name), action).settles()
}

/// The step that stops the guest with this epoch, and no other.
pub(crate) fn stop_outdated_step(instance: &Instance, node: NodeUuid, epoch: RunEpoch) -> Step {
    let stop = InstanceStop {
        instance: instance.uuid,
        hypervisor: instance.hypervisor(),
        timeout: Millis(0),
        epoch: Some(epoch),
        disks: instance.volumes(node),
    };
    Step::new(
        format!("stop an outdated guest of instance {}", instance.name),
        StepAction::call(node, stop),
    )
}
