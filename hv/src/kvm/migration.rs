//! Live migration of KVM guests.
//!
//! The target node starts a QEMU that waits for the memory on a socket. The source node passes its
//! QEMU a connection to that socket. Neither QEMU decides where the guest executes: the target
//! starts paused, and only its daemon resumes it. Without a return path, QEMU's status `completed`
//! means only that everything was written to the connection.

pub(crate) mod blockers;
mod convergence;
pub(crate) mod memory_files;
pub(crate) mod multifd;
pub(crate) mod post_copy;
mod saved_memory;
mod switchover;
pub(crate) mod versions;

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{CallOutcome, MigrationStage, Recovery};
use gantry_model::rpc::facts::MovableGuest;
use gantry_model::rpc::report::GuestState;
use tokio::net::UnixStream;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use self::convergence::Convergence;
use super::lifecycle::taps::Routes;
use super::qmp::block::BlockdevSetActive;
use super::qmp::machine::{Cont, QomGet, QueryStatus, QueryVersion, RunState, Stop, VersionTriple};
use super::qmp::migration::{
    Capability, CapabilityStatus, Migrate, MigrateCancel, MigrateContinue, MigrateSetCapabilities,
    MigrateSetParameters, MigrationInfo, MigrationStatus, QueryMigrate,
};
use crate::contract::Device;
use crate::contract::epoch::{outcome_for_other_epoch, unknown_outcome};
use crate::contract::migration::{
    DirectSwitchover, Endpoint, LiveMigration, MigrationChannel, MigrationIntent, MigrationSockets,
    OutgoingMigration, ParallelMigration, PostCopy, Progress,
};
use crate::error::{HvError, QmpError};
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::hotplug::with_fixed_positions;
use crate::kvm::lifecycle::records::GuestRecord;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::migration::blockers::{check_live_migration_safe, find_non_live_reason};
use crate::kvm::migration::post_copy::PASSES_MAX;
use crate::kvm::migration::versions::compatible_versions;
use crate::kvm::run_dir::RunDir;
use crate::shutdown_timeout::DeadlineState;

/// How long a migration may make no progress. A lower value gives up when a network or disk pauses
/// briefly; a higher value holds the locks longer for a migration that will never end.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval at which a migration is polled. QEMU sends an event for each status change, so this
/// only bounds the age of the reported progress and the time to notice a stall.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The poll interval while QEMU changes its state, which takes milliseconds with the guest paused.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How often QEMU is asked again without a delay when it has completed a migration but has not yet
/// changed its run state. The guest may be paused, and a timer takes longer than that change.
const IMMEDIATE_POLLS_MAX: u32 = 20;

/// How long QEMU may take to load the received state, normally milliseconds. A lower value fails
/// migrations to a busy node; a higher value keeps the guest paused longer if memory is missing.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// How long QEMU may take to accept the connection, which is already open by then. A lower value
/// fails migrations to a busy node; a higher value waits longer for a guest that was never sent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The name under which the migration socket is passed to QEMU.
pub(super) const MIGRATION_FD_NAME: &str = "migration";

/// An open way to the target node.
enum Connection {
    /// A socket that QEMU is given.
    Single(UnixStream),
    /// Takes the sockets that QEMU makes.
    Parallel(oneshot::Sender<MigrationSockets>),
}

impl MigrationInfo {
    pub(super) fn progress(&self) -> Progress {
        Progress {
            sent_bytes: self.ram.transferred,
            total_bytes: self.ram.total,
            remaining_bytes: Some(self.ram.remaining),
            should_switch: false,
        }
    }

    /// Returns the error for a failed or canceled migration.
    pub(super) fn to_error(&self, instance: InstanceUuid) -> HvError {
        let reason = match self.error_desc.as_deref().unwrap_or_default() {
            "" => "QEMU gives no reason; the other node may have refused the guest",
            description => description,
        };
        HvError::NotSent { instance, reason: reason.to_owned() }
    }
}

