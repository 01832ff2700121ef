//! One node's fake storage backend, which operates on the shared [`FakeStore`].

use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Device, ImagePaths, run_blocking};
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskLocation, DiskTemplate, MirrorRole, MirrorState, Replica, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{CallOutcome, DiskCreate, DiskRename, Recovery, ReplicaChange};
use gantry_model::units::MiB;

use crate::contract::grow::Grow;
use crate::contract::mirror::{Arbiter, ArbiterSlot, Mirror, ObservedReplica, Suspension};
use crate::contract::rename::Rename;
use crate::contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Storage, WriteRecorder,
};
use crate::error::{StorageError, check_range};
use crate::fake::mirror::FakeReplica;
use crate::fake::outage::Access;
use crate::fake::store::{FakeDisk, FakeStore, FakeStoreEffect, Transaction, sanitize_node_name};
use crate::image::{ImageFile, ImageFormat};

/// One node's backend in a [`FakeStore`], for either plain or mirrored disks.
pub struct FakeStorage {
    store: FakeStore,
    node: String,
    mirrored: bool,
    arbiter: ArbiterSlot,
}

impl FakeStorage {
    /// Creates a backend for plain disks. `node` can be any name that is unique in the store.
    #[must_use]
    pub fn new(store: &FakeStore, node: &str) -> Self {
        Self {
            store: store.clone(),
            node: sanitize_node_name(node),
            mirrored: false,
            arbiter: ArbiterSlot::default(),
        }
    }

    /// Creates a backend for disks with a replica on each of two nodes.
    #[must_use]
    pub fn mirrored(store: &FakeStore, node: &str) -> Self {
        Self { mirrored: true, ..Self::new(store, node) }
    }

