//! An open repository: its headers, maps and blobs.

use std::collections::HashSet;

use gantry_model::config::CaptureMode;
use gantry_model::config::backups::{
    ACCESS_KEY, BackupId, BackupInfo, CATALOG_ROWS_MAX, KEY, NODE_KEY, Repository,
    RepositoryLocation, SECRET_KEY,
};
use gantry_model::config::description::{FoundBackup, StoredDescription};
use gantry_model::config::repository_key::RepositoryKey;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::names::InstanceName;
use gantry_model::params::SecretParams;
use gantry_model::units::MiB;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::directory::Directory;
use crate::error::{BackupError, io_error};
use crate::lock::LockPeriod;
use crate::map::{BLOB_BYTES, DiskMap};
use crate::pending::{Change, read_clock};
use crate::s3::{Credentials, EarlierView, S3};
use crate::seal::{BlobId, Keys};
use crate::store::{BufferPool, Store, blob_directories, map_in_parallel};

type RepositoryResult<T = ()> = Result<T, BackupError>;

/// The version of `docs/repository-format.md`.
pub const FORMAT_VERSION: u32 = 1;

pub(crate) const KEYRING: &str = "repository";
const KEYRING_COPY: &str = "repository-copy";
const PRUNE_MARKER: &str = "pruning";
pub(crate) const BACKUPS_DIR: &str = "backups";

/// The header of one backup, stored as JSON.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupHeader {
    pub(crate) instance: InstanceName,
    pub(crate) capture: CaptureMode,
    pub(crate) description: StoredDescription,
    pub(crate) disks: Vec<StoredDisk>,
    pub(crate) read_bytes: u64,
    pub(crate) sent_bytes: u64,
}

#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct StoredDisk {
    pub(crate) uuid: DiskUuid,
    /// The size that the guest saw. The storage may have rounded it up.
    pub(crate) bytes: u64,
    /// The blobs that contain the disk's map.
    pub(crate) map: Vec<BlobId>,
    /// For an incremental backup: the last backup that has read the whole disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) read_in_full: Option<BackupId>,
}

/// The prune marker. A backup is only valid if the marker was inactive and unchanged throughout.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PruneMarker {
    pub(crate) is_active: bool,
    pub(crate) token: Uuid,
}

impl PruneMarker {
    pub(crate) const UNWRITTEN: Self = Self { is_active: true, token: Uuid::nil() };
}

/// A backup in the repository's listing, identified by the parts of its header's name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) owner: String,
    pub(crate) id: BackupId,
    /// As in [`BackupInfo::series`].
    pub(crate) series: u64,
}

impl Entry {
    pub(crate) fn name(&self) -> String {
        format!("{BACKUPS_DIR}/{}-{}-{:x}", self.owner, self.id, self.series)
    }

    /// The name of the marker that flags this backup as damaged.
    pub(crate) fn damage_marker(&self) -> String {
        format!("{BACKUPS_DIR}/{}-{}-damaged", self.owner, self.id)
    }

    /// The name of the marker that keeps this backup from being removed.
    pub(crate) fn protection_marker(&self) -> String {
        format!("{BACKUPS_DIR}/{}-{}-protected", self.owner, self.id)
    }

    /// The name of the marker that flags some backup with this instance name as damaged.
    pub(crate) fn instance_damage_marker(&self) -> String {
        format!("{BACKUPS_DIR}/{}-damage", self.owner)
    }
}

pub(crate) fn blob_name(id: &BlobId) -> String {
    format!("blobs/{:02x}/{}", id[0], blake3::Hash::from(*id).to_hex())
}

/// The content of the object [`KEYRING`].
#[derive(Serialize, Deserialize)]
struct Keyring {
    format: u32,
    id: Uuid,
    keys: Keys,
}

/// The keys that encrypt the keyring. A node has the node key; `gantry backup extract` has the
/// operator's key and derives the node key from it.
fn keyring_keys(key: &SecretParams) -> RepositoryResult<Keys> {
    if let Some(node_key) = key.reveal(NODE_KEY) {
        return Ok(Keys::from_node_key(node_key));
    }
    let key = key.reveal(KEY).unwrap_or_default().parse::<RepositoryKey>();
    Ok(Keys::from_node_key(
        &key.map_err(|error| BackupError::Settings(error.to_string()))?.node_key(),
    ))
}

