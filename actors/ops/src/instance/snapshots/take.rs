//! OP_INSTANCE_TAKE_SNAPSHOT: takes a snapshot of an instance. Ganeti has no such opcode.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, has_active_snapshot_schedule};
use gantry_model::config::{
    CaptureMode, DiskTemplate, Instance, SNAPSHOTS_MAX, Snapshot, SnapshotState,
    check_snapshot_name,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, SnapshotUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::opcodes::InstanceTakeSnapshot;
use gantry_model::rpc::calls::{InstanceSnapshot, SnapshotAction};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::copy::count_copies;
use super::volumes::{SnapshotSync, VOLUMES_MAX};
use super::{SnapshotPlan, online_nodes};
use crate::steps::disk_damage::check_intact;
use crate::steps::growth::check_finished;
use crate::steps::links::RequiredSpace;
use crate::steps::{guest, live_copy, saved_memory};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, wrong_input, wrong_state};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    target: SnapshotPlan,
    sync: SnapshotSync,
}

/// Returns the default name `snapN`, where N is one more than the highest number in use. A name is
/// therefore not reused while newer snapshots exist.
fn next_name(instance: &Instance) -> String {
    let number = |snapshot: &Snapshot| snapshot.name.strip_prefix("snap")?.parse::<u32>().ok();
    format!(
        "snap{}",
        instance.snapshots.iter().filter_map(number).max().map_or(1, |n| u64::from(n) + 1)
    )
}

fn find_snapshot_record(done: &[StepRecord]) -> Option<&StepRecord> {
    done.iter().find(|record| record.call::<InstanceSnapshot>().is_some())
}

fn leftover_step(target: &SnapshotPlan) -> Step {
    let name = &target.snapshot.name;
    let warning = format!(
        " - WARNING: Snapshot {name} stays listed as incomplete; remove it with `gnt-instance \
         remove-snapshot {} {name}`",
        target.instance.name
    );
    Step::new("keep the incomplete snapshot", StepAction::Config(Vec::new())).with_message(warning)
}

/// Checks that each node can hold one more copy of the disks, if a snapshot is such a copy.
fn check_room(state: &ClusterState, facts: &Facts, instance: &Instance) -> Result<(), Fault> {
    let has_volumes = instance.disk_template.features().snapshots_are_volumes;
    if has_volumes && count_copies(instance) + instance.disks.len() > VOLUMES_MAX {
        return Err(wrong_state(format!(
            "the snapshots of instance {} can have {VOLUMES_MAX} volumes in all; remove one first",
            instance.name
        )));
    }
    let space = RequiredSpace::for_snapshot(instance);
    online_nodes(state, instance).into_iter().try_for_each(|node| space.check(facts, node))
}

/// Returns the steps that record the snapshot as ready, and copy it to the secondary node.
fn completion_steps(plan: &Plan, ready: Snapshot, done: &[StepRecord]) -> Vec<Step> {
    let record = plan.target.record_step(ready.clone());
    let mut instance = plan.target.instance.clone();
    if instance.secondary.is_none() {
        return vec![record];
    }
    let position = instance.snapshots.len();
    instance.snapshots.push(ready);
    let copies = plan.sync.steps_from(&instance, position, done);
    let warning = copies.is_empty().then(|| {
        " - WARNING: The secondary node is offline, and gets no copy of the snapshot".to_owned()
    });
    [vec![record.with_optional_message(warning).settles()], copies].concat()
}

impl LogicalUnit for InstanceTakeSnapshot {
    /// `None` if a scheduled snapshot is no longer wanted.
    type Plan = Option<Plan>;

