//! Copies backups to another repository, which has keys and rules of its own.
//!
//! Blobs are stored with the target's keys, and get new ids. A copied map has the same extents and
//! the same order of blobs as its original. Any backup that both repositories have thus tells which
//! blobs need not be read again.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use gantry_model::config::backups::{BackupId, Retention};
use gantry_model::rpc::progress::Activity;
use gantry_model::schedule::TimeZoneName;
use gantry_wire::ErrorChain;

use crate::error::{BackupError, io_error};
use crate::map::DiskMap;
use crate::repository::{BackupHeader, Entry, OpenRepository, PruneMarker, blob_name};
use crate::seal::BlobId;
use crate::step_size::StepSize;
use crate::store::map_in_parallel;
use crate::{BackupOperation, Progress, format_mib};

/// The most blobs per step. A higher value delays cancellation.
const BLOBS_PER_STEP_MAX: usize = 64;

/// How many unreadable backups the error lists.
const LISTED_BACKUPS_MAX: usize = 10;

/// A copy in progress. Each backup appears in the target when it is complete.
pub struct CopyOperation {
    source: OpenRepository,
    target: OpenRepository,
    keep: Retention,
    time_zone: TimeZoneName,
    pruning: PruneMarker,
    /// The backups of each instance that has not been looked at, oldest first.
    unvisited: Vec<Vec<Entry>>,
    n_series: usize,
    /// The backups of the current instance that the target lacks, oldest first.
    missing: Vec<MissingBackup>,
    current: Option<CurrentBackup>,
    /// The target's ids of the source's blobs of the current instance.
    copied_blobs: HashMap<BlobId, BlobId>,
    /// Set if the target has damaged backups of that instance, so that no blob of it is trusted.
    rewrites: bool,
    step_size: StepSize,
    n_copied: usize,
    sent_bytes: u64,
    failures: Vec<String>,
}

struct MissingBackup {
    original: Entry,
    copy: Entry,
}

struct CurrentBackup {
    entries: MissingBackup,
    header: BackupHeader,
    maps: Vec<DiskMap>,
    uncopied: Vec<BlobId>,
    sent_bytes: u64,
}

impl CopyOperation {
    /// Prepares to copy the backups that the target lacks and that its retention would keep.
    ///
    /// # Errors
    /// [`BackupError::Io`] if a repository is unreachable, and [`BackupError::Pruning`] or
    /// [`BackupError::Unconfirmed`] as for a backup.
    pub fn new(
        source: OpenRepository,
        target: OpenRepository,
        keep: Retention,
        time_zone: TimeZoneName,
    ) -> Result<Self, BackupError> {
        let pruning = target.begin_adding()?;
        let mut entries = source.list_entries(None)?;
        entries.sort_by(|a, b| (&a.owner, a.series, a.id).cmp(&(&b.owner, b.series, b.id)));
        let series = entries.chunk_by(|a, b| (&a.owner, a.series) == (&b.owner, b.series));
        let unvisited: Vec<_> = series.map(<[Entry]>::to_vec).collect();
        Ok(Self {
            source,
            target,
            keep,
            time_zone,
            pruning,
            n_series: unvisited.len(),
            unvisited,
            missing: Vec::new(),
            current: None,
            copied_blobs: HashMap::new(),
            rewrites: false,
            step_size: StepSize::new(BLOBS_PER_STEP_MAX),
            n_copied: 0,
            sent_bytes: 0,
            failures: Vec::new(),
        })
    }

