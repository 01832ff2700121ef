//! OP_INSTANCE_REPLACE_DISKS: rebuilds replicas on new storage or on a new secondary node.
//!
//! A replica is discarded only after its peer has proved that its data is current. Unless
//! `early_release` is set, the old storage stays until the copy is complete. The guest keeps
//! running.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Disk, Instance, MirrorRole, Node, Snapshot};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{InstanceReplaceDisks, ReplaceMode};
use gantry_model::rpc::calls::{DiskAwaitSync, ReplicaChange};
use gantry_model::rpc::facts::{DiskCapacity, Fact, FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::instance::create::create_replica_step;
use crate::instance::snapshots::volumes::{SnapshotSync, with_new_secondary};
use crate::steps::allocator::{AllocationRequest, RequestKind, allocable_nodes, check_iallocator};
use crate::steps::links::RequiredSpace;
use crate::steps::mirror::{Replicas, check_usable, discard_step};
use crate::steps::policy::check_new_group;
use crate::steps::relocation::StepBuilder;
use crate::steps::replica_checks::{
    check_expendable, check_no_old_copy, is_split_brain, old_copy_queries,
};
use crate::steps::{allocator, guest, links};
use crate::{
    Hook, HookEnv, HookObject, HookStates, LogicalUnit, first_stage, last_stage, node,
    require_answer, wrong_input, wrong_state,
};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the change, with the real sizes of its disks.
    instance: Instance,
    replacement: Replacement,
    /// Gives the new storage its snapshots, once it has the disks.
    snapshots: SnapshotSync,
    /// The first lines of the job log.
    log_lines: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
enum Replacement {
    Nothing,
    /// These replicas get new storage on their node.
    Renew {
        node: NodeUuid,
        disks: Vec<u32>,
        /// The disks whose replica has failed and so cannot be compared with its peer.
        failed: Vec<u32>,
        mark: Uuid,
    },
    /// The secondary replicas move to another node.
    Move {
        /// The instance after the move.
        new: Box<Instance>,
        /// The new hardware for the configuration. Unlike `new`, it keeps the target sizes of
        /// unfinished growths.
        record: Box<Hardware>,
        /// Whether the old node is reachable and its replicas hold no writes of their own.
        removes_old: bool,
    },
}

fn uses_allocator(op: &InstanceReplaceDisks) -> bool {
    op.mode == ReplaceMode::NewSecondary && op.remote_node.is_none()
}

/// Returns the instance and its secondary node.
fn find_instance_and_secondary<'a>(
    op: &InstanceReplaceDisks,
    state: &'a ClusterState,
) -> Result<(&'a Instance, &'a Node), Fault> {
    let instance = guest::find(state, &op.instance_name)?;
    match instance.secondary.and_then(|node| state.nodes.get(&node)) {
        Some(secondary) => Ok((instance, secondary)),
        None => Err(wrong_input(format!(
            "instance {} has disk template {}; only mirrored disks can be replaced",
            instance.name, instance.disk_template
        ))),
    }
}

/// Returns the queries for the real size of a disk whose growth was interrupted.
fn size_queries<'a>(
    instance: &'a Instance,
    disk: &'a Disk,
) -> impl Iterator<Item = (NodeUuid, TypedQuery<DiskCapacity>)> {
    let nodes = instance.nodes().filter(|_| disk.growth.is_some());
    nodes.map(|node| {
        (node, TypedQuery::disk_capacity(crate::steps::growth::grown_volume(instance, disk, node)))
    })
}

/// Returns the instance with the real sizes of its disks. Finishing a growth takes both replicas,
/// so a new replica is created with the disk's current size.
fn with_real_sizes(instance: &Instance, facts: &Facts) -> Instance {
    let mut real = instance.clone();
    for (disk, planned) in real.disks.iter_mut().zip(&instance.disks) {
        let sizes = size_queries(instance, planned)
            .filter_map(|(node, query)| facts.answer(node, &query)?.size);
        disk.size = sizes.fold(planned.size, Ord::min);
    }
    real
}