    /// Runs `work` on the store, once an outage of this backend no longer keeps it from answering.
    async fn transact<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Transaction<'_, '_>) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, StorageError> {
        self.store.outages().wait_until_usable(&self.node, self.template(), Access::Query).await;
        self.store.transact(work).await
    }

    fn check(&self, disk: &Volume) -> Result<(), StorageError> {
        let expected = if self.mirrored { DiskLocation::FakeMirrored } else { DiskLocation::Fake };
        if disk.location != expected {
            return Err(StorageError::WrongTemplate {
                disk: disk.uuid,
                expected: self.template(),
                actual: disk.template(),
            });
        }
        if disk.size.0 == 0 {
            return Err(StorageError::BadSize { size: disk.size });
        }
        Ok(())
    }

    /// Returns the disk if it has been created completely.
    async fn find_complete(&self, disk: &Volume) -> Result<Option<FakeDisk>, StorageError> {
        self.check(disk)?;
        let node = self.node.clone();
        let uuid = disk.uuid;
        let found = self.transact(move |view| view.disk(&node, uuid)).await?;
        Ok(found.filter(|found| found.is_complete))
    }

    fn location(&self) -> String {
        format!("fake disk of {}", self.node)
    }

    /// Returns the disk, which must exist. Its size is not checked.
    async fn require(&self, disk: &Volume) -> Result<FakeDisk, StorageError> {
        let missing = || StorageError::NotFound { disk: disk.uuid, location: self.location() };
        self.find_complete(disk).await?.ok_or_else(missing)
    }

    /// Returns the disk, which must exist and be large enough.
    async fn require_min_size(&self, disk: &Volume) -> Result<FakeDisk, StorageError> {
        let found = self.require(disk).await?;
        if found.size >= disk.size { Ok(found) } else { Err(self.conflict(disk, &found)) }
    }

    /// Checks that the disk exists and has exactly the configured size.
    async fn check_exact_size(&self, disk: &Volume) -> Result<(), StorageError> {
        let found = self.require(disk).await?;
        if found.size == disk.size { Ok(()) } else { Err(self.conflict(disk, &found)) }
    }

    fn conflict(&self, disk: &Volume, found: &FakeDisk) -> StorageError {
        StorageError::Conflict {
            path: self.location().into(),
            expected_bytes: disk.size.bytes(),
            actual_bytes: found.size.bytes(),
        }
    }

    /// Applies one change to the store, with fault injection before and after it.
    async fn apply(
        &self,
        effect: FakeStoreEffect,
        disk: DiskUuid,
        action: impl FnOnce(&mut Transaction<'_, '_>, &str) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), StorageError> {
        self.store.outages().wait_until_usable(&self.node, self.template(), Access::Change).await;
        if self.store.injector().before_effect(effect).await {
            return Err(StorageError::Injected { attempt: effect_name(effect), disk });
        }
        let node = self.node.clone();
        self.transact(move |view| action(view, &node)).await?;
        self.store.injector().after_effect(effect).await;
        gantry_host::stall::report_progress();
        Ok(())
    }

    async fn create_disk(&self, disk: &Volume) -> Result<AllocatedSpace, StorageError> {
        let created = allocated_space(disk);
        match self.check_exact_size(disk).await {
            Err(StorageError::NotFound { .. }) => {}
            result => return result.map(|()| created),
        }
        let uuid = disk.uuid;
        let size = disk.size;
        if size > self.free_space().await? {
            let path = self.location().into();
            return Err(StorageError::NoSpace { path, size, source: None });
        }
        let mirrored = self.mirrored;
        let is_source = disk.replica == Some(Replica::Primary);
        let replica = mirrored.then(|| disk.replica.unwrap_or(Replica::Secondary));
        let reserve = move |view: &mut Transaction<'_, '_>, node: &str| {
            view.reserve(node, uuid, size, replica)
        };
        self.apply(FakeStoreEffect::Reserve, uuid, reserve).await?;
        let finish = move |view: &mut Transaction<'_, '_>, node: &str| {
            view.update_disk(node, uuid, |record| record.is_complete = true)?;
            if mirrored { view.init_replica(node, uuid, is_source) } else { Ok(()) }
        };
        let finished = self.apply(FakeStoreEffect::Create, uuid, finish).await;
        if finished.is_err() {
            // Like real storage, remove the incomplete disk.
            self.remove_incomplete(uuid).await?;
        }
        finished.map(|()| created)
    }

    async fn grow_disk(&self, disk: &Volume) -> Result<AllocatedSpace, StorageError> {
        let found = self.require(disk).await?;
        let added = MiB(disk.size.0.saturating_sub(found.size.0));
        if added > self.free_space().await? {
            let path = self.location().into();
            return Err(StorageError::NoSpace { path, size: added, source: None });
        }
        let uuid = disk.uuid;
        let size = disk.size;
        self.apply(FakeStoreEffect::Grow, uuid, move |view, node| {
            view.update_disk(node, uuid, |record| record.size = record.size.max(size))
        })
        .await?;
        Ok(allocated_space(&Volume { size: size.max(found.size), ..disk.clone() }))
    }

    async fn measure(&self) -> Result<PoolSpace, StorageError> {
        let free = self.free_space().await?;
        Ok(PoolSpace::new(self.store.capacity(), free))
    }

    async fn free_space(&self) -> Result<MiB, StorageError> {
        let node = self.node.clone();
        let used = self.transact(move |view| view.used_space(&node)).await?;
        Ok(MiB(self.store.capacity().0.saturating_sub(used.0)))
    }

    async fn remove_incomplete(&self, disk: DiskUuid) -> Result<(), StorageError> {
        let node = self.node.clone();
        self.transact(move |view| match view.disk(&node, disk)? {
            Some(record) if !record.is_complete => view.remove(&node, disk),
            _ => Ok(()),
        })
        .await
    }

    async fn remove_disk(&self, disk: &Volume) -> Result<(), StorageError> {
        self.check(disk)?;
        let uuid = disk.uuid;
        self.apply(FakeStoreEffect::Remove, uuid, move |view, node| view.remove(node, uuid)).await
    }

    async fn write(&self, disk: &Volume, image: &Path) -> Result<ImageFormat, StorageError> {
        let path = image.to_owned();
        let open = move || ImageFile::open(&path, &ImagePaths::allow_all());
        let opened = run_blocking(self.store.blocking(), open).await;
        let opened = opened
            .map_err(|source| StorageError::NoThread { attempt: "read an image", source })??;
        opened.check_fits(self.require_min_size(disk).await?.size.bytes())?;
        let uuid = disk.uuid;
        let image = image.display().to_string();
        self.apply(FakeStoreEffect::WriteImage, uuid, move |view, node| {
            view.write_image(node, uuid, &image)
        })
        .await?;
        Ok(opened.format())
    }

    async fn zero(&self, disk: &Volume, offset: MiB, size: MiB) -> Result<(), StorageError> {
        check_range(disk, offset, size)?;
        self.require_min_size(disk).await?;
        let uuid = disk.uuid;
        self.apply(FakeStoreEffect::Wipe, uuid, move |view, node| {
            view.wipe(node, uuid, offset, size)
        })
        .await
    }

    async fn set_attached(&self, disk: &Volume, attached: bool) -> Result<(), StorageError> {
        let effect = if attached { FakeStoreEffect::Attach } else { FakeStoreEffect::Detach };
        let uuid = disk.uuid;
        self.apply(effect, uuid, move |view, node| {
            view.update_disk(node, uuid, |record| record.attached = attached)
        })
        .await
    }

    /// Returns the state of a replica, which must exist.
    async fn mirror_state(&self, disk: &Volume) -> Result<MirrorState, StorageError> {
        self.require_min_size(disk).await?;
        let node = self.node.clone();
        let uuid = disk.uuid;
        let replica = self
            .transact(move |view| {
                view.sync_replicas(uuid)?;
                Ok(view.disk(&node, uuid)?.and_then(|record| record.replica))
            })
            .await?;
        let in_sync = replica.is_some_and(|replica| replica.in_sync);
        let missing = if in_sync { MiB(0) } else { disk.size };
        let role = replica.and_then(|replica| replica.role);
        Ok(MirrorState {
            role,
            in_sync,
            is_inconsistent: replica.is_some_and(|replica| replica.is_inconsistent),
            missing,
            trouble: replica.and_then(FakeReplica::known_problem),
        })
    }

    /// Another template cannot take over a fake record, so a conversion creates new disks instead
    /// of adopting or releasing these.
    async fn change_replica(
        &self,
        disk: &Volume,
        change: &ReplicaChange,
    ) -> Result<(), StorageError> {
        let uuid = disk.uuid;
        let effect = FakeStoreEffect::SetRole;
        match change {
            ReplicaChange::Connect | ReplicaChange::Verify => {
                self.require_min_size(disk).await?;
                self.apply(effect, uuid, move |view, node| view.connect(node, uuid)).await
            }
            ReplicaChange::Outdate => {
                self.require_min_size(disk).await?;
                self.apply(effect, uuid, move |view, node| view.outdate(node, uuid)).await
            }
            ReplicaChange::Renew { .. } => {
                self.create_disk(&Volume { replica: Some(Replica::Secondary), ..disk.clone() })
                    .await?;
                self.apply(effect, uuid, move |view, node| view.renew(node, uuid)).await
            }
            ReplicaChange::Discard => {
                self.apply(effect, uuid, move |view, node| view.discard(node, uuid)).await
            }
            ReplicaChange::DropOld | ReplicaChange::Confirm | ReplicaChange::DetachStorage => {
                self.check(disk)
            }
            ReplicaChange::Adopt { .. } | ReplicaChange::Release => {
                Err(StorageError::NoData(self.template()))
            }
        }
    }

    async fn change_role(
        &self,
        disk: &Volume,
        role: MirrorRole,
        force: bool,
        effect: FakeStoreEffect,
    ) -> Result<(), StorageError> {
        let local = self.require_min_size(disk).await?.replica;
        let node = self.node.clone();
        let uuid = disk.uuid;
        if let Some(trouble) =
            local.filter(|replica| !replica.is_used()).and_then(FakeReplica::known_problem)
            && role == MirrorRole::Shared
        {
            return Err(StorageError::ReplicaDegraded { disk: uuid, trouble });
        }
        let inspect = move |view: &mut Transaction<'_, '_>| {
            Ok((view.is_usable(&node, uuid)?, view.is_still_shared(&node, uuid)?))
        };
        let (usable, shared) = self.transact(inspect).await?;
        if role == MirrorRole::Primary && shared {
            return Err(StorageError::StillShared { disk: uuid });
        }
        if role != MirrorRole::Secondary && !usable && !force {
            return Err(StorageError::Outdated { disk: uuid });
        }
        if force && !usable && local.is_some_and(|local| local.is_inconsistent) {
            return Err(StorageError::Inconsistent { disk: uuid });
        }
        let needs_permission = role != MirrorRole::Secondary && !force;
        if needs_permission {
            let node = self.node.clone();
            self.transact(move |view| view.connect(&node, uuid)).await?;
            self.arbiter.request_use(uuid).await?;
        }
        self.apply(effect, uuid, move |view, node| view.set_role(node, uuid, role, force)).await?;
        if needs_permission { self.arbiter.request_use(uuid).await } else { Ok(()) }
    }

    async fn recover_intent(&self, intent: DiskIntent<'_>) -> Result<Recovery, StorageError> {
        let done = match intent {
            DiskIntent::Create(create) => match self.check_exact_size(&create.disk).await {
                Ok(()) => return Ok(Recovery::Done(allocated_space(&create.disk).into_outcome())),
                Err(StorageError::NotFound { .. }) => {
                    self.remove_incomplete(create.disk.uuid).await?;
                    false
                }
                Err(error) => return Err(error),
            },
            DiskIntent::Rename(rename) => self.find_complete(&rename.disk).await?.is_some(),
            DiskIntent::Remove(remove) => {
                let gone = self.find_complete(&remove.disk).await?.is_none();
                if gone {
                    self.remove_incomplete(remove.disk.uuid).await?;
                }
                gone
            }
            DiskIntent::Grow(grow) => {
                let found = self.find_complete(&grow.disk).await?;
                if found.is_some_and(|found| found.size >= grow.disk.size) {
                    return Ok(Recovery::Done(allocated_space(&grow.disk).into_outcome()));
                }
                false
            }
        };
        Ok(if done { Recovery::Done(CallOutcome::default()) } else { Recovery::NotStarted })
    }
}

