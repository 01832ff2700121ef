//! The state of all fake disks, shared by all nodes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gantry_host::{Blocking, Injector, Inline, RecordStore, Records, run_blocking};
use gantry_model::config::{DiskTemplate, Replica};
use gantry_model::ids::DiskUuid;
use gantry_model::units::MiB;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::mirror::{FakeLink, FakeReplica};
use super::outage::{FakeOutage, Outages};
use crate::error::StorageError;

/// The default capacity of a fake node. It is enough for any test that does not want to run out.
const CAPACITY_DEFAULT: MiB = MiB(1024 * 1024);

/// The operations of the fake backend. A test can make each one fail, crash or take time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FakeStoreEffect {
    /// Reserves space for a disk, which is still incomplete.
    Reserve,
    /// Completes the creation of a disk.
    Create,
    /// Removes a disk.
    Remove,
    /// Writes an image onto a disk.
    WriteImage,
    /// Zeroes a range of a disk.
    Wipe,
    /// Attaches a disk.
    Attach,
    /// Detaches a disk.
    Detach,
    /// Changes the role or the state of a replica.
    SetRole,
    /// Grows a disk.
    Grow,
}

/// The record of a fake disk on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FakeDisk {
    /// The id of the disk. Both replicas of a mirrored disk have the same id.
    pub disk: DiskUuid,
    /// The name of the node that stores this record.
    pub node: String,
    /// The current size.
    pub size: MiB,
    /// Whether the creation has finished.
    pub is_complete: bool,
    /// Whether a hypervisor may be using the disk.
    pub attached: bool,
    /// The path of the image that was last written onto the disk.
    pub image: Option<String>,
    /// The end of the highest range that was wiped.
    pub wiped: MiB,
    /// The replication state, if the disk is mirrored.
    pub replica: Option<FakeReplica>,
}

struct Inner {
    store: RecordStore,
    blocking: Arc<dyn Blocking>,
    injector: Injector<FakeStoreEffect>,
    capacity: Mutex<MiB>,
    syncs_paused: AtomicBool,
    outages: Outages,
}

/// The store of all fake disks. Clones share the same state.
#[derive(Clone)]
pub struct FakeStore {
    inner: Arc<Inner>,
}

impl FakeStore {
    /// Creates a store in memory, for nodes that run in one process.
    #[must_use]
    pub fn in_memory() -> Self {
        Self::with_store(RecordStore::in_memory(), Arc::new(Inline))
    }

    /// Opens a store in a directory, for daemons that share a machine. Blocks the thread.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the directory cannot be created.
    pub fn in_directory(path: &Path, blocking: Arc<dyn Blocking>) -> Result<Self, StorageError> {
        let store = RecordStore::in_directory(path).map_err(|source| StorageError::Io {
            attempt: "create",
            path: path.to_owned(),
            source,
        })?;
        Ok(Self::with_store(store, blocking))
    }

    fn with_store(store: RecordStore, blocking: Arc<dyn Blocking>) -> Self {
        let injector = Injector::default();
        let capacity = Mutex::new(CAPACITY_DEFAULT);
        let syncs_paused = AtomicBool::new(false);
        let outages = Outages::default();
        let inner = Inner { store, blocking, injector, capacity, syncs_paused, outages };
        Self { inner: Arc::new(inner) }
    }

    /// The fault injector for operations on this store.
    #[must_use]
    pub fn injector(&self) -> &Injector<FakeStoreEffect> {
        &self.inner.injector
    }

    /// Sets the capacity of every node. Affects only this process.
    pub fn set_capacity(&self, capacity: MiB) {
        *self.inner.capacity.lock() = capacity;
    }

    /// Pauses or resumes all resyncs. Affects only this process.
    pub fn set_syncs_paused(&self, paused: bool) {
        self.inner.syncs_paused.store(paused, Ordering::Release);
    }

    /// Begins an outage of the backend for `template` on `node`, or ends it with `None`. Operations
    /// that were hanging then continue. Affects only this process.
    pub fn set_outage(&self, node: &str, template: DiskTemplate, outage: Option<FakeOutage>) {
        self.inner.outages.set(sanitize_node_name(node), template, outage);
    }

    pub(super) fn outages(&self) -> &Outages {
        &self.inner.outages
    }

