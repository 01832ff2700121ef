//! Creates, replaces, grows and removes the data and metadata volumes of a DRBD replica.
//!
//! Every operation can be interrupted at any point and repeated. LVM tags on the volumes record its
//! progress.

use gantry_model::config::Replica;
use gantry_model::config::disks::{GANETI_METADATA_SIZE, drbd_metadata_size, drbd_size_max};
use gantry_model::names::InstanceName;
use gantry_model::units::MiB;
use uuid::Uuid;

use super::DrbdStorage;
use super::replica::{check_in_sync, close, connect, require_running_status, stop};
use super::resource::Resource;
use super::status::DiskState;
use crate::error::StorageError;
use crate::lvm::OWNER_TAG;
use crate::lvm::report::LogicalVolume;
use crate::lvm::tools::VolumeName;

/// Tags a metadata volume until it is formatted. Until then it may hold a removed disk's metadata.
const UNFORMATTED_TAG: &str = "gantry+unformatted";

/// Tags the volumes that one replacement has created.
const RENEWAL_TAG: &str = "gantry+renewal+";

/// The volumes of a fully created replica.
pub(super) struct Volumes {
    pub(super) data: LogicalVolume,
    meta: LogicalVolume,
}

impl Volumes {
    pub(super) fn is_healthy(&self) -> bool {
        [&self.data, &self.meta].iter().all(|volume| volume.lv_health_status.is_empty())
    }
}

fn has_tag(volume: &LogicalVolume, tag: &str) -> bool {
    volume.lv_tags.iter().any(|existing| existing == tag)
}

/// Tags metadata that was created for the current link. Other metadata is left from an earlier use
/// of the volume, and would claim that data is in sync although it was since written without DRBD.
fn link_tag(resource: &Resource<'_>) -> String {
    format!("gantry+link+{:08x}", crc32fast::hash(resource.link.salt.0.as_bytes()))
}

/// The name under which a replaced volume is kept.
fn replaced_volume_name(name: VolumeName<'_>) -> String {
    format!("{}_replaced", name.volume)
}

fn not_found(resource: &Resource<'_>) -> StorageError {
    let location = format!("volumes {} and {}", resource.data, resource.meta);
    StorageError::NotFound { disk: resource.disk.uuid, location }
}

fn check_metadata_size(resource: &Resource<'_>, meta: &LogicalVolume) -> Result<(), StorageError> {
    let mut usable = MiB::from_bytes_floor(meta.lv_size);
    if resource.link.is_ganeti_style() {
        usable = usable.min(GANETI_METADATA_SIZE);
    }
    let size_max = drbd_size_max(usable);
    if resource.disk.size <= size_max {
        Ok(())
    } else {
        Err(StorageError::MetadataTooSmall { disk: resource.disk.uuid, size_max })
    }
}

impl DrbdStorage {
    /// Returns `None` unless both volumes exist and the metadata is formatted.
    pub(super) async fn find_volumes(
        &self,
        resource: &Resource<'_>,
    ) -> Result<Option<Volumes>, StorageError> {
        let meta = self.lvm.tools.find(resource.meta).await?;
        let Some(meta) = meta.filter(|meta| !has_tag(meta, UNFORMATTED_TAG)) else {
            return Ok(None);
        };
        Ok(self.lvm.tools.find(resource.data).await?.map(|data| Volumes { data, meta }))
    }

    pub(super) async fn require_volumes(
        &self,
        resource: &Resource<'_>,
    ) -> Result<Volumes, StorageError> {
        self.find_volumes(resource).await?.ok_or_else(|| not_found(resource))
    }

    pub(super) async fn activate_volumes(
        &self,
        resource: &Resource<'_>,
    ) -> Result<(), StorageError> {
        let Volumes { data, meta } = self.require_volumes(resource).await?;
        check_size(resource, &data)?;
        check_metadata_size(resource, &meta)?;
        for (name, volume) in [(resource.data, data), (resource.meta, meta)] {
            if !volume.lv_active {
                self.lvm.tools.activate(name).await?;
            }
        }
        Ok(())
    }

