//! Creates a backup.
//!
//! A disk that is read completely is split into aligned blobs, so that identical disks share them.
//! If a disk's changes are known, only they are read, and small changes are packed into one blob.
//! A [sample](crate::sample) of the rest is compared with the previous backup first.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::ops::Range;
use std::time::Duration;

use gantry_model::config::CaptureMode;
use gantry_model::config::backups::{BackupId, DISK_SIZE_MAX};
use gantry_model::config::change_tracking::FULL_READ_INTERVAL;
use gantry_model::config::description::StoredDescription;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::names::InstanceName;
use gantry_model::rpc::progress::Activity;
use gantry_model::units::Millis;
use parking_lot::Mutex;

use crate::error::{BackupError, io_error};
use crate::map::{BLOB_BYTES, DiskMap, Extent};
use crate::repository::{BackupHeader, Entry, OpenRepository, PruneMarker, StoredDisk, blob_name};
use crate::sample::{self, Sample};
use crate::seal::BlobId;
use crate::source::Source;
use crate::step_size::StepSize;
use crate::store::{BufferPool, map_in_parallel};
use crate::{BackupOperation, Progress, format_mib};

/// The most blobs per step. A higher value delays cancellation; a lower one leaves threads
/// idle more often.
const BLOBS_PER_STEP_MAX: usize = 64;

/// Changed ranges are rounded to this size, so that a source cannot grow a map without limit.
const PART_BYTES_MIN: u64 = 4096;

/// A full read of a smaller disk is not worth an explanation. UEFI variables are always read in
/// full.
const EXPLAINED_BYTES_MIN: u64 = 16 << 20;

static ZEROS: [u8; 4096] = [0; 4096];

fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()])
}

/// The latest backup of an instance, on which the next one builds.
pub struct BaseBackup {
    id: Option<BackupId>,
    disks: Vec<(StoredDisk, DiskMap)>,
    pruning: PruneMarker,
    /// Whether blobs are written even if the repository has them.
    rewrites_blobs: bool,
    /// Explains why the latest backup is not used as the base, if there is a problem with it.
    pub warning: Option<String>,
}

impl BaseBackup {
    /// Finds the base for the new backup `id`. A `full` backup relies on nothing in the repository.
    ///
    /// # Errors
    /// [`BackupError::Io`] if the repository is unreachable, [`BackupError::Pruning`] during a
    /// prune, [`BackupError::Unconfirmed`] while a request of a prune may still remove a blob, and
    /// [`BackupError::Settings`] if the latest backup is dated after `id`.
    pub fn find(
        repository: &OpenRepository,
        instance: &InstanceName,
        id: BackupId,
        full: bool,
    ) -> Result<Self, BackupError> {
        let pruning = repository.begin_adding()?;
        let empty =
            Self { id: None, disks: Vec::new(), pruning, rewrites_blobs: full, warning: None };
        let Some(entry) = repository.list_entries(Some(instance))?.pop() else { return Ok(empty) };
        // A later backup would be restored instead of the new one, and would make the new one
        // expire.
        if entry.id > id {
            return Err(BackupError::Settings(format!(
                "backup {} is dated after now; correct the clock of the master, or remove it with \
                 `gantry backup forget`",
                entry.id
            )));
        } else if full {
            return Ok(empty);
        } else if repository
            .store
            .has(&entry.instance_damage_marker())
            .map_err(io_error("look for", "damage"))?
        {
            let warning = "A verification has found damage, so everything is sent".to_owned();
            return Ok(Self { warning: Some(warning), rewrites_blobs: true, ..empty });
        }
        let with_map = |disk| repository.read_map(&disk).map(|map| (disk, map));
        let header = repository.read::<BackupHeader>(&entry.name());
        match header.and_then(|header| header.disks.into_iter().map(with_map).collect()) {
            Ok(disks) => Ok(Self { id: Some(entry.id), disks, ..empty }),
            Err(error) if error.is_data_loss() => {
                let warning = format!("Backup {} cannot be restored: {error}", entry.id);
                Ok(Self { warning: Some(warning), rewrites_blobs: true, ..empty })
            }
            Err(error) => Err(error),
        }
    }

