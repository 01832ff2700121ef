//! Saves the memory of a guest by a migration to the daemon, which writes it to a file.
//!
//! QEMU only gets a socket. So it needs no access to the file, cannot fill the disk, and all of its
//! versions work alike. The guest is paused meanwhile: QEMU's `background-snapshot` would avoid
//! that, but gives no point in time that the disks share.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::run_blocking;
use gantry_model::config::{GuestSpec, MemoryId};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::HvParams;
use gantry_model::rpc::calls::MigrationLimits;
use gantry_model::rpc::facts::MovableGuest;
use gantry_model::units::MiB;
use nix::sys::socket::{setsockopt, sockopt::SndBuf};
use tokio::sync::watch;

use super::memory_files::{MemoryFiles, SavedFile};
use super::{Connection, MIGRATION_FD_NAME, STALL_TIMEOUT, wait_until_loaded};
use crate::contract::Device;
use crate::contract::migration::{Endpoint, MigrationChannel, OutgoingMigration, Progress};
use crate::contract::saved_memory::SavedMemory;
use crate::error::{HvError, QmpError, io_error};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::start::disk_paths;
use crate::kvm::lifecycle::taps::Routes;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::machine::RunState;
use crate::kvm::run_dir::RunDir;
use crate::shutdown_timeout::{DeadlineState, ShutdownDeadline};

/// How long a thread waits for QEMU on the socket. It exceeds the time after which the migration
/// counts as stalled, whose error says more. A higher value keeps the thread of a dropped call.
const SOCKET_TIMEOUT: Duration = STALL_TIMEOUT.saturating_mul(2);

/// How much the socket holds. With the kernel's default, QEMU and the thread mostly wait for each
/// other, and take twice as long. The kernel may grant less.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// What a stream may have besides the guest's memory and the headers of its pages: video memory,
/// firmware and devices. With less, a guest with many displays could not be saved.
const STREAM_OVERHEAD_MAX: MiB = MiB(2048);

impl KvmHypervisor {
    pub(crate) fn memory_files(&self) -> MemoryFiles {
        MemoryFiles::new(&self.config.base)
    }

