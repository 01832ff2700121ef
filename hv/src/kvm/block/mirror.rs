//! Live block copy, with one QEMU mirror job per disk.
//!
//! The jobs copy in the background. QEMU's write-blocking mode would always converge, but with QEMU
//! 7.2 guests did not survive it reliably. Jobs are never dismissed automatically, so that a failed
//! job does not look like one that was never started. A target on another node is reached over NBD,
//! through a socket that the daemon passes to QEMU.

use std::os::fd::OwnedFd;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use tokio::time::Instant;
use uuid::Uuid;

use super::resize::virtual_size;
use super::resync::{Difference, copy_changes, find_difference};
use crate::contract::live_copy::{CopyTarget, DiskCopy, LiveCopy};
use crate::contract::migration::{Endpoint, Progress};
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::devices::{blockdev_options, disk_node_name, disks_with_positions};
use crate::kvm::cmdline::firmware::{STORE_BYTES, is_firmware_store_by_id};
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::hotplug::{close_image, with_fixed_positions};
use crate::kvm::lifecycle::records::GuestRecord;
use crate::kvm::lifecycle::start::disk_path;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::migration::wait_until_loaded;
use crate::kvm::qmp::QmpCommand;
use crate::kvm::qmp::block::{
    BlockExportAdd, BlockJobCancel, BlockdevMirror, JobComplete, JobDismiss, JobInfo, JobStatus,
    MirrorSyncMode, NbdServerStart, NbdServerStop, QueryBlock, QueryBlockExports, QueryJobs,
    SocketAddressLegacy,
};
use crate::kvm::qmp::blockdev::{BlockDriver, Blockdev, CacheOptions, Discard, SocketAddress};
use crate::kvm::qmp::machine::Stop;

type HvFuture<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// How long a job may take to end, including the flush of its target. The guest may be paused
/// meanwhile, so a higher value means more downtime if the storage hangs.
pub(super) const JOB_END_TIMEOUT: Duration = Duration::from_secs(120);

/// The interval at which jobs are polled. It adds to the time that the guest is paused.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// The name under which an NBD socket is passed to QEMU.
const NBD_FD_NAME: &str = "nbd";

/// Returns the name of a copy's block node and job. QEMU allows at most 31 characters.
fn copy_node_name(id: Uuid) -> String {
    format!("copy-{:.26}", id.simple().to_string())
}

/// Returns the name of the block node that currently backs a disk of the guest.
pub(crate) fn current_disk_node(record: &GuestRecord, disk: DiskUuid) -> Result<String, HvError> {
    if record.disk_ops.replaced.contains_key(&disk) {
        return Ok(copy_node_name(disk.0));
    }
    let known = disks_with_positions(&record.spec).find(|(_, known)| known.uuid == disk);
    let missing = HvError::NoSuchDisk { instance: record.spec.instance, disk };
    Ok(disk_node_name(known.ok_or(missing)?.0))
}

pub(crate) fn copy_error(reason: impl Into<String>) -> HvError {
    HvError::NotCopied { reason: reason.into() }
}

/// Returns the state of a job, or `None` if QEMU has no such job.
pub(crate) async fn query_job(
    guest: &AttachedGuest,
    name: &str,
) -> Result<Option<JobInfo>, HvError> {
    let jobs = guest.execute_slow(QueryJobs).await?;
    Ok(jobs.into_iter().find(|job| job.id == name))
}

