//! Views of disks that are in use, with QEMU's filter `copy-before-write`; needs QEMU 7.1.
//!
//! ```text
//! device ──▶ guard ──▶ disk
//!              ▲  └──▶ scratch file
//!   NBD ──▶ view
//! ```
//!
//! A backup job would be simpler, but fails the guest's writes when its target fails. A mark is a
//! dirty bitmap. It keeps recording during later backups, so a failed one loses nothing.

use futures_util::future::BoxFuture;
use gantry_model::config::DiskMode;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use super::mirror::node_of;
use super::resize::virtual_size;
use crate::contract::fleecing::{OpenViews, ViewRequest, ViewedDisk, Views};
use crate::error::{HvError, io_error};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::hotplug::close_image;
use crate::kvm::lifecycle::watch::Attached;
use crate::kvm::qmp::block::{
    BlockDeviceInfo, BlockDirtyBitmapAdd, BlockDirtyBitmapMerge, BlockDirtyBitmapRemove,
    BlockExportAdd, BlockdevAdd, NbdServerStop, QueryBlock,
};
use crate::kvm::qmp::blockdev::{
    BlockDriver, Blockdev, CacheOptions, DirtyBitmap, Discard, OnCbwError,
};
use crate::kvm::qmp::machine::{QomSet, QueryVersion};
use crate::kvm::run_dir::RunDir;

/// The bytes for one bit of a mark: 16 MiB of memory for each TiB. With more, small writes would
/// make backups several times as large as the changes.
const GRANULARITY: u32 = 8192;

/// How long a write of the guest may wait for the scratch file before the view breaks. Linux
/// resets a disk after 30 s.
const SCRATCH_SECONDS: u32 = 20;

/// What the filter copies at once.
const CLUSTER_BYTES: u64 = 64 << 10;

/// QEMU 7 answers from the live disk if a request begins in a cluster that the guest has
/// overwritten and reaches one that it has not (`findings/qemu-snapshot-access-live-data.sh`). We
/// have not tested 8, and treat it like 7.
const FIRST_SOUND_VERSION: u64 = 9;

/// The bitmap with the changes up to the moment of the view.
const CHANGES: &str = "changes";

/// Such a name has at most 31 characters.
pub(crate) fn node(role: &str, disk: DiskUuid) -> String {
    format!("{role}-{:.25}", disk.0.simple().to_string())
}

fn bitmaps_of<'a>(nodes: &'a [BlockDeviceInfo], name: &str) -> Vec<&'a str> {
    let own = nodes.iter().filter(|node| node.is_named(name));
    own.flat_map(|node| &node.dirty_bitmaps).filter_map(|bitmap| bitmap.name.as_deref()).collect()
}

async fn remove_bitmap(guest: &Attached, node: &str, name: &str) -> Result<(), HvError> {
    guest.execute(BlockDirtyBitmapRemove { node, name }).await
}

/// Gives the device that uses one node another one. False if there is no such device.
pub(crate) async fn redirect(guest: &Attached, from: &str, to: &str) -> Result<bool, HvError> {
    let devices = guest.execute_slow(QueryBlock).await?;
    let Some(device) = devices.iter().find(|device| device.uses(from)) else { return Ok(false) };
    let path = match device.qdev.as_deref().unwrap_or_default() {
        path if path.starts_with('/') => path.to_owned(),
        id => format!("/machine/peripheral/{id}"),
    };
    let change = QomSet { path: &path, property: "drive", value: to };
    guest.execute_slow(change).await.map(|()| true)
}

/// Sets the new mark. Returns whether there is a bitmap of the changes.
async fn mark(
    guest: &Attached,
    request: &ViewRequest<'_>,
    (disk, bitmaps): (&str, Vec<&str>),
    since: Option<&str>,
) -> Result<bool, HvError> {
    let name = |mark: &str| format!("backup-{}-{mark}", request.series);
    let since = since.map(name).filter(|it| bitmaps.contains(&it.as_str()));
    for old in bitmaps.iter().filter(|it| it.starts_with(&name("")) && since.as_deref() != Some(it))
    {
        remove_bitmap(guest, disk, old).await?;
    }
    let add = async |name: &str, disabled: bool| {
        let new = BlockDirtyBitmapAdd { node: disk, name, granularity: GRANULARITY, disabled };
        guest.execute_slow(new).await
    };
    add(&name(request.mark), false).await?;
    let Some(since) = since else { return Ok(false) };
    add(CHANGES, true).await?;
    let merge = BlockDirtyBitmapMerge { node: disk, target: CHANGES, bitmaps: vec![since] };
    guest.execute_slow(merge).await.map(|()| true)
}