/// The content of a fake disk is only recorded, so it is never known to be zeros.
fn allocated_space(disk: &Volume) -> AllocatedSpace {
    AllocatedSpace { size_bytes: disk.size.bytes(), reads_as_zeros: false }
}

fn effect_name(effect: FakeStoreEffect) -> &'static str {
    match effect {
        FakeStoreEffect::Reserve => "reservation",
        FakeStoreEffect::Create => "creation",
        FakeStoreEffect::Remove => "removal",
        FakeStoreEffect::WriteImage => "image",
        FakeStoreEffect::Wipe => "wipe",
        FakeStoreEffect::Attach => "attachment",
        FakeStoreEffect::Detach => "detachment",
        FakeStoreEffect::SetRole => "new role",
        FakeStoreEffect::Grow => "growth",
    }
}

impl Grow for FakeStorage {
    fn grow<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(self.grow_disk(disk))
    }
}

/// A record is identified only by its disk's id, so there is nothing to rename.
impl Rename for FakeStorage {
    fn rename<'a>(&'a self, rename: &'a DiskRename) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async { self.require(&rename.disk).await.map(drop) })
    }
}

impl Mirror for FakeStorage {
    fn set_arbiter(&self, arbiter: Arc<dyn Arbiter>) {
        self.arbiter.set(arbiter);
    }

