//! Live migration, and the copies of a running guest's disks: the calls, and both ends of their
//! streams.
//!
//! The hypervisor actor owns the migrations that are in progress, so that they end if it fails.

pub(crate) mod incoming;
pub(crate) mod live_copy;
pub(crate) mod live_verify;
mod outgoing;
pub(crate) mod replica_mirror;
mod replies;
mod streams;
pub(crate) mod switchover;
pub(crate) mod tunnel;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_hv::{HvError, Hypervisor, MigrationIntent};
use gantry_model::config::{GuestSpec, MirrorRole};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, InstanceAccept, InstanceDiscard, InstanceMigrate, InstanceResume,
    MigrationInProgress, MigrationStage, Recovery,
};
use gantry_model::rpc::progress::Activity;
use gantry_model::rpc::report::GuestState;
use gantry_storage::StorageError;

pub(crate) use self::streams::accept_streams;
use self::switchover::require_direct_switchover;
use self::tunnel::require_post_copy;
use crate::calls::CallHandler;
use crate::disk::attach::detach_all;
use crate::disk::mirror;
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault, migration_unsupported};
use crate::hypervisor::copies::as_progress;
use crate::hypervisor::{
    HypervisorHandle, IncomingDisks, IncomingGuest, IncomingMigration, MemoryStreams, SendOutcome,
};
use crate::instance::{GuestHost, attach_all, refuse_second_guest};
use crate::network::{firewall, metadata};

/// How many times one call begins a migration that is interrupted. With one try, a restart of the
/// hypervisor actor would leave a post-copy guest without its memory; more only repeat a panic.
const SEND_TRIES: u32 = 3;

async fn recover(env: &NodeEnv, kind: HypervisorKind, intent: MigrationIntent<'_>) -> Recovery {
    let attempted = "check the outcome of a migration";
    match env.hypervisor(kind, attempted) {
        Ok(hypervisor) => match hypervisor.capabilities().live_migration {
            Some(migration) => migration.recover(intent).await,
            // The migration cannot have started.
            None => Recovery::NotStarted,
        },
        Err(fault) => Recovery::Unknown(fault.one_line()),
    }
}

/// Checks that every mirrored disk is still shared, because the guest still runs on the source
/// node. A replica stops being shared when its machine reboots, and this node must not then take it
/// for exclusive use.
async fn check_shared(env: &NodeEnv, spec: &GuestSpec, attempted: &str) -> Result<(), Fault> {
    for replica in spec.disks.iter().filter(|disk| disk.template().is_mirrored()) {
        if mirror::query_mirror_state(env, replica, attempted).await?.role
            != Some(MirrorRole::Shared)
        {
            return Err(disk_fault(&StorageError::NotShared { disk: replica.uuid }, attempted));
        }
    }
    Ok(())
}

async fn export(
    hypervisor: &dyn Hypervisor,
    spec: &GuestSpec,
    devices: Vec<Device>,
) -> Result<IncomingDisks, HvError> {
    let endpoint = hypervisor.live_copy()?.export(spec.instance).await?;
    let paths = spec.disks.iter().zip(devices).filter_map(|(disk, device)| match device {
        Device::Path(path) => Some((disk.uuid, path)),
        Device::Rbd(_) | Device::Record => None,
    });
    Ok(IncomingDisks { endpoint, devices: paths.collect() })
}

/// Lets the source node resume the accepted guest.
async fn permit_switchover(
    handle: &HypervisorHandle,
    call: &InstanceAccept,
    attempted: &str,
) -> Result<(), Fault> {
    let guest = IncomingGuest { instance: call.spec.instance, epoch: call.spec.epoch };
    let to_fault = |error: HvError| guest_fault(&error, attempted);
    let switchover = require_direct_switchover(&*handle.hypervisor).map_err(to_fault)?;
    switchover.permit(guest.instance, guest.epoch).await.map_err(to_fault)?;
    handle.expect_switchover(guest, call.from).await.map_err(|fault| fault.context(attempted))
}