    /// The id of the base, if there is one.
    #[must_use]
    pub fn id(&self) -> Option<BackupId> {
        self.id
    }

    /// Takes the map of a disk of `length` bytes, if the backup `id` may build on it. Also returns
    /// the last backup that has read it in full.
    fn take_map(
        &mut self,
        disk: DiskUuid,
        length: u64,
        id: BackupId,
    ) -> Option<(DiskMap, BackupId)> {
        let position = self.disks.iter().position(|(stored, _)| stored.uuid == disk)?;
        let (stored, map) = self.disks.swap_remove(position);
        let read_in_full = stored.read_in_full.or(self.id)?;
        let age = Millis(id.0.saturating_sub(read_in_full.0) / 1_000);
        let is_usable = stored.bytes == length && !map.is_fragmented(length);
        (is_usable && age < FULL_READ_INTERVAL).then_some((map, read_in_full))
    }
}

/// A disk to back up.
pub struct DiskSource {
    /// The disk's id, by which later backups and restores find it.
    pub uuid: DiskUuid,
    /// Reads the disk's content.
    pub source: Box<dyn Source>,
    /// Its changes since the [`BaseBackup`], if they are known. It may be read in full anyway.
    pub changes: Option<DiskChanges>,
}

/// What has changed on a disk since a backup.
pub struct DiskChanges {
    base_disk: DiskUuid,
    /// Sorted, and without overlaps.
    ranges: Vec<Range<u64>>,
}

impl DiskChanges {
    /// Takes the changed byte ranges, in any order. `base_disk` is the id that the disk has in that
    /// backup: a move gives it a new one.
    #[must_use]
    pub fn new(base_disk: DiskUuid, mut ranges: Vec<Range<u64>>) -> Self {
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, previous| {
            let is_joined = next.start <= previous.end;
            if is_joined {
                previous.end = previous.end.max(next.end);
            }
            is_joined
        });
        Self { base_disk, ranges }
    }

    /// The changed byte ranges, sorted and without overlaps.
    #[must_use]
    pub fn into_ranges(self) -> Vec<Range<u64>> {
        self.ranges
    }
}

/// Identifies a new backup and says how its disks were captured.
pub struct BackupMetadata {
    /// The instance's id, which tells it apart from earlier instances with the same name.
    pub uuid: InstanceUuid,
    /// The instance's name, by which its backups are looked up.
    pub instance: InstanceName,
    /// The id of the new backup.
    pub id: BackupId,
    /// The state of the guest when its disks were read.
    pub capture: CaptureMode,
}

/// The content of a blob, and the extents of the disk that it holds.
#[derive(Default)]
struct Chunk {
    content: Vec<u8>,
    extents: Vec<Extent>,
}

/// Reads a disk from start to end and splits it into blobs.
struct Chunker {
    uuid: DiskUuid,
    source: Box<dyn Source>,
    /// `None` if the disk is read in full.
    increment: Option<Increment>,
    length: u64,
    position: u64,
    /// The range that is being read.
    part: Range<u64>,
    /// The ranges read so far. They replace the same ranges of the old map.
    changed: Vec<Range<u64>>,
    pending: Chunk,
    new_map: DiskMap,
    read_bytes: u64,
}

/// What an incremental backup of a disk builds on.
struct Increment {
    old_map: DiskMap,
    read_in_full: BackupId,
    ranges: Vec<Range<u64>>,
    /// Those that have not been compared yet.
    samples: Vec<Sample>,
}

