//! Verifies backups by reading each of their blobs once. Damage is recorded in the repository.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;
use gantry_model::rpc::progress::Activity;
use gantry_model::tasks::{DAMAGED_BACKUPS_MAX, DamagedBackup};
use gantry_model::units::Timestamp;

use crate::error::{BackupError, io_error};
use crate::repository::{BackupHeader, Entry, OpenRepository};
use crate::seal::BlobId;
use crate::store::map_in_parallel;
use crate::{BackupOperation, Progress, format_mib};

const BLOBS_PER_STEP: usize = 64;

/// How many damaged backups the error lists. The others are only counted.
const LISTED_BACKUPS_MAX: usize = 20;

/// The progress in the backup that is being verified.
#[derive(Default)]
struct CurrentBackup {
    /// Names the backup in messages.
    label: String,
    instance: Option<InstanceName>,
    n_blobs: usize,
    unchecked: Vec<BlobId>,
}

/// A verification in progress.
pub struct VerifyOperation {
    repository: Arc<OpenRepository>,
    waiting: Vec<Entry>,
    n_backups: usize,
    /// The UUIDs of the disks to verify. If empty, all disks are verified.
    disks: Vec<String>,
    /// The backup that is being verified; `None` before the first one.
    current_entry: Option<Entry>,
    current: CurrentBackup,
    /// The blobs read so far, each with a description of its damage, if any.
    checked: HashMap<BlobId, Option<Box<str>>>,
    read_bytes: u64,
    findings: Vec<String>,
    damaged: Vec<DamagedBackup>,
}

impl VerifyOperation {
    /// Prepares to verify all backups, or only those that match `instance` and `id`. If `disks` is
    /// not empty, only the disks that had these UUIDs are read.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`] if a filter matches nothing, and [`BackupError::Io`] if the
    /// repository is unreachable.
    pub fn new(
        repository: OpenRepository,
        instance: Option<&InstanceName>,
        id: Option<BackupId>,
        disks: Vec<String>,
    ) -> Result<Self, BackupError> {
        let waiting = repository.select_entries(instance, id)?;
        Ok(Self { disks, ..Self::from_entries(Arc::new(repository), waiting, HashSet::new()) })
    }

    /// Prepares to verify `backups`. The blobs in `skipped` count as intact.
    pub(crate) fn from_entries(
        repository: Arc<OpenRepository>,
        backups: Vec<Entry>,
        skipped: HashSet<BlobId>,
    ) -> Self {
        Self {
            repository,
            n_backups: backups.len(),
            waiting: backups,
            disks: Vec::new(),
            current_entry: None,
            current: CurrentBackup::default(),
            checked: skipped.into_iter().map(|id| (id, None)).collect(),
            read_bytes: 0,
            findings: Vec::new(),
            damaged: Vec::new(),
        }
    }

    fn begin(&mut self, entry: &Entry) -> Result<(), BackupError> {
        self.current =
            CurrentBackup { label: format!("backup {}", entry.id), ..CurrentBackup::default() };
        self.current_entry = Some(entry.clone());
        let header: BackupHeader = self.repository.read(&entry.name())?;
        self.current.label = format!("backup {} of instance {}", entry.id, header.instance);
        self.current.instance = Some(header.instance.clone());
        for disk in &header.disks {
            if self.disks.is_empty() || self.disks.contains(&disk.uuid.to_string()) {
                self.current.unchecked.extend(self.repository.read_map(disk)?.blobs);
            }
        }
        self.current.unchecked.retain(|id| self.checked.get(id) != Some(&None));
        self.current.n_blobs = self.current.unchecked.len();
        Ok(())
    }

    /// Reads the next batch of blobs and returns the first damage found.
    fn check_blobs(&mut self) -> Result<Option<Box<str>>, BackupError> {
        let unchecked = &mut self.current.unchecked;
        let next = unchecked.split_off(unchecked.len().saturating_sub(BLOBS_PER_STEP));
        let new = next.iter().filter(|id| !self.checked.contains_key(*id));
        let check = |id: &BlobId| match self.repository.read_blob(id) {
            Ok(content) => Ok((*id, content.len() as u64, None)),
            Err(error) if error.is_data_loss() => Ok((*id, 0, Some(error.to_string().into()))),
            Err(error) => Err(error),
        };
        for (id, bytes, damage) in map_in_parallel(self.repository.store.n_workers(), new, check)? {
            self.read_bytes += bytes;
            self.checked.insert(id, damage);
        }
        Ok(next.iter().find_map(|id| self.checked.get(id)?.clone()))
    }

    fn finish(&mut self) -> Result<Progress, BackupError> {
        let n_backups = self.n_backups;
        let n_damaged = self.findings.len();
        if n_damaged == 0 {
            let read = format_mib(self.read_bytes);
            return Ok(Progress::Done(format!("{n_backups} backup(s) are intact; read {read}")));
        }
        let summary = format!("{n_damaged} of {n_backups} backup(s) cannot be restored");
        let listed = self.findings.drain(..).take(LISTED_BACKUPS_MAX);
        let mut damaged = std::mem::take(&mut self.damaged);
        damaged.sort_by_key(|backup| std::cmp::Reverse(backup.started));
        damaged.truncate(DAMAGED_BACKUPS_MAX);
        Err(BackupError::VerificationFailed([summary].into_iter().chain(listed).collect(), damaged))
    }
}

impl BackupOperation for VerifyOperation {
    fn step(&mut self) -> Result<Progress, BackupError> {
        let damage = if !self.current.unchecked.is_empty() {
            self.check_blobs()?
        } else if let Some(entry) = self.waiting.pop() {
            match self.begin(&entry) {
                Err(error) if error.is_data_loss() => Some(error.to_string().into()),
                result => result.map(|()| None)?,
            }
        } else {
            return self.finish();
        };
        if let Some(damage) = damage {
            let recorded = match &self.current_entry {
                Some(entry) => {
                    let instance = self.current.instance.clone();
                    self.damaged.push(DamagedBackup { started: Timestamp(entry.id.0), instance });
                    self.repository.record_damage(entry)
                }
                None => Ok(()),
            };
            let note = match recorded {
                Ok(()) => "",
                Err(_) => "; it could not be noted, so use --full for the next backup",
            };
            self.findings.push(format!("{}: {damage}{note}", self.current.label));
            self.current.unchecked.clear();
        } else if let Some(entry) = &self.current_entry
            && self.current.unchecked.is_empty()
            && self.disks.is_empty()
            && self.repository.is_damaged(entry)?
        {
            // The backup was marked as damaged, but a later backup has rewritten its bad blobs.
            let name = entry.damage_marker();
            self.repository.store.remove(&name).map_err(io_error("remove", &name))?;
        }
        let per_backup = self.current.n_blobs.max(1) as u64;
        let total = self.n_backups as u64 * per_backup;
        let remaining =
            self.waiting.len() as u64 * per_backup + self.current.unchecked.len() as u64;
        Ok(Progress::running(Activity::RepositoryScan, total - remaining, total))
    }
}
