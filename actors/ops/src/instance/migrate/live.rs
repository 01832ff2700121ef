//! The checks and steps of a live migration.

pub(crate) mod with_disks;

use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::replicas::Handover;
use gantry_model::config::{GuestSpec, Instance, MirrorRole, Node, OpenMigration, Volume};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::InstanceMigrate;
use gantry_model::params::{HvParams, MigrationMode};
use gantry_model::rpc::calls;
use gantry_model::rpc::calls::{
    InstanceAccept, InstanceResume, InstanceStop, MigrationLimits, MigrationStage, ReplicaChange,
};
use gantry_model::rpc::facts::{CompatibleVersions, FactQuery, Facts, MovableGuest, TypedQuery};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{MiB, Millis};
use serde::{Deserialize, Serialize};

use super::super::modify::balloon_step;
use super::post_copy::{PostCopy, progress_reports};
use super::{channels, locks, switchover};
use crate::require_answer;
use crate::steps::changed_blocks::ChangesMove;
use crate::steps::live_copy::report_interval;
use crate::steps::mirror::Replicas;
use crate::steps::policy::check_new_group;
use crate::steps::progress::next_report_delay;
use crate::steps::relocation::{StepBuilder, assign_step, find_outdated_guest, stop_outdated_step};
use crate::steps::{cdrom, guest, mirror};

/// The plan of a migration.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Migration {
    /// The instance before the migration.
    instance: Instance,
    source: Node,
    target: Node,
    /// The guest on the target node, with its new epoch.
    spec: GuestSpec,
    /// Whether the guest keeps running during the memory transfer.
    live: bool,
    /// Whether the guest is paused, and stays so on the node that has it afterwards.
    paused: bool,
    /// Whether the target node may resume the guest without waiting for the master.
    direct_switchover: bool,
    /// See [`MigrationLimits::channels`].
    channels: u8,
    /// The size to balloon the guest down to first, because the target node has no more memory.
    shrinks_to: Option<MiB>,
    /// The epoch of a stale guest on the target node.
    leftover_epoch: Option<RunEpoch>,
    /// The steps that fetch the guest's ISOs to the target node.
    iso_steps: Vec<Step>,
    /// The steps that take its changed blocks along.
    changes_steps: Vec<Step>,
    /// The first lines of the job log.
    log_lines: Vec<String>,
    /// Whether an allocator chose the target node.
    uses_allocator: bool,
}

impl Migration {
    /// Allows for changes of the instance that the same job makes before the migration begins.
    pub(crate) fn after_changes(mut self, n_changes: usize) -> Self {
        self.instance.serial.0 += n_changes as u64;
        self
    }

    /// Adds the log message about the automatically chosen target node.
    pub(super) fn with_allocator_message(mut self, message: String) -> Self {
        self.log_lines.insert(0, message);
        self.uses_allocator = true;
        self
    }

    pub(super) fn target(&self) -> &NodeName {
        &self.target.name
    }

    pub(super) fn is_live(&self) -> bool {
        self.live
    }

    /// Returns the call that gives the guest of this epoch the state that it had before.
    fn resume_call(&self, epoch: RunEpoch) -> InstanceResume {
        InstanceResume { paused: self.paused, ..resume_call(&self.instance, epoch) }
    }

    fn post_copy(&self) -> PostCopy<'_> {
        let Self { instance, source, target, spec, .. } = self;
        let limits = MigrationLimits {
            direct_switchover: self.direct_switchover,
            channels: self.channels,
            ..MigrationLimits::from_hvparams(&spec.hvparams)
        };
        PostCopy { instance, source, target, epoch: spec.epoch, limits }
    }
}

/// Returns the query whether `target` can run the guest as it runs. Returns `None` if it has been
/// answered, or if the guest cannot migrate.
pub(crate) fn can_run_query(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    target: &Node,
) -> Option<(NodeUuid, FactQuery)> {
    if super::find_migration_blocker(state, instance, facts).ok()?.is_some() {
        return None;
    }
    let movable = facts.answer(instance.primary, &super::movable_query(instance))?.as_ref()?;
    let spec = guest::incoming_spec(state, instance, target, movable).ok()?;
    let query = FactQuery::from(TypedQuery::can_run(with_disks::spec_for_query(instance, &spec)));
    facts.get(target.uuid, &query).is_none().then_some((target.uuid, query))
}

