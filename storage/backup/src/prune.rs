//! Removes backups, and then the blobs that no backup needs.
//!
//! *Invariant: if an expiring backup can be restored, so can the latest backup of its instance.*
//! To check this invariant, it is enough to read the latest backup's blobs that the expiring ones
//! lack.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use gantry_model::config::backups::{BackupId, PruneSelection, Retention};
use gantry_model::rpc::progress::Activity;
use gantry_model::schedule::TimeZoneName;

use crate::error::{BackupError, io_error};
use crate::pending::Change;
use crate::repository::{BACKUPS_DIR, BackupHeader, Entry, OpenRepository, PruneMarker, blob_name};
use crate::seal::BlobId;
use crate::store::{blob_directories, map_in_parallel};
use crate::verify::VerifyOperation;
use crate::{BackupOperation, Progress};

/// How many objects a step removes.
const OBJECTS_PER_STEP: usize = 256;

/// How many removed backups the summary lists. The others are only counted.
const LISTED_BACKUPS_MAX: usize = 10;

/// A prune in progress. No backup can be created meanwhile.
pub struct PruneOperation {
    repository: Arc<OpenRepository>,
    marker: PruneMarker,
    to_remove: Vec<Entry>,
    /// Whether the user named the backups to remove. If not, backups are only removed if all
    /// remaining backups are readable.
    is_explicit: bool,
    /// The series whose expired backups wait until the retained ones have been verified.
    unchecked: Vec<Series>,
    checking: Option<(VerifyOperation, Vec<Entry>)>,
    /// Descriptions of the damage that prevents the removal of expired backups.
    findings: Vec<String>,
    removed: Vec<BackupId>,
    /// The remaining backups whose blobs are not yet marked as used.
    unmarked: Vec<Entry>,
    n_kept: usize,
    /// Prefixes of the ids of used blobs, to save memory. A collision merely keeps an unused blob.
    used: HashSet<u64>,
    unswept: Vec<String>,
    unused: Vec<String>,
    n_freed: usize,
}

/// The backups of one instance, oldest first.
#[derive(Default)]
struct Series {
    kept: Vec<Entry>,
    expired: Vec<Entry>,
}

fn id_prefix(id: &BlobId) -> u64 {
    u64::from_le_bytes(id.as_chunks().0[0])
}

fn select_expired(
    mut entries: Vec<Entry>,
    keep: Retention,
    time_zone: &TimeZoneName,
) -> Result<Vec<Entry>, BackupError> {
    entries.sort_by(|a, b| (&a.owner, a.series).cmp(&(&b.owner, b.series)));
    let mut expired = Vec::new();
    for series in entries.chunk_by(|a, b| (&a.owner, a.series) == (&b.owner, b.series)) {
        let kept = keep
            .select_kept(series.iter().map(|entry| entry.id), time_zone)
            .map_err(|error| BackupError::Settings(error.to_string()))?;
        expired.extend(series.iter().filter(|entry| !kept.contains(&entry.id)).cloned());
    }
    Ok(expired)
}

impl OpenRepository {
    /// The backups among `entries` that `selection` selects for removal, sorted.
    fn select_for_removal(
        &self,
        mut entries: Vec<Entry>,
        selection: &PruneSelection,
        keep: Retention,
        time_zone: &TimeZoneName,
    ) -> Result<Vec<Entry>, BackupError> {
        let mut selected = match selection {
            PruneSelection::Expired => select_expired(entries, keep, time_zone)?,
            PruneSelection::Instance(name) => {
                let owner = self.keys.hash_name(name.as_str());
                entries.retain(|entry| entry.owner == owner);
                entries
            }
            PruneSelection::Backups(ids) => {
                entries.retain(|entry| ids.contains(&entry.id));
                let is_ambiguous =
                    |id: &&BackupId| entries.iter().filter(|entry| entry.id == **id).count() > 1;
                if let Some(id) = ids.iter().find(is_ambiguous) {
                    return Err(BackupError::Settings(format!("several backups have the id {id}")));
                }
                entries
            }
        };
        selected.sort();
        self.spare_protected(selected, selection)
    }