    async fn with_memory_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MemoryFiles) -> Result<T, HvError> + Send + 'static,
    ) -> Result<T, HvError> {
        let files = self.memory_files();
        let done = run_blocking(&*self.config.blocking, move || work(&files)).await;
        done.map_err(|source| HvError::NoThread { source })?
    }

    async fn save_guest(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
        deadline: ShutdownDeadline,
    ) -> Result<(), HvError> {
        if self.with_memory_files(move |files| files.confirm(instance, memory)).await? {
            return Ok(());
        }
        self.with_guest(instance, async |guest| self.check_may_execute(guest).await).await?;
        let Err(cause) = self.write_memory(instance, memory, deadline).await else { return Ok(()) };
        // First, because the guest's disks may be on the same file system.
        let discarded = self.discard_memory(instance, memory).await;
        if let Err(error) = self.resume_locally(instance, false).await.and(discarded) {
            // The job tries again when it rolls back, and reports it if that fails, too.
            tracing::warn!(%instance, %error, "cannot clean up after a failed save");
        }
        Err(match cause {
            HvError::NotSent { reason, .. } => HvError::NotSaved { reason },
            HvError::MigrationCanceled { .. } => HvError::SaveCanceled,
            other => other,
        })
    }

    async fn check_may_execute(&self, guest: &AttachedGuest) -> Result<(), HvError> {
        if guest.record().disk_ops.is_switching {
            return Err(HvError::Switching);
        }
        if self.is_incoming(guest).await? {
            return Err(HvError::Incoming { instance: guest.instance() });
        }
        Ok(())
    }

    async fn write_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
        deadline: ShutdownDeadline,
    ) -> Result<(), HvError> {
        let guest = self.prepare_save(instance).await?;
        let mut migration = OutgoingMigration {
            instance,
            epoch: guest.spec.epoch,
            live: false,
            with_disks: false,
            limits: MigrationLimits {
                bandwidth: MiB(0),
                throttles: false,
                sends_differences: false,
                post_copy: false,
                ..MigrationLimits::from_hvparams(&guest.spec.hvparams)
            },
            timeout: deadline,
            progress: watch::Sender::new(Progress::default()),
        };
        let memory_bytes = guest.spec.memory.bytes();
        let bytes_max = memory_bytes + memory_bytes / 64 + STREAM_OVERHEAD_MAX.bytes();
        let (ours, theirs) =
            socket_pair().map_err(io_error("create", MIGRATION_FD_NAME.as_ref()))?;
        let control = ours.try_clone().map_err(io_error("copy", MIGRATION_FD_NAME.as_ref()))?;
        let send = async {
            let completion = self.start_sending(&migration, Connection::Single(theirs)).await?;
            self.wait_until_sent(&mut migration, completion).await?;
            self.wait_until_moved(&migration).await
        };
        // A failure of either side must not leave the other one waiting.
        let send = async {
            let sent = send.await;
            if sent.is_err() {
                let _is_closed = control.shutdown(Shutdown::Both);
            }
            sent
        };
        let receive = self.with_memory_files(move |files| {
            let received = files.receive(instance, memory, &ours, bytes_max);
            let _is_closed = ours.shutdown(Shutdown::Both);
            received
        });
        let (sent, received) = tokio::join!(send, receive);
        // If the file has failed, QEMU only reports a broken pipe.
        let partial = received?;
        sent?;
        if migration.timeout.state() == DeadlineState::Canceled {
            return Err(HvError::SaveCanceled);
        }
        self.with_memory_files(move |_| partial.commit(guest)).await
    }

    /// Brings the guest into a state from which QEMU can send it, and describes it.
    async fn prepare_save(&self, instance: InstanceUuid) -> Result<MovableGuest, HvError> {
        // An interrupted attempt may have left a migration, even a completed one.
        self.cancel_migration(instance).await?;
        match self.query_run_state(instance).await? {
            RunState::Running | RunState::Paused => {}
            RunState::Postmigrate | RunState::FinishMigrate => {
                self.resume_locally(instance, false).await?;
            }
            state => {
                let reason = format!("QEMU reports the state {state}");
                return Err(HvError::NotSaved { reason });
            }
        }
        let guest =
            self.with_guest(instance, async |guest| self.describe_guest(guest).await).await?;
        guest.ok_or(HvError::NotRunning { instance })
    }

    async fn load_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        memory: MemoryId,
    ) -> Result<(), HvError> {
        let instance = spec.instance;
        let saved = self.with_memory_files(move |files| files.open(instance, memory)).await?;
        let saved = saved.ok_or(HvError::NoSavedMemory)?;
        // An interrupted attempt may have left a guest with a part of the memory.
        self.remove_unused_guest(spec).await?;
        let mut spec = spec.clone();
        if let HvParams::Kvm(params) = &mut spec.hvparams {
            params.forbid_post_copy();
        }
        let endpoint = self.accept_guest(&spec, disks, Routes::AtLaunch, 0).await?;
        let Err(cause) = self.feed_guest(&spec, disks, saved, &endpoint).await else {
            return Ok(());
        };
        self.remove_unused_guest(&spec).await?;
        let reason = match cause {
            HvError::NotArrived { reason, .. } => reason,
            HvError::NotRunning { .. } | HvError::Qmp { source: QmpError::Closed { .. }, .. } => {
                let ended = self.in_run_dir(&self.run_dir(instance), RunDir::read_exit).await?;
                ended.map(|ended| ended.log_tail).unwrap_or_default()
            }
            other => return Err(other),
        };
        Err(HvError::NotLoaded { reason })
    }

    async fn feed_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        saved: SavedFile,
        endpoint: &Endpoint,
    ) -> Result<(), HvError> {
        let socket = into_blocking(endpoint.open().await?)
            .map_err(io_error("set up", MIGRATION_FD_NAME.as_ref()))?;
        self.with_memory_files(move |_| saved.send(socket)).await?;
        let paths = disk_paths(spec, disks)?;
        let finish = async |guest: &AttachedGuest| {
            wait_until_loaded(guest).await?;
            // Unlike in a migration, the records of changed blocks are already on this node.
            guest.track_from_start(&paths).await;
            Ok(())
        };
        self.with_guest(spec.instance, finish).await
    }

    /// Removes the guest of `spec`, if there is one. Fails if a guest may have executed.
    async fn remove_unused_guest(&self, spec: &GuestSpec) -> Result<(), HvError> {
        let instance = spec.instance;
        let dir = self.run_dir(instance);
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(guest) = self.refresh_slot(&dir, &mut slot).await? else { return Ok(()) };
        let running = guest.record().spec.epoch;
        if running != spec.epoch || !self.is_incoming(guest).await? {
            return Err(HvError::OtherEpochRuns { instance, requested: spec.epoch, running });
        }
        self.clean_up_failed_start(&dir, spec, &mut slot).await
    }
}

/// Returns a blocking socket for a thread, and its peer for QEMU.
fn socket_pair() -> std::io::Result<(UnixStream, tokio::net::UnixStream)> {
    let (ours, theirs) = tokio::net::UnixStream::pair()?;
    setsockopt(&theirs, SndBuf, &SOCKET_BUFFER_BYTES)?;
    Ok((into_blocking(ours)?, theirs))
}

fn into_blocking(socket: tokio::net::UnixStream) -> std::io::Result<UnixStream> {
    let socket = socket.into_std()?;
    setsockopt(&socket, SndBuf, &SOCKET_BUFFER_BYTES)?;
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(SOCKET_TIMEOUT))?;
    socket.set_write_timeout(Some(SOCKET_TIMEOUT))?;
    Ok(socket)
}

impl SavedMemory for KvmHypervisor {
    fn save_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
        deadline: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.save_guest(instance, memory, deadline))
    }

    fn inspect_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>> {
        Box::pin(self.with_memory_files(move |files| {
            Ok(files.open(instance, memory)?.map(|saved| saved.record.guest))
        }))
    }

    fn load_memory<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
        memory: MemoryId,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.load_guest(spec, disks, memory))
    }

    fn copy_memory(
        &self,
        instance: InstanceUuid,
        from: MemoryId,
        to: MemoryId,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.with_memory_files(move |files| files.link(instance, from, to)))
    }

    fn discard_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.with_memory_files(move |files| files.discard(instance, memory)))
    }

    fn list_memory(&self) -> BoxFuture<'_, Result<Vec<(InstanceUuid, MemoryId)>, HvError>> {
        Box::pin(self.with_memory_files(MemoryFiles::list))
    }
}