/// Plans the migration. The caller has checked that the guest can migrate.
pub(super) fn check(
    op: &InstanceMigrate,
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    target: &Node,
) -> Result<Migration, Fault> {
    let source = guest::primary_even_if_offline(state, instance)?;
    mirror::check_usable(target)?;
    if guest::find_stray_guests(state, facts, instance).iter().any(|stray| stray.is_postcopy_source)
    {
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
    }
    let mut log_lines = Vec::new();
    log_lines.extend(check_new_group(state, source, target, instance, op.ignore_ipolicy)?);
    log_lines.extend(crate::steps::affinity::warnings(state, instance, target.uuid));
    let movable = require_answer(facts, source, &super::movable_query(instance))?.as_ref();
    let movable = movable.ok_or_else(|| {
        let text = format!("Instance {} is not running", instance.name);
        Fault::new(FaultCode::WrongState, text)
    })?;
    let spec = guest::incoming_spec(state, instance, target, movable)?;
    let used = movable.report.memory;
    let paused = movable.report.state == GuestState::Paused;
    // Only a guest that executes can give memory back.
    let may_shrink = op.allow_runtime_changes && !paused;
    let required = if may_shrink { memory::min_memory(state, instance).min(used) } else { used };
    let free = guest::check_can_run(
        state,
        facts,
        target,
        &with_disks::spec_for_query(instance, &spec),
        required,
    )?;
    let shrinks_to = free.filter(|free| *free < used);
    let balloon = Some(shrinks_to.unwrap_or(used)).filter(|memory| *memory < spec.memory);
    if movable.report.state == GuestState::Suspended {
        log_lines.push(" - INFO: The guest is suspended to RAM; the migration wakes it".to_owned());
    }
    log_lines.extend(check_versions(op, facts, movable, source, target)?);
    let mode = if paused {
        log_lines.push(" - INFO: The guest is paused, and stays paused".to_owned());
        // This also rules out post-copy, which has to resume the guest.
        MigrationMode::NonLive
    } else {
        op.requested_mode().unwrap_or_else(|| spec.hvparams.migration_mode())
    };
    if let Some(reason) = movable.non_live_reason.as_ref().filter(|_| mode == MigrationMode::Live) {
        let name = &instance.name;
        let text = format!("Instance {name} cannot migrate live: {reason}; use --non-live");
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    // The default machine type of the new node may differ from that of the running guest.
    let hvparams = match &movable.machine {
        Some(machine) => spec.hvparams.clone().with_machine(machine),
        None => spec.hvparams.clone(),
    };
    let mut hvparams = hvparams.with_accelerator(&movable.report.accelerator);
    // A guest with local disks must not resume before the configuration refers to their copies.
    if let HvParams::Kvm(params) = &mut hvparams
        && (mode != MigrationMode::Live || instance.has_local_data())
    {
        params.forbid_post_copy();
    }
    let limits = MigrationLimits::from_hvparams(&hvparams);
    let target_version = hypervisor_version(facts, target, movable)?;
    let changes = ChangesMove { old: instance, new: instance, source, target, is_live: true };
    // The switch to post-copy is a step of its own, and a non-live migration pauses long anyway.
    let direct_switchover =
        mode == MigrationMode::Live && switchover::is_possible(instance) && !limits.post_copy;
    Ok(Migration {
        instance: instance.clone(),
        source: source.as_ref().clone(),
        target: target.clone(),
        live: mode == MigrationMode::Live,
        paused,
        direct_switchover,
        channels: channels::count(state, source, movable, limits, &target_version),
        changes_steps: changes.steps(state),
        leftover_epoch: find_outdated_guest(facts, instance, target)?,
        iso_steps: cdrom::fetch_steps(state, &spec, target)?,
        spec: GuestSpec { hvparams, balloon, ..spec },
        shrinks_to,
        log_lines,
        uses_allocator: false,
    })
}

/// Checks that the target node's hypervisor version can accept the guest, and returns warnings for
/// the job log. The messages are Ganeti's.
fn check_versions(
    op: &InstanceMigrate,
    facts: &Facts,
    guest: &MovableGuest,
    source: &Node,
    target: &Node,
) -> Result<Vec<String>, Fault> {
    let version = |node| hypervisor_version(facts, node, guest);
    let to = version(target)?;
    let (from, reason) = match &guest.compatible_versions {
        CompatibleVersions::All => return Ok(Vec::new()),
        CompatibleVersions::Same | CompatibleVersions::Among(_) => (version(source)?, None),
        CompatibleVersions::Below { reason, .. } => (guest.version.clone(), Some(reason)),
    };
    let fits = match &guest.compatible_versions {
        CompatibleVersions::Below { major, .. } => {
            parse_first_number(&to).is_none_or(|to| to < *major)
        }
        CompatibleVersions::Among(versions) => versions.contains(&to),
        CompatibleVersions::All | CompatibleVersions::Same => from == to,
    };
    if fits {
        return Ok(Vec::new());
    }
    if !op.ignore_hvversions {
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        let text = format!(
            "Unsupported migration between hypervisor versions ({from} to {to}){reason}; use \
             --ignore-hvversions to try anyway"
        );
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    let mismatch = format!(
        "* warning: hypervisor version mismatch between source ({from}) and target ({to}) node"
    );
    Ok(vec![mismatch, "  continuing anyway (told to ignore version mismatch)".to_owned()])
}

/// The version of the guest's hypervisor that is installed on a node. Empty if it has none.
fn hypervisor_version(facts: &Facts, node: &Node, guest: &MovableGuest) -> Result<String, Fault> {
    let info = require_answer(facts, node, &TypedQuery::node())?;
    let known = info.hypervisors.iter().find(|(known, _)| *known == guest.report.hypervisor);
    Ok(known.map(|(_, version)| version.clone()).unwrap_or_default())
}

/// Returns the first number in a version string, which may contain other words.
fn parse_first_number(version: &str) -> Option<u32> {
    let digits = version.split(|c: char| !c.is_ascii_digit()).find(|part| !part.is_empty());
    digits?.parse().ok()
}

/// Returns the steps of the migration. Every step before the guest resumes on the target node can
/// be rolled back. The order of the rollback matters: the target node removes its guest first, and
/// only then does the source node resume the original one.
pub(super) fn steps(plan: &Migration, done: &[StepRecord]) -> Vec<Step> {
    let Migration { instance, source, target, spec, .. } = plan;
    let mut script = StepBuilder::with_lines(plan.log_lines.clone());
    script.log(format!("Migrating instance {}", instance.name));
    script.add_all(plan.iso_steps.iter().cloned());
    script
        .add_all(plan.leftover_epoch.map(|epoch| stop_outdated_step(instance, target.uuid, epoch)));
    open_disks_shared(plan, &mut script);
    prepare(plan, &mut script);
    let first_transfer = script.steps.len();
    let split = send_memory(plan, &mut script, done);
    script.steps[first_transfer].keeps = Some(locks::during_transfer(instance, target.uuid));
    // If the link failed in the meantime, the guest has written only to the source replica.
    script.add_all(Replicas::for_node(instance, source.uuid).change_steps(&ReplicaChange::Confirm));
    script.add_all(hand_over_replicas(plan).filter(|_| split.is_none()));
    let name = format!("resume instance {} on node {}", instance.name, target.name);
    let resume_action = StepAction::call(target.uuid, plan.resume_call(spec.epoch));
    script.add(
        split.map_or_else(|| Step::new(name, resume_action), |split| split.resume_step()).settles(),
    );
    script.add(assign_step(instance, source, target, spec.epoch, true));
    if let Some(split) = split {
        split.add_transfer_steps(&mut script, done);
    }
    script.log(format!("* closing instance disks on node {}", source.name));
    script.add(stop_outdated_step(instance, source.uuid, instance.run_epoch));
    // The stop succeeds once the guest has exited, even if a disk stayed open.
    script.add_all(Replicas::for_node(instance, source.uuid).demote_steps());
    script.log(format!("* opening instance disks on node {} in exclusive mode", target.name));
    script.add_all(Replicas::for_node(instance, target.uuid).single_primary_steps());
    script.add_all(plan.changes_steps.iter().cloned());
    script.build(plan.uses_allocator.then(|| locks::after_selection(instance, target.uuid)))
}

/// Records that the target's replicas take over. Both sides are primary at this point, so both
/// would ask to write alone if the link failed now.
fn hand_over_replicas(plan: &Migration) -> Option<Step> {
    let undo =
        Replicas::for_node(&plan.instance, plan.source.uuid).handover_deltas(Handover::Found);
    let step =
        Replicas::for_node(&plan.instance, plan.target.uuid).handover_step(Handover::InSync)?;
    Some(step.undone_by(StepAction::Config(undo)))
}

/// Adds the steps that start a guest on the target node, which then waits for the memory.
fn prepare(plan: &Migration, script: &mut StepBuilder) {
    let Migration { instance, source, target, spec, .. } = plan;
    if let Some(memory) = plan.shrinks_to {
        script.log(format!("* setting the instance memory to {}", memory.0));
        script.add(balloon_step(instance, memory));
    }
    // A rollback reaches this step only after it has undone the two that follow.
    let begin = Step::new("begin the migration", StepAction::Config(Vec::new()));
    script.add(begin.undone_by(abandon_action(instance, spec.epoch)));
    script.log(format!("* preparing {} to accept the instance", target.name));
    let resume_source = StepAction::call(source.uuid, plan.resume_call(instance.run_epoch));
    script.add(reserve_epoch_step(plan).undone_by(resume_source));
    let with_disks = instance.has_local_data();
    let direct_switchover = plan.direct_switchover;
    let accept = InstanceAccept {
        spec: spec.clone(),
        from: source.uuid,
        with_disks,
        direct_switchover,
        channels: plan.channels,
    };
    let name = format!("accept instance {} on node {}", instance.name, target.name);
    let accept = Step::new(name, StepAction::call(target.uuid, accept));
    if direct_switchover {
        let discard =
            switchover::discard_action(instance, target.uuid, spec.epoch, spec.disks.clone());
        script.add(accept.undone_only_by(discard));
    } else {
        script.add(accept.undone_by(StepAction::call(target.uuid, stop_incoming_call(plan))));
    }
}

/// Adds the steps of the memory transfer. Returns `Some` if the migration switched to post-copy.
fn send_memory<'a>(
    plan: &'a Migration,
    script: &mut StepBuilder,
    done: &[StepRecord],
) -> Option<PostCopy<'a>> {
    script.log(format!("* migrating instance to {}", plan.target.name));
    script.log("* starting memory transfer");
    script.add(transfer_step(plan, 0));
    for (n_reports, report) in (1..).zip(progress_reports(done, MigrationStage::Send)) {
        if report.is_behind {
            script.log(
                "* the instance writes faster than its memory is sent: switching to post-copy",
            );
            // Last chance to keep the guest on the source if a replica has fallen behind.
            let replicas = Replicas::for_node(&plan.instance, plan.source.uuid);
            script.add_all(replicas.change_steps(&ReplicaChange::Confirm));
            script.add_all(hand_over_replicas(plan));
            script.add(plan.post_copy().switch_step());
            return Some(plan.post_copy());
        }
        script.add(transfer_step(plan, n_reports));
    }
    script.log("* memory transfer complete");
    None
}