    /// Takes the protected backups out of those that have expired. Fails if the user has named one.
    fn spare_protected(
        &self,
        entries: Vec<Entry>,
        selection: &PruneSelection,
    ) -> Result<Vec<Entry>, BackupError> {
        let examine = |entry: Entry| self.is_protected(&entry).map(|flag| (entry, flag));
        let mut unprotected = Vec::new();
        for (entry, is_protected) in
            map_in_parallel(self.store.n_workers(), entries.into_iter(), examine)?
        {
            if !is_protected {
                unprotected.push(entry);
            } else if *selection != PruneSelection::Expired {
                return Err(BackupError::Protected(entry.id));
            }
        }
        unprotected.sort();
        Ok(unprotected)
    }

    /// The backups that a [`PruneOperation`] would remove now, unless it finds new damage.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if an id is ambiguous or the time zone is unknown, and
    /// [`BackupError::Io`] if the repository is unreachable.
    pub fn preview_prune(
        &self,
        selection: &PruneSelection,
        keep: Retention,
        time_zone: &TimeZoneName,
    ) -> Result<Vec<BackupId>, BackupError> {
        let entries = self.list_entries(None)?;
        let mut selected = self.select_for_removal(entries.clone(), selection, keep, time_zone)?;
        if *selection == PruneSelection::Expired {
            let mut spared = HashSet::new();
            for entry in entries {
                if selected.binary_search(&entry).is_err() && self.is_damaged(&entry)? {
                    spared.insert((entry.owner, entry.series));
                }
            }
            selected.retain(|entry| !spared.contains(&(entry.owner.clone(), entry.series)));
        }
        Ok(selected.into_iter().map(|entry| entry.id).collect())
    }

    /// Lists all backups. Fails unless they include those of an `earlier` listing, because a
    /// listing that lacks one backup may lack others too.
    fn list_entries_again(&self, earlier: &[Entry]) -> Result<Vec<Entry>, BackupError> {
        let entries = self.list_entries(None)?;
        match earlier.iter().find(|entry| entries.binary_search(entry).is_err()) {
            Some(missing) => Err(BackupError::IncompleteListing(missing.id)),
            None => Ok(entries),
        }
    }
}

impl PruneOperation {
    /// Selects the backups and marks the repository as being pruned.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if an id is ambiguous or the time zone is unknown,
    /// [`BackupError::Io`] if the repository is unreachable, [`BackupError::Unconfirmed`] while an
    /// earlier write may still take effect, and [`BackupError::IncompleteListing`] if a backup
    /// disappears from its listing.
    pub fn new(
        repository: OpenRepository,
        selection: &PruneSelection,
        keep: Retention,
        time_zone: &TimeZoneName,
    ) -> Result<Self, BackupError> {
        repository.check_not_pending(Change::Commit)?;
        let listed = repository.list_entries(None)?;
        // A repeated call finds that its backups are already gone, which is not an error.
        let to_remove =
            repository.select_for_removal(listed.clone(), selection, keep, time_zone)?;
        let mut prune = Self {
            marker: repository.begin_pruning()?,
            repository: Arc::new(repository),
            to_remove,
            is_explicit: *selection != PruneSelection::Expired,
            unchecked: Vec::new(),
            checking: None,
            findings: Vec::new(),
            removed: Vec::new(),
            unmarked: Vec::new(),
            n_kept: 0,
            used: HashSet::new(),
            unswept: blob_directories().collect(),
            unused: Vec::new(),
            n_freed: 0,
        };
        // A backup that finishes after this listing sees the marker and removes itself.
        let entries = prune.repository.list_entries_again(&listed);
        prune.unmarked = entries.inspect_err(|_| drop(prune.abandon()))?;
        // Likewise, a protection that comes after this check sees the marker and fails.
        let selected = std::mem::take(&mut prune.to_remove);
        let unprotected = prune.repository.spare_protected(selected, selection);
        prune.to_remove = unprotected.inspect_err(|_| drop(prune.abandon()))?;
        prune.unmarked.retain(|entry| prune.to_remove.binary_search(entry).is_err());
        prune.n_kept = prune.unmarked.len();
        if !prune.is_explicit {
            prune.hold_back_expired();
        }
        Ok(prune)
    }

