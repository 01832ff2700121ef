//! Gives the copies of an instance's disks the snapshots of the originals.
//!
//! Each snapshot is written to the new disks, oldest first, and is then taken again there under its
//! old UUID. This needs nothing from a storage but its snapshots, so it also works between two
//! templates. A snapshot that is a volume of its own is written directly into that volume. Removing
//! a new disk removes its snapshots, so these steps need no undo of their own.

use gantry_model::config::{Disk, DiskTemplate, Instance, Snapshot, SnapshotState};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{DiskVersion, InstanceSnapshot, SnapshotAction, TargetContent};
use gantry_model::units::MiB;

use super::volumes::{VOLUMES_MAX, fill_steps};
use crate::steps::disk_sizes::initial_content;
use crate::steps::transfer::{CopyRoute, LocalCopy, Transfer, split_into_transfers};
use crate::steps::wipe::split_into_chunks;
use crate::wrong_state;

/// How many snapshots of single disks one job copies. Each takes up to three of its
/// [`STEPS_MAX`](gantry_model::jobs::steps::STEPS_MAX) steps.
const COPIES_MAX: usize = 192;

/// A copy is canceled or repeated chunk by chunk. Above this number, each is a single chunk.
const CHUNKED_COPIES_MAX: usize = 4;

/// Why the snapshots of an instance cannot be copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotObstacle {
    #[error("its snapshot {0} is incomplete; `remove-snapshot` removes it")]
    Incomplete(String),
    #[error("its snapshot {0} is not on its primary node; `replace-disks --auto` copies it there")]
    NotOnPrimary(String),
    #[error(
        "its disks have {count} snapshots in all, and at most {max} can be copied; \
         `remove-snapshot` removes some"
    )]
    TooMany { count: usize, max: usize },
}

pub(super) fn count_copies(instance: &Instance) -> usize {
    instance.snapshots.iter().map(|snapshot| snapshot.disks.len()).sum()
}

/// Why a snapshot cannot be read.
pub(super) fn find_defect(instance: &Instance, snapshot: &Snapshot) -> Option<SnapshotObstacle> {
    if snapshot.state == SnapshotState::Incomplete {
        return Some(SnapshotObstacle::Incomplete(snapshot.name.clone()));
    }
    let is_missing = !snapshot.is_on(instance.primary);
    is_missing.then(|| SnapshotObstacle::NotOnPrimary(snapshot.name.clone()))
}

/// Why the snapshots of an instance cannot be copied to disks of template `to`.
pub(crate) fn find_obstacle(instance: &Instance, to: DiskTemplate) -> Option<SnapshotObstacle> {
    let defect = instance.snapshots.iter().find_map(|snapshot| find_defect(instance, snapshot));
    let max = if to.features().snapshots_are_volumes { VOLUMES_MAX } else { COPIES_MAX };
    let count = count_copies(instance);
    defect.or((count > max).then_some(SnapshotObstacle::TooMany { count, max }))
}

/// Returns the snapshots of `old` as they are on the disks of `new`, which are in the same order.
/// A secondary node has no copy of them yet.
pub(crate) fn plan(old: &Instance, new: &Instance) -> Result<Vec<Snapshot>, Fault> {
    if let Some(obstacle) = find_obstacle(old, new.disk_template) {
        let name = &old.name;
        return Err(wrong_state(format!("the disks of {name} cannot be copied: {obstacle}")));
    }
    let on_copies = |snapshot: &Snapshot| {
        let pairs = old.disks.iter().zip(&new.disks);
        let pairs = pairs.filter(|(original, _)| snapshot.disks.contains(&original.uuid));
        let disks = pairs.map(|(_, copy)| copy.uuid).collect();
        let missing_on = new.secondary.into_iter().collect();
        // Saved memory names the disks that the guest had.
        Snapshot { disks, missing_on, memory_on: None, ..snapshot.clone() }
    };
    Ok(old.snapshots.iter().map(on_copies).collect())
}

fn has_disk(snapshots: &[Snapshot], disk: DiskUuid) -> bool {
    snapshots.iter().any(|snapshot| snapshot.disks.contains(&disk))
}

/// An instance with its original disks (`old`), and with their copies and the result of [`plan`]
/// (`new`). The two may be on the same node.
pub(crate) struct SnapshotCopy<'a> {
    pub(crate) old: &'a Instance,
    pub(crate) new: &'a Instance,
    pub(crate) route: &'a CopyRoute,
}

