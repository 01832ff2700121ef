//! Image fleecing: point-in-time images of disks in use, with QEMU's `copy-before-write` filter.
//!
//! ```text
//! device ──▶ filter ──▶ disk
//!              ▲  └───▶ scratch file
//!   NBD ──▶ fleecing image
//! ```
//!
//! This needs QEMU 7.1. A backup job would be simpler, but it fails the guest's writes when its
//! target fails. A checkpoint is a dirty bitmap. It keeps recording during later backups, so a
//! failed backup loses nothing.

use futures_util::future::BoxFuture;
use gantry_model::config::DiskMode;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use super::mirror::current_disk_node;
use super::resize::virtual_size;
use crate::contract::fleecing::{Fleecing, FleecingDisk, FleecingExports, FleecingRequest};
use crate::error::{HvError, io_error};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::hotplug::close_image;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::block::{
    BlockDeviceInfo, BlockDirtyBitmapAdd, BlockDirtyBitmapMerge, BlockDirtyBitmapRemove,
    BlockExportAdd, BlockdevAdd, NbdServerStop, QueryBlock,
};
use crate::kvm::qmp::blockdev::{
    BlockDriver, Blockdev, CacheOptions, DirtyBitmap, Discard, OnCbwError,
};
use crate::kvm::qmp::machine::{QomSet, QueryVersion};
use crate::kvm::run_dir::RunDir;

/// Bytes per bit of a dirty bitmap, which costs 16 MiB of memory per TiB. With a higher value,
/// small writes would make backups several times as large as the changes.
const BITMAP_GRANULARITY_BYTES: u32 = 8192;

/// How long a guest write may wait for the scratch file before the fleecing image is invalidated.
/// Linux resets a disk after 30 s.
const SCRATCH_TIMEOUT_SECONDS: u32 = 20;

/// The unit in which the filter copies.
const CLUSTER_BYTES: u64 = 64 << 10;

/// The first major version of QEMU whose fleecing images may be read across cluster boundaries.
/// QEMU 7 returns data from the live disk if a read begins in a cluster that the guest has
/// overwritten and extends into an unchanged one (`findings/qemu-snapshot-access-live-data.sh`).
/// QEMU 8 is untested and treated like 7.
const FIRST_FIXED_VERSION: u64 = 9;

/// The name of the bitmap with the changes up to the time of the fleecing image.
const CHANGES_BITMAP: &str = "changes";

/// Returns the name of a disk's auxiliary block node. QEMU allows at most 31 characters.
pub(crate) fn aux_node_name(role: &str, disk: DiskUuid) -> String {
    format!("{role}-{:.25}", disk.0.simple().to_string())
}

fn bitmap_names<'a>(nodes: &'a [BlockDeviceInfo], name: &str) -> Vec<&'a str> {
    let matching = nodes.iter().filter(|node| node.is_named(name));
    matching
        .flat_map(|node| &node.dirty_bitmaps)
        .filter_map(|bitmap| bitmap.name.as_deref())
        .collect()
}

async fn remove_bitmap(guest: &AttachedGuest, node: &str, name: &str) -> Result<(), HvError> {
    guest.execute(BlockDirtyBitmapRemove { node, name }).await
}

/// Switches the device that uses block node `from` to `to`. Returns false if no device uses `from`.
pub(crate) async fn redirect_device(
    guest: &AttachedGuest,
    from: &str,
    to: &str,
) -> Result<bool, HvError> {
    let devices = guest.execute_slow(QueryBlock).await?;
    let Some(device) = devices.iter().find(|device| device.uses(from)) else { return Ok(false) };
    let path = match device.qdev.as_deref().unwrap_or_default() {
        path if path.starts_with('/') => path.to_owned(),
        id => format!("/machine/peripheral/{id}"),
    };
    let change = QomSet { path: &path, property: "drive", value: to };
    guest.execute_slow(change).await.map(|()| true)
}

