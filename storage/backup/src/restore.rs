//! Restores one disk of a backup to a device. Each blob is fetched once.

use std::fs::File;
use std::ops::Range;
use std::time::Duration;

use gantry_host::BulkWriter;
use gantry_host::fs::direct_io::{AlignedBuffer, DirectFile};
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;
use gantry_model::rpc::progress::Activity;
use parking_lot::Mutex;

use crate::error::{BackupError, io_error};
use crate::map::{BLOB_BYTES, DiskMap, Extent};
use crate::repository::{Entry, OpenRepository, blob_name};
use crate::source::Source;
use crate::step_size::StepSize;
use crate::store::map_in_parallel;
use crate::{BackupOperation, Progress, format_mib};

/// The most blobs per step. A higher value delays cancellation; a lower one costs more flushes.
const BLOBS_PER_STEP_MAX: usize = 256;

/// Shorter extents go through the page cache, because each direct write waits for the disk.
const DIRECT_WRITE_BYTES_MIN: usize = 256 << 10;

/// How many bytes a step zeroes. Some storage has to write them all.
const STEP_ZERO_BYTES: u64 = 256 << 20;

/// A restore in progress.
pub struct RestoreOperation {
    repository: OpenRepository,
    entry: Option<Entry>,
    target: DirectFile,
    /// One for each thread that has run.
    buffers: Mutex<Vec<AlignedBuffer>>,
    /// The disk's map, with the extents sorted by blob.
    map: DiskMap,
    n_done: usize,
    /// The length of the first `n_done` extents.
    done_bytes: u64,
    /// The length of all extents.
    total_bytes: u64,
    step_size: StepSize,
    zeros: Vec<Range<u64>>,
}

impl RestoreOperation {
    /// Prepares the restore. `disk` is the UUID that the disk had. Unless `is_blank`, all ranges of
    /// `target` that the backup does not cover are zeroed.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`], [`BackupError::TooSmall`], or an error from reading the header or
    /// the map. Nothing has been written in that case.
    pub fn new(
        repository: OpenRepository,
        instance: &InstanceName,
        id: BackupId,
        disk: &str,
        mut target: File,
        is_blank: bool,
    ) -> Result<Self, BackupError> {
        let (_, header) = repository.read_header(instance, Some(id))?;
        let stored = header.disks.iter().find(|stored| stored.uuid.to_string() == disk);
        let stored = stored.ok_or_else(|| BackupError::NoBackup(format!("disk {disk}")))?;
        let present = target.length().map_err(io_error("measure", "the disk"))?;
        if present < stored.bytes {
            return Err(BackupError::TooSmall { needed: stored.bytes, present });
        }
        let mut map = repository.read_map(stored)?;
        let ends = [0].into_iter().chain(map.extents.iter().map(|extent| extent.end()));
        let starts = map.extents.iter().map(|extent| extent.start).chain([present]);
        let gaps = ends.zip(starts).map(|(end, start)| end..start);
        let zeros = gaps.filter(|gap| !is_blank && !gap.is_empty()).collect();
        map.extents.sort_by_key(|extent| extent.blob);
        let entry = repository.select_entries(Some(instance), Some(id))?.pop();
        let total_bytes = map.extents.iter().map(|extent| u64::from(extent.length)).sum();
        Ok(Self {
            repository,
            entry,
            target: DirectFile::for_writing(target).map_err(io_error("open", "the disk"))?,
            buffers: Mutex::default(),
            map,
            n_done: 0,
            done_bytes: 0,
            total_bytes,
            step_size: StepSize::new(BLOBS_PER_STEP_MAX),
            zeros,
        })
    }

    fn write_blobs(&mut self) -> Result<(), BackupError> {
        let next = self.map.extents[self.n_done..].chunk_by(|a, b| a.blob == b.blob);
        let next = next.take(self.step_size.n_blobs());
        let written = map_in_parallel(self.repository.store.n_workers(), next, |extents| {
            let unused = self.buffers.lock().pop();
            let mut buffer = unused.unwrap_or_else(|| AlignedBuffer::new(BLOB_BYTES));
            self.write_blob(extents, &mut buffer)?;
            self.buffers.lock().push(buffer);
            Ok::<_, BackupError>(extents)
        });
        if let (Err(error), Some(entry)) = (&written, &self.entry)
            && error.is_data_loss()
        {
            // The repository may be read-only, and the loss is the error that matters.
            let _recorded = self.repository.record_damage(entry);
        }
        for extent in written?.into_iter().flatten() {
            self.done_bytes += u64::from(extent.length);
            self.n_done += 1;
        }
        Ok(())
    }

    /// Fetches a blob, and writes its extents.
    fn write_blob(
        &self,
        extents: &[Extent],
        buffer: &mut AlignedBuffer,
    ) -> Result<(), BackupError> {
        let id = &self.map.blobs[extents[0].blob as usize];
        let content = self.repository.read_blob_into(id, buffer.slice_mut(BLOB_BYTES))?;
        for extent in extents {
            let part = extent.slice_of(content);
            let part = part.ok_or_else(|| BackupError::Damaged(blob_name(id)))?;
            let write = |file: &File| BulkWriter::new(file).write(extent.start, part);
            let written = if part.len() >= DIRECT_WRITE_BYTES_MIN {
                self.target.with_descriptor(&(extent.start..extent.end()), write)
            } else {
                write(&self.target.buffered)
            };
            written.map_err(io_error("write", "the disk"))?;
        }
        Ok(())
    }

    fn write_zeros(&mut self) -> Result<(), BackupError> {
        let writer = BulkWriter::new(&self.target.buffered);
        let mut budget = STEP_ZERO_BYTES;
        while let Some(gap) = self.zeros.pop_if(|_| budget > 0) {
            let end = gap.end.min(gap.start + budget);
            budget -= end - gap.start;
            writer.zero(gap.start..end).map_err(io_error("clear", "the disk"))?;
            if end < gap.end {
                self.zeros.push(end..gap.end);
            }
        }
        Ok(())
    }
}

impl BackupOperation for RestoreOperation {
    fn adapt_step_size(&mut self, last_step: Duration) {
        self.step_size.adapt(last_step);
    }

    fn step(&mut self) -> Result<Progress, BackupError> {
        if self.n_done < self.map.extents.len() {
            self.write_blobs()?;
        } else if !self.zeros.is_empty() {
            self.write_zeros()?;
        } else {
            self.target.buffered.sync_all().map_err(io_error("flush", "the disk"))?;
            return Ok(Progress::Done(format!(
                "Restored {} of data",
                format_mib(self.total_bytes)
            )));
        }
        self.target.buffered.sync_data().map_err(io_error("flush", "the disk"))?;
        Ok(Progress::running(Activity::Restore, self.done_bytes, self.total_bytes))
    }
}