impl Chunker {
    /// The first range to read that ends after the position, and the size to round it to.
    fn next_part(&mut self) -> io::Result<(Option<Range<u64>>, u64)> {
        let Some(Increment { ranges, .. }) = &self.increment else {
            return Ok((self.source.next_part(self.position)?, BLOB_BYTES));
        };
        let next = ranges.get(ranges.partition_point(|range| range.end <= self.position));
        Ok((next.cloned(), PART_BYTES_MIN))
    }

    /// The next range to read. It never crosses a blob boundary.
    fn next_range(&mut self) -> io::Result<Option<Range<u64>>> {
        if self.position >= self.part.end && self.position < self.length {
            let (part, unit) = self.next_part()?;
            let part = part.unwrap_or(self.length..self.length);
            self.part = part.start..part.end.next_multiple_of(unit).min(self.length);
            let start = if part.is_empty() { self.length } else { part.start / unit * unit };
            self.position = self.position.max(start);
        }
        let piece = self.position..self.part.end.min((self.position / BLOB_BYTES + 1) * BLOB_BYTES);
        self.position = self.position.max(piece.end);
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }

    /// Reads about one blob, which is empty for zeros. `None` at the end of the disk.
    fn next_chunk(&mut self, mut content: Vec<u8>) -> io::Result<Option<Chunk>> {
        while let Some(piece) = self.next_range()? {
            content.resize((piece.end - piece.start) as usize, 0);
            self.source.read(piece.start, &mut content)?;
            self.read_bytes += content.len() as u64;
            match self.changed.last_mut() {
                Some(last) if last.end == piece.start => last.end = piece.end,
                _ => self.changed.push(piece.clone()),
            }
            let extent =
                Extent { start: piece.start, length: content.len() as u32, blob: 0, offset: 0 };
            if is_zero(&content) {
                return Ok(Some(Chunk::default()));
            } else if content.len() as u64 == BLOB_BYTES {
                return Ok(Some(Chunk { content, extents: vec![extent] }));
            }
            let is_full = (self.pending.content.len() + content.len()) as u64 > BLOB_BYTES;
            let full = is_full.then(|| std::mem::take(&mut self.pending));
            self.pending
                .extents
                .push(Extent { offset: self.pending.content.len() as u32, ..extent });
            self.pending.content.extend_from_slice(&content);
            if full.is_some() {
                return Ok(full);
            }
        }
        Ok(Some(std::mem::take(&mut self.pending)).filter(|rest| !rest.content.is_empty()))
    }
}

/// A backup in progress. Until its last step, it only adds unreferenced blobs to the repository.
pub struct CreateOperation {
    repository: OpenRepository,
    entry: Entry,
    header: BackupHeader,
    pruning: PruneMarker,
    rewrites: bool,
    chunkers: VecDeque<Chunker>,
    /// Blobs that the repository already has, or that the current step stores.
    known_blobs: Mutex<HashSet<BlobId>>,
    total_bytes: u64,
    step_size: StepSize,
    warnings: Vec<String>,
    /// Whether a disk has an earlier backup, and its changes since then are unknown.
    lacks_changes: bool,
}