/// Returns the step that starts the memory transfer, or keeps waiting for it.
fn transfer_step(plan: &Migration, n_reports: usize) -> Step {
    let Migration { instance, source, target, .. } = plan;
    let report_after = next_report_delay(n_reports, report_interval(n_reports));
    let migrate = calls::InstanceMigrate {
        live: plan.live,
        with_disks: instance.has_local_data(),
        ..plan.post_copy().call(MigrationStage::Send, report_after)
    };
    let name = format!("move instance {} to node {}", instance.name, target.name);
    Step::new(name, StepAction::call(source.uuid, migrate))
}

/// Returns the call that resumes the guest with this epoch.
pub(super) fn resume_call(instance: &Instance, epoch: RunEpoch) -> InstanceResume {
    InstanceResume {
        instance: instance.uuid,
        hypervisor: instance.hypervisor(),
        epoch,
        rest_from: None,
        paused: false,
    }
}

/// Returns the action that records that the migration with this epoch needs no cleanup.
pub(super) fn abandon_action(instance: &Instance, epoch: RunEpoch) -> StepAction {
    let instance = instance.uuid;
    let change = InstanceChange::AbandonMigration { epoch };
    StepAction::change(ConfigDelta::InstanceChange { instance, expected: None, change })
}

/// Adds the steps that synchronize both replicas of each disk and open them in shared mode.
fn open_disks_shared(plan: &Migration, script: &mut StepBuilder) {
    let Migration { instance, source, target, .. } = plan;
    script.log("* checking disk consistency between source and target");
    script.add_all(Replicas::for_node(instance, target.uuid).demote_steps());
    if instance.disk_template.is_mirrored() {
        script.log("* wait until resync is done");
    }
    script.add_all(Replicas::for_node(instance, target.uuid).await_sync_steps());
    for (node, before) in [(source, MirrorRole::Primary), (target, MirrorRole::Secondary)] {
        script.log(format!("* opening instance disks on node {} in shared mode", node.name));
        script.add_all(Replicas::for_node(instance, node.uuid).iter().map(|disk| {
            let name = format!("share disk {} on node {}", disk.index, node.name);
            Step::new(name, mirror::set_role_action(node.uuid, disk, MirrorRole::Shared))
                .undone_by(mirror::set_role_action(node.uuid, disk, before))
        }));
    }
}

/// Reserves the new guest's epoch. The guest may reach the target node and exit there without the
/// master noticing, and a guest that is started later must not be mistaken for it. This step shares
/// a log entry with the call that follows it.
fn reserve_epoch_step(plan: &Migration) -> Step {
    let open = OpenMigration {
        epoch: plan.spec.epoch,
        target: plan.target.uuid,
        paused: plan.paused,
        abandoned: false,
    };
    let change = InstanceChange::BeginMigration(open);
    let action = guest::change_action(plan.instance.uuid, plan.instance.serial, change);
    Step::new("reserve an epoch for the migrated guest", action)
}

/// Returns the call that stops the incoming guest. Replicas are released by their own undo steps.
fn stop_incoming_call(plan: &Migration) -> InstanceStop {
    let is_unreplicated = |disk: &&Volume| disk.replica.is_none();
    InstanceStop {
        instance: plan.instance.uuid,
        hypervisor: plan.instance.hypervisor(),
        timeout: Millis(0),
        epoch: Some(plan.spec.epoch),
        disks: plan.spec.disks.iter().filter(is_unreplicated).cloned().collect(),
    }
}
