//! Tracks damaged disks, which must not be used for a start, an image capture or a backup.

use gantry_model::config::disks::DiskProblem;
use gantry_model::config::{DiskDamage, Instance, Snapshot, SnapshotState};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::jobs::steps::{Step, StepAction};

use crate::wrong_state;

/// Checks that no disk is damaged or partly reverted.
pub(crate) fn check_intact(instance: &Instance) -> Result<(), Fault> {
    for disk in &instance.disks {
        if let Some(damage) = disk.damage {
            let advice = DiskProblem::Damaged(damage).advice(&instance.name, disk);
            return Err(wrong_state(format!(
                "disk {} of instance {} cannot be used: {advice}",
                disk.index, instance.name
            )));
        }
    }
    check_not_reverting(instance)
}

/// After an interrupted revert, some disks may be older than the others.
pub(crate) fn check_not_reverting(instance: &Instance) -> Result<(), Fault> {
    let reverting =
        instance.snapshots.iter().find(|snapshot| snapshot.state == SnapshotState::Reverting);
    let Some(Snapshot { name, .. }) = reverting else { return Ok(()) };
    Err(wrong_state(format!(
        "the disks of instance {0} are only partly reverted to snapshot {name}; run \
         `gnt-instance revert-snapshot {0} {name}` again",
        instance.name
    )))
}

/// The step that marks disks as damaged, or as usable for `None`. It is never rolled back.
pub(crate) fn record_step(
    instance: InstanceUuid,
    disks: Vec<DiskUuid>,
    damage: Option<DiskDamage>,
) -> Step {
    let name = if damage.is_some() { "mark disks as unusable" } else { "mark disks as usable" };
    let change = InstanceChange::DiskDamage { disks, damage };
    Step::new(
        name,
        StepAction::change(ConfigDelta::InstanceChange { instance, expected: None, change }),
    )
    .settles()
}

/// The step that marks completely rewritten disks as usable. `None` if none of them was damaged.
pub(crate) fn clear_step(instance: &Instance, disks: &[DiskUuid]) -> Option<Step> {
    let is_needed =
        instance.disks.iter().any(|disk| disk.damage.is_some() && disks.contains(&disk.uuid));
    is_needed.then(|| record_step(instance.uuid, disks.to_vec(), None))
}