impl SnapshotCopy<'_> {
    /// Returns the steps between the creation of the new disks and the copy of their present
    /// content. The guest can run meanwhile.
    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let Self { old, new, route } = self;
        let has_volumes = new.disk_template.features().snapshots_are_volumes;
        let mut steps = Vec::new();
        for (position, snapshot) in new.snapshots.iter().enumerate() {
            let mut own_steps = Vec::new();
            let pairs = old.disks.iter().zip(&new.disks);
            for (from, to) in pairs.filter(|(_, to)| snapshot.disks.contains(&to.uuid)) {
                if has_volumes {
                    let disks = [old.volume(from, route.source), new.volume(to, route.target)];
                    own_steps.extend(fill_steps(new, route, snapshot, disks, done));
                    continue;
                }
                let content = content_after(&new.snapshots[..position], to, done);
                let version = DiskVersion::Snapshot(snapshot.uuid);
                own_steps.extend(self.copy_steps(from, to, version, content, done));
            }
            own_steps.extend((!has_volumes).then(|| self.take_step(snapshot)));
            let mut message = format!("* copying snapshot {}", snapshot.name);
            if old.snapshots.iter().any(|old| old.uuid == snapshot.uuid && old.memory_on.is_some())
            {
                message.push_str("\n - WARNING: The copy does not have the snapshot's memory");
            }
            let mut message = Some(message);
            steps.extend(
                own_steps.into_iter().map(|step| Step { log_message: message.take(), ..step }),
            );
        }
        steps
    }

    /// Returns the steps that copy the present content of disks that no guest uses, after
    /// [`Self::steps`].
    pub(crate) fn present_steps(&self, from: &Disk, to: &Disk, done: &[StepRecord]) -> Vec<Step> {
        let content = content_after(&self.new.snapshots, to, done);
        self.copy_steps(from, to, DiskVersion::Current, content, done)
    }

    fn copy_steps(
        &self,
        from: &Disk,
        to: &Disk,
        version: DiskVersion,
        content: TargetContent,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let Self { old, new, route } = *self;
        let from = old.volume(from, route.source);
        let to = new.volume(to, new.primary);
        chunked_steps(Transfer { route, from, version, to, content }, old, done)
    }

    fn take_step(&self, snapshot: &Snapshot) -> Step {
        let new = self.new;
        let disks = new.volumes_in(snapshot, new.primary);
        let take = InstanceSnapshot {
            instance: new.uuid,
            hypervisor: new.hypervisor(),
            snapshot: snapshot.uuid,
            disks,
            action: SnapshotAction::TakeOfCopies,
            memory: None,
        };
        let name = format!("take snapshot {} of the copies", snapshot.name);
        Step::new(name, StepAction::call(new.primary, take))
    }
}

/// Returns the steps of a copy within a node or to another one. The number of snapshots of `owner`
/// decides how many chunks it has.
pub(super) fn chunked_steps(
    transfer: Transfer<'_>,
    owner: &Instance,
    done: &[StepRecord],
) -> Vec<Step> {
    let is_local = transfer.route.source == transfer.route.target;
    let size = transfer.to.size;
    let is_chunked =
        transfer.version == DiskVersion::Current || count_copies(owner) <= CHUNKED_COPIES_MAX;
    let chunks = if !is_chunked {
        vec![(MiB(0), size)]
    } else if is_local {
        split_into_chunks(MiB(0), size).collect()
    } else {
        split_into_transfers(size).collect()
    };
    if !is_local {
        let mut steps = transfer.steps_in_chunks(chunks.into_iter(), done);
        steps.push(transfer.withdraw_step());
        return steps;
    }

    let Transfer { route, from, version, to, content } = transfer;
    let index = to.index;
    let copy = LocalCopy { node: route.source, from, version, to, content };
    let mut steps = copy.steps(chunks.into_iter());
    steps.push(Step::new(format!("release disk {index}"), copy.close_action()));
    steps
}

/// What a new disk holds once these snapshots have been copied.
fn content_after(copied: &[Snapshot], disk: &Disk, done: &[StepRecord]) -> TargetContent {
    if has_disk(copied, disk.uuid) && !disk.template().features().snapshots_are_volumes {
        TargetContent::EarlierVersion
    } else {
        initial_content(disk, done)
    }
}
