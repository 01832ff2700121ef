//! Restores one disk of a backup to a device. Each blob is fetched once.

use std::fs::File;
use std::ops::Range;
use std::time::Duration;

use gantry_host::BulkWriter;
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;
use gantry_model::rpc::progress::Activity;

use crate::error::{BackupError, io_error};
use crate::map::DiskMap;
use crate::repository::{Entry, OpenRepository, blob_name};
use crate::source::Source;
use crate::step_size::StepSize;
use crate::store::map_in_parallel;
use crate::{BackupOperation, Progress, format_mib};

/// How many blobs a step keeps in memory.
const BLOBS_PER_STEP_MAX: usize = 32;

/// How many bytes a step zeroes. Some storage has to write them all.
const STEP_ZERO_BYTES: u64 = 256 << 20;

/// A restore in progress.
pub struct RestoreOperation {
    repository: OpenRepository,
    entry: Option<Entry>,
    target: File,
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
            target,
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
        let fetched = map_in_parallel(
            self.repository.store.n_workers(),
            next.take(self.step_size.n_blobs()),
            |extents| {
                let id = &self.map.blobs[extents[0].blob as usize];
                self.repository.read_blob(id).map(|content| (id, content, extents))
            },
        );
        if let (Err(error), Some(entry)) = (&fetched, &self.entry)
            && error.is_data_loss()
        {
            // The repository may be read-only, and the loss is the error that matters.
            let _recorded = self.repository.record_damage(entry);
        }
        let fetched = fetched?;
        // Write on this thread, so that writing stops when the job is abandoned.
        let writer = BulkWriter::new(&self.target);
        for (id, content, extents) in fetched {
            for extent in extents {
                let part = extent.slice_of(&content);
                let part = part.ok_or_else(|| BackupError::Damaged(blob_name(id)))?;
                writer.write(extent.start, part).map_err(io_error("write", "the disk"))?;
                self.done_bytes += u64::from(extent.length);
            }
            self.n_done += extents.len();
        }
        Ok(())
    }

    fn write_zeros(&mut self) -> Result<(), BackupError> {
        let writer = BulkWriter::new(&self.target);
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
            self.target.sync_all().map_err(io_error("flush", "the disk"))?;
            return Ok(Progress::Done(format!(
                "Restored {} of data",
                format_mib(self.total_bytes)
            )));
        }
        self.target.sync_data().map_err(io_error("flush", "the disk"))?;
        Ok(Progress::running(Activity::Restore, self.done_bytes, self.total_bytes))
    }
}