impl CreateOperation {
    /// Prepares the backup. `description` has the disks in the same order.
    ///
    /// # Errors
    /// [`BackupError::Io`] if a disk's size cannot be read. [`BackupError::Settings`] if a disk is
    /// too large.
    pub fn new(
        repository: OpenRepository,
        mut base: BaseBackup,
        metadata: BackupMetadata,
        description: StoredDescription,
        disks: Vec<DiskSource>,
    ) -> Result<Self, BackupError> {
        let BackupMetadata { uuid, instance, id, capture } = metadata;
        let known = base.disks.iter().flat_map(|(_, map)| map.blobs.iter().copied()).collect();
        let mut lacks_changes = false;
        let mut chunkers = VecDeque::new();
        for (index, DiskSource { uuid, mut source, changes }) in disks.into_iter().enumerate() {
            let length = source.length().map_err(io_error("measure", "a disk"))?;
            if length > DISK_SIZE_MAX.bytes() {
                return Err(BackupError::Settings(format!("disk {index} is larger than 16 TiB")));
            }
            lacks_changes |=
                base.id.is_some() && changes.is_none() && length >= EXPLAINED_BYTES_MIN;
            let increment = changes.and_then(|DiskChanges { base_disk, ranges }| {
                let (old_map, read_in_full) = base.take_map(base_disk, length, id)?;
                let samples = sample::choose(&old_map, &ranges, length, id);
                Some(Increment { old_map, read_in_full, ranges, samples })
            });
            chunkers.push_back(Chunker {
                uuid,
                source,
                increment,
                length,
                position: 0,
                part: 0..0,
                changed: Vec::new(),
                pending: Chunk::default(),
                new_map: DiskMap::default(),
                read_bytes: 0,
            });
        }
        Ok(Self {
            entry: repository.entry(uuid, &instance, id),
            header: BackupHeader {
                instance,
                capture,
                description,
                disks: vec![],
                read_bytes: 0,
                sent_bytes: 0,
            },
            total_bytes: chunkers.iter().map(|cutter| cutter.length).sum(),
            step_size: StepSize::new(BLOBS_PER_STEP_MAX),
            warnings: Vec::new(),
            lacks_changes,
            pruning: base.pruning,
            rewrites: base.rewrites_blobs,
            known_blobs: Mutex::new(known),
            repository,
            chunkers,
        })
    }

    /// Returns the id of the blob, and how many bytes were sent.
    fn store_blob(&self, content: &[u8]) -> Result<(BlobId, u64), BackupError> {
        let id = self.repository.keys.hash_blob(content);
        let name = blob_name(&id);
        let is_new = self.known_blobs.lock().insert(id);
        let has = || self.repository.store.has(&name).map_err(io_error("look for", &name));
        let is_needed = is_new && (self.rewrites || !has()?);
        Ok((id, if is_needed { self.repository.put(&name, content)? } else { 0 }))
    }

    /// Compares the disk's next samples with the base. If one differs, the disk is read in full.
    fn compare_samples(&mut self, cutter: &mut Chunker) -> Result<(), BackupError> {
        let Some(Increment { old_map, samples, .. }) = &mut cutter.increment else { return Ok(()) };
        let disk = format!("disk {}", self.header.disks.len());
        let next = samples.split_off(samples.len().saturating_sub(self.step_size.n_blobs()));
        let read = next.into_iter().map(|sample| {
            let mut content = vec![0; (sample.bytes.end - sample.bytes.start) as usize];
            cutter.read_bytes += content.len() as u64;
            cutter.source.read(sample.bytes.start, &mut content).map(|()| (sample, content))
        });
        let differences = map_in_parallel(self.repository.store.n_workers(), read, |read| {
            let (sample, content) = read.map_err(io_error("read", &disk))?;
            let is_equal = match sample.stored {
                Some(extent) => {
                    let blob = self.repository.read_blob(&old_map.blobs[extent.blob as usize])?;
                    extent.slice_of(&blob) == Some(&content)
                }
                None => is_zero(&content),
            };
            Ok::<_, BackupError>((!is_equal).then_some(sample.bytes.start))
        });
        let reason = match differences.map(|found| found.into_iter().flatten().min()) {
            Ok(None) => return Ok(()),
            Ok(Some(offset)) => format!(
                "something other than its guest has changed it near byte {offset}. Earlier \
                 incremental backups may lack such changes"
            ),
            Err(error) if error.is_data_loss() => {
                self.rewrites = true;
                self.known_blobs.get_mut().clear();
                // The later disks must not rely on a base that is damaged.
                self.chunkers.iter_mut().for_each(|later| later.increment = None);
                format!("the previous backup cannot be restored: {error}")
            }
            Err(error) => return Err(error),
        };
        self.warnings.push(format!("All of {disk} is read: {reason}"));
        cutter.increment = None;
        Ok(())
    }