    fn check_arguments(&self) -> Result<(), Fault> {
        let Some(name) = self.snapshot_name.as_deref() else { return Ok(()) };
        check_snapshot_name(name)
            .map_err(|problem| wrong_input(format!("snapshot_name: {problem}")))
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_guest_queries(state, instance)?;
        let space = RequiredSpace::for_snapshot(instance);
        for node in online_nodes(state, instance) {
            queries.extend(space.queries(node.uuid));
        }
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?.as_ref();
        // The schedule may have ended, or the instance been shut down, while the job was queued.
        if self.scheduled && !has_active_snapshot_schedule(instance) {
            return Ok(None);
        }
        let template = instance.disk_template;
        let owner = &instance.name;
        if !template.has_snapshots() {
            let supported =
                DiskTemplate::ALL.into_iter().filter(|template| template.has_snapshots());
            let supported = supported.map(DiskTemplate::as_str).collect::<Vec<_>>().join(", ");
            let text =
                format!("disks of template {template} have no snapshots; these have: {supported}");
            return Err(wrong_state(text));
        }
        let name = self.snapshot_name.clone().unwrap_or_else(|| next_name(instance));
        if instance.snapshots.iter().any(|snapshot| snapshot.name == name) {
            let text = format!("instance {owner} already has a snapshot {name}");
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        } else if instance.snapshots.len() >= SNAPSHOTS_MAX {
            let text = format!("instance {owner} has {SNAPSHOTS_MAX} snapshots; remove one first");
            return Err(wrong_state(text));
        }
        check_finished(instance)?;
        check_intact(instance)?;
        let report = guest::reported_guest(facts, instance, guest::primary(state, instance)?)?;
        let is_running = report.is_some_and(|report| !report.state.has_ended());
        if is_running && !live_copy::is_supported(instance) {
            return Err(wrong_state(format!(
                "instance {owner} is running, and only KVM can hold a guest for a snapshot; shut \
                 it down first"
            )));
        }
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        if self.with_memory && instance.suspension.is_none() {
            saved_memory::check_can_save(state, facts, instance)?;
        }
        check_room(state, facts, instance)?;
        let snapshot = Snapshot {
            uuid: SnapshotUuid(guest::derive_uuid(facts, "snapshot", 0)),
            name,
            ctime: facts.now,
            disks: instance.disks.iter().map(|disk| disk.uuid).collect(),
            state: SnapshotState::Incomplete,
            capture: None,
            memory_on: self.with_memory.then_some(instance.primary),
            cloud_init_id: instance.machine.identity.cloud_init_id,
            is_scheduled: self.scheduled,
            missing_on: instance.secondary.into_iter().collect(),
        };
        let target = SnapshotPlan { instance: instance.clone(), snapshot };
        Ok(Some(Plan { target, sync: SnapshotSync::plan(state, instance) }))
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Self::Plan>) -> Option<Hook> {
        if matches!(plan, Some(None)) {
            return None;
        }
        Hook::for_instance("instance-snapshot", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Self::Plan) -> HookEnv {
        let Some(plan) = plan else { return HookEnv::default() };
        states.instance(&self.instance_name).set("SNAPSHOT_NAME", &plan.target.snapshot.name)
    }

    /// A failure is cleaned up by forward steps instead of undos, because the snapshot must stay
    /// listed if the cleanup fails too. A canceled job runs no more steps, so it does use undos.
    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step> {
        let Some(plan) = plan else { return Vec::new() };
        let target = &plan.target;
        let name = &target.snapshot.name;
        let take = Step::new(format!("take snapshot {name}"), target.call(SnapshotAction::Take));
        let remove = target.call(SnapshotAction::Remove);
        let mut steps = vec![
            target
                .mark_step(SnapshotState::Incomplete)
                .undone_if_canceled(target.forget_step().action),
            take.may_fail().undone_if_canceled(remove.clone()),
        ];
        if find_snapshot_record(done).is_some_and(StepRecord::has_failed) {
            // The job must end with the first failure, which is the cause.
            let is_left =
                done.iter().any(|record| record.step.action == remove && record.has_failed());
            steps.push(Step::new(format!("clean up snapshot {name}"), remove).may_fail());
            steps.push(if is_left { leftover_step(target) } else { target.forget_step() });
        } else {
            let capture = find_snapshot_record(done)
                .and_then(StepRecord::answer::<InstanceSnapshot>)
                .copied();
            // A suspended guest has not written what it caches.
            let capture =
                target.instance.suspension.map_or(capture, |_| Some(CaptureMode::Running));
            let ready =
                Snapshot { state: SnapshotState::Ready, capture, ..target.snapshot.clone() };
            steps.extend(completion_steps(plan, ready, done));
        }
        steps
    }

    fn result(&self, plan: &Self::Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let Some(plan) = plan else { return Ok(String::new()) };
        match find_snapshot_record(done).and_then(|record| record.result.as_ref()) {
            Some(StepResult::Failed(fault)) => Err(fault.clone()),
            _ => Ok(plan.target.snapshot.name.clone()),
        }
    }
}