    /// Creates any missing volumes and fresh metadata, and starts the replica. With `is_source` its
    /// data counts as up to date; otherwise it counts as inconsistent.
    async fn build_replica(
        &self,
        resource: &Resource<'_>,
        mut tags: Vec<String>,
        is_source: bool,
    ) -> Result<(), StorageError> {
        let tools = &self.lvm.tools;
        let size = resource.disk.size;
        let params = resource.link.parameters.filled();
        let data_stripes = u32::try_from(params.data_stripes).unwrap_or(1);
        let meta_stripes = u32::try_from(params.meta_stripes).unwrap_or(1);
        match tools.find(resource.data).await? {
            None => self.create_volume(resource.data, size, data_stripes, &tags).await?,
            Some(data) => {
                check_size(resource, &data)?;
                tools.activate(resource.data).await?;
            }
        }
        tags.push(UNFORMATTED_TAG.to_owned());
        let meta = resource.meta;
        let size = drbd_metadata_size(size);
        match tools.find(meta).await? {
            None => self.create_volume(meta, size, meta_stripes, &tags).await?,
            Some(_) => tools.activate(meta).await?,
        }
        let status = resource.define().await?;
        resource.create_metadata().await?;
        resource.attach().await?;
        if is_source {
            resource.promote(true).await?;
            close(resource).await?;
        }
        let size_kib = require_running_status(resource).await?.size_kib;
        if size_kib * 1024 < resource.disk.size.bytes() {
            return Err(resource.error("attach", format!("its device has only {size_kib} KiB")));
        }
        tools.replace_tags(meta, [UNFORMATTED_TAG].into_iter(), Some(&link_tag(resource))).await?;
        connect(resource, &status, None).await
    }

    async fn create_volume(
        &self,
        name: VolumeName<'_>,
        size: MiB,
        stripes: u32,
        tags: &[String],
    ) -> Result<(), StorageError> {
        let group = self.lvm.tools.require_group(name.group).await?;
        if group.space.free < size {
            return Err(StorageError::NoSpace {
                path: name.to_string().into(),
                size,
                source: None,
            });
        }
        let created = self.lvm.tools.create(name, size, stripes.min(group.n_usable), tags).await;
        self.lvm.set_cached_pools(None);
        created.map(drop)
    }

    /// Creates a replica. An existing data volume is reused with its content.
    pub(super) async fn create_replica(
        &self,
        resource: &Resource<'_>,
        owner: &InstanceName,
    ) -> Result<(), StorageError> {
        resource.load_module().await?;
        let found = self.find_volumes(resource).await?;
        if let Some(volumes) = found.filter(|volumes| has_tag(&volumes.meta, &link_tag(resource))) {
            check_size(resource, &volumes.data)?;
            return self.start(resource).await;
        }
        stop(resource).await?;
        let is_source = resource.disk.replica == Some(Replica::Primary);
        self.build_replica(resource, vec![format!("{OWNER_TAG}{owner}")], is_source).await
    }

    pub(super) async fn adopt(
        &self,
        resource: &Resource<'_>,
        owner: &InstanceName,
    ) -> Result<(), StorageError> {
        self.lvm.tools.find(resource.data).await?.ok_or_else(|| not_found(resource))?;
        self.create_replica(resource, owner).await
    }

    /// Stops the replica and removes its metadata. The data volume is preserved.
    pub(super) async fn release(&self, resource: &Resource<'_>) -> Result<(), StorageError> {
        stop(resource).await?;
        self.lvm.tools.remove(resource.meta).await?;
        self.remove_replaced_volumes(resource).await
    }