    fn hold_back_expired(&mut self) {
        let mut by_series: BTreeMap<_, Series> = BTreeMap::new();
        for entry in std::mem::take(&mut self.to_remove) {
            by_series.entry((entry.owner.clone(), entry.series)).or_default().expired.push(entry);
        }
        for entry in &self.unmarked {
            if let Some(series) = by_series.get_mut(&(entry.owner.clone(), entry.series)) {
                series.kept.push(entry.clone());
            }
        }
        self.unchecked = by_series.into_values().collect();
    }

    /// Builds the verification that must pass before backups of this series expire.
    fn prepare_verification(&self, series: &Series) -> Result<VerifyOperation, BackupError> {
        // Every retention rule keeps the latest backup. Without one, nothing would be verified.
        let Some(latest) = series.kept.last() else {
            return Err(BackupError::IncompleteListing(series.expired[0].id));
        };
        let mut backups = Vec::new();
        for entry in &series.kept {
            if self.repository.is_damaged(entry)? {
                backups.push(entry.clone());
            }
        }
        // Known damage may be in any blob, so none is skipped in that case.
        let shared = if backups.is_empty() {
            self.find_shared_blobs(&series.expired)?
        } else {
            HashSet::new()
        };
        backups.push(latest.clone());
        backups.dedup();
        Ok(VerifyOperation::from_entries(Arc::clone(&self.repository), backups, shared))
    }

    /// The blobs that all of these backups have in common. Unreadable backups are ignored.
    fn find_shared_blobs(&self, backups: &[Entry]) -> Result<HashSet<BlobId>, BackupError> {
        let mut shared: Option<HashSet<BlobId>> = None;
        for entry in backups {
            match (self.repository.read_blob_ids(entry), &mut shared) {
                (Ok(blobs), Some(shared)) => shared.retain(|id| blobs.contains(id)),
                (Ok(blobs), None) => shared = Some(blobs),
                (Err(error), _) if error.is_data_loss() => {}
                (Err(error), _) => return Err(error),
            }
        }
        Ok(shared.unwrap_or_default())
    }

