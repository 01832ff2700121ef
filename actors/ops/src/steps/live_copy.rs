//! Live block copy of a running guest's disks, for a template conversion or a move.

use gantry_model::config::Instance;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{CopyDestination, CopyStage, InstanceCopyDisks};
use gantry_model::units::Millis;

use crate::steps::progress::next_report_delay;

/// Whether the instance's hypervisor can copy the disks of a running guest, and pause it until its
/// writes have reached them.
pub(crate) fn is_supported(instance: &Instance) -> bool {
    instance.hypervisor() == HypervisorKind::Kvm
}

/// An instance with the disks that its guest uses (`old`) and with their copies (`new`).
#[derive(Clone, Copy)]
pub(crate) struct LiveCopy<'a> {
    pub(crate) old: &'a Instance,
    pub(crate) new: &'a Instance,
}

/// The time until the next progress report of a long operation. Each report takes a line in the job
/// log and one of [`STEPS_MAX`](gantry_model::jobs::steps::STEPS_MAX) steps, so the interval grows.
/// Together the steps cover more than two days.
pub(crate) fn report_interval(n_reports: usize) -> Millis {
    match n_reports {
        0..60 => Millis(10_000),
        60..180 => Millis(60_000),
        _ => Millis(300_000),
    }
}

impl LiveCopy<'_> {
    pub(crate) fn call(self, stage: CopyStage) -> StepAction {
        let Self { old, new } = self;
        let node = if stage == CopyStage::Arrive { new.primary } else { old.primary };
        let disks = old.disks.iter().map(|disk| disk.uuid).zip(new.volumes(new.primary)).collect();
        StepAction::call(
            node,
            InstanceCopyDisks { instance: old.uuid, hypervisor: old.hypervisor(), disks, stage },
        )
    }

    /// The steps that copy the disks until they are in sync, and then verify the copies.
    pub(crate) fn steps(self, to: Option<&CopyDestination>, done: &[StepRecord]) -> Vec<Step> {
        let copy = |n_reports| {
            let report_after = next_report_delay(n_reports, report_interval(n_reports));
            let stage = CopyStage::Run { to: to.cloned(), report_after };
            Step::new("copy the disks of the running guest", self.call(stage))
        };
        let first = copy(0).with_message("* copying the disks while the guest runs");
        let mut steps = vec![first.undone_by(self.call(CopyStage::Abandon))];
        for _ in progress_reports(done, |stage| matches!(stage, CopyStage::Run { .. })) {
            steps.push(copy(steps.len()));
        }
        // Reading all of a replica would take as long as copying it. The originals are kept.
        if let Some(to) = to.filter(|to| to.checkpoint.is_some()) {
            let resync = self.call(CopyStage::Resync { to: to.clone() });
            let resync = Step::new("copy the latest changes", resync);
            steps.insert(0, resync.undone_by(self.call(CopyStage::Abandon)));
            return steps;
        }

        let n_copy_steps = steps.len();
        let verify = |n_steps: usize, offset| {
            let stage = CopyStage::Verify {
                to: to.cloned(),
                originals: self.old.volumes(self.old.primary),
                offset,
                report_after: next_report_delay(n_steps - n_copy_steps, report_interval(n_steps)),
            };
            Step::new("verify the copies of the disks", self.call(stage))
        };
        steps
            .push(verify(steps.len(), 0).with_message("* comparing the copies with the originals"));
        for offset in progress_reports(done, |stage| matches!(stage, CopyStage::Verify { .. })) {
            steps.push(verify(steps.len(), offset));
        }
        steps
    }
}

/// The progress reports that the calls of one stage have returned.
fn progress_reports(
    done: &[StepRecord],
    is_stage: fn(&CopyStage) -> bool,
) -> impl Iterator<Item = u64> {
    done.iter()
        .filter(move |record| {
            record.call::<InstanceCopyDisks>().is_some_and(|call| is_stage(&call.stage))
        })
        .filter_map(StepRecord::answer::<InstanceCopyDisks>)
        .copied()
}