/// Returns the nodes that may receive new storage.
fn find_target_nodes<'a>(
    op: &InstanceReplaceDisks,
    state: &'a ClusterState,
) -> Result<Vec<&'a Node>, Fault> {
    let (instance, secondary) = find_instance_and_secondary(op, state)?;
    let primary = guest::primary(state, instance).map_err(|fault| Fault {
        message: format!("{}; fail the instance over first", fault.message),
        ..fault
    })?;
    Ok(match (op.mode, &op.remote_node) {
        (ReplaceMode::NewSecondary, Some(name)) => vec![node::find(state, name)?],
        (ReplaceMode::NewSecondary, None) => {
            let fits = |node: &&Node| {
                node.group == primary.group && instance.nodes().all(|current| current != node.uuid)
            };
            allocable_nodes(state).into_iter().map(AsRef::as_ref).filter(fits).collect()
        }
        _ => guest::secondary(state, instance).map(|_| vec![primary, secondary])?,
    })
}

fn allocator_request<'a>(
    op: &'a InstanceReplaceDisks,
    state: &'a ClusterState,
    facts: &'a Facts,
) -> Result<AllocationRequest<'a>, Fault> {
    let cluster = guest::cluster(state)?;
    let (instance, _) = find_instance_and_secondary(op, state)?;
    let space = RequiredSpace::for_instance(instance);
    let mut nodes = find_target_nodes(op, state)?;
    nodes.retain(|node| facts.answer(node.uuid, &TypedQuery::node()).is_some());
    nodes.retain(|node| space.check(facts, node).is_ok());
    nodes.retain(|node| check_no_old_copy(state, facts, instance, node).is_ok());
    if nodes.is_empty() {
        let text = "no other node of the group is usable and has enough free space for the disks";
        return Err(Fault::new(FaultCode::InsufficientResources, text));
    }
    let candidates = nodes.iter().map(|node| node.name.to_string()).collect();
    let allocator = allocator::effective_allocator(op.iallocator.as_ref(), cluster);
    Ok(AllocationRequest {
        allocator,
        state,
        cluster,
        facts,
        kind: RequestKind::Relocate(instance),
        candidates,
    })
}

