//! Overlays that let a guest run while its disks are still being restored.
//!
//! ```text
//! device ──▶ top (qcow2 in a scratch file) ──▶ backup (NBD export)
//!             ╰─ at the end, a mirror job ──▶ disk
//! ```
//!
//! The mirror job copies only what the guest has written, and then removes the overlay.

use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_model::ids::{DiskUuid, InstanceUuid};

use super::fleecing::{aux_node_name, redirect_device};
use super::mirror::{copy_error, current_disk_node, end_job, is_in_use, query_job};
use super::resize::virtual_size;
use crate::contract::migration::Progress;
use crate::contract::overlays::Overlays;
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::devices::disks_with_positions;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::hotplug::close_image;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::block::{
    BlockdevAdd, BlockdevCreate, BlockdevMirror, CreateOptions, JobCancel, JobComplete, JobStatus,
    MirrorSyncMode,
};
use crate::kvm::qmp::blockdev::{BlockDriver, Blockdev, SocketAddress};
use crate::kvm::run_dir::RunDir;

type HvFuture<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// How long reads wait for the daemon to come back. The guest gets I/O errors afterwards, so this
/// is longer than any job waits for its node.
const RECONNECT_SECONDS: u32 = 30 * 24 * 60 * 60;

/// Returns the names of an overlay's block nodes from the top down, the order for closing them.
fn layer_names(disk: DiskUuid) -> [String; 3] {
    ["top", "file", "nbd"].map(|role| aux_node_name(role, disk))
}

impl KvmHypervisor {
    /// Returns the path of the NBD socket for the daemon and for QEMU. QEMU reconnects by path, so
    /// the socket has to be inside its jail.
    fn overlay_socket_paths(
        &self,
        guest: &AttachedGuest,
        disk: DiskUuid,
    ) -> Result<[PathBuf; 2], HvError> {
        let record = guest.record();
        let instance = guest.instance();
        let position = disks_with_positions(&record.spec).find(|(_, volume)| volume.uuid == disk);
        let name = position.ok_or(HvError::NoSuchDisk { instance, disk })?.0.to_string();
        let host_path = self.run_dir(instance).jail().join(&name);
        let qemu_path =
            if record.isolation.is_jailed { Path::new("/").join(name) } else { host_path.clone() };
        Ok([host_path, qemu_path])
    }

    async fn add_overlay(
        &self,
        guest: &AttachedGuest,
        disk: DiskUuid,
        scratch: &Path,
    ) -> Result<(), HvError> {
        let disk_node = current_disk_node(&guest.record(), disk)?;
        let [top, file, backing_node] = layer_names(disk);
        if is_in_use(guest, &top).await? {
            return Ok(());
        }
        // An earlier attempt may have left the job or any of the layers behind.
        end_job(guest, &file, JobCancel { id: &file }).await?;
        close_layers(guest, disk).await?;
        let missing = || HvError::NoSuchDisk { instance: guest.instance(), disk };
        let bytes =
            virtual_size(&guest.query_block_nodes().await?, &disk_node).ok_or_else(missing)?;
        self.add_scratch(guest, scratch, &file, 0).await?;
        let options = CreateOptions::Qcow2 { file: &file, size: bytes };
        let create = BlockdevCreate { job_id: &file, options };
        if let Some(message) = end_job(guest, &file, create).await? {
            return Err(copy_error(format!("QEMU could not create an overlay: {message}")));
        }
        let [_, socket] = self.overlay_socket_paths(guest, disk)?;
        let nbd = BlockDriver::Nbd {
            server: SocketAddress::Unix { path: socket.display().to_string() },
            export: None,
            reconnect_delay: RECONNECT_SECONDS,
        };
        let backup =
            Blockdev { read_only: Some(true), ..Blockdev::new(nbd).with_name(&backing_node) };
        guest.execute_slow(BlockdevAdd(backup)).await?;
        let overlay =
            Blockdev::new(BlockDriver::Qcow2 { file, backing: backing_node }).with_name(&top);
        guest.execute_slow(BlockdevAdd(overlay)).await?;
        if redirect_device(guest, &disk_node, &top).await? { Ok(()) } else { Err(missing()) }
    }
}

async fn close_layers(guest: &AttachedGuest, disk: DiskUuid) -> Result<(), HvError> {
    for layer in layer_names(disk) {
        close_image(guest, &layer).await?;
    }
    Ok(())
}

async fn merge(guest: &AttachedGuest, disk: DiskUuid) -> Result<Option<Progress>, HvError> {
    let disk_node = current_disk_node(&guest.record(), disk)?;
    let [top, ..] = layer_names(disk);
    let name = aux_node_name("merge", disk);
    let job_error = match query_job(guest, &name).await? {
        None if is_in_use(guest, &disk_node).await? => None,
        None => {
            let mirror = BlockdevMirror {
                job_id: &name,
                device: &top,
                target: &disk_node,
                sync: MirrorSyncMode::Top,
                auto_dismiss: false,
            };
            guest.execute_slow(mirror).await?;
            return Ok(Some(Progress::default()));
        }
        Some(job) if job.status == JobStatus::Ready || job.status == JobStatus::Concluded => {
            end_job(guest, &name, JobComplete { id: &name }).await?
        }
        Some(job) => {
            return Ok(Some(Progress {
                sent_bytes: job.current_progress,
                total_bytes: job.total_progress,
                remaining_bytes: None,
                should_switch: false,
            }));
        }
    };
    if !is_in_use(guest, &disk_node).await? {
        let job_error = job_error.unwrap_or_default();
        return Err(copy_error(format!(
            "QEMU could not copy the guest's writes to its disk: {job_error}"
        )));
    }
    close_layers(guest, disk).await.map(|()| None)
}

impl Overlays for KvmHypervisor {
    fn listen(&self, instance: InstanceUuid, disk: DiskUuid) -> HvFuture<'_, UnixListener> {
        Box::pin(self.with_guest(instance, async move |guest| {
            let [path, _] = self.overlay_socket_paths(guest, disk)?;
            let user = guest.record().isolation.user();
            let listen = move |dir: &RunDir| {
                let bind = || {
                    std::fs::create_dir_all(dir.jail())?;
                    gantry_host::fs::durable::remove(&path)?;
                    let listener = UnixListener::bind(&path)?;
                    std::os::unix::fs::lchown(&path, Some(user), None).map(|()| listener)
                };
                bind().map_err(io_error("listen at", &path))
            };
            self.in_run_dir(&self.run_dir(instance), listen).await
        }))
    }

    fn insert_overlay<'a>(
        &'a self,
        instance: InstanceUuid,
        disk: DiskUuid,
        scratch: &'a Path,
    ) -> HvFuture<'a> {
        Box::pin(
            self.with_guest(instance, async move |guest| {
                self.add_overlay(guest, disk, scratch).await
            }),
        )
    }

    fn merge(&self, instance: InstanceUuid, disk: DiskUuid) -> HvFuture<'_, Option<Progress>> {
        Box::pin(self.with_guest(instance, async move |guest| merge(guest, disk).await))
    }
}
