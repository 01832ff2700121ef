//! The last steps of a live restore, in which the guest starts before its disks are restored.
//!
//! The disks are incomplete until the last step, so adding the instance does not settle. A failure
//! or a cancellation removes the instance, and no guest ever starts from incomplete disks.

use gantry_model::config::Disk;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::params::{HvParams, SecurityModel};
use gantry_model::rpc::calls::{BackupAction, LiveRestore, LiveStage};
use uuid::Uuid;

use super::Restore;
use crate::instance::create::{Plan, begin_first_run_step};
use crate::repository::RepositoryTask;
use crate::steps::guest;
use crate::wrong_input;

/// Whether the disk is restored while the guest runs. Firmware disks are restored before it starts,
/// because they are not attached to a disk device.
pub(super) fn is_restored_live(disk: &Disk) -> bool {
    !disk.is_firmware()
}

/// Checks that a live restore is possible. QEMU must open the disks as files or devices on the
/// node, because the daemon writes to them too.
pub(crate) fn check(plan: &Plan) -> Result<(), Fault> {
    let problem = match &plan.spec.hvparams {
        _ if !plan.instance.disks.iter().any(is_restored_live) => "no disks",
        HvParams::Kvm(kvm) if kvm.disk_type.is_passthrough() => "SCSI passthrough",
        HvParams::Kvm(kvm) if kvm.security_model == SecurityModel::User && !kvm.use_chroot => {
            "security_model=user without use_chroot"
        }
        HvParams::Kvm(_) if plan.instance.disks.iter().any(|disk| disk.location.is_userspace()) => {
            "access=userspace"
        }
        HvParams::Kvm(_) => return Ok(()),
        _ => "other hypervisors than kvm",
    };
    Err(wrong_input(format!("live: a guest cannot start during its restore with {problem}")))
}

/// Returns the steps of a live restore, beginning with `add`, which adds the instance.
pub(crate) fn steps(restore: &Restore, plan: &Plan, add: Step, done: &[StepRecord]) -> Vec<Step> {
    let id = restore.id;
    let instance = &plan.instance;
    let node = plan.node.uuid;
    let live_disks =
        instance.disks.iter().zip(&restore.dumps.files).filter(|(disk, _)| is_restored_live(disk));
    let live_disks: Vec<_> =
        live_disks.filter_map(|(disk, from)| Some((from.clone()?, disk))).collect();
    let task = |number: u128, stage, words: [&str; 2]| {
        let disks =
            live_disks.iter().map(|(from, disk)| (from.clone(), instance.volume(disk, node)));
        let live = LiveRestore {
            instance: instance.uuid,
            hypervisor: instance.hypervisor(),
            name: restore.instance.clone(),
            id,
            disks: disks.collect(),
            stage,
        };
        let work = Uuid::from_u128(instance.uuid.0.as_u128() ^ number);
        let action = BackupAction::Live(Box::new(live));
        let [step_name, message] = words.map(str::to_owned);
        RepositoryTask::new(node, work, &restore.repository, action, step_name, message).steps(done)
    };
    let remove = StepAction::change(ConfigDelta::InstanceRemove { instance: instance.uuid });
    let mut steps = vec![
        Step { settles: false, ..add.undone_by(remove) },
        begin_first_run_step(plan),
        guest::start_step(&plan.spec, &plan.node, true),
    ];
    let message = format!("* starting instance from backup {id}...");
    steps.extend(task(1, LiveStage::AddOverlays, ["connect the guest to its backup", &message]));
    steps.push(guest::resume_step(&plan.spec, &plan.node));
    for (index, (_, disk)) in live_disks.iter().enumerate() {
        let is_blank = plan.is_blank(disk, done);
        let name = format!("restore disk {}", disk.index);
        let mut message = format!("Restoring disk {} from backup {id}", disk.index);
        if index == 0 {
            message.insert_str(
                0,
                " - WARNING: The guest is running. If this job fails or is canceled, the instance \
                 is removed with all that it has written\n",
            );
        }
        steps.extend(task(
            4 + index as u128,
            LiveStage::Fill { index, is_blank },
            [&name, &message],
        ));
    }
    let words = ["merge the guest's writes", "Copying the guest's writes to its disks"];
    steps.extend(task(2, LiveStage::Merge, words));
    let end_steps = task(3, LiveStage::End, ["close the backup", "The guest is on its own disks"]);
    steps.extend(end_steps.into_iter().map(|step| step.may_fail().settles()));
    steps
}