impl KvmHypervisor {
    /// The file has no name afterwards, so it cannot outlast QEMU.
    pub(crate) async fn add_scratch(
        &self,
        guest: &Attached,
        (path, name): (&std::path::Path, &str),
        bytes: u64,
    ) -> Result<(), HvError> {
        use std::os::unix::fs::OpenOptionsExt;
        let dir = self.dir(guest.instance());
        let own = path.to_owned();
        let create = move |_: &RunDir| {
            let file = std::fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&own);
            file.and_then(|file| file.set_len(bytes)).map_err(io_error("create", &own))
        };
        self.on_disk(&dir, create).await?;
        let image = Blockdev {
            discard: Some(Discard::Unmap),
            cache: Some(CacheOptions { direct: false, no_flush: true }),
            ..Blockdev::file(path).named(name)
        };
        let opened = self.open_image(guest, image).await;
        let own = path.to_owned();
        let remove = move |_: &RunDir| std::fs::remove_file(&own).map_err(io_error("remove", &own));
        opened.and(self.on_disk(&dir, remove).await)
    }

    async fn open_view(
        &self,
        guest: &Attached,
        request: &ViewRequest<'_>,
        ViewedDisk { disk, since }: &ViewedDisk,
    ) -> Result<bool, HvError> {
        let record = guest.record();
        let all = guest.block_nodes().await?;
        let own = node_of(&record, *disk)?;
        let [guard, view, scratch] = ["guard", "view", "old"].map(|role| node(role, *disk));
        let export = BlockExportAdd {
            id: &view,
            node_name: &own,
            name: disk.to_string(),
            writable: false,
            bitmaps: Vec::new(),
        };
        // The guest cannot change it, and no bitmap would show what others do.
        if record.spec.disks.iter().any(|it| it.uuid == *disk && it.mode == DiskMode::Ro) {
            return guest.execute_slow(export).await.map(|()| false);
        }
        let missing = || HvError::NoSuchDisk { instance: record.spec.instance, disk: *disk };
        let bytes = virtual_size(&all, &own).ok_or_else(missing)?;
        let since = since.as_ref().filter(|(_, length)| *length == bytes).map(|it| it.0.as_str());
        let has_changes = mark(guest, request, (&own, bitmaps_of(&all, &own)), since).await?;
        self.add_scratch(guest, (request.scratch, &scratch), bytes).await?;
        let bitmap =
            has_changes.then(|| DirtyBitmap { node: own.clone(), name: CHANGES.to_owned() });
        let driver = BlockDriver::CopyBeforeWrite {
            file: own.clone(),
            target: scratch,
            on_cbw_error: OnCbwError::BreakSnapshot,
            cbw_timeout: SCRATCH_SECONDS,
            bitmap: bitmap.clone(),
        };
        let filter =
            Blockdev { discard: Some(Discard::Unmap), ..Blockdev::new(driver).named(&guard) };
        guest.execute_slow(BlockdevAdd(filter)).await?;
        if !redirect(guest, &own, &guard).await? {
            return Err(missing());
        }
        let access = Blockdev::new(BlockDriver::SnapshotAccess { file: guard }).named(&view);
        guest.execute_slow(BlockdevAdd(access)).await?;
        let export = BlockExportAdd { node_name: &view, bitmaps: Vec::from_iter(bitmap), ..export };
        guest.execute_slow(export).await.map(|()| has_changes)
    }

    /// Whatever views would hinder calls this first: the job of a backup may have been lost while
    /// the node was cut off.
    pub(crate) async fn close_views(&self, guest: &Attached) -> Result<(), HvError> {
        let record = guest.record();
        if !record.work.is_viewed {
            return Ok(());
        }
        // If it fails for another reason than that there is none, the views cannot be closed.
        let _not_running = guest.execute_slow(NbdServerStop).await;
        for disk in record.spec.disks.iter().filter(|disk| disk.firmware.is_none()) {
            let own = node_of(&record, disk.uuid)?;
            let [guard, view, scratch] = ["guard", "view", "old"].map(|role| node(role, disk.uuid));
            close_image(guest, &view).await?;
            redirect(guest, &guard, &own).await?;
            close_image(guest, &guard).await?;
            close_image(guest, &scratch).await?;
            if bitmaps_of(&guest.block_nodes().await?, &own).contains(&CHANGES) {
                remove_bitmap(guest, &own, CHANGES).await?;
            }
        }
        self.remember(guest, |record| record.work.is_viewed = false).await
    }
}

impl Views for KvmHypervisor {
    fn open<'a>(
        &'a self,
        instance: InstanceUuid,
        request: &'a ViewRequest<'a>,
    ) -> BoxFuture<'a, Result<OpenViews, HvError>> {
        Box::pin(self.on_guest(instance, async move |guest| {
            self.remember(guest, |record| record.work.is_viewed = true).await?;
            let major = guest.execute(QueryVersion).await?.qemu.major;
            let mut views = OpenViews {
                socket: self.serve_nbd(guest).await?,
                bitmaps: Vec::new(),
                piece_bytes: (major < FIRST_SOUND_VERSION).then_some(CLUSTER_BYTES),
            };
            for disk in request.disks {
                let has_changes = self.open_view(guest, request, disk).await?;
                views.bitmaps.push(has_changes.then(|| CHANGES.to_owned()));
            }
            Ok(views)
        }))
    }

    fn close(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            match self.on_guest(instance, async |guest| self.close_views(guest).await).await {
                Err(HvError::NotRunning { .. }) => Ok(()),
                closed => closed,
            }
        })
    }
}