/// Creates the new checkpoint and removes older ones of the series, except `since`. Returns whether
/// it could also create the bitmap of the changes after `since`.
async fn create_checkpoint(
    guest: &AttachedGuest,
    request: &FleecingRequest<'_>,
    disk: &str,
    bitmaps: Vec<&str>,
    since: Option<&str>,
) -> Result<bool, HvError> {
    let name = |checkpoint: &str| format!("backup-{}-{checkpoint}", request.series);
    let since = since.map(name).filter(|bitmap| bitmaps.contains(&bitmap.as_str()));
    for bitmap in &bitmaps {
        if bitmap.starts_with(&name("")) && since.as_deref() != Some(*bitmap) {
            remove_bitmap(guest, disk, bitmap).await?;
        }
    }
    let add = async |name: &str, disabled: bool| {
        let new = BlockDirtyBitmapAdd {
            node: disk,
            name,
            granularity: BITMAP_GRANULARITY_BYTES,
            disabled,
        };
        guest.execute_slow(new).await
    };
    add(&name(request.checkpoint), false).await?;
    let Some(since) = since else { return Ok(false) };
    add(CHANGES_BITMAP, true).await?;
    let merge = BlockDirtyBitmapMerge { node: disk, target: CHANGES_BITMAP, bitmaps: vec![since] };
    guest.execute_slow(merge).await.map(|()| true)
}