impl KvmHypervisor {
    async fn check_guest_movable(
        &self,
        instance: InstanceUuid,
    ) -> Result<Option<MovableGuest>, HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(attached) = self.refresh_slot(&self.run_dir(instance), &mut slot).await? else {
            return Ok(None);
        };
        let movable = self.describe_guest(attached).await?;
        if movable.as_ref().is_some_and(|guest| guest.report.state == GuestState::Paused) {
            check_not_quiesced(attached)?;
        }
        Ok(movable)
    }

    /// Returns `None` if the guest has exited meanwhile.
    async fn describe_guest(
        &self,
        attached: &AttachedGuest,
    ) -> Result<Option<MovableGuest>, HvError> {
        let get_machine_type = QomGet { path: "/machine", property: "type" };
        let machine = attached.execute(get_machine_type).await?;
        let machine = machine.strip_suffix("-machine");
        let VersionTriple { major, minor, micro } = attached.execute(QueryVersion).await?.qemu;
        let version = format!("{major}.{minor}.{micro}");
        // The disks may get other indexes on the target, and must stay in their slots.
        let spec = with_fixed_positions(&attached.record().spec);
        let non_live_reason = find_non_live_reason(attached).await?.map(str::to_owned);
        let compatible_versions = compatible_versions(&version);
        let machine = machine.map(str::to_owned);
        let Some(mut report) = self.query_report(attached).await? else { return Ok(None) };
        // The report says "running" if the monitor does not answer. A guest that has left must not
        // migrate again: the rollback would resume it, although it may run on its first target.
        if attached.execute(QueryStatus).await?.status == RunState::Postmigrate {
            report.state = GuestState::Moved;
        }
        Ok(Some(MovableGuest {
            report,
            machine,
            version,
            compatible_versions,
            non_live_reason,
            supports_channels: multifd::is_supported(attached.record().isolation),
            spec,
        }))
    }

    pub(super) async fn accept_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        routes: Routes,
        n_channels: u8,
    ) -> Result<Endpoint, HvError> {
        if spec.has_host_devices() {
            let what = "continue a guest that has PCI devices";
            return Err(HvError::Unsupported { kind: spec.hvparams.kind(), what });
        }
        let prepared = self.prepare(spec, disks).await?;
        let dir = self.run_dir(spec.instance);
        let instance = spec.instance;
        let endpoint = Endpoint::Socket(dir.incoming_socket());
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        if let Some(attached) = self.refresh_slot(&dir, &mut slot).await? {
            let requested = spec.epoch;
            let running = attached.record().spec.epoch;
            if requested != running {
                return Err(HvError::OtherEpochRuns { instance, requested, running });
            }
            if !self.is_incoming(attached).await? {
                return Ok(endpoint);
            }
            let finished = self.finish_accept(attached).await;
            if finished.is_err() {
                self.clean_up_failed_start(&dir, spec, &mut slot).await?;
            }
            return finished.map(|()| endpoint);
        }
        self.reject_stale_epoch(&dir, spec).await?;
        let record = GuestRecord { incoming: true, ..prepared.record(spec) };
        let launched = self
            .launch(&dir, &record, prepared.host_resources(routes).with_channels(n_channels))
            .await;
        let ready = match launched {
            Ok(attached) => {
                let attached = &*slot.insert(attached);
                let configured = set_capabilities(attached, &[]).await;
                configured.and(self.enable_post_copy(attached).await)
            }
            Err(error) => Err(error),
        };
        if let Err(error) = ready {
            self.clean_up_failed_start(&dir, spec, &mut slot).await?;
            return Err(error);
        }
        Ok(endpoint)
    }

    /// Repeats the setup of an incoming guest's QEMU, because the call that launched it may have
    /// been interrupted. Does nothing once memory arrives: only a finished call precedes that.
    async fn finish_accept(&self, attached: &AttachedGuest) -> Result<(), HvError> {
        let status = post_copy::query_migration_status(attached).await?;
        if status == MigrationStatus::Active
            || status.is_post_copy()
            || attached.execute(QueryStatus).await?.status != RunState::Inmigrate
        {
            return Ok(());
        }
        let record = attached.record();
        let params = kvm_params(&record.spec)?;
        let display = self.resolve_display(&record.spec, params).await?;
        self.configure_qemu(attached, params, &display).await?;
        attached.track_from_arrival().await?;
        set_capabilities(attached, &[]).await?;
        self.enable_post_copy(attached).await
    }

    /// Whether the guest is the target of a migration and has not been resumed yet.
    pub(super) async fn is_incoming(&self, attached: &AttachedGuest) -> Result<bool, HvError> {
        let dir = self.run_dir(attached.instance());
        Ok(attached.record().incoming
            && !self.in_run_dir(&dir, |dir| Ok(dir.may_execute())).await?)
    }

    async fn migrate_guest(
        &self,
        mut migration: OutgoingMigration,
        channel: &dyn MigrationChannel,
    ) -> Result<(), HvError> {
        let instance = migration.instance;
        let state = self.query_run_state(instance).await?;
        let was_paused = matches!(state, RunState::Paused | RunState::Prelaunch);
        match state {
            RunState::Postmigrate => return Ok(()),
            RunState::Running => {}
            RunState::Paused | RunState::Prelaunch => {
                self.with_guest(instance, async |guest| check_not_quiesced(guest)).await?;
            }
            // The target resumes the guest with `cont`, which is meant for one that was awake.
            RunState::Suspended => {
                self.with_guest(instance, async |guest| guest.wake_if_suspended().await).await?;
            }
            state => {
                let reason = format!("QEMU reports the state {state}");
                return Err(HvError::NotSent { instance, reason });
            }
        }
        if migration.timeout.state() == DeadlineState::Canceled {
            return Err(HvError::MigrationCanceled { instance });
        }
        let connection = match migration.limits.channels {
            0 => Connection::Single(channel.open().await?),
            n_channels => Connection::Parallel(channel.open_parallel(n_channels).await?),
        };
        let sent = match self.start_sending(&migration, connection).await {
            Ok(completion) => self.wait_until_sent(&mut migration, completion).await,
            Err(error) => Err(error),
        };
        if let Err(cause) = sent {
            if let Err(error) = self.resume_locally(instance, was_paused).await {
                // The job resumes the guest when it rolls back, and reports it if that fails, too.
                tracing::warn!(%instance, %error, "cannot resume a guest after a failed migration");
            }
            return Err(cause);
        }
        // From here on the target may execute, so no failure may resume the guest.
        channel.announce_completion().await;
        self.wait_until_moved(&migration).await
    }

    /// Returns a receiver that changes when this migration completes.
    async fn start_sending(
        &self,
        migration: &OutgoingMigration,
        connection: Connection,
    ) -> Result<watch::Receiver<bool>, HvError> {
        let instance = migration.instance;
        let n_channels = migration.limits.channels;
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(attached) = self.refresh_slot(&self.run_dir(instance), &mut slot).await? else {
            return Err(HvError::NotRunning { instance });
        };
        self.close_fleecing_images(attached).await?;
        super::lifecycle::tpm::check_alive(
            &*self.config.blocking,
            &self.run_dir(instance),
            &attached.record(),
        )
        .await?;
        if migration.live {
            check_live_migration_safe(attached).await?;
        }
        if !migration.with_disks {
            // A job that lost contact with this node may have left mirror jobs behind.
            self.abandon_copies(attached, &[]).await?;
        }
        let capabilities = [
            // QEMU then pauses the guest, and waits before it releases the disks.
            (Capability::PauseBeforeSwitchover, migration.with_disks),
            (Capability::AutoConverge, migration.limits.throttles),
            (Capability::Multifd, n_channels > 0),
            (Capability::Xbzrle, migration.limits.sends_differences),
            (Capability::PostcopyRam, migration.limits.post_copy),
            // QEMU then completes only when the target has loaded the guest.
            (Capability::ReturnPath, migration.limits.direct_switchover),
        ];
        set_capabilities(attached, &capabilities).await?;
        let limits = MigrateSetParameters {
            downtime_limit: migration.limits.downtime.0,
            max_bandwidth: migration.limits.bandwidth.bytes(),
            max_postcopy_bandwidth: migration.limits.bandwidth.bytes(),
            multifd_channels: (n_channels > 0).then_some(n_channels),
        };
        attached.execute(limits).await?;
        if !migration.live {
            attached.execute(Stop).await?;
        }
        if migration.limits.direct_switchover {
            attached.expect_switchover();
        }
        let completion = attached.watch_migration_completion();
        match connection {
            Connection::Single(socket) => {
                let uri = post_copy::pass_socket(attached, socket).await?;
                attached.execute(Migrate { uri: &uri, resume: false }).await?;
            }
            // If the channel has failed meanwhile, the sockets close and QEMU reports that.
            Connection::Parallel(channel) => {
                drop(channel.send(multifd::start(attached, n_channels).await?));
            }
        }
        Ok(completion)
    }

    /// Waits until the migration has the status `completed`. QEMU never leaves that status, not
    /// even for `migrate_cancel`, and it resumes the guest only after other ones.
    async fn wait_until_sent(
        &self,
        migration: &mut OutgoingMigration,
        mut completion: watch::Receiver<bool>,
    ) -> Result<(), HvError> {
        let instance = migration.instance;
        let mut last_progress = Progress::default();
        let mut progressed_at = Instant::now();
        let mut convergence = Convergence::new(progressed_at);
        loop {
            let polled = tokio::select! {
                biased;
                // If the monitor has reconnected, only the query notices the completion.
                Ok(()) = completion.changed() => return Ok(()),
                polled = self.query_migration(instance) => polled?,
            };
            // An unresponsive QEMU counts as making no progress, so the same timeout applies.
            if let Some((info, _)) = &polled {
                if info.progress() != last_progress {
                    last_progress = info.progress();
                    progressed_at = Instant::now();
                    let should_switch = migration.limits.post_copy
                        && migration.timeout.state() != DeadlineState::Canceled
                        && info.status == MigrationStatus::Active
                        && info.ram.dirty_sync_count > PASSES_MAX;
                    migration.progress.send_replace(Progress { should_switch, ..last_progress });
                }
                match &info.status {
                    MigrationStatus::PreSwitchover => {
                        match self.with_guest(instance, switch_over).await {
                            Ok(()) => continue,
                            Err(error) => return self.abort_migration(error, instance).await,
                        }
                    }
                    MigrationStatus::Active
                        if !migration.limits.post_copy
                            && convergence.is_hopeless(info, Instant::now()) =>
                    {
                        let reason = convergence::explain(info, migration.limits);
                        return self
                            .abort_migration(HvError::NotSent { instance, reason }, instance)
                            .await;
                    }
                    MigrationStatus::Completed => return Ok(()),
                    MigrationStatus::Cancelled | MigrationStatus::Failed => {
                        return Err(info.to_error(instance));
                    }
                    // The names of the intermediate states differ between QEMU versions.
                    _ => {}
                }
            }
            if migration.timeout.state() == DeadlineState::Canceled {
                return self
                    .abort_migration(HvError::MigrationCanceled { instance }, instance)
                    .await;
            }
            if progressed_at.elapsed() > STALL_TIMEOUT {
                let reason = format!("nothing was sent for {} seconds", STALL_TIMEOUT.as_secs());
                return self.abort_migration(HvError::NotSent { instance, reason }, instance).await;
            }
            match polled {
                Some((_, changed)) => {
                    migration.timeout.wait(POLL_INTERVAL, changed.notified()).await;
                }
                None => tokio::time::sleep(FAST_POLL_INTERVAL).await,
            }
        }
    }

    /// Publishes the final progress of a completed migration, and waits for the run state in which
    /// the guest is reported as moved.
    async fn wait_until_moved(&self, migration: &OutgoingMigration) -> Result<(), HvError> {
        let instance = migration.instance;
        if let Some((info, _)) = self.query_migration(instance).await? {
            migration.progress.send_replace(info.progress());
        }
        let started = Instant::now();
        let mut n_immediate_polls = 0;
        while self.query_run_state(instance).await? != RunState::Postmigrate {
            if n_immediate_polls < IMMEDIATE_POLLS_MAX {
                n_immediate_polls += 1;
            } else {
                sleep_or_time_out(instance, started).await?;
            }
        }
        Ok(())
    }

    /// Cancels a migration and fails with `cause`. The target then never resumes the guest, even if
    /// it has received all the memory.
    async fn abort_migration(&self, cause: HvError, instance: InstanceUuid) -> Result<(), HvError> {
        if let Err(error) = self.cancel_migration(instance).await {
            // The caller closes the connection, which ends the migration when QEMU wakes up.
            tracing::warn!(%instance, %error, "QEMU did not cancel a migration");
        }
        Err(cause)
    }

    /// Queries the migration. Returns `None` if QEMU is too busy to answer in time.
    pub(super) async fn query_migration(
        &self,
        instance: InstanceUuid,
    ) -> Result<Option<(MigrationInfo, std::sync::Arc<tokio::sync::Notify>)>, HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(attached) = self.refresh_slot(&self.run_dir(instance), &mut slot).await? else {
            return Err(HvError::NotRunning { instance });
        };
        match attached.execute(QueryMigrate).await {
            Ok(info) => Ok(Some((info, attached.migration_changed()))),
            Err(HvError::Qmp { source: QmpError::TimedOut { .. }, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn query_run_state(&self, instance: InstanceUuid) -> Result<RunState, HvError> {
        self.with_guest(instance, async |guest| Ok(guest.execute(QueryStatus).await?.status)).await
    }

    /// Resumes the guest on the source after a failed migration. QEMU does that itself, unless we
    /// paused the guest beforehand. With `paused`, the guest is paused afterwards.
    async fn resume_locally(&self, instance: InstanceUuid, paused: bool) -> Result<(), HvError> {
        let started = Instant::now();
        loop {
            match self.query_run_state(instance).await? {
                RunState::Paused | RunState::Prelaunch | RunState::IoError if paused => {
                    return Ok(());
                }
                RunState::Running | RunState::Postmigrate if paused => {
                    return self.with_guest(instance, pause_again).await;
                }
                // A guest that has ended or suspended itself does not react to `cont`.
                RunState::Running
                | RunState::Suspended
                | RunState::Shutdown
                | RunState::GuestPanicked
                | RunState::InternalError => {
                    return Ok(());
                }
                RunState::FinishMigrate => sleep_or_time_out(instance, started).await?,
                _ => {
                    return self
                        .with_guest(instance, async |guest| guest.execute(Cont).await)
                        .await;
                }
            }
        }
    }

    /// Resumes the guest. A failure is definite only if the guest has never executed here.
    /// Otherwise it may have written to its disks, and the source must not resume with its old
    /// memory.
    async fn resume_guest(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
        paused: bool,
    ) -> Result<(), HvError> {
        let error = match self.try_resume(instance, epoch, paused).await {
            Err(error) if !matches!(error, HvError::OtherEpochRuns { .. }) => error,
            result => return result,
        };
        let may_have_run = move |dir: &RunDir| {
            let ended = dir.read_exit()?.filter(|ended| ended.epoch == epoch);
            Ok(dir.may_execute() || ended.is_some_and(|ended| ended.executed))
        };
        match self.in_run_dir(&self.run_dir(instance), may_have_run).await {
            Ok(false) => Err(error),
            Ok(true) | Err(_) => Err(HvError::MayHaveRun { instance, source: Box::new(error) }),
        }
    }

    async fn try_resume(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
        paused: bool,
    ) -> Result<(), HvError> {
        let dir = self.run_dir(instance);
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(attached) = self.refresh_slot(&dir, &mut slot).await? else {
            return self.check_has_executed(&dir, epoch).await;
        };
        let record = attached.record().clone();
        if record.spec.epoch != epoch {
            let running = record.spec.epoch;
            return Err(HvError::OtherEpochRuns { instance, requested: epoch, running });
        }
        if !self.is_incoming(attached).await? {
            let has_switched = post_copy::query_migration_status(attached).await?.is_post_copy();
            if has_switched
                && attached.execute(QueryStatus).await?.status == RunState::FinishMigrate
            {
                let reason = "it has switched to post-copy, and cannot continue here".to_owned();
                return Err(HvError::NotSent { instance, reason });
            }
            drop(slot);
            // A post-copy migration still delivers the guest's memory, so it must not be canceled.
            if !has_switched {
                self.cancel_migration(instance).await?;
            }
            return self.resume_locally(instance, paused).await;
        }
        let Err(error) = wait_until_loaded(attached).await else {
            if paused {
                activate_disks(attached).await?;
            }
            return self.begin_execution(&dir, attached, paused).await.map(|_| ());
        };
        // A QEMU that exits closes its monitor before its process is gone.
        let is_exiting = matches!(error, HvError::Qmp { source: QmpError::Closed { .. }, .. });
        let is_alive = !is_exiting && attached.is_alive()?;
        self.clean_up_failed_start(&dir, &record.spec, &mut slot).await?;
        if is_alive {
            return Err(error);
        }
        let log_tail = self.in_run_dir(&dir, RunDir::read_exit).await?.map(|ended| ended.log_tail);
        Err(not_arrived_error(instance, log_tail.unwrap_or_default()))
    }

    /// Handles the resume of a guest that is gone. Succeeds if it was resumed and has exited since.
    async fn check_has_executed(&self, dir: &RunDir, epoch: RunEpoch) -> Result<(), HvError> {
        match self.in_run_dir(dir, RunDir::read_exit).await? {
            Some(ended) if ended.epoch == epoch && ended.executed => Ok(()),
            Some(ended) if ended.epoch == epoch => {
                Err(not_arrived_error(dir.instance(), ended.log_tail))
            }
            _ => Err(HvError::NotRunning { instance: dir.instance() }),
        }
    }

    /// Cancels any outgoing migration and waits until it has ended.
    async fn cancel_migration(&self, instance: InstanceUuid) -> Result<(), HvError> {
        self.with_guest(instance, async |guest| guest.execute(MigrateCancel).await).await?;
        let started = Instant::now();
        loop {
            if self.query_migration(instance).await?.is_some_and(|(info, _)| info.status.is_idle())
            {
                return Ok(());
            }
            sleep_or_time_out(instance, started).await?;
        }
    }

    async fn recover_migration(&self, intent: MigrationIntent<'_>) -> Result<Recovery, HvError> {
        let done = || Recovery::Done(CallOutcome::default());
        let instance = match intent {
            MigrationIntent::Accept(accept) => accept.spec.instance,
            MigrationIntent::Migrate(migrate) => migrate.instance,
        };
        let dir = self.run_dir(instance);
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let local_guest = self.refresh_slot(&dir, &mut slot).await?;
        let accept = match (intent, local_guest) {
            (MigrationIntent::Accept(accept), _) => accept,
            (MigrationIntent::Migrate(call), Some(guest)) => {
                let is_done =
                    guest.query_run_state().await.is_ok_and(|state| state == RunState::Postmigrate)
                        || (call.stage == MigrationStage::Switch
                            && post_copy::query_migration_status(guest).await?.is_post_copy());
                return Ok(if is_done { done() } else { Recovery::NotStarted });
            }
            // The guest may have exited either before or after it was sent.
            (MigrationIntent::Migrate(_), None) => {
                return Ok(Recovery::Unknown(HvError::MovedOrEnded { instance }.to_string()));
            }
        };
        let requested = accept.spec.epoch;
        if let Some(attached) = local_guest {
            let running = attached.record().spec.epoch;
            if running != requested {
                return Ok(outcome_for_other_epoch(requested, running));
            }
            // If this fails, the repeated call tries again, and then removes the guest.
            let is_ready = self.finish_accept(attached).await.is_ok();
            return Ok(if is_ready { done() } else { Recovery::NotStarted });
        }
        Ok(match self.in_run_dir(&dir, RunDir::read_exit).await? {
            Some(ended) if ended.epoch > requested => {
                outcome_for_other_epoch(requested, ended.epoch)
            }
            _ => Recovery::NotStarted,
        })
    }
}

/// Sleeps briefly while QEMU ends a migration. Fails if too much time has passed since `started`.
pub(super) async fn sleep_or_time_out(
    instance: InstanceUuid,
    started: Instant,
) -> Result<(), HvError> {
    if started.elapsed() > STALL_TIMEOUT {
        let reason =
            format!("QEMU did not end the migration in {} seconds", STALL_TIMEOUT.as_secs());
        return Err(HvError::NotSent { instance, reason });
    }
    tokio::time::sleep(FAST_POLL_INTERVAL).await;
    Ok(())
}

/// Sets these migration capabilities, and always enables events for status changes.
async fn set_capabilities(
    attached: &AttachedGuest,
    requested: &[(Capability, bool)],
) -> Result<(), HvError> {
    let with_events = requested.iter().chain(&[(Capability::Events, true)]);
    let capabilities =
        with_events.map(|&(capability, state)| CapabilityStatus { capability, state }).collect();
    attached.execute(MigrateSetCapabilities { capabilities }).await
}

/// Refuses a guest that an unfinished job has paused. Only this node's record says what to undo.
fn check_not_quiesced(guest: &AttachedGuest) -> Result<(), HvError> {
    let record = guest.record();
    if record.disk_ops.is_switching {
        return Err(HvError::Switching);
    }
    if record.disk_ops.is_quiesced {
        let reason = "an unfinished snapshot or copy of its disks has paused it".to_owned();
        return Err(HvError::NotSent { instance: guest.instance(), reason });
    }
    Ok(())
}

/// Takes back a paused guest that was sent. Only `cont` ends QEMU's state `postmigrate`, in which
/// the guest counts as moved, has no disks and cannot migrate again. So it executes for a moment.
async fn pause_again(guest: &AttachedGuest) -> Result<(), HvError> {
    guest.execute_slow(Cont).await?;
    guest.execute_slow(Stop).await
}

/// Takes over the disks of a guest that has arrived and stays paused. Otherwise QEMU would neither
/// lock them nor write to them before `cont`. Versions without the command do this on their own.
async fn activate_disks(guest: &AttachedGuest) -> Result<(), HvError> {
    match guest.execute_slow(BlockdevSetActive { active: true }).await {
        Err(HvError::Qmp { source: QmpError::Refused { class, .. }, .. })
            if class == "CommandNotFound" =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Finishes the disk copies and continues the migration. The target gets the last part of the
/// memory only once it has the disks.
async fn switch_over(attached: &AttachedGuest) -> Result<(), HvError> {
    super::block::mirror::finish(attached).await?;
    attached.execute(MigrateContinue { state: MigrationStatus::PreSwitchover }).await?;
    let started = Instant::now();
    while attached.execute_slow(QueryMigrate).await?.status == MigrationStatus::PreSwitchover {
        sleep_or_time_out(attached.instance(), started).await?;
    }
    Ok(())
}

/// Waits until the target's QEMU has loaded the guest's memory.
pub(super) async fn wait_until_loaded(attached: &AttachedGuest) -> Result<(), HvError> {
    let instance = attached.instance();
    let changed = attached.migration_changed();
    let started = Instant::now();
    loop {
        let info = attached.execute(QueryStatus).await?;
        if info.status != RunState::Inmigrate {
            return Ok(());
        }
        let state = post_copy::query_migration_status(attached).await?;
        let (timeout, reason) = if state == MigrationStatus::Active || state.is_post_copy() {
            (LOAD_TIMEOUT, "not all of its memory arrived")
        } else {
            (CONNECT_TIMEOUT, "its memory was not sent")
        };
        if started.elapsed() >= timeout {
            return Err(HvError::NotArrived { instance, reason: reason.to_owned() });
        }
        // Wake up on a status change, so that the guest starts as soon as it is loaded.
        let _timed_out = tokio::time::timeout(POLL_INTERVAL, changed.notified()).await;
    }
}

fn not_arrived_error(instance: InstanceUuid, log_tail: String) -> HvError {
    let reason =
        if log_tail.is_empty() { "QEMU has ended without a message".into() } else { log_tail };
    HvError::NotArrived { instance, reason }
}

impl LiveMigration for KvmHypervisor {
    fn check_movable(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>> {
        Box::pin(self.check_guest_movable(instance))
    }

    fn accept<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Endpoint, HvError>> {
        Box::pin(self.accept_guest(spec, disks, Routes::AtLaunch, 0))
    }

    fn migrate<'a>(
        &'a self,
        migration: OutgoingMigration,
        channel: &'a dyn MigrationChannel,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.migrate_guest(migration, channel))
    }

    fn resume(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resume_guest(instance, epoch, false))
    }

    fn keep_paused(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resume_guest(instance, epoch, true))
    }

    fn recover<'a>(&'a self, intent: MigrationIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovered = self.recover_migration(intent).await;
            recovered
                .unwrap_or_else(|error| unknown_outcome(&error, "ask what became of a migration"))
        })
    }

    fn post_copy(&self) -> Option<&dyn PostCopy> {
        Some(self)
    }

    fn parallel(&self) -> Option<&dyn ParallelMigration> {
        Some(self)
    }

    fn direct_switchover(&self) -> Option<&dyn DirectSwitchover> {
        Some(self)
    }
}