    fn continue_check(
        &mut self,
        mut check: VerifyOperation,
        expired: Vec<Entry>,
    ) -> Result<(), BackupError> {
        match check.step() {
            Ok(Progress::Running(_)) => self.checking = Some((check, expired)),
            Ok(Progress::Done(_)) => self.to_remove.extend(expired),
            Err(BackupError::VerificationFailed(lines, _)) => {
                self.findings.extend(lines.into_iter().skip(1));
                self.findings.truncate(LISTED_BACKUPS_MAX);
                self.n_kept += expired.len();
                self.unmarked.extend(expired);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Removes objects, and returns how many.
    fn remove(&mut self, names: impl Iterator<Item = String> + Send) -> Result<usize, BackupError> {
        // Another prune has taken over, and may have allowed backups to start again.
        if self.repository.read_prune_marker()? != self.marker {
            return Err(BackupError::Pruning);
        }
        if self.marker == PruneMarker::UNWRITTEN {
            // There may now be space for a marker that distinguishes this prune from others.
            self.marker = self.repository.begin_pruning()?;
        }
        let store = &self.repository.store;
        let remove = |name: String| store.remove(&name).map_err(io_error("remove", &name));
        map_in_parallel(store.n_workers(), names, remove).map(|removed| removed.len())
    }

    /// Removes the next unused blobs. The prune marker is checked after the pending marker is
    /// written, so a backup sees the latter even if another prune takes over and ends meanwhile.
    fn remove_unused(&mut self) -> Result<(), BackupError> {
        let repository = Arc::clone(&self.repository);
        // Otherwise a crash could bring a header back without its blobs.
        repository.store.flush(BACKUPS_DIR).map_err(io_error("flush", BACKUPS_DIR))?;
        repository.run_as_pending(Change::Sweep, |deadline| {
            let mut unused = std::mem::take(&mut self.unused);
            let next =
                std::iter::from_fn(|| if deadline.has_passed() { None } else { unused.pop() });
            let n_removed = self.remove(next.take(OBJECTS_PER_STEP))?;
            self.n_freed += n_removed;
            self.unused = unused;
            Ok(())
        })
    }

    fn mark_blobs(&mut self, entry: &Entry) -> Result<(), BackupError> {
        for disk in self.repository.read::<BackupHeader>(&entry.name())?.disks {
            self.used.extend(
                self.repository.read_map(&disk)?.blobs.iter().chain(&disk.map).map(id_prefix),
            );
        }
        Ok(())
    }

    fn find_unused(&mut self, directory: &str) -> Result<(), BackupError> {
        let names =
            self.repository.store.list(directory, "").map_err(io_error("list", directory))?;
        let ids = names.iter().filter_map(|name| blake3::Hash::from_hex(name).ok());
        let unused = ids.map(BlobId::from).filter(|id| !self.used.contains(&id_prefix(id)));
        self.unused = unused.map(|id| blob_name(&id)).collect();
        Ok(())
    }

    fn summary(&self) -> String {
        let named: String =
            self.removed.iter().take(LISTED_BACKUPS_MAX).map(|id| format!(" {id}")).collect();
        let n_removed = self.removed.len();
        let Self { n_kept, n_freed, .. } = self;
        let more = if n_removed > LISTED_BACKUPS_MAX { " ..." } else { "" };
        let colon = if n_removed > 0 { ":" } else { "" };
        format!(
            "Kept {n_kept} backup(s); removed {n_freed} unused blob(s) and {n_removed} \
             backup(s){colon}{named}{more}"
        )
    }
}

impl BackupOperation for PruneOperation {
    fn step(&mut self) -> Result<Progress, BackupError> {
        if let Some((check, expired)) = self.checking.take() {
            self.continue_check(check, expired)?;
        } else if let Some(series) = self.unchecked.pop() {
            self.checking = Some((self.prepare_verification(&series)?, series.expired));
        } else if !self.to_remove.is_empty() && (self.is_explicit || self.unmarked.is_empty()) {
            let next =
                self.to_remove.split_off(self.to_remove.len().saturating_sub(OBJECTS_PER_STEP));
            self.remove(next.iter().map(Entry::name))?;
            self.remove(next.iter().map(Entry::damage_marker))?;
            self.removed.extend(next.iter().map(|entry| entry.id));
        } else if let Some(entry) = self.unmarked.pop() {
            match self.mark_blobs(&entry) {
                Err(error) if error.is_data_loss() && self.is_explicit => {
                    let note =
                        format!(". No space is freed while backup {} is unreadable", entry.id);
                    return self.abandon().map(|()| Progress::Done(self.summary() + &note));
                }
                Err(error) if error.is_data_loss() => {
                    return Err(BackupError::Unreadable(entry.id, Box::new(error)));
                }
                marked => marked?,
            }
        } else if !self.unused.is_empty() {
            self.remove_unused()?;
        } else if let Some(directory) = self.unswept.pop() {
            self.find_unused(&directory)?;
        } else {
            self.repository.store.clean().map_err(io_error("remove", "temporary files"))?;
            self.abandon()?;
            if self.findings.is_empty() {
                return Ok(Progress::Done(self.summary()));
            }
            return Err(BackupError::ExpiredKept(
                [vec![self.summary()], self.findings.clone()].concat(),
            ));
        }
        let total = self.n_kept + 256;
        Ok(Progress::running(
            Activity::RepositoryScan,
            (total - self.unmarked.len() - self.unswept.len()) as u64,
            total as u64,
        ))
    }

    fn abandon(&mut self) -> Result<(), BackupError> {
        if self.repository.read_prune_marker()? != self.marker {
            return Ok(());
        }
        self.repository.end_pruning()
    }
}
