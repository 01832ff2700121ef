//! The first lines of the job log for a new instance.

use gantry_model::config::Instance;
use gantry_model::opcodes::InstanceCreate;

use super::{Plan, mirrored};

/// Returns the lines about options that have no effect.
pub(super) fn ignored_options(
    op: &InstanceCreate,
    instance: &Instance,
    starts: bool,
) -> Vec<String> {
    let lines = [
        (instance.secondary.is_none() && op.snode.is_some(), mirrored::SECONDARY_IGNORED),
        (op.start && !starts, NOT_STARTED),
        (op.boot_cdrom && !op.start, NO_CD_BOOT),
    ];
    lines.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line.to_owned()).collect()
}

/// Returns the lines that Ganeti logs before it creates the disks, even if there are none.
pub(super) fn opening_lines(plan: &Plan) -> String {
    let disks = plan.instance.disks.iter();
    let sizes = disks.map(|disk| format!("* disk {}, size {}M", disk.index, disk.size.0));
    let lines = plan.notices.iter().cloned().chain(sizes);
    lines.chain(["* creating instance disks...".into()]).collect::<Vec<String>>().join("\n")
}

/// Ganeti's message, including its log prefix.
const NOT_STARTED: &str = " - INFO: No-installation mode selected, disabling startup";

/// A boot from the CD belongs to one start, and is not stored.
const NO_CD_BOOT: &str =
    " - INFO: To boot from the CD, start the instance with `gnt-instance startup --boot-cdrom`";