    fn observe(&self) -> BoxFuture<'_, Result<Vec<ObservedReplica>, StorageError>> {
        let node = self.node.clone();
        Box::pin(self.transact(move |view| view.observe(&node)))
    }

    fn set_fencing(&self, disk: DiskUuid, is_on: bool) -> BoxFuture<'_, Result<(), StorageError>> {
        let node = self.node.clone();
        Box::pin(self.transact(move |view| {
            view.change_replica(&node, disk, |replica| {
                replica.is_fenced = is_on;
                // The replica will notice the failed link under the new policy.
                replica.is_suspended |= is_on && replica.is_unaware;
            })
        }))
    }

    fn resume(&self, suspension: Suspension) -> BoxFuture<'_, Result<(), StorageError>> {
        let node = self.node.clone();
        Box::pin(self.transact(move |view| {
            view.change_replica(&node, suspension.disk, |replica| {
                replica.is_suspended &= replica.n_disconnects != suspension.id;
            })
        }))
    }

    fn stop_all(&self) -> BoxFuture<'_, Result<Vec<DiskUuid>, StorageError>> {
        Box::pin(async {
            let mut stopped = Vec::new();
            for record in self.store.disks().await? {
                let is_running = record.replica.is_some_and(|replica| replica.role.is_some());
                if record.node == self.node && is_running {
                    let disk = record.disk;
                    let stop = FakeStoreEffect::Detach;
                    self.apply(stop, disk, move |view, node| view.lose_power(node, disk)).await?;
                    stopped.push(disk);
                }
            }
            Ok(stopped)
        })
    }

    fn set_role<'a>(
        &'a self,
        disk: &'a Volume,
        role: MirrorRole,
        force: bool,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(self.change_role(disk, role, force, FakeStoreEffect::SetRole))
    }

    fn change<'a>(
        &'a self,
        disk: &'a Volume,
        change: &'a ReplicaChange,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(self.change_replica(disk, change))
    }

    fn stop<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        let uuid = disk.uuid;
        Box::pin(
            self.apply(FakeStoreEffect::Detach, uuid, move |view, node| {
                view.lose_power(node, uuid)
            }),
        )
    }

    fn state<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<MirrorState, StorageError>> {
        Box::pin(self.mirror_state(disk))
    }
}