/// A repository whose key has been checked.
pub struct OpenRepository {
    pub(crate) store: Box<dyn Store>,
    pub(crate) keys: Keys,
    pub(crate) id: Uuid,
    seal_buffers: BufferPool,
}

impl OpenRepository {
    fn open_unchecked(repository: &Repository) -> RepositoryResult<Self> {
        let secret = |name| {
            let missing = || BackupError::Settings(format!("the repository has no {name}"));
            repository.credentials.reveal(name).ok_or_else(missing)
        };
        let store: Box<dyn Store> = match RepositoryLocation::parse(&repository.place) {
            Ok(RepositoryLocation::Directory(path)) => Box::new(Directory(path.into())),
            Ok(RepositoryLocation::S3(place)) => {
                let credentials = Credentials {
                    access_key: secret(ACCESS_KEY)?,
                    secret_key: secret(SECRET_KEY)?,
                };
                let s3 = S3::new(&place, &repository.region, credentials);
                let bucket = s3.map_err(io_error("use", &repository.place))?;
                match (repository.as_of, repository.lock_days) {
                    (Some(at), _) => Box::new(EarlierView { bucket, at }),
                    (None, 0) => Box::new(bucket),
                    (None, days) => Box::new(bucket.with_lock(LockPeriod::new(days, read_clock()))),
                }
            }
            Err(error) => return Err(BackupError::Settings(error.to_string())),
        };
        Ok(Self {
            store,
            keys: keyring_keys(&repository.key)?,
            id: Uuid::nil(),
            seal_buffers: BufferPool::default(),
        })
    }

    /// Reads one copy of the keyring. It counts as damaged if none of the keys opens it.
    fn read_keyring(&self, name: &str, possible_keys: &[Keys]) -> RepositoryResult<Keyring> {
        let object = self.store.get(name).map_err(io_error("read", name))?;
        let object = object.ok_or_else(|| BackupError::Missing(name.to_owned()))?;
        let text = possible_keys.iter().find_map(|keys| keys.open(name, object.clone()));
        text.and_then(|text| serde_json::from_slice(&text).ok())
            .ok_or_else(|| BackupError::Damaged(name.to_owned()))
    }

    /// Whether the keyring is HTML, as from a server's web console or a proxy's login page.
    fn serves_web_page(&self) -> bool {
        let Ok(Some(object)) = self.store.get(KEYRING) else { return false };
        let text = String::from_utf8_lossy(&object).to_lowercase();
        text.contains("<html") || text.contains("<!doctype html")
    }

    /// Opens an existing repository with its key or one of its pending keys.
    ///
    /// # Errors
    /// [`BackupError::NoRepository`], [`BackupError::WebPage`], [`BackupError::WrongKey`],
    /// [`BackupError::Io`] if it is unreachable, and [`BackupError::Settings`] if its settings or
    /// its format are not usable.
    pub fn open(repository: &Repository) -> RepositoryResult<Self> {
        let opened = Self::open_unchecked(repository)?;
        let location = repository.place.clone();
        let possible_keys: Vec<Keys> =
            repository.possible_keys().map(keyring_keys).collect::<RepositoryResult<_>>()?;
        // After a failed key change, the copy may lack the newest key for objects. So it is only
        // read if no key opens the original.
        let read = |name: &str| opened.read_keyring(name, &possible_keys);
        let keyring = read(KEYRING).or_else(|error| {
            if error.is_data_loss() { read(KEYRING_COPY).or(Err(error)) } else { Err(error) }
        });
        match keyring {
            Ok(Keyring { format: FORMAT_VERSION, id, keys }) => Ok(Self { id, keys, ..opened }),
            Ok(Keyring { format, .. }) => Err(BackupError::Settings(format!(
                "the repository has format {format}, which needs a newer Gantry"
            ))),
            Err(BackupError::Missing(_)) => Err(BackupError::NoRepository(location)),
            Err(BackupError::Damaged(_)) if opened.serves_web_page() => {
                Err(BackupError::WebPage(location))
            }
            Err(BackupError::Damaged(_)) => Err(BackupError::WrongKey(location)),
            Err(BackupError::Io { source, .. }) => Err(io_error("open", &location)(source)),
            Err(error) => Err(error),
        }
    }