    /// Returns the name that one of an instance's backups has in the target, and all backups of
    /// that instance there. `None` if no header of it can be read.
    fn find_in_target(
        &mut self,
        series: &[Entry],
    ) -> Result<Option<(Entry, Vec<Entry>)>, BackupError> {
        for entry in series.iter().rev() {
            let read = self.source.read::<BackupHeader>(&entry.name());
            let Some(header) = self.skip_if_lost(entry.id, read)? else { continue };
            let Some(uuid) = header.description.read().ok().and_then(|instance| instance.uuid)
            else {
                self.failures
                    .push(format!("backup {}: this version cannot read its description", entry.id));
                continue;
            };
            let example = self.target.entry(uuid, &header.instance, entry.id);
            let mut present = self.target.list_entries(Some(&header.instance))?;
            present.retain(|other| other.series == example.series);
            return Ok(Some((example, present)));
        }
        Ok(None)
    }

    /// Finds out which backups of an instance are to be copied.
    fn visit(&mut self, series: &[Entry]) -> Result<(), BackupError> {
        let Some((example, present)) = self.find_in_target(series)? else { return Ok(()) };
        let ids = series.iter().chain(&present).map(|entry| entry.id);
        let kept = self.keep.select_kept(ids, &self.time_zone);
        let kept = kept.map_err(|error| BackupError::Settings(error.to_string()))?;
        let damage = example.instance_damage_marker();
        self.rewrites = self.target.store.has(&damage).map_err(io_error("look for", "damage"))?;
        let mut intact = BTreeSet::new();
        for entry in &present {
            if !self.rewrites || !self.target.is_damaged(entry)? {
                intact.insert(entry.id);
            }
        }
        self.copied_blobs.clear();
        let pair = |original: &Entry| MissingBackup {
            original: original.clone(),
            copy: Entry { id: original.id, ..example.clone() },
        };
        for entry in series {
            let is_protected = self.source.is_protected(entry)?;
            if !intact.contains(&entry.id) {
                self.missing
                    .extend((is_protected || kept.contains(&entry.id)).then(|| pair(entry)));
            } else if is_protected && !self.target.is_protected(&pair(entry).copy)? {
                self.target.write(&pair(entry).copy.protection_marker(), &())?;
            }
        }
        let shared = series.iter().rfind(|entry| intact.contains(&entry.id));
        if let Some(shared) = shared.filter(|_| !self.missing.is_empty() && !self.rewrites) {
            match self.learn_blobs(&pair(shared)) {
                // All blobs are read then.
                Err(error) if error.is_data_loss() => {}
                learned => learned?,
            }
        }
        Ok(())
    }

    fn learn_blobs(&mut self, shared: &MissingBackup) -> Result<(), BackupError> {
        let (_, originals) = read_maps(&self.source, &shared.original)?;
        let (_, copies) = read_maps(&self.target, &shared.copy)?;
        for (original, copy) in originals.into_iter().zip(copies) {
            if original.extents == copy.extents {
                self.copied_blobs.extend(original.blobs.into_iter().zip(copy.blobs));
            }
        }
        Ok(())
    }

    fn begin(&mut self, entries: MissingBackup) -> Result<(), BackupError> {
        let read = read_maps(&self.source, &entries.original);
        let Some((header, maps)) = self.skip_if_lost(entries.original.id, read)? else {
            return Ok(());
        };
        let used: BTreeSet<BlobId> =
            maps.iter().flat_map(|map| map.blobs.iter().copied()).collect();
        self.copied_blobs.retain(|id, _| used.contains(id));
        let uncopied = used.into_iter().filter(|id| !self.copied_blobs.contains_key(id)).collect();
        self.current = Some(CurrentBackup { entries, header, maps, uncopied, sent_bytes: 0 });
        Ok(())
    }