    /// Stores the disk's next blobs. Returns whether the end of the disk was reached.
    fn advance(&mut self, cutter: &mut Chunker) -> Result<bool, BackupError> {
        let disk = format!("disk {}", self.header.disks.len());
        let buffers = BufferPool::default();
        let chunks = std::iter::from_fn(|| cutter.next_chunk(buffers.take()).transpose())
            .take(self.step_size.n_blobs());
        let stored = map_in_parallel(self.repository.store.n_workers(), chunks, |cut| {
            let Chunk { content, extents } = cut.map_err(io_error("read", &disk))?;
            let blob = (!content.is_empty()).then(|| self.store_blob(&content)).transpose()?;
            buffers.recycle(content);
            Ok::<_, BackupError>(blob.map(|blob| (blob, extents)))
        })?;
        let has_ended = stored.len() < self.step_size.n_blobs();
        for ((id, sent_bytes), extents) in stored.into_iter().flatten() {
            let blob = cutter.new_map.blobs.len() as u32;
            cutter.new_map.blobs.push(id);
            cutter
                .new_map
                .extents
                .extend(extents.into_iter().map(|extent| Extent { blob, ..extent }));
            self.header.sent_bytes += sent_bytes;
        }
        Ok(has_ended)
    }

    /// Adds a finished disk to the header. Its map is always written, never shared with an older
    /// copy.
    fn add_disk(&mut self, cutter: Chunker) -> Result<(), BackupError> {
        let (old_map, read_in_full) =
            cutter.increment.map(|increment| (increment.old_map, increment.read_in_full)).unzip();
        let map = old_map.unwrap_or_default().patch(&cutter.changed, cutter.new_map);
        let (map, sent_bytes) = self.repository.put_map(&map)?;
        let disk = StoredDisk { uuid: cutter.uuid, bytes: cutter.length, map, read_in_full };
        self.header.sent_bytes += sent_bytes;
        self.header.read_bytes += cutter.read_bytes;
        self.header.disks.push(disk);
        Ok(())
    }

    fn finish(&self) -> Result<String, BackupError> {
        let repository = &self.repository;
        repository.add_backup(&self.entry, &self.header, self.pruning)?;
        if self.rewrites {
            // If the marker cannot be removed, the next backup is also a full backup.
            let _removed = repository.store.remove(&self.entry.instance_damage_marker());
        }
        let BackupHeader { read_bytes, sent_bytes, .. } = self.header;
        let [total, read, sent] = [self.total_bytes, read_bytes, sent_bytes].map(format_mib);
        let note = if self.lacks_changes {
            ". The changed blocks were unknown; \"Changed blocks\" in the manual lists the causes"
        } else {
            ""
        };
        Ok(format!(
            "Backup {} is complete: read {read} of {total}, sent {sent}{note}",
            self.entry.id
        ))
    }
}

impl BackupOperation for CreateOperation {
    fn adapt_step_size(&mut self, last_step: Duration) {
        self.step_size.adapt(last_step);
    }

    fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    fn step(&mut self) -> Result<Progress, BackupError> {
        let Some(mut cutter) = self.chunkers.pop_front() else {
            return self.finish().map(Progress::Done);
        };
        if cutter.increment.as_ref().is_some_and(|increment| !increment.samples.is_empty()) {
            self.compare_samples(&mut cutter)?;
            self.chunkers.push_front(cutter);
        } else if self.advance(&mut cutter)? {
            self.add_disk(cutter)?;
        } else {
            self.chunkers.push_front(cutter);
        }
        let remaining: u64 =
            self.chunkers.iter().map(|cutter| cutter.length.saturating_sub(cutter.position)).sum();
        Ok(Progress::running(Activity::Backup, self.total_bytes - remaining, self.total_bytes))
    }
}
