//! Random read access to the disks of a backup, without restoring them.

use std::collections::VecDeque;

use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;

use crate::error::BackupError;
use crate::map::DiskMap;
use crate::repository::{OpenRepository, blob_name};
use crate::seal::BlobId;

/// How many blobs are cached. A file system reads its directories repeatedly.
const CACHED_BLOBS: usize = 64;

/// Reads the guest-visible disks of a backup, numbered from 0.
pub struct Reader {
    repository: OpenRepository,
    id: BackupId,
    /// The length in bytes and the map of each disk.
    disks: Vec<(u64, DiskMap)>,
    /// The most recently used blob is at the back.
    cache: VecDeque<(BlobId, Vec<u8>)>,
}

impl Reader {
    /// Opens the instance's backup `id`, or its latest backup.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`] if there is none. [`BackupError::Io`], [`BackupError::Missing`] or
    /// [`BackupError::Damaged`] if its header or a map cannot be read.
    pub fn new(
        repository: OpenRepository,
        name: &InstanceName,
        id: Option<BackupId>,
    ) -> Result<Self, BackupError> {
        let (id, header) = repository.read_header(name, id)?;
        // Files can be extracted even if the description is too new.
        let described = header.description.read().map(|read| read.disks).unwrap_or_default();
        let mut disks = Vec::new();
        for (index, disk) in header.disks.iter().enumerate() {
            if !described.get(index).is_some_and(|disk| disk.request.is_firmware()) {
                disks.push((disk.bytes, repository.read_map(disk)?));
            }
        }
        Ok(Self { repository, id, disks, cache: VecDeque::new() })
    }

    /// Opens a single disk of a backup. `disk` is the UUID that the disk had.
    pub(crate) fn for_disk(
        repository: OpenRepository,
        name: &InstanceName,
        id: BackupId,
        disk: &str,
    ) -> Result<Self, BackupError> {
        let (_, header) = repository.read_header(name, Some(id))?;
        let stored = header.disks.iter().find(|stored| stored.uuid.to_string() == disk);
        let stored = stored.ok_or_else(|| BackupError::NoBackup(format!("disk {disk}")))?;
        let disks = vec![(stored.bytes, repository.read_map(stored)?)];
        Ok(Self { repository, id, disks, cache: VecDeque::new() })
    }

    /// The id of the backup that is being read.
    #[must_use]
    pub fn id(&self) -> BackupId {
        self.id
    }

    /// The length of each disk in bytes.
    #[must_use]
    pub fn lengths(&self) -> Vec<u64> {
        self.disks.iter().map(|(length, _)| *length).collect()
    }

    /// Fills `bytes` from byte offset `start`. Ranges that the backup does not cover read as zeros.
    ///
    /// # Errors
    /// [`BackupError::Io`], [`BackupError::Missing`] or [`BackupError::Damaged`] if a blob cannot
    /// be read.
    pub fn read(&mut self, disk: usize, start: u64, bytes: &mut [u8]) -> Result<(), BackupError> {
        bytes.fill(0);
        let Some((_, map)) = self.disks.get(disk) else { return Ok(()) };
        let first = map.extents.partition_point(|extent| extent.end() <= start);
        let range = start..start.saturating_add(bytes.len() as u64);
        for part in map.extents[first..].iter().map_while(|extent| extent.intersect(range.clone()))
        {
            let id = map.blobs[part.blob as usize];
            let cached = self.cache.iter().position(|(cached, _)| *cached == id);
            let content = match cached.and_then(|index| self.cache.remove(index)) {
                Some((_, content)) => content,
                None => self.repository.read_blob(&id)?,
            };
            let data =
                part.slice_of(&content).ok_or_else(|| BackupError::Damaged(blob_name(&id)))?;
            bytes[(part.start - start) as usize..][..data.len()].copy_from_slice(data);
            self.cache.push_back((id, content));
            if self.cache.len() > CACHED_BLOBS {
                self.cache.pop_front();
            }
        }
        Ok(())
    }
}
