//! Live migration of a guest together with its local disks.
//!
//! Each node has its own set of disks, so the guest must not run on the target node before the
//! configuration refers to the copies. It stays paused from the end of the transfer until then,
//! which keeps both sets identical.

use gantry_engine::state::ClusterState;
use gantry_model::config::backups::BackupId;
use gantry_model::config::disks::Reach;
use gantry_model::config::{GuestSpec, Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceMigrate;
use gantry_model::params::MigrationMode;
use gantry_model::rpc::calls::{CopyDestination, CopyStage};
use gantry_model::rpc::facts::{FactQuery, Facts};

use super::super::{find_migration_blocker, movable_query};
use super::{Migration, prepare, send_memory};
use crate::steps::changed_blocks::ChangesMove;
use crate::steps::live_copy::LiveCopy;
use crate::steps::relocation::{StepBuilder, stop_outdated_step};
use crate::steps::{cdrom, guest, live_copy};
use crate::wrong_state;

/// Returns the spec for asking the target node whether it can run the guest. Local disks and
/// stored ISOs are left out, because the job brings them there.
pub(crate) fn spec_for_query(instance: &Instance, spec: &GuestSpec) -> GuestSpec {
    let is_local = instance.disk_template.rules().reach == Reach::Node;
    let spec = cdrom::spec_for_query(spec);
    if is_local { GuestSpec { disks: Vec::new(), ..spec } } else { spec }
}

/// Returns the additional queries that a live move needs.
pub(crate) fn queries(instance: &Instance, target: &Node) -> [(NodeUuid, FactQuery); 3] {
    [
        (instance.primary, movable_query(instance).into()),
        (instance.primary, FactQuery::Node),
        (target.uuid, guest::guest_query(instance)),
    ]
}

/// Plans a live move. `new` is the instance on the target node, with the copies of its disks.
pub(crate) fn check(
    state: &ClusterState,
    facts: &Facts,
    LiveCopy { old, new }: LiveCopy<'_>,
    target: &Node,
    ignore_ipolicy: bool,
) -> Result<Migration, Fault> {
    let refuse = |reason: &str| {
        wrong_state(format!(
            "Instance {} cannot move while it runs: {reason}; `gnt-instance move` without --live \
             stops it for the move",
            old.name
        ))
    };
    if let Some(reason) = find_migration_blocker(state, old, facts)? {
        return Err(refuse(&reason.to_string()));
    }
    if old.has_local_data() && !live_copy::is_supported(old) {
        return Err(refuse("only KVM can copy the disks of a running guest"));
    }
    let mode = Some(MigrationMode::Live);
    let op = InstanceMigrate { mode, ignore_ipolicy, ..InstanceMigrate::new(old.name.clone()) };
    let mut plan = super::check(&op, state, facts, old, target)?;
    // A move changes the configuration before the guest resumes.
    plan.direct_switchover = false;
    let changes = ChangesMove { old, new, source: &plan.source, target, is_live: true };
    plan.changes_steps = changes.steps(state);
    for (from, to) in old.disks.iter().zip(&new.disks) {
        plan.spec.replace_disk(from.uuid, &new.volume(to, target.uuid));
    }
    Ok(plan)
}

/// Returns the steps from the creation of the copies until the guest has left the original disks.
/// The steps `assign` update the configuration. `checkpoint` is set if the copies are a replica.
pub(crate) fn steps(
    plan: &Migration,
    new: &Instance,
    checkpoint: Option<BackupId>,
    assign: Vec<Step>,
    done: &[StepRecord],
) -> Vec<Step> {
    let Migration { instance, source, target, spec, .. } = plan;
    let copies = LiveCopy { old: instance, new };
    let mut script = StepBuilder::with_lines(plan.log_lines.clone());
    script.add_all(plan.iso_steps.iter().cloned());
    script
        .add_all(plan.leftover_epoch.map(|epoch| stop_outdated_step(instance, target.uuid, epoch)));
    prepare(plan, &mut script);
    let receiver = CopyDestination {
        node: target.uuid,
        address: target.bulk_address_for(source),
        epoch: spec.epoch,
        checkpoint,
    };
    script.add_all(
        copies.steps(Some(&receiver), done).into_iter().filter(|_| instance.has_local_data()),
    );
    send_memory(plan, &mut script, done);
    if instance.has_local_data() {
        script.add(Step::new("check that the guest has arrived", copies.call(CopyStage::Arrive)));
    }
    script.add_all(assign);
    let name = format!("resume instance {} on node {}", instance.name, target.name);
    let resume_action = StepAction::call(target.uuid, plan.resume_call(spec.epoch));
    let has_failed =
        done.iter().any(|record| record.step.action == resume_action && record.has_failed());
    script.add(Step::new(name, resume_action.clone()).may_fail());
    script.add(stop_outdated_step(instance, source.uuid, instance.run_epoch));
    if has_failed {
        // A second failure ends the job here, so the original disks are kept.
        let originals: Vec<_> =
            instance.disks.iter().map(|disk| disk.location.to_string()).collect();
        script.log(format!(
            " - WARNING: The instance is on node {} now, with all its data. If its guest does not \
             continue, start it there, and remove the originals from node {}: {}",
            target.name,
            source.name,
            originals.join(", ")
        ));
        script.add(Step::new("resume the instance again", resume_action));
    }
    script.add_all(plan.changes_steps.iter().cloned());
    script.steps
}
