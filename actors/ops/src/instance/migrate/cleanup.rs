//! Cleanup after an interrupted migration: finds out where the guest runs.
//!
//! The run epochs decide. A guest whose epoch is higher than the recorded one has just migrated to
//! its node. A guest with a lower epoch is stale: it is stopped and never adopted.

use gantry_engine::state::ClusterState;
use gantry_model::config::replicas::Handover;
use gantry_model::config::{Instance, Node};
use gantry_model::deltas::InstanceChange;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::rpc::calls::{InstanceResume, MigrationLimits, NodeCall, ReplicaChange};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::rpc::report::{GuestReport, GuestState};
use serde::{Deserialize, Serialize};

use super::live::resume_call;
use super::post_copy::PostCopy;
use super::switchover;
use crate::steps::mirror::Replicas;
use crate::steps::relocation::{StepBuilder, stop_outdated_step};
use crate::steps::{guest, mirror};

/// The plan of `gnt-instance migrate --cleanup`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CleanUp {
    /// The instance as currently configured.
    instance: Instance,
    /// The node on which the guest runs.
    host: Node,
    other: Node,
    /// The epoch of the guest that is kept.
    epoch: RunEpoch,
    /// Whether that guest is on the primary node and does not execute.
    is_paused: bool,
    /// The epoch of the leftover guest on the other node.
    leftover_epoch: Option<RunEpoch>,
    /// The epoch of a guest that the other node must discard, because a signal could resume it.
    discarded_epoch: Option<RunEpoch>,
    /// The migration limits, if the leftover guest still has memory that the new guest needs.
    post_copy: Option<MigrationLimits>,
    /// Whether the migration switched to post-copy but the new guest has not been resumed yet.
    awaits_resume: bool,
    /// The state of the guest that is kept.
    state: Option<GuestState>,
}

impl CleanUp {
    /// Whether the guest would not execute without the migration either, and so must stay paused.
    fn stays_paused(&self) -> bool {
        let open = self.instance.open_migration;
        match self.state {
            Some(GuestState::IoError) => true,
            // A migration is recorded before it stops the guest, and a rollback keeps the record.
            Some(GuestState::Paused) => open.is_none_or(|open| open.paused),
            Some(GuestState::Moved | GuestState::Arriving) => open.is_some_and(|open| open.paused),
            _ => false,
        }
    }

    /// Whether a migration may still hold the guest, so that its node has to take it back.
    fn is_held_by_migration(&self) -> bool {
        match self.state {
            Some(GuestState::Moved | GuestState::Arriving) => true,
            Some(GuestState::Paused) => self.instance.open_migration.is_some(),
            _ => false,
        }
    }

    /// Returns the target node of the interrupted migration.
    pub(super) fn target(&self) -> &NodeName {
        if self.host.uuid == self.instance.primary { &self.other.name } else { &self.host.name }
    }
}