/// Sends `command`, waits for the job to conclude and dismisses it. Returns the job's error.
pub(crate) async fn end_job(
    guest: &AttachedGuest,
    id: &str,
    command: impl QmpCommand<Answer = ()>,
) -> Result<Option<String>, HvError> {
    // A concluded job rejects the command. Its state below tells the outcome.
    let command_error = guest.execute_slow(command).await.err();
    let started = Instant::now();
    while let Some(job) = query_job(guest, id).await? {
        if job.status == JobStatus::Concluded {
            guest.execute(JobDismiss { id }).await?;
            return Ok(job.error);
        }
        if started.elapsed() > JOB_END_TIMEOUT {
            let message = format!("QEMU did not end a copy within {} s", JOB_END_TIMEOUT.as_secs());
            return Err(command_error.unwrap_or(copy_error(message)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(Some("QEMU has no such copy".to_owned()))
}

/// Whether a device of the guest uses this block node.
pub(crate) async fn is_in_use(guest: &AttachedGuest, node: &str) -> Result<bool, HvError> {
    let devices = guest.execute_slow(QueryBlock).await?;
    Ok(devices.iter().any(|device| device.uses(node)))
}

/// Returns the total progress of the mirror jobs, or `None` once all of them are ready.
async fn progress(guest: &AttachedGuest) -> Result<Option<Progress>, HvError> {
    let gone = || copy_error("the guest's disks are not being copied any more");
    let record = guest.record();
    let mut sum = Progress::default();
    let mut all_ready = true;
    for id in record.disk_ops.copies.values() {
        let job = query_job(guest, &copy_node_name(*id)).await?.ok_or_else(gone)?;
        if job.status == JobStatus::Concluded {
            let message = job.error.ok_or_else(gone)?;
            return Err(copy_error(format!(
                "QEMU could not read a disk or write its copy: {message}"
            )));
        }
        sum.sent_bytes += job.current_progress;
        sum.total_bytes += job.total_progress;
        all_ready &= job.status == JobStatus::Ready;
    }
    if record.disk_ops.copies.is_empty() { Err(gone()) } else { Ok((!all_ready).then_some(sum)) }
}

/// Whether the jobs have dirty blocks that they have not begun to copy.
async fn has_dirty_blocks(guest: &AttachedGuest) -> Result<bool, HvError> {
    let nodes = guest.query_block_nodes().await?;
    let bitmaps = nodes.iter().flat_map(|node| &node.dirty_bitmaps);
    let counts: Vec<_> = bitmaps.filter(|map| map.name.is_none()).map(|map| map.count).collect();
    if counts.len() < guest.record().disk_ops.copies.len() {
        return Err(copy_error("QEMU does not say how much it still has to copy"));
    }
    Ok(counts.iter().any(|count| *count > 0))
}

/// Waits until the copies contain all writes of the paused guest and are flushed.
pub(crate) async fn catch_up(guest: &AttachedGuest) -> Result<(), HvError> {
    let started = Instant::now();
    let mut is_flushed = false;
    while started.elapsed() < JOB_END_TIMEOUT {
        if progress(guest).await?.is_some() || has_dirty_blocks(guest).await? {
            is_flushed = false;
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if is_flushed {
            return Ok(());
        } else {
            // `stop` drains the writes in flight. A failed write marks its blocks dirty again.
            guest.execute_slow(Stop).await?;
            is_flushed = true;
        }
    }
    Err(copy_error("the copies did not catch up with the paused guest"))
}

/// Ends the mirror jobs of a paused guest. The copies stay in its record, so that nothing mistakes
/// them for up to date once the guest has resumed.
pub(crate) async fn finish(guest: &AttachedGuest) -> Result<(), HvError> {
    progress(guest).await?;
    for id in guest.record().disk_ops.copies.values() {
        // Canceling a job that is not ready would report no error.
        if query_job(guest, &copy_node_name(*id))
            .await?
            .is_none_or(|job| job.status != JobStatus::Ready)
        {
            return Err(copy_error("a copy is not current"));
        }
        let cancel = BlockJobCancel { device: &copy_node_name(*id), force: false };
        if let Some(message) = end_job(guest, &copy_node_name(*id), cancel).await? {
            return Err(copy_error(format!("QEMU could not finish a copy: {message}")));
        }
        close_image(guest, &copy_node_name(*id)).await?;
    }
    Ok(())
}

/// Returns the `blockdev-add` options for the target of a copy.
async fn target_blockdev(guest: &AttachedGuest, copy: &DiskCopy<'_>) -> Result<Blockdev, HvError> {
    let record = guest.record();
    let params = kvm_params(&record.spec)?;
    Ok(match &copy.target {
        CopyTarget::Remote(channel) => {
            let socket = channel.open().await?.into_std();
            let socket = socket.map_err(io_error("pass on", NBD_FD_NAME.as_ref()))?;
            guest.pass_fd(NBD_FD_NAME, socket.into()).await?;
            let nbd = BlockDriver::Nbd {
                server: SocketAddress::Fd { str: NBD_FD_NAME.to_owned() },
                export: Some(copy.id.to_string()),
                reconnect_delay: 0,
            };
            Blockdev { discard: Some(Discard::Unmap), ..Blockdev::new(nbd) }
        }
        CopyTarget::Disk(disk, device) => blockdev_options(params, disk, &disk_path(device)?, 0),
        CopyTarget::Device(path) => {
            let from = current_disk_node(&record, copy.from)?;
            let size = virtual_size(&guest.query_block_nodes().await?, &from);
            let filename = path.display().to_string();
            let cache = Some(CacheOptions { direct: true, no_flush: false });
            let device = BlockDriver::HostDevice { filename, aio: None };
            let file = Box::new(Blockdev { cache, ..Blockdev::new(device) });
            Blockdev { cache, ..Blockdev::new(BlockDriver::Raw { file, size }) }
        }
        CopyTarget::File(path) if is_firmware_store_by_id(&record.spec, params, copy.from) => {
            let file = Box::new(Blockdev::file(path));
            Blockdev::new(BlockDriver::Raw { file, size: Some(STORE_BYTES) })
        }
        CopyTarget::File(path) => Blockdev {
            discard: Some(Discard::Unmap),
            detect_zeroes: Some(Discard::Unmap),
            ..Blockdev::file(path)
        },
    })
}

async fn start_mirror(
    kvm: &KvmHypervisor,
    guest: &AttachedGuest,
    copy: &DiskCopy<'_>,
    sync: MirrorSyncMode,
) -> Result<(), HvError> {
    let from = current_disk_node(&guest.record(), copy.from)?;
    let to = copy_node_name(copy.id);
    // An earlier attempt may have got this far.
    close_image(guest, &to).await?;
    let image = target_blockdev(guest, copy).await?.with_name(&to);
    kvm.open_image(guest, image).await?;
    let nodes = guest.query_block_nodes().await?;
    if let [Some(old), Some(new)] = [&from, &to].map(|node| virtual_size(&nodes, node))
        && old != new
    {
        return Err(copy_error(format!(
            "the guest sees a disk of {} MiB, but its copy has {} MiB; run `gnt-instance grow-disk \
             --absolute` with the larger size, or shut the instance down first",
            old >> 20,
            new >> 20
        )));
    }
    let mirror =
        BlockdevMirror { job_id: &to, device: &from, target: &to, sync, auto_dismiss: false };
    guest.execute_slow(mirror).await
}

impl KvmHypervisor {
    pub(crate) async fn abandon_copies(
        &self,
        guest: &AttachedGuest,
        unwanted: &[Uuid],
    ) -> Result<(), HvError> {
        let record = guest.record();
        if record.disk_ops.copies.is_empty() {
            return Ok(());
        }
        if record.disk_ops.is_switching
            && record.disk_ops.copies.values().any(|id| !unwanted.contains(id))
        {
            return Err(HvError::Switching);
        }
        for id in record.disk_ops.copies.values() {
            let cancel = BlockJobCancel { device: &copy_node_name(*id), force: true };
            end_job(guest, &copy_node_name(*id), cancel).await?;
            close_image(guest, &copy_node_name(*id)).await?;
        }
        self.update_record(guest, |record| {
            record.disk_ops.copies.clear();
            record.disk_ops.is_switching = false;
        })
        .await
    }

    async fn begin_copies(
        &self,
        guest: &AttachedGuest,
        copies: &[DiskCopy<'_>],
    ) -> Result<(), HvError> {
        crate::kvm::lifecycle::tpm::check_copyable(&guest.record().spec, |disk| {
            copies.iter().any(|copy| copy.from == disk)
        })?;
        let wanted = copies.iter().map(|copy| (copy.from, copy.id)).collect();
        if guest.record().disk_ops.copies != wanted {
            self.abandon_copies(guest, &[]).await?;
            self.update_record(guest, |record| record.disk_ops.copies = wanted).await?;
        }
        for copy in copies {
            let job = copy_node_name(copy.id);
            let difference = find_difference(guest, copy).await?;
            if query_job(guest, &job).await?.is_none() {
                let is_full = matches!(difference, Difference::Unknown);
                let sync = if is_full { MirrorSyncMode::Full } else { MirrorSyncMode::None };
                start_mirror(self, guest, copy, sync).await?;
            }
            if let Difference::Since(checkpoint, target) = difference {
                let disk = current_disk_node(&guest.record(), copy.from)?;
                copy_changes(guest, &disk, &job, checkpoint, target).await?;
            }
        }
        Ok(())
    }

    async fn switch_disk(
        &self,
        guest: &AttachedGuest,
        from: DiskUuid,
        to: &Volume,
    ) -> Result<(), HvError> {
        let old = current_disk_node(&guest.record(), from)?;
        let new = copy_node_name(to.uuid.0);
        let job_error = end_job(guest, &new, JobComplete { id: &new }).await?;
        // An earlier attempt may have completed the job, so only the device shows the outcome.
        if !is_in_use(guest, &new).await? {
            let job_error = job_error.unwrap_or_default();
            return Err(copy_error(format!(
                "QEMU did not switch to disk {}: {job_error}",
                to.index
            )));
        }
        close_image(guest, &old).await?;
        self.update_record(guest, |record| {
            let mut spec = with_fixed_positions(&record.spec);
            spec.machine.devices.replace_disk(from, to.uuid);
            for disk in spec.disks.iter_mut().filter(|disk| disk.uuid == from) {
                disk.clone_from(to);
            }
            record.spec = spec;
            record.disk_ops.copies.remove(&from);
            record.disk_ops.is_switching = !record.disk_ops.copies.is_empty();
            let original = record.disk_ops.replaced.remove(&from).unwrap_or(from);
            record.disk_ops.replaced.insert(to.uuid, original);
        })
        .await
    }

    async fn export_disks(&self, guest: &AttachedGuest) -> Result<Endpoint, HvError> {
        crate::kvm::lifecycle::tpm::check_copyable(&guest.record().spec, |_| true)?;
        let path = guest.serve_nbd().await?;
        for (position, disk) in disks_with_positions(&guest.record().spec) {
            let export = BlockExportAdd {
                id: &copy_node_name(disk.uuid.0),
                node_name: &disk_node_name(position),
                name: disk.uuid.to_string(),
                writable: true,
                bitmaps: Vec::new(),
            };
            guest.execute_slow(export).await?;
        }
        Ok(Endpoint::Socket(path))
    }
}

impl AttachedGuest {
    /// Starts QEMU's NBD server, and returns the path of its socket.
    pub(crate) async fn serve_nbd(&self) -> Result<std::path::PathBuf, HvError> {
        // A server runs only if an earlier attempt started it.
        let _not_running = self.execute(NbdServerStop).await;
        // The daemon binds the socket, because QEMU's user may not be allowed to.
        let listen = |dir: &crate::kvm::RunDir| {
            let path = dir.nbd_socket();
            let bound = gantry_host::fs::durable::remove(&path)
                .and_then(|()| std::os::unix::net::UnixListener::bind(&path));
            bound.map(OwnedFd::from).map_err(io_error("listen at", &path))
        };
        self.pass_fd(NBD_FD_NAME, self.in_run_dir(listen).await?).await?;
        self.execute(NbdServerStart { addr: SocketAddressLegacy::Fd { str: NBD_FD_NAME } }).await?;
        Ok(self.run_dir().nbd_socket())
    }
}

/// Removes the NBD exports. The guest's devices cannot use their disks while these exist.
async fn end_export(guest: &AttachedGuest) -> Result<(), HvError> {
    wait_until_loaded(guest).await?;
    let stopped = guest.execute_slow(NbdServerStop).await;
    let remaining = guest.execute(QueryBlockExports).await?;
    if !remaining.is_empty() {
        stopped?;
    }
    // The copy has written every block, and the guest none.
    guest.track_from_arrival().await
}

impl LiveCopy for KvmHypervisor {
    fn begin<'a>(&'a self, instance: InstanceUuid, copies: &'a [DiskCopy<'a>]) -> HvFuture<'a> {
        Box::pin(self.with_guest(instance, async |guest| {
            self.close_fleecing_images(guest).await?;
            self.begin_copies(guest, copies).await
        }))
    }

    fn progress(&self, instance: InstanceUuid) -> HvFuture<'_, Option<Progress>> {
        Box::pin(self.with_guest(instance, progress))
    }

    fn length(&self, instance: InstanceUuid, disk: DiskUuid) -> HvFuture<'_, u64> {
        Box::pin(self.with_guest(instance, async move |guest| {
            let node = current_disk_node(&guest.record(), disk)?;
            let length = virtual_size(&guest.query_block_nodes().await?, &node);
            length.ok_or(HvError::NoSuchDisk { instance, disk })
        }))
    }

    fn finish(&self, instance: InstanceUuid) -> HvFuture<'_> {
        Box::pin(self.with_guest(instance, finish))
    }

    fn switch<'a>(
        &'a self,
        instance: InstanceUuid,
        disks: &'a [(DiskUuid, Volume)],
    ) -> HvFuture<'a> {
        Box::pin(self.with_guest(instance, async move |guest| {
            for (from, to) in disks {
                if !guest.record().disk_ops.replaced.contains_key(&to.uuid) {
                    self.switch_disk(guest, *from, to).await?;
                }
            }
            Ok(())
        }))
    }

    fn abandon<'a>(&'a self, instance: InstanceUuid, unwanted: &'a [Uuid]) -> HvFuture<'a> {
        Box::pin(async move {
            match self
                .with_guest(instance, async |guest| self.abandon_copies(guest, unwanted).await)
                .await
            {
                Err(HvError::NotRunning { .. }) => Ok(()),
                abandoned => abandoned,
            }
        })
    }

    fn export(&self, instance: InstanceUuid) -> HvFuture<'_, Endpoint> {
        Box::pin(self.with_guest(instance, async |guest| self.export_disks(guest).await))
    }

    fn end_export(&self, instance: InstanceUuid) -> HvFuture<'_> {
        Box::pin(self.with_guest(instance, end_export))
    }
}
