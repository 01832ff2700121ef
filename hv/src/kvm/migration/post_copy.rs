//! Post-copy migration: the guest runs on the target, whose QEMU fetches pages on demand.
//!
//! When the connection breaks, both QEMUs pause the migration and keep their state. Each gets a new
//! connection as an open socket, because an isolated QEMU can neither listen nor connect.

use std::os::fd::OwnedFd;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use tokio::net::UnixStream;
use tokio::time::Instant;

use super::{MIGRATION_FD_NAME, POLL_INTERVAL, sleep_or_time_out};
use crate::contract::migration::{MigrationChannel, OutgoingMigration, PostCopy};
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::migration::{
    Capability, CapabilityStatus, Migrate, MigratePause, MigrateRecover, MigrateSetCapabilities,
    MigrateStartPostcopy, MigrationStatus, QueryMigrate,
};

type HvFuture<'a, T = ()> = BoxFuture<'a, Result<T, HvError>>;

/// The number of pre-copy passes before the switch to post-copy. A quiet guest needs two or three,
/// and should not take the risk of post-copy; each further pass delays a busy guest.
pub(crate) const PASSES_MAX: u64 = 3;

/// How long post-copy may make no progress. This covers the restart of a daemon or of a network
/// switch. A higher value holds the locks longer when the other machine is dead.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The delay between attempts to reconnect. The guest may hang meanwhile.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The maximum time that one iteration counts towards [`STALL_TIMEOUT`]. The future is not polled
/// while the master is away, and that time says nothing about the other node.
const STALL_INCREMENT_MAX: Duration = Duration::from_secs(10);

/// Returns the status of the guest's migration.
pub(crate) async fn query_migration_status(
    guest: &AttachedGuest,
) -> Result<MigrationStatus, HvError> {
    Ok(guest.execute(QueryMigrate).await?.status)
}

/// Rejects hotplug during post-copy, when a part of the guest's memory is on another node.
pub(crate) async fn check_hotplug_allowed(guest: &AttachedGuest) -> Result<(), HvError> {
    if query_migration_status(guest).await?.is_post_copy() {
        let reason = "during a migration; `gnt-instance migrate --cleanup` finishes it";
        return Err(HvError::NoHotplug { reason: reason.to_owned() });
    }
    Ok(())
}

pub(super) async fn pass_socket(
    guest: &AttachedGuest,
    socket: UnixStream,
) -> Result<String, HvError> {
    let socket = socket.into_std().map_err(io_error("pass on", MIGRATION_FD_NAME.as_ref()))?;
    guest.pass_fd(MIGRATION_FD_NAME, OwnedFd::from(socket)).await?;
    Ok(format!("fd:{MIGRATION_FD_NAME}"))
}

async fn switch(guest: &AttachedGuest) -> Result<(), HvError> {
    let instance = guest.instance();
    let started = Instant::now();
    let outcome_unknown = |error| HvError::MayHaveSwitched { source: Box::new(error) };
    if query_migration_status(guest).await? == MigrationStatus::Active {
        guest.execute_slow(MigrateStartPostcopy).await.map_err(outcome_unknown)?;
    }
    loop {
        // QEMU flushes the disks meanwhile.
        let info = guest.execute_slow(QueryMigrate).await.map_err(outcome_unknown)?;
        match &info.status {
            MigrationStatus::Completed => return Ok(()),
            state if state.is_post_copy() => return Ok(()),
            state if state.is_idle() => return Err(info.to_error(instance)),
            _ => sleep_or_time_out(instance, started).await.map_err(outcome_unknown)?,
        }
    }
}

async fn reconnect(guest: &AttachedGuest, epoch: RunEpoch) -> Result<UnixStream, HvError> {
    let instance = guest.instance();
    let running = guest.record().spec.epoch;
    if running != epoch {
        return Err(HvError::OtherEpochRuns { instance, requested: epoch, running });
    }
    let started = Instant::now();
    loop {
        match query_migration_status(guest).await? {
            MigrationStatus::PostcopyPaused => break,
            state if state.is_post_copy() => {
                // QEMU has not noticed the dead connection. This fails if it has just done so.
                let _already_paused = guest.execute(MigratePause).await;
                sleep_or_time_out(instance, started).await?;
            }
            state => {
                let reason = format!("it does not wait for memory; QEMU reports the state {state}");
                return Err(HvError::NotArrived { instance, reason });
            }
        }
    }
    let (ours, theirs) =
        UnixStream::pair().map_err(io_error("create", MIGRATION_FD_NAME.as_ref()))?;
    let uri = pass_socket(guest, theirs).await?;
    guest.execute(MigrateRecover { uri: &uri }).await?;
    Ok(ours)
}