/// Returns the other node with the newest guest of the instance. If no node reports a newer guest,
/// it prefers a node that did not answer, because the guest may be there.
pub(super) fn guess_target(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<NodeName, Fault> {
    let nodes =
        guest::other_node_queries(state, instance).filter_map(|(id, _)| state.nodes.get(&id));
    let likeliest = nodes.filter(|node| !node.offline).max_by_key(|node| {
        let answer = facts.answer(node.uuid, &guest::typed_guest_query(instance));
        let epoch = answer.and_then(Option::as_ref).map(|guest| guest.epoch);
        (epoch.filter(|epoch| *epoch > instance.run_epoch), answer.is_none(), epoch)
    });
    likeliest.map(|node| node.name.clone()).ok_or_else(|| {
        Fault::new(FaultCode::WrongState, "no other node is online; name the target with -n")
    })
}

pub(super) fn facts(
    state: &ClusterState,
    instance: &Instance,
    target: &Node,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    if target.offline && instance.disk_template.is_mirrored() {
        mirror::check_usable(target)?;
    }
    let source = guest::primary(state, instance)?;
    // By marking a node offline, the operator has confirmed that it runs no guests.
    let nodes = [Some(source.uuid), (!target.offline).then_some(target.uuid)];
    let query = guest::guest_query(instance);
    Ok(nodes.into_iter().flatten().map(|node| (node, query.clone())).collect())
}

/// Decides which guest to keep. Fails with `WrongState` if both guests run or neither can continue.
pub(super) fn check(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    target: &Node,
) -> Result<CleanUp, Fault> {
    let source = guest::primary(state, instance)?;
    let on_source = guest::reported_guest(facts, instance, source)?;
    let on_target =
        if target.offline { None } else { guest::reported_guest(facts, instance, target)? };
    let is_running = |report: &&GuestReport| report.state == GuestState::Running;
    let newer = on_target.filter(|report| report.epoch > instance.run_epoch);
    // The target has taken a paused guest over: it may have run there, or a start may let it run.
    let moved = newer.filter(|report| is_running(report) || report.state.is_resumable());
    let current = on_source.filter(|report| report.epoch == instance.run_epoch);
    let refuse = |text: &str| Err(Fault::new(FaultCode::WrongState, text));
    // A guest that is still waiting for its memory has never run.
    let target_is_waiting = newer.is_some_and(|report| report.state == GuestState::Arriving);
    // One that an earlier migration has left says nothing about the target of the last one.
    let is_last_target_waiting =
        target_is_waiting && newer.is_some_and(|report| report.epoch >= instance.last_epoch());
    let is_leaving = |report: &GuestReport| report.state == GuestState::Leaving;
    // After the switch to post-copy there is no way back.
    let awaits_resume = target_is_waiting && current.is_some_and(is_leaving);
    let moved = if awaits_resume { newer } else { moved };
    let (home, other, epoch, leftover) = match (moved, current) {
        (Some(_), Some(current)) if is_running(&current) => {
            return refuse(
                "Instance seems to be running on two nodes, or the hypervisor is confused; you \
                 will have to ensure manually that it runs only on one and restart this operation",
            );
        }
        (Some(moved), _) => (target, source.as_ref(), moved.epoch, on_source),
        (None, Some(current))
            if is_leaving(current)
                || (current.state == GuestState::Moved && !is_last_target_waiting) =>
        {
            return refuse(
                "The memory of the instance has moved to the other node, where it may have run \
                 and changed its disks: it cannot continue, but 'gnt-instance startup' starts it \
                 again",
            );
        }
        (None, Some(current)) => (source.as_ref(), target, current.epoch, on_target),
        (None, None) => {
            return refuse(
                "Instance does not seem to be running at all; in this case it's safer to repair \
                 by running 'gnt-instance stop' to ensure disk shutdown, and then restarting it",
            );
        }
    };
    let limits = MigrationLimits::from_hvparams(&guest::cluster(state)?.hvparams_of(instance));
    // A busy hypervisor reports a different state, so in case of doubt the guest itself is asked.
    let may_be_needed = |leftover: &GuestReport| {
        limits.post_copy && leftover.epoch < epoch && leftover.state != GuestState::Moved
    };
    let is_needed =
        leftover.is_some_and(|leftover| is_leaving(leftover) || may_be_needed(leftover));
    let is_paused = moved.is_none() && current.is_some_and(|current| !is_running(&current));
    let may_resume = current.is_some_and(|current| {
        matches!(current.state, GuestState::Paused | GuestState::Moved | GuestState::Arriving)
    });
    // The signal of a direct switchover may arrive after the nodes have answered. A target that has
    // rebooted never gives the proof, so it is only asked if the proof is needed.
    let needs_proof = switchover::is_possible(instance)
        && moved.is_none()
        && !target.offline
        && (target_is_waiting || may_resume);
    let open = instance.unfinished_migration().filter(|open| open.target == target.uuid);
    let incoming_epoch = newer.map(|report| report.epoch).or(open.map(|open| open.epoch));
    let discarded_epoch = incoming_epoch.filter(|_| needs_proof);
    let leftover_epoch = leftover.map(|report| report.epoch);
    Ok(CleanUp {
        post_copy: is_needed.then_some(MigrationLimits { post_copy: true, ..limits }),
        awaits_resume,
        state: moved.or(current).map(|report| report.state),
        instance: instance.clone(),
        host: home.clone(),
        other: other.clone(),
        epoch,
        is_paused,
        leftover_epoch: leftover_epoch.filter(|epoch| Some(*epoch) != discarded_epoch),
        discarded_epoch,
    })
}

pub(super) fn steps(plan: &CleanUp, done: &[StepRecord]) -> Vec<Step> {
    let CleanUp { instance, host, other, .. } = plan;
    let mut script = StepBuilder::with_lines(vec![format!("* instance running on: {}", host.name)]);
    if plan.awaits_resume {
        script.add_all(
            Replicas::for_node(instance, other.uuid).change_steps(&ReplicaChange::Confirm),
        );
    }
    script.add_all(Replicas::for_node(instance, host.uuid).handover_step(Handover::Found));
    if host.uuid == instance.primary {
        script
            .log(format!("* instance confirmed to be running on its primary node ({})", host.name));
    } else {
        script
            .log(format!("* instance running on secondary node ({}), updating config", host.name));
        let change = InstanceChange::Move {
            primary: host.uuid,
            secondary: instance.disk_template.is_mirrored().then_some(other.uuid),
            epoch: plan.epoch,
            stopped: true,
        };
        let action = guest::change_action(instance.uuid, instance.serial, change);
        let name = format!("assign the instance to node {}", host.name);
        script.add(Step::new(name, action).settles());
    }
    if let Some(limits) = plan.post_copy {
        let split = PostCopy { instance, source: other, target: host, epoch: plan.epoch, limits };
        script.log(format!("* fetching the rest of the memory from node {}", other.name));
        script.add(split.resume_step());
        split.add_transfer_steps(&mut script, done);
    }
    script.log(format!("* closing instance disks on node {}", other.name));
    if let Some(epoch) = plan.discarded_epoch {
        let discard =
            switchover::discard_action(instance, other.uuid, epoch, instance.volumes(other.uuid));
        script
            .add(Step::new(format!("discard the incoming guest on node {}", other.name), discard));
    }
    script
        .add_all(plan.leftover_epoch.map(|epoch| stop_outdated_step(instance, other.uuid, epoch)));
    if plan.is_paused && plan.is_held_by_migration() {
        if !plan.stays_paused() {
            script.log("* resuming the guest, which the migration has stopped");
        }
        let call = resume_call(instance, plan.epoch);
        let action = StepAction::call(host.uuid, call);
        let name = format!("resume instance {} on node {}", instance.name, host.name);
        script.add(Step::new(name, action));
    }
    script.add_all(Replicas::for_node(instance, other.uuid).demote_steps());
    script.add_all(Replicas::for_node(instance, host.uuid).single_primary_steps());
    if instance.disk_template.is_mirrored() {
        script.log("* wait until resync is done");
    }
    script.add_all(Replicas::for_node(instance, other.uuid).await_sync_steps());
    if plan.stays_paused() {
        script.log("* no migration has paused the guest: it stays paused until it is started");
        for step in &mut script.steps {
            keep_paused(step);
        }
    }
    if let Some(open) = instance.unfinished_migration().filter(|open| open.target == other.uuid) {
        let abandon = super::live::abandon_action(instance, open.epoch);
        script.add(Step::new("record that the guest has stayed", abandon));
    }
    script.log("* done");
    script.flush();
    script.steps
}

/// Makes a step that resumes the guest only take it over. Post-copy has such steps too.
fn keep_paused(step: &mut Step) {
    if let StepAction::Call { node, call } = &step.action
        && let NodeCall::InstanceResume(resume) = call.as_ref()
    {
        step.action = StepAction::call(*node, InstanceResume { paused: true, ..resume.clone() });
    }
}