impl CallHandler for InstanceAccept {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let spec = &self.spec;
            let attempted = format!("accept instance {} from another node", spec.name);
            let hypervisor = env.hypervisor(spec.hvparams.kind(), &attempted)?;
            let Some(migration) = hypervisor.capabilities().live_migration else {
                return Err(migration_unsupported(spec.hvparams.kind(), &attempted));
            };
            refuse_second_guest(env, spec, &attempted).await?;
            check_shared(env, spec, &attempted).await?;
            crate::instance::protect_nics(host, spec)
                .await
                .map_err(|fault| fault.context(&*attempted))?;
            let disks = attach_all(host, spec).await.map_err(|fault| fault.context(&*attempted))?;
            let accepted = match (self.channels, migration.parallel()) {
                (0, _) => migration.accept(spec, &disks).await,
                (n_channels, Some(parallel)) => {
                    parallel.accept_parallel(spec, &disks, n_channels).await
                }
                (_, None) => {
                    let what = "migrate over several connections";
                    Err(HvError::Unsupported { kind: hypervisor.kind(), what })
                }
            };
            // If this fails, the rollback removes the guest.
            let disks = if self.with_disks && accepted.is_ok() {
                let exported = export(&*hypervisor, spec, disks).await;
                Some(exported.map_err(|error| guest_fault(&error, &attempted))?)
            } else {
                None
            };
            env.resources_changed.notify_one();
            match accepted {
                Ok(endpoint) => {
                    let incoming = IncomingMigration {
                        endpoint: Some(endpoint),
                        disks,
                        streams: MemoryStreams::expect(self.channels),
                        ..IncomingMigration::new(spec.epoch, self.from)
                    };
                    let handle = env.hypervisor_handle(spec.hvparams.kind(), &attempted)?;
                    // If one of these fails, the rollback removes the guest.
                    if self.direct_switchover {
                        permit_switchover(handle, self, &attempted).await?;
                    }
                    let expected = handle.expect_guest(spec.instance, incoming).await;
                    expected.map_err(|fault| fault.context(&*attempted))?;
                    let mut warnings = metadata::offer(&host.network, spec).await;
                    warnings.extend(crate::disk::record_clients(env, &spec.disks).await);
                    Ok(CallOutcome { warnings, ..CallOutcome::default() })
                }
                Err(error) => {
                    let _logged = detach_all(env, &spec.disks).await;
                    Err(guest_fault(&error, &attempted))
                }
            }
        }
        .boxed()
    }

    fn recover<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        recover(&host.env, self.spec.hvparams.kind(), MigrationIntent::Accept(self)).boxed()
    }
}

impl CallHandler for InstanceDiscard {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let attempted = format!("discard the incoming guest of instance {}", self.instance);
            let hypervisor = env.hypervisor(self.hypervisor, &attempted)?;
            let to_fault = |error: HvError| guest_fault(&error, &attempted);
            let switchover = require_direct_switchover(&*hypervisor).map_err(to_fault)?;
            let discarded = switchover.discard(self.instance, self.epoch).await;
            env.resources_changed.notify_one();
            discarded.map_err(to_fault)?;
            // The guest of an older start may still use the disks.
            if !matches!(hypervisor.query(self.instance).await, Ok(None)) {
                return Ok(CallOutcome::default());
            }
            firewall::release(&host.network, self.hypervisor, self.instance);
            Ok(CallOutcome::with_notes(detach_all(env, &self.disks).await))
        }
        .boxed()
    }

    /// Repeating the call is safe, and gives the same answer.
    fn recover<'a>(&'a self, _: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}

impl CallHandler for InstanceMigrate {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("move instance {} to another node", self.instance);
            let handle = env.hypervisor_handle(self.hypervisor, &attempted)?;
            if self.stage == MigrationStage::Switch {
                // Do this first: a transfer that waits between two calls may hold the guest's lock.
                let ended = handle.end_outgoing(self.instance).await;
                ended.map_err(|fault| fault.context(&*attempted))?;
                let switched =
                    async { require_post_copy(&*handle.hypervisor)?.switch(self.instance).await };
                switched.await.map_err(|error| guest_fault(&error, &attempted))?;
                return Ok(CallOutcome::default());
            }
            send(env, self, handle, &attempted).await
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover(env, self.hypervisor, MigrationIntent::Migrate(self)).boxed()
    }
}

