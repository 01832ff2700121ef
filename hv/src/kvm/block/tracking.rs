//! Keeps the [change records](crate::changes) of a guest's disks in step with QEMU's dirty bitmaps.
//!
//! Each checkpoint of an open record has a bitmap of the writes that the record lacks. QEMU cannot
//! be given the bits of earlier runs, so they stay in the record. To read the bitmaps at the end,
//! a QEMU with records pauses when its guest powers off, and the daemon ends it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gantry_model::ids::DiskUuid;
use gantry_model::params::HvParams;
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::fleecing::aux_node_name;
use super::mirror::current_disk_node;
use super::resize::virtual_size;
use crate::changes::{
    BLOCK_BYTES, ChangeRecord, ChangeRecords, Changes, Checkpoint, CheckpointRequest,
};
use crate::contract::fleecing::FleecingDisk;
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::DiskPath;
use crate::kvm::lifecycle::hotplug::close_image;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::block::{
    BlockDeviceInfo, BlockDirtyBitmapAdd, BlockDirtyBitmapMerge, BlockDirtyBitmapRemove,
    BlockExportAdd, BlockdevAdd,
};
use crate::kvm::qmp::blockdev::{BlockDriver, Blockdev, DirtyBitmap};
use crate::kvm::qmp::machine::{Quit, SetAction, Stop};

/// The bitmap with the changes up to the time of a fleecing image.
pub(super) const CHANGES_BITMAP: &str = "changes";

/// The bitmap of an incoming guest's writes. Its records can only follow when it already runs.
const ARRIVAL_BITMAP: &str = "arrival";

/// How long a guest that is about to be killed may take to pause, which flushes its disks. A higher
/// value delays the end of a guest whose storage hangs; a lower one costs more full backups.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long reading the bitmaps of a paused guest may take, and then writing its records.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of an attached guest that concerns its change records.
pub(crate) struct Tracking {
    records: ChangeRecords,
    /// Whether the guest has open records, so that QEMU does not exit on its own.
    is_active: AtomicBool,
    /// Held while the bitmaps are read for the last time.
    last_read: tokio::sync::Mutex<()>,
    /// The complete records of a paused guest. They are void if it executes again.
    complete: Mutex<Option<Vec<(DiskUuid, ChangeRecord)>>>,
}

impl Tracking {
    pub(crate) fn new(records: ChangeRecords) -> Self {
        let complete = Mutex::default();
        Self { records, is_active: false.into(), last_read: Default::default(), complete }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Notes that the guest may have executed.
    pub(crate) fn forget_last_read(&self) {
        *self.complete.lock() = None;
    }
}

pub(super) fn bitmap_names<'a>(nodes: &'a [BlockDeviceInfo], node: &str) -> Vec<&'a str> {
    let matching = nodes.iter().filter(|info| info.is_named(node));
    let bitmaps = matching.flat_map(|info| &info.dirty_bitmaps);
    bitmaps.filter_map(|bitmap| bitmap.name.as_deref()).collect()
}

/// Drops the checkpoints whose bitmaps were lost, as when their disk was unplugged.
fn keep_recorded(record: &mut ChangeRecord, nodes: &[BlockDeviceInfo], node: &str) {
    let names = bitmap_names(nodes, node);
    record.changes.retain(|changes| names.contains(&&*changes.checkpoint.bitmap_name()));
}

impl AttachedGuest {
    fn data_disks(&self) -> Vec<DiskUuid> {
        let record = self.record();
        let disks = record.spec.disks.iter().filter(|disk| disk.firmware.is_none());
        disks.map(|disk| disk.uuid).collect()
    }

    /// Whether the guest's SCSI commands go straight to its disks, so that no bitmap sees them.
    fn bypasses_bitmaps(&self) -> bool {
        matches!(&self.record().spec.hvparams, HvParams::Kvm(kvm) if kvm.disk_type.is_passthrough())
    }

