//! Steps that wipe disks.
//!
//! Each chunk is one step, so that a crash only repeats one chunk and the job can show progress.

use gantry_model::config::{Disk, Instance, Node, Volume};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::DiskWipe;
use gantry_model::units::MiB;

use crate::steps::disk_sizes::{allocated_disk, reads_as_zeros};

/// The usual number of chunks per disk, as in Ganeti.
const CHUNKS_PER_DISK: u64 = 10;

/// The largest chunk, as in Ganeti. Smaller chunks add log entries that show little progress;
/// larger ones make a crash repeat minutes of work.
const CHUNK_SIZE_MAX: MiB = MiB(1024);

/// Up to this size a wipe is one step, because attaching the disk for each chunk would take longer.
const SINGLE_STEP_SIZE_MAX: MiB = MiB(256);

/// The maximum number of chunks per disk, which keeps 16 disks below an opcode's step limit. Larger
/// disks get larger chunks.
pub(crate) const CHUNKS_MAX: u64 = 50;

/// One step for each chunk of each disk.
pub(crate) fn wipe_disks_steps(disks: impl Iterator<Item = Volume>, node: &Node) -> Vec<Step> {
    let mut steps: Vec<Step> =
        disks.flat_map(|disk| wipe_chunks_steps(&disk, MiB(0), node.uuid)).collect();
    if let Some(first) = steps.first_mut() {
        first.log_message = Some("* wiping instance disks...".into());
    }
    steps
}

/// Wipes what a copy into a new disk will not overwrite: the space by which its storage has rounded
/// it up, and the rest of the source's last MiB. `instance` has the planned sizes.
pub(crate) fn wipe_padding_steps(instance: &Instance, done: &[StepRecord]) -> Vec<Step> {
    let wipe = |disk: &Disk| {
        let volume = instance.volume(&allocated_disk(disk, done), instance.primary);
        wipe_chunks_steps(&volume, MiB(disk.size.0.saturating_sub(1)), instance.primary)
    };
    instance.disks.iter().filter(|disk| !reads_as_zeros(disk, done)).flat_map(wipe).collect()
}

/// One step for each chunk of a disk, beginning at `start`.
pub(crate) fn wipe_chunks_steps(disk: &Volume, start: MiB, node: NodeUuid) -> Vec<Step> {
    let wipe = |(offset, size)| {
        let name = format!("wipe disk {} from offset {offset}", disk.index);
        Step::new(name, StepAction::call(node, DiskWipe { disk: disk.clone(), offset, size }))
    };
    match MiB(disk.size.0.saturating_sub(start.0)) {
        MiB(0) => Vec::new(),
        size if size <= SINGLE_STEP_SIZE_MAX => vec![wipe((start, size))],
        _ => split_into_chunks(start, disk.size).map(wipe).collect(),
    }
}

/// The offset and size of each chunk.
pub(crate) fn split_into_chunks(start: MiB, end: MiB) -> impl Iterator<Item = (MiB, MiB)> {
    let total = end.0.saturating_sub(start.0);
    let chunk =
        (total / CHUNKS_PER_DISK).clamp(1, CHUNK_SIZE_MAX.0).max(total.div_ceil(CHUNKS_MAX));
    (0..total.div_ceil(chunk)).map(move |idx| {
        let done = idx * chunk;
        (MiB(start.0 + done), MiB(chunk.min(total - done)))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gantry_model::jobs::steps::STEPS_MAX;

    use super::*;
    use crate::fixture::{Fixture, all_steps};
    use crate::samples::create;

    // covers: D59
    #[test]
    fn chunks_cover_the_whole_disk_and_are_limited_in_number() {
        for size in [1, 5, 10, 64, 1024, 1029, 10_240, 65_536, 64 * 1024 * 1024] {
            let mut end = 0;
            let mut n_chunks = 0;
            for (offset, chunk) in split_into_chunks(MiB(0), MiB(size)) {
                assert_eq!(offset.0, end, "{size}");
                end += chunk.0;
                n_chunks += 1;
            }
            assert_eq!(end, size);
            assert!(n_chunks <= CHUNKS_MAX, "{size}: {n_chunks}");
        }
        assert_eq!(split_into_chunks(MiB(0), MiB(1024)).next(), Some((MiB(0), MiB(102))));
        assert_eq!(split_into_chunks(MiB(0), MiB(65_536)).next(), Some((MiB(0), MiB(1311))));
        assert!(CHUNKS_MAX * 16 + 100 < u64::from(STEPS_MAX));
    }

    // covers: D59 P53
    #[test]
    fn prealloc_wipe_disks_wipes_before_anything_is_written() {
        let mut fixture = Fixture::new();
        let plan = fixture.check(&create().into()).expect("not refused");
        let names = |plan: &_| -> Vec<String> {
            all_steps(&create().into(), plan).into_iter().map(|step| step.name).collect()
        };
        assert!(!names(&plan).iter().any(|name| name.starts_with("wipe")));
        let cluster = Arc::make_mut(fixture.state.cluster.as_mut().expect("there is one"));
        cluster.settings.prealloc_wipe_disks = true;
        let plan = fixture.check(&create().into()).expect("not refused");
        let names = names(&plan);
        let position =
            |step_name: &str| names.iter().position(|name| name == step_name).expect(step_name);
        assert!(position("create disk 1") < position("wipe disk 0 from offset 0 MiB"), "{names:?}");
        assert!(
            position("wipe disk 1 from offset 510 MiB") < position("copy an image onto disk 0"),
            "{names:?}"
        );
        fixture.run(create());
        assert_eq!(fixture.nodes.wiped.len(), 22, "eleven parts of each: what is left over is one");
    }
}