impl KvmHypervisor {
    /// Enables post-copy on the target of a migration, if the guest's parameters allow it.
    pub(crate) async fn enable_post_copy(&self, guest: &AttachedGuest) -> Result<(), HvError> {
        let params = kvm_params(&guest.record().spec)?.clone();
        if !params.has_post_copy() {
            return Ok(());
        }
        let post_copy = CapabilityStatus { capability: Capability::PostcopyRam, state: true };
        // QEMU opens the device for its check, and keeps it open.
        let command = MigrateSetCapabilities { capabilities: vec![post_copy] };
        self.execute_with_devices(guest, &["dev/userfaultfd"], command).await.map_err(|error| {
            let reason = format!(
                "QEMU cannot use post-copy on this node ({}). An isolated QEMU needs version 8.0 \
                 and Linux 6.1, or `sysctl vm.unprivileged_userfaultfd=1`",
                gantry_wire::ErrorChain(&error)
            );
            HvError::Invalid { field: "migration_caps", value: params.migration_caps, reason }
        })
    }

    async fn resume_post_copy(
        &self,
        instance: InstanceUuid,
        channel: &dyn MigrationChannel,
    ) -> Result<(), HvError> {
        let socket = channel.open().await?;
        self.with_guest(instance, async |guest| {
            let resume = Migrate { uri: &pass_socket(guest, socket).await?, resume: true };
            guest.execute(resume).await
        })
        .await
    }

    async fn drive_post_copy(
        &self,
        migration: OutgoingMigration,
        channel: &dyn MigrationChannel,
    ) -> Result<(), HvError> {
        let instance = migration.instance;
        let mut stalled = Duration::ZERO;
        let mut polled_at = Instant::now();
        let mut reason = "the new node does not answer".to_owned();
        while stalled < STALL_TIMEOUT {
            stalled += std::mem::replace(&mut polled_at, Instant::now())
                .elapsed()
                .min(STALL_INCREMENT_MAX);
            let Some((info, changed)) = self.query_migration(instance).await? else { continue };
            match &info.status {
                MigrationStatus::Completed => return Ok(()),
                MigrationStatus::PostcopyPaused => {
                    if let Err(error) = self.resume_post_copy(instance, channel).await {
                        reason = error.to_string();
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                state if state.is_post_copy() => {
                    let before = migration.progress.send_replace(info.progress());
                    if *state == MigrationStatus::PostcopyActive && before != info.progress() {
                        stalled = Duration::ZERO;
                    }
                    let _timed_out = tokio::time::timeout(POLL_INTERVAL, changed.notified()).await;
                }
                _ => return Err(info.to_error(instance)),
            }
        }
        Err(HvError::RestNotSent { reason })
    }
}

impl PostCopy for KvmHypervisor {
    fn switch(&self, instance: InstanceUuid) -> HvFuture<'_> {
        Box::pin(self.with_guest(instance, switch))
    }

    fn send_rest<'a>(
        &'a self,
        migration: OutgoingMigration,
        channel: &'a dyn MigrationChannel,
    ) -> HvFuture<'a> {
        Box::pin(self.drive_post_copy(migration, channel))
    }

    fn lacks_memory(&self, instance: InstanceUuid) -> HvFuture<'_, bool> {
        Box::pin(async move {
            match self.with_guest(instance, query_migration_status).await {
                Err(HvError::NotRunning { .. }) => Ok(false),
                state => Ok(state?.is_post_copy()),
            }
        })
    }

    fn reconnect(&self, instance: InstanceUuid, epoch: RunEpoch) -> HvFuture<'_, UnixStream> {
        Box::pin(self.with_guest(instance, async move |guest| reconnect(guest, epoch).await))
    }
}