    /// Creates a repository and returns true. If it exists, checks the key and returns false.
    ///
    /// # Errors
    /// As for [`Self::open`], [`BackupError::NotEmpty`] if the location has other content, and
    /// [`BackupError::Unconfirmed`] while an earlier attempt may still take effect.
    pub fn create(repository: &Repository) -> RepositoryResult<bool> {
        let location = match Self::open(repository) {
            Err(BackupError::NoRepository(location)) => location,
            opened => return opened.map(|_| false),
        };
        let opened = Self::open_unchecked(repository)?;
        if let Some(lock) = opened.store.object_lock() {
            lock.check_enabled().map_err(io_error("create", &location))?;
        }
        // The marker of a failed attempt would count as other content.
        opened.check_not_pending(Change::Keyring)?;
        if !opened.store.create().map_err(io_error("create", &location))? {
            return Err(BackupError::NotEmpty(location));
        }
        let keys = Keys::generate().map_err(io_error("create", &location))?;
        Self { id: Uuid::new_v4(), keys, ..opened }.write_keyring(&repository.key)?;
        Self::open(repository)?.set_prune_marker(PruneMarker::default()).map(|()| true)
    }

    /// Makes `new` the only key that opens the repository. Safe to repeat.
    ///
    /// # Errors
    /// As for [`Self::open`]; [`BackupError::WrongKey`] means that not even `new` opens it.
    /// [`BackupError::Unconfirmed`] while an earlier write of the keyring may still take effect.
    pub fn change_key(repository: &Repository, new: &SecretParams) -> RepositoryResult {
        let mut repository = repository.clone();
        repository.pending_keys.push(new.clone());
        let mut opened = Self::open(&repository)?;
        opened.keys.rotate().map_err(io_error("change", "the key"))?;
        opened.write_keyring(new)
    }

    /// Stores the repository's id and keys, encrypted with `key`. Writes two copies, because no
    /// backup can be read without the keyring.
    pub(crate) fn write_keyring(mut self, key: &SecretParams) -> RepositoryResult {
        self.check_not_pending(Change::Keyring)?;
        let keys = std::mem::replace(&mut self.keys, keyring_keys(key)?);
        let keyring = Keyring { format: FORMAT_VERSION, id: self.id, keys };
        self.write_as_pending(Change::Keyring, KEYRING, &keyring)?;
        self.write_as_pending(Change::Keyring, KEYRING_COPY, &keyring)
    }

    /// The repository's unique id, which does not depend on its name.
    #[must_use]
    pub fn id(&self) -> Uuid {
        self.id
    }

    fn get(&self, name: &str) -> RepositoryResult<Vec<u8>> {
        let object = self.store.get(name).map_err(io_error("read", name))?;
        let object = object.ok_or_else(|| BackupError::Missing(name.to_owned()))?;
        self.keys.open(name, object).ok_or_else(|| BackupError::Damaged(name.to_owned()))
    }

    /// Stores an object and returns how many bytes were sent.
    pub(crate) fn put(&self, name: &str, content: &[u8]) -> RepositoryResult<u64> {
        let mut buffer = self.seal_buffers.take();
        let object = self.keys.seal(name, content, &mut buffer).map_err(io_error("write", name))?;
        let sent = self.store.put(name, object).map(|()| object.len() as u64);
        self.seal_buffers.recycle(buffer);
        sent.map_err(io_error("write", name))
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, name: &str) -> RepositoryResult<T> {
        serde_json::from_slice(&self.get(name)?).map_err(|_| BackupError::Damaged(name.to_owned()))
    }

    /// Writes an object durably.
    pub(crate) fn write(&self, name: &str, value: &impl Serialize) -> RepositoryResult {
        let text =
            serde_json::to_vec(value).map_err(|error| io_error("write", name)(error.into()))?;
        self.put(name, &text)?;
        self.store
            .flush(name.rsplit_once('/').unwrap_or_default().0)
            .map_err(io_error("flush", name))
    }

