//! Starts a live copy to a target that lacks only the changes since a checkpoint.
//!
//! QEMU's mirror job takes no bitmap. So the job mirrors only new writes, and is paused while the
//! daemon copies the older ones. Afterwards the job copies what the guest has overwritten.

use std::io;
use std::ops::Range;
use std::time::Duration;

use gantry_host::nbd::{NbdClient, NbdWriter};
use gantry_model::config::DiskMode;
use tokio::time::Instant;

use super::mirror::{JOB_END_TIMEOUT, POLL_INTERVAL, copy_error, current_disk_node, query_job};
use super::tracking::{CHANGES_BITMAP, bitmap_names};
use crate::changes::{ChangedBlocks, Checkpoint};
use crate::contract::live_copy::{CopyTarget, DiskCopy};
use crate::contract::migration::MigrationChannel;
use crate::error::{HvError, io_error};
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::block::{BlockExportAdd, JobPause, JobResume, JobStatus, NbdServerStop};
use crate::kvm::qmp::blockdev::DirtyBitmap;

/// The most bytes in one request, and the most requests that wait for their replies.
const PIECE_BYTES_MAX: u64 = 256 << 10;
const BATCH_PIECES_MAX: usize = 64;

/// How long the other node may take for a batch. A lower value fails on busy storage.
const IO_TIMEOUT: Duration = Duration::from_secs(120);

/// How the target of a copy differs from its disk.
pub(super) enum Difference<'a> {
    /// The guest cannot write to the disk.
    None,
    Since(Checkpoint, &'a dyn MigrationChannel),
    /// The firmware's disks have no checkpoints either.
    Unknown,
}

pub(super) async fn find_difference<'a>(
    guest: &AttachedGuest,
    copy: &DiskCopy<'a>,
) -> Result<Difference<'a>, HvError> {
    let (Some(checkpoint), CopyTarget::Remote(target)) = (copy.since, &copy.target) else {
        return Ok(Difference::Unknown);
    };
    let record = guest.record();
    let mut disks = record.spec.disks.iter().filter(|disk| disk.firmware.is_none());
    if disks.any(|disk| disk.uuid == copy.from && disk.mode == DiskMode::Ro) {
        return Ok(Difference::None);
    }
    let nodes = guest.query_block_nodes().await?;
    let bitmaps = bitmap_names(&nodes, &current_disk_node(&record, copy.from)?);
    let is_tracked = bitmaps.contains(&checkpoint.bitmap_name().as_str());
    Ok(if is_tracked { Difference::Since(checkpoint, *target) } else { Difference::Unknown })
}

/// Copies the blocks of the block node `disk` that have changed since `checkpoint` to the target of
/// the mirror job `job`.
pub(super) async fn copy_changes(
    guest: &AttachedGuest,
    disk: &str,
    job: &str,
    checkpoint: Checkpoint,
    target: &dyn MigrationChannel,
) -> Result<(), HvError> {
    pause_job(guest, job).await?;
    let copied = export_and_copy(guest, disk, checkpoint, target).await;
    let _not_running = guest.execute_slow(NbdServerStop).await;
    let removed = guest.remove_bitmaps(disk, |name| name == CHANGES_BITMAP).await;
    copied.and(removed)?;
    guest.execute(JobResume { id: job }).await
}

/// A paused job has no write in flight, and still notes the guest's writes.
async fn pause_job(guest: &AttachedGuest, id: &str) -> Result<(), HvError> {
    // An earlier attempt may have paused it. Its state below tells.
    let _is_paused = guest.execute(JobPause { id }).await;
    let started = Instant::now();
    loop {
        match query_job(guest, id).await?.map(|job| job.status) {
            Some(JobStatus::Paused) => return Ok(()),
            None | Some(JobStatus::Concluded) => return Err(copy_error("a copy has broken off")),
            _ if started.elapsed() > JOB_END_TIMEOUT => {
                return Err(copy_error("QEMU did not pause a copy"));
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn export_and_copy(
    guest: &AttachedGuest,
    disk: &str,
    checkpoint: Checkpoint,
    target: &dyn MigrationChannel,
) -> Result<(), HvError> {
    let socket = guest.serve_nbd().await?;
    guest.remove_bitmaps(disk, |name| name == CHANGES_BITMAP).await?;
    let changes = DirtyBitmap::new(disk, &checkpoint.bitmap_name());
    guest.add_bitmap(disk, CHANGES_BITMAP, Some(changes), true).await?;
    let export = BlockExportAdd {
        id: CHANGES_BITMAP,
        node_name: disk,
        name: CHANGES_BITMAP.to_owned(),
        writable: false,
        bitmaps: vec![DirtyBitmap::new(disk, CHANGES_BITMAP)],
    };
    guest.execute_slow(export).await?;
    let stream = target.open().await?.into_std();
    let copy = move || {
        let stream = stream?;
        stream.set_nonblocking(false)?;
        stream
            .set_read_timeout(Some(IO_TIMEOUT))
            .and(stream.set_write_timeout(Some(IO_TIMEOUT)))?;
        let mut changed = ChangedBlocks::default();
        changed.add_bitmap(&socket, CHANGES_BITMAP, CHANGES_BITMAP)?;
        let source = NbdClient::connect(&socket, CHANGES_BITMAP, None)?;
        copy_ranges(source, NbdWriter::connect(stream)?, changed.to_ranges())
    };
    guest.in_run_dir(move |_| copy().map_err(io_error("copy", "the changed blocks".as_ref()))).await
}

fn copy_ranges(
    mut source: NbdClient,
    mut target: NbdWriter<impl io::Read + io::Write>,
    ranges: Vec<Range<u64>>,
) -> io::Result<()> {
    let mut batch = Vec::new();
    for range in ranges {
        let end = range.end.min(source.length());
        for offset in (range.start..end).step_by(PIECE_BYTES_MAX as usize) {
            let mut data = vec![0; PIECE_BYTES_MAX.min(end - offset) as usize];
            source.read(offset, &mut data)?;
            batch.push((offset, data));
            if batch.len() == BATCH_PIECES_MAX {
                target.write_all(&std::mem::take(&mut batch))?;
                gantry_host::stall::report_progress();
            }
        }
    }
    target.write_all(&batch)
}