    pub(super) async fn remove_replaced_volumes(
        &self,
        resource: &Resource<'_>,
    ) -> Result<(), StorageError> {
        for name in [resource.meta, resource.data] {
            self.lvm
                .tools
                .remove(VolumeName { volume: &replaced_volume_name(name), ..name })
                .await?;
        }
        self.lvm.set_cached_pools(None);
        Ok(())
    }

    /// Replaces the replica's volumes with new ones. A guest that uses the replica reads from the
    /// peer in the meantime.
    pub(super) async fn renew(
        &self,
        resource: &Resource<'_>,
        renewal_id: Uuid,
        owner: &InstanceName,
        keeps_old: bool,
    ) -> Result<(), StorageError> {
        resource.load_module().await?;
        let tools = &self.lvm.tools;
        let renewal_tag = format!("{RENEWAL_TAG}{renewal_id}");
        if self
            .find_volumes(resource)
            .await?
            .is_some_and(|volumes| has_tag(&volumes.meta, &renewal_tag))
        {
            let status = resource.define().await?;
            if status.disk == DiskState::Diskless {
                self.activate_volumes(resource).await?;
                resource.attach().await?;
            }
            return connect(resource, &status, None).await;
        }
        let status = resource.query_status().await?;
        let is_unfinished = status.as_ref().is_some_and(|old| old.disk == DiskState::Inconsistent);
        match status {
            Some(status) if !status.is_primary => stop(resource).await?,
            Some(status) if status.disk != DiskState::Diskless => resource.detach().await?,
            Some(_) | None => {}
        }
        // Replace the metadata first: old metadata would claim that a new, empty data volume is up
        // to date.
        for name in [resource.meta, resource.data] {
            if tools.find(name).await?.is_none_or(|found| has_tag(&found, &renewal_tag)) {
                continue;
            }
            if is_unfinished && keeps_old {
                // An earlier replacement did not finish, and has already kept the good volumes.
                tools.remove(name).await?;
                continue;
            }
            let replaced_name = replaced_volume_name(name);
            tools.remove(VolumeName { volume: &replaced_name, ..name }).await?;
            if keeps_old {
                tools.rename(name, &replaced_name).await?;
            } else {
                tools.remove(name).await?;
            }
        }
        self.build_replica(resource, vec![format!("{OWNER_TAG}{owner}"), renewal_tag], false).await
    }

    /// The secondary replica grows first. The primary then tells DRBD the new size.
    pub(super) async fn grow_replica(&self, resource: &Resource<'_>) -> Result<(), StorageError> {
        let size = resource.disk.size;
        let Volumes { data, meta } = self.require_volumes(resource).await?;
        check_metadata_size(resource, &meta)?;
        if data.lv_size < size.bytes() {
            let extended = self.lvm.tools.extend(resource.data, size, &[]).await;
            self.lvm.set_cached_pools(None);
            extended?;
        }
        self.start(resource).await?;
        let has_grown = |status: &super::status::Status| status.size_kib * 1024 >= size.bytes();
        if resource.disk.replica != Some(Replica::Primary) {
            return Ok(());
        }
        let status = self.await_peer(resource).await?;
        if has_grown(&status) {
            return Ok(());
        }
        check_in_sync(resource, &status)?;
        // DRBD resizes only while one replica is primary.
        resource.promote(false).await?;
        let resized = async {
            resource.resize().await?;
            self.wait(resource, has_grown).await
        };
        let resized = resized.await;
        if !status.is_primary {
            close(resource).await?;
        }
        if has_grown(&resized?) {
            Ok(())
        } else {
            Err(resource.error("resize", "the other replica has not grown".to_owned()))
        }
    }
}

fn check_size(resource: &Resource<'_>, data: &LogicalVolume) -> Result<(), StorageError> {
    let expected_bytes = resource.disk.size.bytes();
    let actual_bytes = data.lv_size;
    if actual_bytes >= expected_bytes {
        return Ok(());
    }
    let path = format!("volume {}", resource.data).into();
    Err(StorageError::Conflict { path, expected_bytes, actual_bytes })
}