    /// Sets the state of the link between the replicas of a disk.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the store cannot be written.
    pub async fn set_link(&self, disk: DiskUuid, link: FakeLink) -> Result<(), StorageError> {
        self.transact(move |view| view.set_link(disk, link)).await
    }

    /// Simulates a write by the guest on `node`. Records a violation if this replica is missing
    /// data that a guest has written to the peer.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the store cannot be written.
    pub async fn simulate_guest_write(
        &self,
        node: &str,
        disk: DiskUuid,
    ) -> Result<(), StorageError> {
        let node = node.to_owned();
        self.transact(move |view| view.simulate_guest_write(&node, disk)).await
    }

    /// Simulates a power loss on `node`: all its disks are detached and its replicas stop.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the store cannot be written.
    pub async fn cut_power(&self, node: &str) -> Result<(), StorageError> {
        let node = node.to_owned();
        self.transact(move |view| {
            for record in view.disks("disk.")?.iter().filter(|record| record.node == node) {
                view.lose_power(&node, record.disk)?;
            }
            Ok(())
        })
        .await
    }

    pub(super) fn capacity(&self) -> MiB {
        *self.inner.capacity.lock()
    }

    pub(super) fn blocking(&self) -> &dyn Blocking {
        &*self.inner.blocking
    }

    /// Returns all recorded safety violations, in order.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the store cannot be read.
    pub async fn violations(&self) -> Result<Vec<String>, StorageError> {
        self.transact(|view| {
            let names = view.records.names("violation.")?;
            names.iter().map(|name| Ok(view.get(name)?.unwrap_or_default())).collect()
        })
        .await
    }

    /// Returns all disks, including incomplete ones, sorted by id and node.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the store cannot be read.
    pub async fn disks(&self) -> Result<Vec<FakeDisk>, StorageError> {
        self.transact(|view| view.disks("disk.")).await
    }

    /// Runs `work` with exclusive access to the store.
    pub(super) async fn transact<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Transaction<'_, '_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StorageError> {
        let this = self.clone();
        run_blocking(&*self.inner.blocking, move || {
            let syncs_paused = this.inner.syncs_paused.load(Ordering::Acquire);
            this.inner
                .store
                .with_exclusive_access(|records| work(&mut Transaction { records, syncs_paused }))
        })
        .await
        .map_err(|source| StorageError::NoThread { attempt: "change the fake disks", source })?
        .map_err(|source| StorageError::Io {
            attempt: "change",
            path: "the fake disks".into(),
            source,
        })
    }
}

/// Exclusive access to the store.
pub(super) struct Transaction<'w, 'r> {
    records: &'w mut Records<'r>,
    syncs_paused: bool,
}

