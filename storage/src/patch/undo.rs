//! Writes to a replica that an [undo log](super::log) can take back.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use gantry_model::ids::DiskUuid;

use super::{Patch, PatchContent, PatchLog, ReplicaDisks, WINDOW_BYTES_MAX, is_zero};

/// The unit in which old content is saved. A smaller one needs more memory to remember the blocks;
/// a larger one makes the log larger.
const SAVED_BYTES: u64 = 64 << 10;

/// How many blocks the queued writes may touch. Each batch costs two flushes, and the last one is
/// written while the guest is paused.
const QUEUED_BLOCKS_MAX: u64 = WINDOW_BYTES_MAX / SAVED_BYTES;

/// Queues writes, and saves the old content of their blocks durably before it performs them.
pub struct UndoableDisks {
    disks: ReplicaDisks,
    log: PatchLog,
    saved: BTreeSet<(DiskUuid, u64)>,
    queue: Vec<Patch>,
    n_queued_blocks: u64,
    /// Cleared by the first failure, because queued writes may then be lost.
    is_open: bool,
}

fn touched_blocks(range: Range<u64>) -> Range<u64> {
    range.start / SAVED_BYTES..range.end.div_ceil(SAVED_BYTES)
}

impl UndoableDisks {
    /// `log` must be empty.
    #[must_use]
    pub fn new(disks: ReplicaDisks, log: PatchLog) -> Self {
        let (saved, queue) = Default::default();
        Self { disks, log, saved, queue, n_queued_blocks: 0, is_open: true }
    }

    /// As [`ReplicaDisks::length`].
    #[must_use]
    pub fn length(&self, disk: DiskUuid) -> Option<u64> {
        self.disks.length(disk)
    }

    /// Accepts a write. It is only certain to be on the disk after [`Self::close`].
    ///
    /// # Errors
    /// If this write or an earlier one has failed, or after [`Self::close`].
    pub fn write(&mut self, patch: Patch) -> io::Result<()> {
        self.take_turn()?;
        let blocks = touched_blocks(patch.range());
        self.n_queued_blocks += blocks.end - blocks.start;
        self.queue.push(patch);
        if self.n_queued_blocks >= QUEUED_BLOCKS_MAX {
            self.write_queue()?;
        }
        self.is_open = true;
        Ok(())
    }

    /// Makes all writes durable, and refuses further ones.
    ///
    /// # Errors
    /// If any write has failed.
    pub fn close(&mut self) -> io::Result<()> {
        self.take_turn()?;
        self.write_queue()
    }

    fn take_turn(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_open) {
            Ok(())
        } else {
            Err(io::Error::other("an earlier write to the replica has failed"))
        }
    }

    fn write_queue(&mut self) -> io::Result<()> {
        let queue = std::mem::take(&mut self.queue);
        self.n_queued_blocks = 0;
        self.disks.check(&queue)?;
        for patch in &queue {
            for block in touched_blocks(patch.range()) {
                self.save(patch.disk, block)?;
            }
        }
        self.log.flush()?;
        self.disks.apply(&queue)?;
        self.disks.flush()
    }

    fn save(&mut self, disk: DiskUuid, block: u64) -> io::Result<()> {
        if !self.saved.insert((disk, block)) {
            return Ok(());
        }
        let offset = block * SAVED_BYTES;
        let end = self.disks.length(disk).unwrap_or_default().min(offset + SAVED_BYTES);
        let old = self.disks.read(disk, std::slice::from_ref(&(offset..end)))?;
        let content = if is_zero(&old) {
            PatchContent::Zeros(old.len() as u64)
        } else {
            PatchContent::Data(old.into())
        };
        self.log.append(&[Patch { disk, offset, content }])
    }
}
