//! The end of a migration whose guest runs on its new node and still fetches memory from the old.

use gantry_model::config::{Instance, Node};
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::jobs::steps::{Act, Step, StepRecord};
use gantry_model::rpc::calls::{
    InstanceMigrate, InstanceResume, MigrationLimits, MigrationStage, Sending,
};
use gantry_model::units::Millis;

use super::live::resume;
use crate::steps::live_copy::report_after;
use crate::steps::relocation::Script;

/// How long the call after this many reports waits. Only between two calls does a new node whose
/// daemon has restarted hear whom to expect, and the old node gives up after two minutes.
fn rest_report_after(n_reports: usize) -> Millis {
    Millis(if n_reports < 60 { 2_000 } else { 60_000 })
}

/// A guest between two nodes.
#[derive(Clone, Copy)]
pub(super) struct Split<'a> {
    pub(super) instance: &'a Instance,
    pub(super) source: NodeUuid,
    pub(super) target: &'a Node,
    /// Of the guest on the new node.
    pub(super) epoch: RunEpoch,
    pub(super) limits: MigrationLimits,
}

/// What the calls of one stage have reported so far.
pub(super) fn reports(done: &[StepRecord], stage: MigrationStage) -> impl Iterator<Item = Sending> {
    let is_of_stage =
        move |it: &&StepRecord| it.call::<InstanceMigrate>().is_some_and(|it| it.stage == stage);
    done.iter().filter(is_of_stage).filter_map(StepRecord::answer::<InstanceMigrate>).copied()
}

impl Split<'_> {
    /// The call for a stage of a live migration without disks.
    pub(super) fn call(&self, stage: MigrationStage, report_after: Millis) -> InstanceMigrate {
        InstanceMigrate {
            instance: self.instance.uuid,
            hypervisor: self.instance.hypervisor(),
            epoch: self.epoch,
            live: true,
            with_disks: false,
            target: self.target.uuid,
            target_address: self.target.address.clone(),
            limits: self.limits,
            report_after,
            stage,
        }
    }

    /// After this step the old node cannot continue the guest.
    pub(super) fn switch(&self) -> Step {
        let call = self.call(MigrationStage::Switch, report_after(0));
        Step::new("switch to post-copy", Act::call(self.source, call)).settles()
    }

    /// Lets the guest execute, and tells its node who has the rest of its memory.
    pub(super) fn resume(&self) -> Step {
        let Self { instance, target, .. } = self;
        let call = InstanceResume { rest_from: Some(self.source), ..resume(instance, self.epoch) };
        let name = format!("resume instance {} on node {}", instance.name, target.name);
        Step::new(name, Act::call(target.uuid, call))
    }

    /// The steps after [`Split::resume`], until the old guest may be ended.
    pub(super) fn send_rest(&self, script: &mut Script, done: &[StepRecord]) {
        let send = |n_reports: usize| {
            let call = self.call(MigrationStage::Rest, rest_report_after(n_reports));
            Step::new("send the rest of the memory", Act::call(self.source, call))
        };
        // Each transfer follows a call of the new node, which may say that none is needed.
        let mut needs = done.iter().filter(|it| it.call::<InstanceResume>().is_some());
        let mut reports = reports(done, MigrationStage::Rest);
        for n_reports in 0.. {
            if needs.next().and_then(StepRecord::answer::<InstanceResume>) == Some(&false) {
                break;
            }
            script.add(send(n_reports));
            if reports.next().is_none() {
                break;
            }
            script.add(self.resume().may_fail());
        }
        script.say("* memory transfer complete");
    }
}