    fn copy_blobs(&mut self, mut backup: CurrentBackup) -> Result<(), BackupError> {
        let next = backup
            .uncopied
            .split_off(backup.uncopied.len().saturating_sub(self.step_size.n_blobs()));
        let Self { source, target, rewrites, .. } = &*self;
        let copy = |id: BlobId| {
            let content = source.read_blob(&id)?;
            let new_id = target.keys.hash_blob(&content);
            let name = blob_name(&new_id);
            let exists =
                !rewrites && target.store.has(&name).map_err(io_error("look for", &name))?;
            Ok((id, new_id, if exists { 0 } else { target.put(&name, &content)? }))
        };
        let n_workers = source.store.n_workers().max(target.store.n_workers());
        let copied = map_in_parallel(n_workers, next.into_iter(), copy);
        let Some(copied) = self.skip_if_lost(backup.entries.original.id, copied)? else {
            return Ok(());
        };
        for (id, new_id, sent_bytes) in copied {
            self.copied_blobs.insert(id, new_id);
            backup.sent_bytes += sent_bytes;
        }
        self.current = Some(backup);
        Ok(())
    }

    fn commit(&mut self, backup: CurrentBackup) -> Result<(), BackupError> {
        let CurrentBackup { entries: MissingBackup { original, copy }, mut header, maps, .. } =
            backup;
        header.sent_bytes = backup.sent_bytes;
        for (disk, mut map) in header.disks.iter_mut().zip(maps) {
            map.blobs.iter_mut().for_each(|id| *id = self.copied_blobs[id]);
            let sent_bytes;
            (disk.map, sent_bytes) = self.target.put_map(&map)?;
            header.sent_bytes += sent_bytes;
        }
        if self.source.is_protected(&original)? {
            self.target.write(&copy.protection_marker(), &())?;
        }
        self.target.add_backup(&copy, &header, self.pruning)?;
        if self.rewrites {
            let remove =
                |name: String| self.target.store.remove(&name).map_err(io_error("remove", &name));
            remove(copy.damage_marker())?;
            if self.missing.is_empty() && self.failures.is_empty() {
                remove(copy.instance_damage_marker())?;
            }
        }
        self.n_copied += 1;
        self.sent_bytes += header.sent_bytes;
        Ok(())
    }

    /// One damaged backup must not keep the others from being copied.
    fn skip_if_lost<T>(
        &mut self,
        id: BackupId,
        result: Result<T, BackupError>,
    ) -> Result<Option<T>, BackupError> {
        match result {
            Err(error) if error.is_data_loss() => {
                self.failures.push(format!("backup {id}: {}", ErrorChain(&error)));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn finish(&mut self) -> Result<Progress, BackupError> {
        let summary =
            format!("Copied {} backup(s), sent {}", self.n_copied, format_mib(self.sent_bytes));
        if self.failures.is_empty() {
            return Ok(Progress::Done(summary));
        }
        self.failures.sort();
        self.failures.dedup();
        let listed = self.failures.drain(..).take(LISTED_BACKUPS_MAX);
        Err(BackupError::NotCopied(std::iter::once(summary).chain(listed).collect()))
    }
}

fn read_maps(
    repository: &OpenRepository,
    entry: &Entry,
) -> Result<(BackupHeader, Vec<DiskMap>), BackupError> {
    let header: BackupHeader = repository.read(&entry.name())?;
    let maps =
        header.disks.iter().map(|disk| repository.read_map(disk)).collect::<Result<_, _>>()?;
    Ok((header, maps))
}

impl BackupOperation for CopyOperation {
    fn adapt_step_size(&mut self, last_step: Duration) {
        self.step_size.adapt(last_step);
    }

    fn step(&mut self) -> Result<Progress, BackupError> {
        match self.current.take() {
            Some(backup) if backup.uncopied.is_empty() => self.commit(backup)?,
            Some(backup) => self.copy_blobs(backup)?,
            // The latest backup comes first, because it matters most.
            None => match self.missing.pop() {
                Some(entries) => self.begin(entries)?,
                None => {
                    let Some(series) = self.unvisited.pop() else { return self.finish() };
                    self.visit(&series)?;
                }
            },
        }
        let n_done = (self.n_series - self.unvisited.len()).saturating_sub(1);
        Ok(Progress::running(Activity::RepositoryScan, n_done as u64, self.n_series as u64))
    }
}