impl Transaction<'_, '_> {
    fn get<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let Some(bytes) = self.records.get(name)? else { return Ok(None) };
        gantry_wire::decode(&bytes).map(Some).map_err(io::Error::other)
    }

    fn put<T: Serialize>(&mut self, name: &str, value: &T) -> io::Result<()> {
        let bytes = gantry_wire::encode(value).map_err(io::Error::other)?;
        self.records.put(name, &bytes)
    }

    fn disks(&self, prefix: &str) -> io::Result<Vec<FakeDisk>> {
        let names = self.records.names(prefix)?;
        let disks = names.iter().filter_map(|name| self.get(name).transpose());
        disks.collect()
    }

    pub(super) fn disks_on(&self, node: &str) -> io::Result<Vec<FakeDisk>> {
        let suffix = format!(".{node}");
        let names = self.records.names("disk.")?;
        let on_node = names.iter().filter(|name| name.ends_with(&suffix));
        on_node.filter_map(|name| self.get(name).transpose()).collect()
    }

    /// Returns a disk's records on all nodes.
    pub(super) fn disks_of(&self, disk: DiskUuid) -> io::Result<Vec<FakeDisk>> {
        self.disks(&format!("disk.{disk}."))
    }

    pub(super) fn syncs_are_paused(&self) -> bool {
        self.syncs_paused
    }

    pub(super) fn disk(&self, node: &str, disk: DiskUuid) -> io::Result<Option<FakeDisk>> {
        self.get(&record_name(node, disk))
    }

    /// The space that disks use on a node.
    pub(super) fn used_space(&self, node: &str) -> io::Result<MiB> {
        let disks = self.disks("disk.")?;
        Ok(MiB(disks.iter().filter(|disk| disk.node == node).map(|disk| disk.size.0).sum()))
    }

    pub(super) fn record_violation(&mut self, text: &str) -> io::Result<()> {
        let number = self.records.names("violation.")?.len();
        tracing::error!(text, "a violation in a fake backend");
        self.put(&format!("violation.{number:08}"), &text.to_owned())
    }

    /// Reserves space for a disk or a replica. An unsafe request succeeds too, and is recorded as a
    /// violation.
    pub(super) fn reserve(
        &mut self,
        node: &str,
        disk: DiskUuid,
        size: MiB,
        replica: Option<Replica>,
    ) -> io::Result<()> {
        let existing = self.disks_of(disk)?;
        let others: Vec<&FakeDisk> = existing.iter().filter(|other| other.node != node).collect();
        // A new secondary replica is created before the old one is removed.
        let n_others_max =
            replica.map_or(0, |replica| if replica == Replica::Primary { 1 } else { 2 });
        if others.len() > n_others_max {
            let nodes: Vec<&str> = others.iter().map(|other| other.node.as_str()).collect();
            let nodes = nodes.join(" and ");
            self.record_violation(&format!(
                "disk {disk} made on {node} while it exists on {nodes}"
            ))?;
        }
        if existing.iter().any(|other| other.node == node && other.is_complete) {
            self.record_violation(&format!("disk {disk} made a second time on {node}"))?;
        }
        let record = FakeDisk {
            disk,
            node: node.to_owned(),
            size,
            is_complete: false,
            attached: false,
            image: None,
            wiped: MiB(0),
            replica: replica.map(|_| FakeReplica::default()),
        };
        self.put(&record_name(node, disk), &record)
    }

    /// Updates a disk's record, if it exists.
    pub(super) fn update_disk(
        &mut self,
        node: &str,
        disk: DiskUuid,
        change: impl FnOnce(&mut FakeDisk),
    ) -> io::Result<()> {
        let Some(mut record) = self.disk(node, disk)? else { return Ok(()) };
        change(&mut record);
        self.put(&record_name(node, disk), &record)
    }

    /// Whether the disk is attached and not mirrored. A replica must be attached to accept writes.
    fn is_attached_unmirrored(&self, node: &str, disk: DiskUuid) -> io::Result<bool> {
        let record = self.disk(node, disk)?;
        Ok(record.is_some_and(|record| record.attached && record.replica.is_none()))
    }

    /// Writes an image. Overwriting an attached disk is recorded as a violation.
    pub(super) fn write_image(
        &mut self,
        node: &str,
        disk: DiskUuid,
        image: &str,
    ) -> io::Result<()> {
        if self.is_attached_unmirrored(node, disk)? {
            self.record_violation(&format!(
                "disk {disk} on {node} was overwritten while attached"
            ))?;
        }
        self.record_write(node, disk)?;
        self.update_disk(node, disk, |record| record.image = Some(image.to_owned()))?;
        self.replicate_content(node, disk)
    }

    /// Wipes a range of a disk, which destroys its image. Wiping an attached disk is recorded as a
    /// violation.
    pub(super) fn wipe(
        &mut self,
        node: &str,
        disk: DiskUuid,
        offset: MiB,
        size: MiB,
    ) -> io::Result<()> {
        if self.is_attached_unmirrored(node, disk)? {
            self.record_violation(&format!("disk {disk} on {node} was wiped while attached"))?;
        }
        self.record_write(node, disk)?;
        self.update_disk(node, disk, |record| {
            record.image = None;
            record.wiped = record.wiped.max(MiB(offset.0 + size.0));
        })?;
        self.replicate_content(node, disk)
    }

    /// Removes a disk. Removing an attached disk is recorded as a violation.
    pub(super) fn remove(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        if self.disk(node, disk)?.is_some_and(|record| record.attached) {
            self.record_violation(&format!("disk {disk} on {node} was removed while attached"))?;
        }
        self.records.remove(&record_name(node, disk))
    }
}

/// Replaces the characters that cannot be part of a record's name.
pub(super) fn sanitize_node_name(node: &str) -> String {
    node.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).collect()
}

fn record_name(node: &str, disk: DiskUuid) -> String {
    format!("disk.{disk}.{node}")
}