    pub(crate) fn read_blob(&self, id: &BlobId) -> RepositoryResult<Vec<u8>> {
        let name = blob_name(id);
        let content = self.get(&name)?;
        if self.keys.hash_blob(&content) == *id {
            Ok(content)
        } else {
            Err(BackupError::Damaged(name))
        }
    }

    /// Like [`Self::read_blob`], into a buffer for the largest blob. Returns the blob's part of it.
    pub(crate) fn read_blob_into<'a>(
        &self,
        id: &BlobId,
        buffer: &'a mut [u8],
    ) -> RepositoryResult<&'a [u8]> {
        let name = blob_name(id);
        let object = self.store.get(&name).map_err(io_error("read", &name))?;
        let mut object = object.ok_or_else(|| BackupError::Missing(name.clone()))?;
        let content = self.keys.decrypt(&name, &mut object).and_then(|plain| plain.unpack(buffer));
        let content = content.filter(|content| self.keys.hash_blob(content) == *id);
        content.ok_or(BackupError::Damaged(name))
    }

    pub(crate) fn read_map(&self, disk: &StoredDisk) -> RepositoryResult<DiskMap> {
        let parts =
            disk.map.iter().map(|id| self.read_blob(id)).collect::<RepositoryResult<Vec<_>>>()?;
        let damaged = || BackupError::Damaged(format!("the map of disk {}", disk.uuid));
        DiskMap::decode(&parts.concat(), disk.bytes).ok_or_else(damaged)
    }

    /// Reads the prune marker. A missing or damaged marker counts as active, and the next prune
    /// replaces it.
    pub(crate) fn read_prune_marker(&self) -> RepositoryResult<PruneMarker> {
        match self.read(PRUNE_MARKER) {
            Err(BackupError::Missing(_) | BackupError::Damaged(_)) => Ok(PruneMarker::UNWRITTEN),
            other => other,
        }
    }

    /// Stores a map, even if the repository has it. Returns its blobs and the bytes sent.
    pub(crate) fn put_map(&self, map: &DiskMap) -> RepositoryResult<(Vec<BlobId>, u64)> {
        let mut blobs = Vec::new();
        let mut sent_bytes = 0;
        for part in map.encode().chunks(BLOB_BYTES as usize) {
            let id = self.keys.hash_blob(part);
            sent_bytes += self.put(&blob_name(&id), part)?;
            blobs.push(id);
        }
        Ok((blobs, sent_bytes))
    }

    /// Checks that blobs can be added and relied on. Returns the marker for [`Self::add_backup`].
    pub(crate) fn begin_adding(&self) -> RepositoryResult<PruneMarker> {
        let pruning = Some(self.read_prune_marker()?).filter(|marker| !marker.is_active);
        let pruning = pruning.ok_or(BackupError::Pruning)?;
        self.check_not_pending(Change::Sweep).map(|()| pruning)
    }

    /// Writes the header of a backup whose blobs are stored, unless a prune has begun meanwhile.
    pub(crate) fn add_backup(
        &self,
        entry: &Entry,
        header: &BackupHeader,
        pruning: PruneMarker,
    ) -> RepositoryResult {
        let name = entry.name();
        for directory in blob_directories() {
            self.store.flush(&directory).map_err(io_error("flush", &directory))?;
        }
        // The cluster's lock does not stop a prune by another cluster or by an abandoned node.
        let check_not_pruned = || {
            if self.read_prune_marker()? == pruning { Ok(()) } else { Err(BackupError::Pruning) }
        };
        check_not_pruned()?;
        let written = self.write_as_pending(Change::Commit, &name, header);
        if let Err(error) = written.and_then(|()| check_not_pruned()) {
            self.store.remove(&name).map_err(io_error("remove", &name))?;
            return Err(error);
        }
        Ok(())
    }

    /// Marks the repository as being pruned, even if it has no space left. Returns the marker.
    pub(crate) fn begin_pruning(&self) -> RepositoryResult<PruneMarker> {
        let marker = PruneMarker { is_active: true, token: Uuid::new_v4() };
        match self.set_prune_marker(marker) {
            Err(error) if error.is_full() => {
                self.store
                    .remove(PRUNE_MARKER)
                    .and_then(|()| self.store.flush(""))
                    .map_err(io_error("remove", PRUNE_MARKER))?;
                Ok(PruneMarker::UNWRITTEN)
            }
            written => written.map(|()| marker),
        }
    }

    /// Allows backups again.
    pub(crate) fn end_pruning(&self) -> RepositoryResult {
        let marker = PruneMarker { is_active: false, token: Uuid::new_v4() };
        self.write_as_pending(Change::Commit, PRUNE_MARKER, &marker)
    }

    /// Flags a backup as damaged, for the catalog, the next prune and the next backup.
    pub(crate) fn record_damage(&self, entry: &Entry) -> RepositoryResult {
        self.write(&entry.damage_marker(), &())?;
        self.write(&entry.instance_damage_marker(), &())
    }

    pub(crate) fn is_damaged(&self, entry: &Entry) -> RepositoryResult<bool> {
        self.store.has(&entry.damage_marker()).map_err(io_error("look for", "damage"))
    }

    /// Only the marker's existence counts, so damage to it does not end the protection.
    pub(crate) fn is_protected(&self, entry: &Entry) -> RepositoryResult<bool> {
        let marker = entry.protection_marker();
        self.store.has(&marker).map_err(io_error("look for", &marker))
    }

    /// Keeps a backup from expiring and from being forgotten, or ends that. Safe to repeat.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`], [`BackupError::Settings`] if the id is ambiguous,
    /// [`BackupError::Pruning`] if a prune may be removing it, and [`BackupError::Io`].
    pub fn set_protection(&self, id: BackupId, is_protected: bool) -> RepositoryResult {
        let [entry] = &self.select_entries(None, Some(id))?[..] else {
            return Err(BackupError::Settings(format!("several backups have the id {id}")));
        };
        let marker = entry.protection_marker();
        if !is_protected {
            let removed = self.store.remove(&marker).and_then(|()| self.store.flush(BACKUPS_DIR));
            return removed.map_err(io_error("remove", &marker));
        }
        self.write(&marker, &())?;
        // Another cluster's prune may have selected the backup before the marker existed.
        if self.read_prune_marker()?.is_active {
            return Err(BackupError::Pruning);
        }
        self.select_entries(None, Some(id)).map(drop)
    }

    /// The blobs with the data of a backup.
    pub(crate) fn read_blob_ids(&self, entry: &Entry) -> RepositoryResult<HashSet<BlobId>> {
        let mut blobs = HashSet::new();
        for disk in self.read::<BackupHeader>(&entry.name())?.disks {
            blobs.extend(self.read_map(&disk)?.blobs);
        }
        Ok(blobs)
    }

    fn set_prune_marker(&self, pruning: PruneMarker) -> RepositoryResult {
        self.write(PRUNE_MARKER, &pruning)
    }

    pub(crate) fn entry(&self, uuid: InstanceUuid, name: &InstanceName, id: BackupId) -> Entry {
        let series = u64::from_le_bytes(self.keys.hash_blob(uuid.0.as_bytes()).as_chunks().0[0]);
        // Keep the series below 53 bits, the precision of JSON numbers.
        Entry { owner: self.keys.hash_name(name.as_str()), id, series: series >> 16 }
    }

    /// Reads the header of the instance's backup `id`, or of its latest backup.
    pub(crate) fn read_header(
        &self,
        name: &InstanceName,
        id: Option<BackupId>,
    ) -> RepositoryResult<(BackupId, BackupHeader)> {
        let entry = self.select_entries(Some(name), id)?.pop();
        let entry = entry.ok_or_else(|| BackupError::NoBackup(name.to_string()))?;
        Ok((entry.id, self.read(&entry.name())?))
    }

    /// The backups of one instance or of all instances, sorted by instance and time.
    pub(crate) fn list_entries(
        &self,
        instance: Option<&InstanceName>,
    ) -> RepositoryResult<Vec<Entry>> {
        let prefix = instance.map(|name| self.keys.hash_name(name.as_str())).unwrap_or_default();
        let names = self.store.list(BACKUPS_DIR, &prefix).map_err(io_error("list", BACKUPS_DIR))?;
        let parse = |name: &String| {
            let [owner, id, series] = name.split('-').collect::<Vec<_>>()[..] else { return None };
            let id = id.parse().ok()?;
            let series = u64::from_str_radix(series, 16).ok()?;
            (owner.len() == 32).then(|| Entry { owner: owner.to_owned(), id, series })
        };
        let mut entries: Vec<_> = names.iter().filter_map(parse).collect();
        entries.sort();
        Ok(entries)
    }

    /// Like [`Self::list_entries`], optionally filtered by `id`. Fails if a filter matches nothing.
    pub(crate) fn select_entries(
        &self,
        instance: Option<&InstanceName>,
        id: Option<BackupId>,
    ) -> RepositoryResult<Vec<Entry>> {
        let mut entries = self.list_entries(instance)?;
        entries.retain(|entry| id.is_none_or(|id| id == entry.id));
        if entries.is_empty() && (id.is_some() || instance.is_some()) {
            let id = id.map(|id| format!(" {id}")).unwrap_or_default();
            let owner = instance
                .map(|name| format!(" of an instance with the full name {name}"))
                .unwrap_or_default();
            return Err(BackupError::NoBackup(format!("backup{id}{owner}")));
        }
        Ok(entries)
    }

    /// Whether the repository has a complete backup `id` of the instance.
    ///
    /// # Errors
    /// [`BackupError::Io`] if the repository is unreachable.
    pub fn has(&self, instance: &InstanceName, id: BackupId) -> RepositoryResult<bool> {
        Ok(self.list_entries(Some(instance))?.iter().any(|entry| entry.id == id))
    }

    /// Finds backup `id`, or the latest backup.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`] if there is none. [`BackupError::Io`], [`BackupError::Missing`] or
    /// [`BackupError::Damaged`] if its header cannot be read.
    pub fn find(
        &self,
        instance: &InstanceName,
        id: Option<BackupId>,
    ) -> RepositoryResult<FoundBackup> {
        let (id, BackupHeader { description, disks, .. }) = self.read_header(instance, id)?;
        let disk_sizes = disks.iter().map(|disk| MiB(disk.bytes.div_ceil(1 << 20))).collect();
        Ok(FoundBackup { id, description, disk_sizes, is_signed: false, harmless_private: vec![] })
    }

    /// Lists all backups of `instance`, or without one the latest backup of each instance.
    /// With an `id`, only that backup is listed.
    ///
    /// # Errors
    /// [`BackupError::Io`] if the repository is unreachable, and [`BackupError::Settings`] if there
    /// are more than [`CATALOG_ROWS_MAX`] rows.
    pub fn read_catalog(
        &self,
        instance: Option<&InstanceName>,
        id: Option<BackupId>,
    ) -> RepositoryResult<Vec<BackupInfo>> {
        let mut entries = self.list_entries(instance)?;
        entries.retain(|entry| id.is_none_or(|id| id == entry.id));
        let groups = entries.chunk_by(|a, b| instance.is_none() && a.owner == b.owner);
        let rows: Vec<_> = groups.filter_map(|group| Some((group.last()?, group.len()))).collect();
        if rows.len() > CATALOG_ROWS_MAX {
            let text = format!("the catalog has more than {CATALOG_ROWS_MAX} rows");
            return Err(BackupError::Settings(text));
        }
        let describe = |(entry, n_backups): (&Entry, usize)| {
            let mut info = BackupInfo::unreadable(entry.id, instance.cloned(), n_backups as u32);
            info.series = entry.series;
            info.is_protected = self.is_protected(entry)?;
            match self.read::<BackupHeader>(&entry.name()) {
                Ok(header) => {
                    info.instance = Some(header.instance);
                    if let Ok(description) = header.description.read() {
                        info.instance_uuid = description.uuid;
                        info.project = description.settings.project;
                    }
                    info.capture = Some(header.capture);
                    info.is_damaged = self.is_damaged(entry)?;
                    info.disk_bytes = header.disks.iter().map(|disk| disk.bytes).sum();
                    info.read_bytes = header.read_bytes;
                    info.sent_bytes = header.sent_bytes;
                    Ok(info)
                }
                Err(error) if error.is_data_loss() => Ok(info),
                Err(error) => Err(error),
            }
        };
        let mut rows = map_in_parallel(self.store.n_workers(), rows.into_iter(), describe)?;
        rows.sort_by(|a, b| (&a.instance, a.id).cmp(&(&b.instance, b.id)));
        Ok(rows)
    }
}