/// Sends the guest until it has left or it is time to report. An interrupted migration is treated
/// like one that a restart of the daemon has interrupted: the guest's state shows how it ended.
async fn send(
    env: &NodeEnv,
    call: &InstanceMigrate,
    handle: &HypervisorHandle,
    attempted: &str,
) -> Result<CallOutcome, Fault> {
    for _ in 0..SEND_TRIES {
        match outgoing::send(env, call, handle).await {
            SendOutcome::Unfinished(sent) => {
                let answer = MigrationInProgress { is_behind: sent.should_switch };
                let progress = as_progress(Activity::Migration, sent);
                return Ok(InstanceMigrate::outcome(answer).with_progress(progress));
            }
            SendOutcome::Ended(result) => {
                return result.map(|warnings| CallOutcome { warnings, ..CallOutcome::default() });
            }
            SendOutcome::Interrupted => {}
        }
        tracing::warn!(instance = %call.instance, "a migration was interrupted");
        match recover(env, call.hypervisor, MigrationIntent::Migrate(call)).await {
            Recovery::Done(outcome) => return Ok(outcome),
            Recovery::Failed(fault) => return Err(fault),
            Recovery::Unknown(reason) => return Err(Fault::new(FaultCode::OutcomeUnknown, reason)),
            Recovery::NotStarted => {}
        }
    }
    let text = format!("hypervisor {} has failed {SEND_TRIES} times", call.hypervisor);
    Err(Fault::new(FaultCode::EnvironmentError, text).context(attempted))
}

const ENDED_AFTER_RESUME: &str = "the guest ended right after it was resumed, and its memory is \
                                  lost; `gnt-instance info` shows how it ended";

impl CallHandler for InstanceResume {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("resume instance {} after its migration", self.instance);
            let hypervisor = env.hypervisor(self.hypervisor, &attempted)?;
            let Some(migration) = hypervisor.capabilities().live_migration else {
                return Err(migration_unsupported(self.hypervisor, &attempted));
            };
            if let Some(from) = self.rest_from {
                let handle = env.hypervisor_handle(self.hypervisor, &attempted)?;
                handle.expect_pages(self.instance, self.epoch, from);
            }
            let resumed = if self.paused {
                migration.keep_paused(self.instance, self.epoch).await
            } else {
                migration.resume(self.instance, self.epoch).await
            };
            env.resources_changed.notify_one();
            resumed.map_err(|error| guest_fault(&error, &attempted))?;
            // The call succeeds even then, because the guest may have written to its disks.
            if matches!(hypervisor.query(self.instance).await, Ok(None)) {
                let warnings = vec![ENDED_AFTER_RESUME.to_owned()];
                return Ok(CallOutcome { warnings, ..CallOutcome::default() });
            }
            let Some(post_copy) = self.rest_from.and(migration.post_copy()) else {
                return Ok(CallOutcome::default());
            };
            // The guest runs, so this call has succeeded. If there is no answer, the master
            // retries.
            Ok(post_copy.lacks_memory(self.instance).await.map(Self::outcome).unwrap_or_default())
        }
        .boxed()
    }

    /// It is safe to resume a guest again if it is not running, even if it has exited since.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            if self.rest_from.is_some() {
                // The restarted daemon does not know yet which node sends the remaining memory.
                return Recovery::NotStarted;
            }
            if self.paused {
                // A paused source may still be sending, so its state proves nothing.
                return Recovery::NotStarted;
            }
            let attempted = "check whether a guest has resumed";
            let queried = match env.hypervisor(self.hypervisor, attempted) {
                Ok(hypervisor) => hypervisor.query(self.instance).await,
                Err(fault) => return Recovery::Unknown(fault.one_line()),
            };
            match queried {
                Ok(Some(report))
                    if report.epoch == self.epoch && report.state == GuestState::Running =>
                {
                    Recovery::Done(CallOutcome::default())
                }
                Ok(_) => Recovery::NotStarted,
                Err(error) => Recovery::Unknown(guest_fault(&error, attempted).one_line()),
            }
        }
        .boxed()
    }
}
