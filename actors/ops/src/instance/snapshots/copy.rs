//! Gives the copies of an instance's disks the snapshots of the originals.
//!
//! Each snapshot is written to the new disks, oldest first, and is then taken again there under its
//! old UUID. This needs nothing from a storage but its snapshots, so it also works between two
//! templates. Removing a new disk removes its snapshots, so these steps need no undo of their own.

use gantry_model::config::{Disk, Instance, Snapshot, SnapshotState};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{DiskVersion, InstanceSnapshot, SnapshotAction, TargetContent};
use gantry_model::units::MiB;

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
    #[error(
        "its disks have {0} snapshots in all, and at most {COPIES_MAX} can be copied; \
         `remove-snapshot` removes some"
    )]
    TooMany(usize),
}

fn count_copies(instance: &Instance) -> usize {
    instance.snapshots.iter().map(|snapshot| snapshot.disks.len()).sum()
}

pub(crate) fn find_obstacle(instance: &Instance) -> Option<SnapshotObstacle> {
    let is_incomplete = |snapshot: &&Snapshot| snapshot.state == SnapshotState::Incomplete;
    if let Some(snapshot) = instance.snapshots.iter().find(is_incomplete) {
        return Some(SnapshotObstacle::Incomplete(snapshot.name.clone()));
    }
    let n_copies = count_copies(instance);
    (n_copies > COPIES_MAX).then_some(SnapshotObstacle::TooMany(n_copies))
}

/// Returns the snapshots of `old` as they are on `copies`, which are in the order of its disks.
pub(crate) fn plan(old: &Instance, copies: &[Disk]) -> Result<Vec<Snapshot>, Fault> {
    if let Some(obstacle) = find_obstacle(old) {
        let name = &old.name;
        return Err(wrong_state(format!("the disks of {name} cannot be copied: {obstacle}")));
    }
    let on_copies = |snapshot: &Snapshot| {
        let pairs = old.disks.iter().zip(copies);
        let pairs = pairs.filter(|(original, _)| snapshot.disks.contains(&original.uuid));
        Snapshot { disks: pairs.map(|(_, copy)| copy.uuid).collect(), ..snapshot.clone() }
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
        let Self { old, new, .. } = self;
        let mut steps = Vec::new();
        for (position, snapshot) in new.snapshots.iter().enumerate() {
            let mut own_steps = Vec::new();
            let pairs = old.disks.iter().zip(&new.disks);
            for (from, to) in pairs.filter(|(_, to)| snapshot.disks.contains(&to.uuid)) {
                let content = content_after(&new.snapshots[..position], to, done);
                let version = DiskVersion::Snapshot(snapshot.uuid);
                own_steps.extend(self.copy_steps(from, to, version, content, done));
            }
            own_steps.push(self.take_step(snapshot));
            let mut message = Some(format!("* copying snapshot {}", snapshot.name));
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
        let is_chunked = version == DiskVersion::Current || count_copies(old) <= CHUNKED_COPIES_MAX;
        let chunks = if !is_chunked {
            vec![(MiB(0), to.size)]
        } else if route.source == route.target {
            split_into_chunks(MiB(0), to.size).collect()
        } else {
            split_into_transfers(to.size).collect()
        };
        if route.source != route.target {
            let transfer = Transfer { route, from, version, to, content };
            let mut steps = transfer.steps_in_chunks(chunks.into_iter(), done);
            steps.push(transfer.withdraw_step());
            return steps;
        }

        let index = to.index;
        let copy = LocalCopy { node: route.source, from, version, to, content };
        let mut steps = copy.steps(chunks.into_iter());
        steps.push(Step::new(format!("release disk {index}"), copy.close_action()));
        steps
    }

    fn take_step(&self, snapshot: &Snapshot) -> Step {
        let new = self.new;
        let mut disks = new.volumes(new.primary);
        disks.retain(|disk| snapshot.disks.contains(&disk.uuid));
        let take = InstanceSnapshot {
            instance: new.uuid,
            hypervisor: new.hypervisor(),
            snapshot: snapshot.uuid,
            disks,
            action: SnapshotAction::TakeOfCopies,
        };
        let name = format!("take snapshot {} of the copies", snapshot.name);
        Step::new(name, StepAction::call(new.primary, take))
    }
}

/// What a new disk holds once these snapshots have been copied.
fn content_after(copied: &[Snapshot], disk: &Disk, done: &[StepRecord]) -> TargetContent {
    if has_disk(copied, disk.uuid) {
        TargetContent::EarlierVersion
    } else {
        initial_content(disk, done)
    }
}
