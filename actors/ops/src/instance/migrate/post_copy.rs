//! The post-copy phase of a migration: the guest runs on the target node and fetches its remaining
//! memory from the source node.

use gantry_model::config::{Instance, Node};
use gantry_model::ids::RunEpoch;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{
    InstanceMigrate, InstanceResume, MigrationInProgress, MigrationLimits, MigrationStage,
};
use gantry_model::units::Millis;

use super::live::resume_call;
use crate::steps::live_copy::report_interval;
use crate::steps::relocation::StepBuilder;

/// Returns how long the next call waits before it reports. If the target node's daemon restarts, it
/// learns which node to expect only between two calls. The source gives up after two minutes, so a
/// call must return sooner.
fn post_copy_report_interval(n_reports: usize) -> Millis {
    Millis(if n_reports < 60 { 2_000 } else { 60_000 })
}

/// A guest whose memory is split between two nodes.
#[derive(Clone, Copy)]
pub(super) struct PostCopy<'a> {
    pub(super) instance: &'a Instance,
    pub(super) source: &'a Node,
    pub(super) target: &'a Node,
    /// The epoch of the guest on the target node.
    pub(super) epoch: RunEpoch,
    pub(super) limits: MigrationLimits,
}

/// Returns the progress reports that the calls of one stage have returned so far.
pub(super) fn progress_reports(
    done: &[StepRecord],
    stage: MigrationStage,
) -> impl Iterator<Item = MigrationInProgress> {
    let is_of_stage = move |record: &&StepRecord| {
        record.call::<InstanceMigrate>().is_some_and(|call| call.stage == stage)
    };
    done.iter().filter(is_of_stage).filter_map(StepRecord::answer::<InstanceMigrate>).copied()
}

impl PostCopy<'_> {
    /// Returns the call for one stage of a live migration without disks.
    pub(super) fn call(&self, stage: MigrationStage, report_after: Millis) -> InstanceMigrate {
        InstanceMigrate {
            instance: self.instance.uuid,
            hypervisor: self.instance.hypervisor(),
            epoch: self.epoch,
            live: true,
            with_disks: false,
            target: self.target.uuid,
            target_address: self.target.bulk_address_for(self.source),
            limits: self.limits,
            report_after,
            stage,
        }
    }

    /// Switches to post-copy. After this step, the source node cannot resume the guest.
    pub(super) fn switch_step(&self) -> Step {
        let call = self.call(MigrationStage::Switch, report_interval(0));
        Step::new("switch to post-copy", StepAction::call(self.source.uuid, call)).settles()
    }

    /// Resumes the guest and tells the target node which node has the remaining memory.
    pub(super) fn resume_step(&self) -> Step {
        let Self { instance, target, .. } = self;
        let call = InstanceResume {
            rest_from: Some(self.source.uuid),
            ..resume_call(instance, self.epoch)
        };
        let name = format!("resume instance {} on node {}", instance.name, target.name);
        Step::new(name, StepAction::call(target.uuid, call))
    }

    /// Adds the steps that follow [`PostCopy::resume_step`], until the source guest can be stopped.
    pub(super) fn add_transfer_steps(&self, script: &mut StepBuilder, done: &[StepRecord]) {
        let send = |n_reports: usize| {
            let call = self.call(MigrationStage::Rest, post_copy_report_interval(n_reports));
            Step::new("send the rest of the memory", StepAction::call(self.source.uuid, call))
        };
        // Each transfer follows a resume call, whose answer may be that no memory is missing.
        let mut resumes = done.iter().filter(|record| record.call::<InstanceResume>().is_some());
        let mut reports = progress_reports(done, MigrationStage::Rest);
        for n_reports in 0.. {
            if resumes.next().and_then(StepRecord::answer::<InstanceResume>) == Some(&false) {
                break;
            }
            script.add(send(n_reports));
            if reports.next().is_none() {
                break;
            }
            script.add(self.resume_step().may_fail());
        }
        script.log("* memory transfer complete");
    }
}