    async fn with_records<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ChangeRecords) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, HvError> {
        let records = self.tracking().records.clone();
        self.in_run_dir(move |_| {
            work(&records).map_err(io_error("record", "changed blocks".as_ref()))
        })
        .await
    }

    /// The records that are open for this guest.
    async fn open_records(
        &self,
        disks: Vec<DiskUuid>,
    ) -> Result<Vec<(DiskUuid, ChangeRecord)>, HvError> {
        let process = self.process().clone();
        self.with_records(move |records| {
            let found = disks.into_iter().filter_map(|disk| Some((disk, records.read(disk)?)));
            Ok(found.filter(|(_, record)| record.is_held_by(&process)).collect())
        })
        .await
    }

    /// Writes a record whose bitmaps exist.
    async fn open_record(
        &self,
        disk: DiskUuid,
        file: Option<PathBuf>,
        mut record: ChangeRecord,
    ) -> Result<(), HvError> {
        record.open(self.process().clone(), file);
        self.with_records(move |records| records.write(disk, &record)).await?;
        self.tracking().is_active.store(true, Ordering::Relaxed);
        self.execute(SetAction { shutdown: "pause" }).await
    }

    /// Adds a bitmap that starts with the bits of `from`.
    pub(super) async fn add_bitmap(
        &self,
        node: &str,
        name: &str,
        from: Option<DirtyBitmap>,
        disabled: bool,
    ) -> Result<(), HvError> {
        let add = BlockDirtyBitmapAdd { node, name, granularity: BLOCK_BYTES, disabled };
        self.execute_slow(add).await?;
        let Some(from) = from else { return Ok(()) };
        self.execute_slow(BlockDirtyBitmapMerge { node, target: name, bitmaps: vec![from] }).await
    }

    pub(super) async fn remove_bitmaps(
        &self,
        node: &str,
        is_unwanted: impl Fn(&str) -> bool,
    ) -> Result<(), HvError> {
        let nodes = self.query_block_nodes().await?;
        for name in bitmap_names(&nodes, node) {
            if is_unwanted(name) {
                self.execute(BlockDirtyBitmapRemove { node, name }).await?;
            }
        }
        Ok(())
    }

    /// Finds out whether a guest of an earlier daemon has open records.
    pub(crate) async fn resume_tracking(&self) {
        let is_active =
            self.open_records(self.data_disks()).await.is_ok_and(|open| !open.is_empty());
        self.tracking().is_active.store(is_active, Ordering::Relaxed);
    }

    /// Opens the records of a guest that has not executed yet. `paths` are those of all its disks.
    pub(crate) async fn track_from_start(&self, paths: &[DiskPath]) {
        let spec = &self.record().spec;
        let file_of = |path: &DiskPath| match path {
            DiskPath::File(path) => Some(path.clone()),
            DiskPath::BlockDevice(_) | DiskPath::Rbd(_) => None,
        };
        for (disk, file) in spec.disks.iter().map(|disk| disk.uuid).zip(paths.iter().map(file_of)) {
            if let Err(error) = self.open_closed_record(disk, file).await {
                self.log_loss(&error);
            }
        }
    }

    async fn open_closed_record(
        &self,
        disk: DiskUuid,
        file: Option<PathBuf>,
    ) -> Result<(), HvError> {
        let path = file.clone();
        // The record is removed first, so that no failure leaves it closed under a running guest.
        let take = move |records: &ChangeRecords| {
            let Some(record) = records.read(disk) else { return Ok(None) };
            records.remove(disk)?;
            let modified = ChangeRecords::modified(path.as_deref())?;
            Ok(Some(record).filter(|record| record.is_current(modified)))
        };
        let Some(record) = self.with_records(take).await? else { return Ok(()) };
        self.begin_run(disk, file, record, None).await
    }

    /// Opens a closed record for this run. `earlier_writes` names the bitmap that has its writes so
    /// far, if it has executed.
    async fn begin_run(
        &self,
        disk: DiskUuid,
        file: Option<PathBuf>,
        mut record: ChangeRecord,
        earlier_writes: Option<&str>,
    ) -> Result<(), HvError> {
        if self.bypasses_bitmaps() {
            return Ok(());
        }
        let node = current_disk_node(&self.record(), disk)?;
        for changes in &record.changes {
            let from = earlier_writes.map(|name| DirtyBitmap::new(&node, name));
            self.add_bitmap(&node, &changes.checkpoint.bitmap_name(), from, false).await?;
        }
        record.add_run(self.record().spec.epoch);
        self.open_record(disk, file, record).await
    }

    /// Begins to note the writes of an incoming guest. Does nothing once it may have executed.
    pub(crate) async fn track_from_arrival(&self) -> Result<(), HvError> {
        let disks = self.data_disks();
        if disks.is_empty() || self.in_run_dir(|dir| Ok(dir.may_execute())).await? {
            return Ok(());
        }
        for disk in disks {
            let node = current_disk_node(&self.record(), disk)?;
            self.remove_bitmaps(&node, |name| name == ARRIVAL_BITMAP).await?;
            self.add_bitmap(&node, ARRIVAL_BITMAP, None, false).await?;
        }
        Ok(())
    }

    /// See [`Fleecing::continue_changes`](crate::Fleecing::continue_changes).
    pub(super) async fn continue_changes(
        &self,
        disk: DiskUuid,
        file: Option<PathBuf>,
        record: ChangeRecord,
    ) -> Result<(), HvError> {
        if !self.open_records(vec![disk]).await?.is_empty() {
            return Ok(());
        }
        let node = current_disk_node(&self.record(), disk)?;
        // An earlier attempt may have added some.
        self.remove_bitmaps(&node, |name| name.starts_with(Checkpoint::BITMAP_PREFIX)).await?;
        self.begin_run(disk, file, record, Some(ARRIVAL_BITMAP)).await
    }

    /// Creates a checkpoint on a disk of the quiesced guest. If the changes since its base are
    /// known, returns those of earlier runs, and puts the others into [`CHANGES_BITMAP`].
    pub(super) async fn add_checkpoint(
        &self,
        request: &CheckpointRequest,
        FleecingDisk { disk, mark, file }: &FleecingDisk,
    ) -> Result<Option<Changes>, HvError> {
        let Some(mark) = mark.filter(|_| !self.bypasses_bitmaps()) else { return Ok(None) };
        let node = current_disk_node(&self.record(), *disk)?;
        let open = self.open_records(vec![*disk]).await?.pop();
        let mut record = open.map_or_else(|| ChangeRecord::new(mark, None), |(_, record)| record);
        record.open(self.process().clone(), file.clone());
        keep_recorded(&mut record, &self.query_block_nodes().await?, &node);
        let base = record.add_checkpoint(request, *disk, mark);

        let new = request.new.bitmap_name();
        let kept: Vec<_> =
            record.changes.iter().map(|kept| kept.checkpoint.bitmap_name()).collect();
        let is_unwanted = |name: &str| {
            let is_obsolete = name == new || !kept.iter().any(|kept| kept == name);
            name == ARRIVAL_BITMAP || (name.starts_with(Checkpoint::BITMAP_PREFIX) && is_obsolete)
        };
        self.remove_bitmaps(&node, is_unwanted).await?;
        self.add_bitmap(&node, &new, None, false).await?;
        self.open_record(*disk, file.clone(), record).await?;
        if let Some(base) = &base {
            let from = DirtyBitmap::new(&node, &base.checkpoint.bitmap_name());
            self.add_bitmap(&node, CHANGES_BITMAP, Some(from), true).await?;
        }
        Ok(base)
    }

    /// Pauses a guest that is about to end, and reads its bitmaps.
    pub(crate) async fn read_last_changes(&self) {
        let tracking = self.tracking();
        if !tracking.is_active() {
            return;
        }
        let _only_reader = tracking.last_read.lock().await;
        if tracking.complete.lock().is_some() {
            return;
        }
        let read = async {
            timeout(PAUSE_TIMEOUT, self.execute_slow(Stop)).await.map_err(timed_out)??;
            timeout(SAVE_TIMEOUT, self.complete_records()).await.map_err(timed_out)?
        };
        match read.await {
            Ok(records) => *tracking.complete.lock() = Some(records),
            Err(error) => self.log_loss(&error),
        }
    }

    /// Exporting a disk would take it back from the node that the guest has migrated to. So each
    /// bitmap is copied to an empty block node, which is exported instead.
    async fn complete_records(&self) -> Result<Vec<(DiskUuid, ChangeRecord)>, HvError> {
        let socket = self.serve_nbd().await?;
        let nodes = self.query_block_nodes().await?;
        let mut complete = Vec::new();
        for (disk, mut record) in self.open_records(self.data_disks()).await? {
            let node = current_disk_node(&self.record(), disk)?;
            let Some(size) = virtual_size(&nodes, &node) else { continue };
            keep_recorded(&mut record, &nodes, &node);
            let empty = aux_node_name("bits", disk);
            close_image(self, &empty).await?;
            let image = Blockdev::new(BlockDriver::NullCo { size }).with_name(&empty);
            self.execute(BlockdevAdd(image)).await?;
            let mut bitmaps = Vec::new();
            for name in record.changes.iter().map(|changes| changes.checkpoint.bitmap_name()) {
                self.add_bitmap(&empty, &name, Some(DirtyBitmap::new(&node, &name)), true).await?;
                bitmaps.push(DirtyBitmap::new(&empty, &name));
            }
            let name = empty.clone();
            let export =
                BlockExportAdd { id: &empty, node_name: &empty, name, writable: false, bitmaps };
            self.execute(export).await?;
            let socket = socket.clone();
            let add_bitmaps = move |_: &ChangeRecords| {
                for changes in &mut record.changes {
                    changes.blocks.add_bitmap(
                        &socket,
                        &empty,
                        &changes.checkpoint.bitmap_name(),
                    )?;
                }
                Ok(record)
            };
            complete.push((disk, self.with_records(add_bitmaps).await?));
        }
        Ok(complete)
    }

    /// Ends a QEMU that has only paused because it has open records.
    pub(crate) async fn end_powered_off(&self) {
        self.read_last_changes().await;
        // QEMU may exit before it answers.
        if self.execute(Quit).await.is_err() {
            let _has_exited = self.process().terminate();
        }
    }

    /// Closes the records of a guest whose QEMU has exited, if its last bitmaps were read.
    pub(crate) async fn close_records(&self) {
        let Some(complete) = self.tracking().complete.lock().take() else { return };
        let close = self.with_records(move |records| {
            for (disk, mut record) in complete {
                record.close(ChangeRecords::modified(record.file().map(AsRef::as_ref))?);
                records.write(disk, &record)?;
            }
            Ok(())
        });
        if let Err(error) = timeout(SAVE_TIMEOUT, close).await.map_err(timed_out).flatten() {
            self.log_loss(&error);
        }
    }

    fn log_loss(&self, error: &HvError) {
        let instance = &self.record().spec.name;
        let error = ErrorChain(error);
        tracing::info!(%instance, %error, "changed blocks are lost; the next backup is full");
    }
}

fn timed_out(_: tokio::time::error::Elapsed) -> HvError {
    io_error("record", "changed blocks".as_ref())(std::io::ErrorKind::TimedOut.into())
}