impl WriteRecorder for FakeStorage {
    fn write_image<'a>(
        &'a self,
        disk: &'a Volume,
        image: &'a Path,
    ) -> BoxFuture<'a, Result<ImageFormat, StorageError>> {
        Box::pin(self.write(disk, image))
    }

    fn wipe<'a>(
        &'a self,
        disk: &'a Volume,
        offset: MiB,
        size: MiB,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(self.zero(disk, offset, size))
    }
}

impl Storage for FakeStorage {
    fn template(&self) -> DiskTemplate {
        if self.mirrored { DiskTemplate::FakeMirrored } else { DiskTemplate::Fake }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let mirror = self.mirrored.then_some(self as &dyn Mirror);
        Capabilities {
            shared_metadata: None,
            snapshot: None,
            user_snapshots: None,
            checkpoints: None,
            fence: None,
            providers: None,
            grow: Some(self),
            mirror,
            recorder: Some(self),
            take_file: None,
            rename: Some(self),
            groups: None,
        }
    }

    fn list_pools(&self) -> BoxFuture<'_, Result<Vec<(String, PoolSpace)>, StorageError>> {
        Box::pin(async { Ok(vec![(String::new(), self.measure().await?)]) })
    }

    fn pool_space<'a>(
        &'a self,
        _pool: &'a StoragePool,
    ) -> BoxFuture<'a, Result<PoolSpace, StorageError>> {
        Box::pin(self.measure())
    }

    fn create<'a>(
        &'a self,
        new: &'a DiskCreate,
    ) -> BoxFuture<'a, Result<AllocatedSpace, StorageError>> {
        Box::pin(self.create_disk(&new.disk))
    }

    fn remove<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(self.remove_disk(disk))
    }

    fn find<'a>(
        &'a self,
        disk: &'a Volume,
    ) -> BoxFuture<'a, Result<Option<DiskInfo>, StorageError>> {
        Box::pin(async move {
            let found = self.find_complete(disk).await?;
            Ok(found
                .map(|found| DiskInfo { size_bytes: found.size.bytes(), in_use: found.attached }))
        })
    }

    fn attach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Device, StorageError>> {
        Box::pin(async move {
            self.require_min_size(disk).await?;
            if !self.mirrored {
                self.set_attached(disk, true).await?;
            } else if self.mirror_state(disk).await?.role != Some(MirrorRole::Shared) {
                let effect = FakeStoreEffect::Attach;
                self.change_role(disk, MirrorRole::Primary, false, effect).await?;
            }
            Ok(Device::Record)
        })
    }

    fn detach<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            self.check(disk)?;
            if !self.mirrored {
                return self.set_attached(disk, false).await;
            }
            match self.find_complete(disk).await? {
                Some(_) => {
                    let effect = FakeStoreEffect::Detach;
                    self.change_role(disk, MirrorRole::Secondary, false, effect).await
                }
                None => Ok(()),
            }
        })
    }

    fn recover<'a>(&'a self, intent: DiskIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            self.recover_intent(intent).await.unwrap_or_else(|error| {
                let fault = Fault::from_error(error.code(), "ask what became of a disk", &error);
                Recovery::Unknown(fault.one_line())
            })
        })
    }
}
