//! Image fleecing: point-in-time images of disks in use, with QEMU's `copy-before-write` filter.
//!
//! ```text
//! device ──▶ filter ──▶ disk
//!              ▲  └───▶ scratch file
//!   NBD ──▶ fleecing image
//! ```
//!
//! This needs QEMU 7.1. A backup job would be simpler, but it fails the guest's writes when its
//! target fails.

use futures_util::future::BoxFuture;
use gantry_model::config::DiskMode;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use super::mirror::current_disk_node;
use super::resize::virtual_size;
use super::tracking::CHANGES_BITMAP;
use crate::changes::ChangeRecord;
use crate::contract::fleecing::{
    DirtyExport, Fleecing, FleecingDisk, FleecingExports, FleecingRequest,
};
use crate::error::{HvError, io_error};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::hotplug::close_image;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::block::{BlockExportAdd, BlockdevAdd, NbdServerStop, QueryBlock};
use crate::kvm::qmp::blockdev::{
    BlockDriver, Blockdev, CacheOptions, DirtyBitmap, Discard, OnCbwError,
};
use crate::kvm::qmp::machine::{QomSet, QueryVersion};
use crate::kvm::run_dir::RunDir;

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

/// Returns the name of a disk's auxiliary block node. QEMU allows at most 31 characters.
pub(crate) fn aux_node_name(role: &str, disk: DiskUuid) -> String {
    format!("{role}-{:.25}", disk.0.simple().to_string())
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
        fleeced @ FleecingDisk { disk, .. }: &FleecingDisk,
    ) -> Result<Option<DirtyExport>, HvError> {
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
            return guest.execute_slow(export).await.map(|()| None);
        }
        let missing = || HvError::NoSuchDisk { instance: record.spec.instance, disk: *disk };
        let bytes = virtual_size(&nodes, &disk_node).ok_or_else(missing)?;
        let earlier = guest.add_checkpoint(request.checkpoint, fleeced).await?;
        self.add_scratch(guest, request.scratch, &scratch, bytes).await?;

        let driver = BlockDriver::CopyBeforeWrite {
            file: disk_node.clone(),
            target: scratch,
            on_cbw_error: OnCbwError::BreakSnapshot,
            cbw_timeout: SCRATCH_TIMEOUT_SECONDS,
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
        let changes = earlier.map(|earlier| DirtyExport { earlier, bitmap: CHANGES_BITMAP.into() });
        let bitmaps =
            changes.iter().map(|_| DirtyBitmap::new(&disk_node, CHANGES_BITMAP)).collect();
        guest.execute_slow(BlockExportAdd { node_name: &image_node, bitmaps, ..export }).await?;
        Ok(changes)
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
            guest.remove_bitmaps(&disk_node, |name| name == CHANGES_BITMAP).await?;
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
                socket: guest.serve_nbd().await?,
                changes: Vec::new(),
                read_boundary_bytes: (major < FIRST_FIXED_VERSION).then_some(CLUSTER_BYTES),
            };
            for disk in request.disks {
                images.changes.push(self.open_fleecing_image(guest, request, disk).await?);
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

    fn continue_changes(
        &self,
        instance: InstanceUuid,
        disk: DiskUuid,
        file: Option<std::path::PathBuf>,
        record: ChangeRecord,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.with_guest(instance, async move |guest| {
            guest.continue_changes(disk, file, record).await
        }))
    }
}