impl LogicalUnit for InstanceReplaceDisks {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        let has_new_node = self.remote_node.is_some() || self.iallocator.is_some();
        if has_new_node && self.mode != ReplaceMode::NewSecondary {
            let text = "remote_node and iallocator can only be given for a new secondary node";
            return Err(wrong_input(text));
        }
        if !self.disks.is_empty()
            && matches!(self.mode, ReplaceMode::NewSecondary | ReplaceMode::Auto)
        {
            return Err(wrong_input(
                "disks: can only be chosen with --on-primary or --on-secondary",
            ));
        }
        check_iallocator(self.iallocator.as_ref(), &[&self.remote_node])
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if stage == 0 {
            return Ok(first_stage([(LockName::instance(&instance.name), LockMode::Exclusive)]));
        }
        let targets = find_target_nodes(self, state)?.into_iter().map(|node| node.uuid);
        Ok(last_stage(guest::node_locks(instance.nodes().chain(targets))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let (instance, secondary) = find_instance_and_secondary(self, state)?;
        let mut queries: Vec<_> = guest::other_node_queries(state, instance).collect();
        for node in instance.nodes().filter(|node| *node != secondary.uuid || !secondary.offline) {
            queries.extend(Replicas::for_node(instance, node).queries());
        }
        let sizes = instance.disks.iter().flat_map(|disk| size_queries(instance, disk));
        let sizes = sizes.filter(|(node, _)| *node != secondary.uuid || !secondary.offline);
        queries.extend(sizes.map(|(node, query)| (node, query.into())));
        let space = RequiredSpace::for_disks(&instance.disks);
        let usable = find_target_nodes(self, state)?.into_iter().filter(|node| !node.offline);
        for node in usable {
            queries.extend(space.queries(node.uuid));
            queries.extend(old_copy_queries(state, instance, node.uuid));
        }
        if uses_allocator(self) {
            queries.extend(allocator::node_queries(self.iallocator.as_ref(), state)?);
        }
        Ok(queries)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        if !uses_allocator(self) {
            return Vec::new();
        }
        allocator::external_query(self.iallocator.as_ref(), state, || {
            allocator_request(self, state, facts)
        })
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let (instance, _) = find_instance_and_secondary(self, state)?;

        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let mut log_lines = Vec::new();
        let replacement = match self.mode {
            ReplaceMode::NewSecondary => plan_new_secondary(self, state, facts, &mut log_lines)?,
            _ => plan_renewal(self, state, facts, &mut log_lines)?,
        };
        let snapshots = match &replacement {
            Replacement::Nothing => SnapshotSync::plan(state, instance),
            Replacement::Renew { node, .. } => SnapshotSync::plan(state, instance).renewing(*node),
            Replacement::Move { new, .. } => SnapshotSync::plan(state, new),
        };
        Ok(Plan { instance: with_real_sizes(instance, facts), replacement, snapshots, log_lines })
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
        let new: Vec<NodeUuid> = match plan.map(|plan| &plan.replacement) {
            Some(Replacement::Move { new, .. }) => Vec::from_iter(new.secondary),
            None if self.mode == ReplaceMode::NewSecondary => {
                find_target_nodes(self, state).ok()?.iter().map(|node| node.uuid).collect()
            }
            _ => Vec::new(),
        };
        let primary = state.instance_by_name(&self.instance_name)?.primary;
        let nodes = state.master.into_iter().chain([primary]).chain(new);
        Some(Hook::for_nodes("mirrors-replace", HookObject::Instance, nodes.collect()))
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let name = |node: Option<NodeUuid>| node.map(|node| states.before.name_of_node(node));
        let new = if let Replacement::Move { new, .. } = &plan.replacement {
            new.secondary
        } else {
            None
        };
        states
            .instance(&self.instance_name)
            .set("MODE", self.mode.as_str())
            .set("NEW_SECONDARY", name(new).unwrap_or_default())
            .set("OLD_SECONDARY", name(plan.instance.secondary).unwrap_or_default())
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let old = &plan.instance;
        let keeps_old = !self.early_release;
        let mut script = StepBuilder::with_lines(plan.log_lines.clone());
        script.add_all(match &plan.replacement {
            Replacement::Nothing => plan.snapshots.steps(old, done),
            Replacement::Renew { node, disks, failed, mark } => {
                let change =
                    ReplicaChange::Renew { mark: *mark, owner: old.name.clone(), keeps_old };
                let mut steps = renewal_steps(old, *node, disks, failed, &change, done);
                if !has_copy_failed(done) {
                    steps.extend(plan.snapshots.steps(old, done));
                }
                steps
            }
            Replacement::Move { new, record, removes_old } => {
                let snapshots = plan.snapshots.steps(new, done);
                move_steps(old, new, record, snapshots, *removes_old, keeps_old, done)
            }
        });
        if !matches!(plan.replacement, Replacement::Nothing) && !has_copy_failed(done) {
            script.log(format!(" - INFO: Instance {}'s disks are in sync", old.name));
        }
        script.flush();
        script.steps
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        if !has_copy_failed(done) {
            return Ok(());
        }
        let instance = &plan.instance;
        let old = match plan.replacement {
            Replacement::Move { .. } => format!("The old node {KEEPS_REPLICAS}"),
            _ => "The node keeps its old volumes, whose names end in _replaced".to_owned(),
        };
        let text = format!(
            "the copy has not finished; `gnt-instance activate-disks --wait-for-sync {}` continues \
             it. Until it has, remove nothing: if the source is lost, the old storage is the last \
             complete copy (see docs/drbd.md). {old}",
            instance.name
        );
        Err(Fault::new(FaultCode::EnvironmentError, text))
    }
}

/// A replica notices that its storage has failed only while it is in use.
fn check_active(instance: &Instance, facts: &Facts) -> Result<(), Fault> {
    let is_open = |disk| {
        let replica = facts.answer(instance.primary, &TypedQuery::mirror(disk));
        replica.is_some_and(|replica| replica.role == Some(MirrorRole::Primary))
    };
    if instance.volumes(instance.primary).into_iter().all(is_open) {
        return Ok(());
    }
    Err(wrong_state(format!(
        "the disks are not active, so no failure can be seen; run `gnt-instance activate-disks {}`",
        instance.name
    )))
}

fn plan_renewal(
    op: &InstanceReplaceDisks,
    state: &ClusterState,
    facts: &Facts,
    lines: &mut Vec<String>,
) -> Result<Replacement, Fault> {
    let (instance, secondary) = find_instance_and_secondary(op, state)?;
    let primary = guest::primary(state, instance)?.as_ref();
    let failed_on = |node: &Node| -> Result<Vec<u32>, Fault> {
        let replicas = Replicas::for_node(instance, node.uuid);
        for replica in replicas.iter() {
            require_answer(facts, node, &TypedQuery::mirror(replica.clone()))?;
        }
        Ok(replicas.keep_failed(facts).iter().map(|disk| disk.index).collect())
    };
    let primary_failed = failed_on(primary)?;
    let secondary_failed = failed_on(secondary)?;
    let indexes = instance.disks.iter().map(|disk| disk.index);
    if let Some(index) = op.disks.iter().find(|index| **index as usize >= instance.disks.len()) {
        return Err(wrong_input(format!("disks: instance {} has no disk {index}", instance.name)));
    }
    let selected: Vec<u32> =
        indexes.filter(|index| op.disks.is_empty() || op.disks.contains(index)).collect();
    let (node, disks, failed, other_failed) =
        match (op.mode, primary_failed.is_empty(), secondary_failed.is_empty()) {
            (ReplaceMode::Auto, true, true) => {
                if SnapshotSync::plan(state, instance).has_work(instance) {
                    return Ok(Replacement::Nothing);
                }
                check_active(instance, facts)?;
                lines.push(format!("No disks need replacement for instance '{}'", instance.name));
                return Ok(Replacement::Nothing);
            }
            (ReplaceMode::Auto, false, _) => {
                (primary, primary_failed.clone(), primary_failed, secondary_failed)
            }
            (ReplaceMode::Auto, true, false) => {
                (secondary, secondary_failed.clone(), secondary_failed, primary_failed)
            }
            (ReplaceMode::OnPrimary, ..) => (primary, selected, primary_failed, secondary_failed),
            _ => (secondary, selected, secondary_failed, primary_failed),
        };
    if let Some(index) = disks.iter().find(|index| other_failed.contains(index)) {
        return Err(wrong_state(format!(
            "the storage of disk {index} has failed on the other node, so there is nothing to copy \
             to node {}",
            node.name
        )));
    }
    if node.uuid == primary.uuid {
        let [sources, _] = Replicas::for_node(instance, secondary.uuid).split(&failed);
        sources.check_can_replace(facts, instance)?;
    }
    for disk in instance.disks.iter().filter(|disk| disks.contains(&disk.index)) {
        check_expendable(state, facts, instance, disk, node.uuid)?;
    }
    if !op.early_release {
        let replaced = instance.disks.iter().filter(|disk| disks.contains(&disk.index));
        RequiredSpace::for_disks(replaced).check(facts, node).map_err(|fault| Fault {
            message: format!("{}; --early-release frees the old storage first", fault.message),
            ..fault
        })?;
    }
    let numbers: Vec<String> = disks.iter().map(u32::to_string).collect();
    lines.push(format!("Replacing disk(s) {} on node {}", numbers.join(", "), node.name));
    Ok(Replacement::Renew {
        node: node.uuid,
        disks,
        failed,
        mark: guest::derive_uuid(facts, "renewal", 0),
    })
}

fn renewal_steps(
    instance: &Instance,
    node: NodeUuid,
    disks: &[u32],
    failed: &[u32],
    renew: &ReplicaChange,
    done: &[StepRecord],
) -> Vec<Step> {
    let replicas_on = |node, disks: &[u32]| {
        let selected =
            instance.volumes(node).into_iter().filter(|volume| disks.contains(&volume.index));
        Replicas::from_volumes(selected.collect(), node)
    };
    let other = instance.nodes().find(|other| *other != node).unwrap_or(node);
    let target = replicas_on(node, disks);
    let source = replicas_on(other, disks);
    let (lost, intact): (Vec<u32>, Vec<u32>) =
        disks.iter().partition(|index| failed.contains(index));
    // Once connected, the source finds out whether it is the outdated side.
    let connects = replicas_on(node, &intact).change_steps(&ReplicaChange::Connect);
    let mut steps: Vec<Step> = connects.into_iter().map(Step::may_fail).collect();
    if node == instance.primary {
        // A disconnected secondary replica considers itself current, whatever the guest wrote.
        steps.extend(replicas_on(other, &intact).change_steps(&ReplicaChange::Connect));
        steps.extend(replicas_on(other, &intact).await_sync_steps());
        steps.extend(replicas_on(node, &intact).change_steps(&ReplicaChange::Confirm));
        // If the link has only just come back, the secondary now knows which blocks it lacks.
        steps.extend(replicas_on(other, &intact).await_sync_steps());
        steps.extend(replicas_on(other, &lost).change_steps(&ReplicaChange::Verify));
    } else {
        steps.extend(source.change_steps(&ReplicaChange::Verify));
    }
    steps.extend(target.change_steps(renew));
    steps.extend(source.change_steps(&ReplicaChange::Connect));
    // If the copy fails, `result` tells the user which old storage was kept.
    let keeps_old = matches!(renew, ReplicaChange::Renew { keeps_old: true, .. });
    steps.extend(
        target
            .await_full_sync_steps(instance, done)
            .into_iter()
            .map(|step| step.may_fail_if(keeps_old)),
    );
    if !has_copy_failed(done) {
        steps.extend(source.report_step());
        steps.extend(target.change_steps(&ReplicaChange::DropOld).into_iter().map(Step::may_fail));
    }
    steps
}

fn plan_new_secondary(
    op: &InstanceReplaceDisks,
    state: &ClusterState,
    facts: &Facts,
    lines: &mut Vec<String>,
) -> Result<Replacement, Fault> {
    let (instance, old) = find_instance_and_secondary(op, state)?;
    let name = match &op.remote_node {
        Some(name) => name.clone(),
        None => {
            let choice = allocator_request(op, state, facts)?;
            let selected = choice.select_nodes()?;
            lines.push(choice.log_line(&instance.name, &selected));
            selected.into_iter().next().unwrap_or_else(|| old.name.clone())
        }
    };
    let primary = guest::primary(state, instance)?;
    let target = node::find(state, &name)?;
    if instance.nodes().any(|current| current == target.uuid) {
        let role = if target.uuid == old.uuid { "already the secondary" } else { "the primary" };
        return Err(wrong_input(format!("The specified node is {role} node of the instance")));
    }
    check_usable(target)?;
    check_no_old_copy(state, facts, instance, target)?;
    RequiredSpace::for_instance(instance).check(facts, target)?;
    crate::steps::exclusive::check(state, [target.uuid], &instance.disks)?;
    lines.extend(check_new_group(state, primary, target, instance, op.ignore_ipolicy)?);
    lines.push(format!("Moving the secondary replicas from node {} to node {name}", old.name));
    let mut new = Instance { secondary: Some(target.uuid), ..instance.clone() };
    for link in new.disks.iter_mut().filter_map(|disk| disk.location.link_mut()) {
        link.port = 0;
    }
    links::assign_links(state, facts, &mut new)?;
    let removes_old = may_remove_old(state, facts, instance, old, lines)?;
    let only_on_old =
        |snapshot: &&Snapshot| snapshot.is_on(old.uuid) && !snapshot.is_on(primary.uuid);
    if let Some(snapshot) = instance.snapshots.iter().find(only_on_old).filter(|_| !old.offline) {
        return Err(wrong_state(format!(
            "snapshot {} is only on node {}; `gnt-instance replace-disks --auto {}` copies it to \
             the primary node",
            snapshot.name, old.name, instance.name
        )));
    }
    new.snapshots = with_new_secondary(&instance.snapshots, [primary.uuid, target.uuid]);
    let record = Box::new(Hardware::from_instance(&new));
    let sizes = with_real_sizes(instance, facts).disks.into_iter().map(|disk| disk.size);
    for (disk, size) in new.disks.iter_mut().zip(sizes) {
        disk.size = size;
    }
    Ok(Replacement::Move { new: Box::new(new), record, removes_old })
}

/// Whether the replicas on the old secondary node can be removed after the copy.
fn may_remove_old(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    old: &Node,
    lines: &mut Vec<String>,
) -> Result<bool, Fault> {
    let has_answered =
        |(node, query)| !matches!(facts.get(node, &query), None | Some(Fact::Unreachable { .. }));
    let mut obstacle = None;
    if Replicas::for_node(instance, old.uuid).queries().all(has_answered) {
        for disk in &instance.disks {
            match check_expendable(state, facts, instance, disk, old.uuid) {
                Err(fault) if is_split_brain(facts, instance, disk) => return Err(fault),
                Err(_) => obstacle = Some("may have writes that the primary node lacks"),
                Ok(()) => {}
            }
        }
    } else {
        obstacle = Some("does not answer");
    }
    lines.extend(
        obstacle
            .map(|reason| format!(" - WARNING: Node {} {reason}, and {KEEPS_REPLICAS}", old.name)),
    );
    Ok(obstacle.is_none())
}

/// The end of the message about replicas that stay on the old node. It refers to
/// `gnt-cluster verify` instead of naming the removal command, because only `verify` knows whether
/// the replicas are still needed.
pub(crate) const KEEPS_REPLICAS: &str =
    "keeps its replicas; `gnt-cluster verify` says when they can be removed";

fn has_copy_failed(done: &[StepRecord]) -> bool {
    done.iter().any(|record| record.call::<DiskAwaitSync>().is_some() && record.has_failed())
}

fn record_secondary_step(old: &Instance, new: &Instance, hardware: &Hardware) -> Step {
    let delta =
        |expected, change| ConfigDelta::InstanceChange { instance: old.uuid, expected, change };
    let mut deltas =
        vec![delta(Some(old.serial), InstanceChange::Hardware(Box::new(hardware.clone())))];
    if !new.snapshots.is_empty() {
        deltas.push(delta(None, InstanceChange::Snapshots(new.snapshots.clone())));
    }
    Step::new("record the new secondary node", StepAction::Config(deltas)).settles()
}

fn move_steps(
    old: &Instance,
    new: &Instance,
    record: &Hardware,
    mut snapshot_steps: Vec<Step>,
    removes_old: bool,
    keeps_old: bool,
    done: &[StepRecord],
) -> Vec<Step> {
    let (Some(from), Some(to)) = (old.secondary, new.secondary) else { return Vec::new() };
    let mut steps = Vec::from_iter(links::reserve_ports_step(new, new.disks.iter(), Some(old)));
    let leaving =
        Replicas::from_volumes(if removes_old { old.volumes(from) } else { Vec::new() }, from);
    steps.extend(leaving.change_steps(&ReplicaChange::Connect).into_iter().map(Step::may_fail));
    steps.extend(Replicas::for_node(old, old.primary).change_steps(&ReplicaChange::Verify));
    steps.extend(new.disks.iter().map(|disk| create_replica_step(new, to, disk)));
    steps.push(record_secondary_step(old, new, record));
    let connects = Replicas::for_node(new, new.primary).change_steps(&ReplicaChange::Connect);
    steps.extend(connects.into_iter().map(Step::may_fail));
    let removals =
        leaving.iter().map(|disk| discard_step("the old replica of disk", from, disk.clone()));
    let copy = Replicas::for_node(new, to).await_full_sync_steps(new, done);
    if has_copy_failed(done) {
        snapshot_steps.clear();
    }
    if keeps_old {
        // If the copy fails, `result` mentions the old replicas, which are no longer configured.
        steps.extend(copy.into_iter().map(Step::may_fail));
        steps.extend(snapshot_steps);
        steps.extend(removals.filter(|_| !has_copy_failed(done)));
    } else {
        steps.extend(removals.chain(copy).chain(snapshot_steps));
    }
    steps.extend(Replicas::for_node(new, new.primary).report_step());
    steps
}

#[cfg(test)]
mod tests;
