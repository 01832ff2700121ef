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
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::objects::DiskMode;
use serde_json::{Value, json};

use super::copy::node_of;
use super::hotplug::close_image;
use super::hypervisor::KvmHypervisor;
use super::resize::virtual_size;
use super::run_dir::{RunDir, io_error};
use super::watch::Attached;
use crate::error::HvError;
use crate::views::{OpenViews, ViewRequest, ViewedDisk, Views};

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
pub(super) fn node(role: &str, disk: DiskUuid) -> String {
    format!("{role}-{:.25}", disk.0.simple().to_string())
}

pub(super) async fn nodes(guest: &Attached) -> Result<Value, HvError> {
    guest.tell("query-named-block-nodes", Some(json!({ "flat": true }))).await
}

fn bitmaps_of<'a>(nodes: &'a Value, node: &str) -> Vec<&'a str> {
    let own = nodes.as_array().into_iter().flatten().filter(|it| it["node-name"] == node);
    let all = own.filter_map(|it| it["dirty-bitmaps"].as_array()).flatten();
    all.filter_map(|bitmap| bitmap["name"].as_str()).collect()
}

async fn remove_bitmap(guest: &Attached, node: &str, name: &str) -> Result<(), HvError> {
    let bitmap = json!({ "node": node, "name": name });
    guest.tell("block-dirty-bitmap-remove", Some(bitmap)).await.map(drop)
}

/// Gives the device that uses one node another one. False if there is no such device.
pub(super) async fn redirect(guest: &Attached, from: &str, to: &str) -> Result<bool, HvError> {
    let devices = guest.tell_slow("query-block", None).await?;
    let mut all = devices.as_array().into_iter().flatten();
    let Some(device) = all.find(|it| it["inserted"]["node-name"] == from) else { return Ok(false) };
    let path = match device["qdev"].as_str().unwrap_or_default() {
        path if path.starts_with('/') => path.to_owned(),
        id => format!("/machine/peripheral/{id}"),
    };
    let change = json!({ "path": path, "property": "drive", "value": to });
    guest.tell_slow("qom-set", Some(change)).await.map(|_| true)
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
        let new =
            json!({ "node": disk, "name": name, "granularity": GRANULARITY, "disabled": disabled });
        guest.tell_slow("block-dirty-bitmap-add", Some(new)).await
    };
    add(&name(request.mark), false).await?;
    let Some(since) = since else { return Ok(false) };
    add(CHANGES, true).await?;
    let merge = json!({ "node": disk, "target": CHANGES, "bitmaps": [since] });
    guest.tell_slow("block-dirty-bitmap-merge", Some(merge)).await.map(|_| true)
}

impl KvmHypervisor {
    /// The file has no name afterwards, so it cannot outlast QEMU.
    pub(super) async fn add_scratch(
        &self,
        guest: &Attached,
        (path, name): (&std::path::Path, &str),
        bytes: u64,
    ) -> Result<(), HvError> {
        use std::os::unix::fs::OpenOptionsExt;
        let (dir, own) = (self.dir(guest.instance()), path.to_owned());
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
        let image = json!({
            "driver": "file", "node-name": name, "filename": path, "discard": "unmap",
            "cache": { "no-flush": true },
        });
        let (opened, own) = (self.open_image(guest, image).await, path.to_owned());
        let remove = move |_: &RunDir| std::fs::remove_file(&own).map_err(io_error("remove", &own));
        opened.and(self.on_disk(&dir, remove).await)
    }

    async fn open_view(
        &self,
        guest: &Attached,
        request: &ViewRequest<'_>,
        ViewedDisk { disk, since }: &ViewedDisk,
    ) -> Result<bool, HvError> {
        let (record, all) = (guest.record(), nodes(guest).await?);
        let own = node_of(&record, *disk)?;
        let [guard, view, scratch] = ["guard", "view", "old"].map(|role| node(role, *disk));
        let mut export = json!({ "type": "nbd", "id": view, "node-name": own, "name": disk });
        // The guest cannot change it, and no bitmap would show what others do.
        if record.spec.disks.iter().any(|it| it.uuid == *disk && it.mode == DiskMode::Ro) {
            return guest.tell_slow("block-export-add", Some(export)).await.map(|_| false);
        }
        let missing = || HvError::NoSuchDisk { instance: record.spec.instance, disk: *disk };
        let bytes = virtual_size(&all, &own).ok_or_else(missing)?;
        let since = since.as_ref().filter(|(_, length)| *length == bytes).map(|it| it.0.as_str());
        let has_changes = mark(guest, request, (&own, bitmaps_of(&all, &own)), since).await?;
        self.add_scratch(guest, (request.scratch, &scratch), bytes).await?;
        let mut filter = json!({
            "driver": "copy-before-write", "node-name": guard, "file": own, "target": scratch,
            "on-cbw-error": "break-snapshot", "cbw-timeout": SCRATCH_SECONDS, "discard": "unmap",
        });
        if has_changes {
            filter["bitmap"] = json!({ "node": own, "name": CHANGES });
            export["bitmaps"] = json!([filter["bitmap"]]);
        }
        guest.tell_slow("blockdev-add", Some(filter)).await?;
        if !redirect(guest, &own, &guard).await? {
            return Err(missing());
        }
        let access = json!({ "driver": "snapshot-access", "node-name": view, "file": guard });
        guest.tell_slow("blockdev-add", Some(access)).await?;
        export["node-name"] = json!(view);
        guest.tell_slow("block-export-add", Some(export)).await.map(|_| has_changes)
    }

    /// Whatever views would hinder calls this first: the job of a backup may have been lost while
    /// the node was cut off.
    pub(super) async fn close_views(&self, guest: &Attached) -> Result<(), HvError> {
        let record = guest.record();
        if !record.work.is_viewed {
            return Ok(());
        }
        // If it fails for another reason than that there is none, the views cannot be closed.
        let _not_running = guest.execute_slow("nbd-server-stop").await;
        for disk in record.spec.disks.iter().filter(|disk| disk.firmware.is_none()) {
            let own = node_of(&record, disk.uuid)?;
            let [guard, view, scratch] = ["guard", "view", "old"].map(|role| node(role, disk.uuid));
            close_image(guest, &view).await?;
            redirect(guest, &guard, &own).await?;
            close_image(guest, &guard).await?;
            close_image(guest, &scratch).await?;
            if bitmaps_of(&nodes(guest).await?, &own).contains(&CHANGES) {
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
            let major = guest.ask("query-version").await?["qemu"]["major"].as_u64();
            let mut views = OpenViews {
                socket: self.serve_nbd(guest).await?,
                bitmaps: Vec::new(),
                piece_bytes: (major < Some(FIRST_SOUND_VERSION)).then_some(CLUSTER_BYTES),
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