impl KvmHypervisor {
    /// Creates a scratch file and opens it as block node `name`. The file is then unlinked, so it
    /// cannot outlive QEMU.
    pub(crate) async fn add_scratch(
        &self,
        guest: &AttachedGuest,
        path: &std::path::Path,
        name: &str,
        bytes: u64,
    ) -> Result<(), HvError> {
        use std::os::unix::fs::OpenOptionsExt;
        let dir = self.run_dir(guest.instance());
        let owned_path = path.to_owned();
        let create = move |_: &RunDir| {
            let file = std::fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&owned_path);
            file.and_then(|file| file.set_len(bytes)).map_err(io_error("create", &owned_path))
        };
        self.in_run_dir(&dir, create).await?;
        let image = Blockdev {
            discard: Some(Discard::Unmap),
            cache: Some(CacheOptions { direct: false, no_flush: true }),
            ..Blockdev::file(path).with_name(name)
        };
        let opened = self.open_image(guest, image).await;
        let owned_path = path.to_owned();
        let remove = move |_: &RunDir| {
            std::fs::remove_file(&owned_path).map_err(io_error("remove", &owned_path))
        };
        opened.and(self.in_run_dir(&dir, remove).await)
    }

    async fn open_fleecing_image(
        &self,
        guest: &AttachedGuest,
        request: &FleecingRequest<'_>,
        FleecingDisk { disk, since }: &FleecingDisk,
    ) -> Result<bool, HvError> {
        let record = guest.record();
        let nodes = guest.query_block_nodes().await?;
        let disk_node = current_disk_node(&record, *disk)?;
        let [filter_node, image_node, scratch] =
            ["cbw", "snap", "temp"].map(|role| aux_node_name(role, *disk));
        let export = BlockExportAdd {
            id: &image_node,
            node_name: &disk_node,
            name: disk.to_string(),
            writable: false,
            bitmaps: Vec::new(),
        };
        // The guest cannot change a read-only disk, and no bitmap would show writes by others.
        if record
            .spec
            .disks
            .iter()
            .any(|volume| volume.uuid == *disk && volume.mode == DiskMode::Ro)
        {
            return guest.execute_slow(export).await.map(|()| false);
        }
        let missing = || HvError::NoSuchDisk { instance: record.spec.instance, disk: *disk };
        let bytes = virtual_size(&nodes, &disk_node).ok_or_else(missing)?;
        let since = since
            .as_ref()
            .filter(|(_, length)| *length == bytes)
            .map(|(checkpoint, _)| checkpoint.as_str());
        let has_changes =
            create_checkpoint(guest, request, &disk_node, bitmap_names(&nodes, &disk_node), since)
                .await?;
        self.add_scratch(guest, request.scratch, &scratch, bytes).await?;
        let bitmap = has_changes
            .then(|| DirtyBitmap { node: disk_node.clone(), name: CHANGES_BITMAP.to_owned() });
        let driver = BlockDriver::CopyBeforeWrite {
            file: disk_node.clone(),
            target: scratch,
            on_cbw_error: OnCbwError::BreakSnapshot,
            cbw_timeout: SCRATCH_TIMEOUT_SECONDS,
            bitmap: bitmap.clone(),
        };
        let filter = Blockdev {
            discard: Some(Discard::Unmap),
            ..Blockdev::new(driver).with_name(&filter_node)
        };
        guest.execute_slow(BlockdevAdd(filter)).await?;
        if !redirect_device(guest, &disk_node, &filter_node).await? {
            return Err(missing());
        }
        let access =
            Blockdev::new(BlockDriver::SnapshotAccess { file: filter_node }).with_name(&image_node);
        guest.execute_slow(BlockdevAdd(access)).await?;
        let export =
            BlockExportAdd { node_name: &image_node, bitmaps: Vec::from_iter(bitmap), ..export };
        guest.execute_slow(export).await.map(|()| has_changes)
    }

    /// Closes all fleecing images. Operations that they would block call this first, because the
    /// backup job may have been lost while the node was unreachable.
    pub(crate) async fn close_fleecing_images(&self, guest: &AttachedGuest) -> Result<(), HvError> {
        let record = guest.record();
        if !record.disk_ops.is_fleecing {
            return Ok(());
        }
        // If a running server fails to stop, closing the images below fails too.
        let _not_running = guest.execute_slow(NbdServerStop).await;
        for disk in record.spec.disks.iter().filter(|disk| disk.firmware.is_none()) {
            let disk_node = current_disk_node(&record, disk.uuid)?;
            let [filter_node, image_node, scratch] =
                ["cbw", "snap", "temp"].map(|role| aux_node_name(role, disk.uuid));
            close_image(guest, &image_node).await?;
            redirect_device(guest, &filter_node, &disk_node).await?;
            close_image(guest, &filter_node).await?;
            close_image(guest, &scratch).await?;
            if bitmap_names(&guest.query_block_nodes().await?, &disk_node).contains(&CHANGES_BITMAP)
            {
                remove_bitmap(guest, &disk_node, CHANGES_BITMAP).await?;
            }
        }
        self.update_record(guest, |record| record.disk_ops.is_fleecing = false).await
    }
}

impl Fleecing for KvmHypervisor {
    fn open<'a>(
        &'a self,
        instance: InstanceUuid,
        request: &'a FleecingRequest<'a>,
    ) -> BoxFuture<'a, Result<FleecingExports, HvError>> {
        Box::pin(self.with_guest(instance, async move |guest| {
            self.update_record(guest, |record| record.disk_ops.is_fleecing = true).await?;
            let major = guest.execute(QueryVersion).await?.qemu.major;
            let mut images = FleecingExports {
                socket: self.serve_nbd(guest).await?,
                bitmaps: Vec::new(),
                read_boundary_bytes: (major < FIRST_FIXED_VERSION).then_some(CLUSTER_BYTES),
            };
            for disk in request.disks {
                let has_changes = self.open_fleecing_image(guest, request, disk).await?;
                images.bitmaps.push(has_changes.then(|| CHANGES_BITMAP.to_owned()));
            }
            Ok(images)
        }))
    }

    fn close(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            match self
                .with_guest(instance, async |guest| self.close_fleecing_images(guest).await)
                .await
            {
                Err(HvError::NotRunning { .. }) => Ok(()),
                closed => closed,
            }
        })
    }
}
