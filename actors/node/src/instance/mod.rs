//! Guests: the instance actor, their consoles, and the calls that start, stop and change them.

pub(crate) mod actor;
mod await_boot;
mod change_owner;
pub(crate) mod console;
pub(crate) mod helper_guest;
pub(crate) mod hotplug;
pub(crate) mod local_override;
mod saved_memory;
pub(crate) mod snapshot;
pub(crate) mod tunnels;

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::Device;
use gantry_hv::{GuestIntent, HvError, StoppedBy};
use gantry_model::config::GuestSpec;
use gantry_model::config::disks::DiskKind;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{
    CallOutcome, InstanceReboot, InstanceStart, InstanceStop, Recovery,
};
use gantry_storage::StorageError;

use self::tunnels::TunnelsActor;
use crate::backup::Backups;
use crate::backup::live_restore::end_export;
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::attach::{attach, detach_all};
use crate::disk::{self};
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};
use crate::fencing::{NodeFencing, admit_guest};
use crate::image::Images;
use crate::network::{NodeNetwork, firewall, metadata, private};
use crate::services::handle::ActorHandle;
use crate::transfers::Subject;

/// The handles of all that a guest needs from its node.
pub(crate) struct GuestHost {
    pub(crate) env: Arc<NodeEnv>,
    pub(crate) fencing: Arc<NodeFencing>,
    pub(crate) network: NodeNetwork,
    pub(crate) images: Images,
    pub(crate) backups: Arc<Backups>,
    /// Has the connections of clients to displays and guests.
    pub(crate) tunnels: ActorHandle<TunnelsActor>,
}

async fn recover(env: &NodeEnv, kind: HypervisorKind, intent: GuestIntent<'_>) -> Recovery {
    match env.hypervisor(kind, "check the state of a guest") {
        Ok(hypervisor) => hypervisor.recover(intent).await,
        // The hypervisor has since been disabled on this node, so its guests cannot be seen.
        Err(fault) => Recovery::Unknown(fault.one_line()),
    }
}

/// Attaches the disks of a guest, all or none. Every new guest passes through here.
pub(crate) async fn attach_all(host: &GuestHost, spec: &GuestSpec) -> Result<Vec<Device>, Fault> {
    let env = &host.env;
    admit_guest(&host.fencing).await?;
    let mut devices = Vec::with_capacity(spec.disks.len());
    for (n_attached, disk) in spec.disks.iter().enumerate() {
        match attach(env, disk, Some(&spec.name)).await {
            Ok(device) => devices.push(device),
            Err(error) => {
                let _logged = detach_all(env, &spec.disks[..n_attached]).await;
                let attempted = format!("attach disk {} of instance {}", disk.index, spec.name);
                let mut fault = disk_fault(&error, &attempted);
                if matches!(error, StorageError::NotFound { .. }) {
                    fault.chain.push("if it is lost, see `gnt-instance recreate-disks`".into());
                }
                return Err(fault);
            }
        }
    }
    Ok(devices)
}

/// Waits for a guest's networks, and puts its firewall rules in place. This must precede every
/// start.
pub(crate) async fn protect_nics(host: &GuestHost, spec: &GuestSpec) -> Result<(), Fault> {
    private::require(&host.network, spec.hvparams.kind(), &spec.nics).await?;
    firewall::protect(&host.network, spec.hvparams.kind(), spec.instance, &spec.nics).await
}

/// Fails if a disk is mounted on the node, which the kernel shows by refusing an exclusive open. A
/// file system that both the node and the guest have mounted is soon corrupt.
async fn refuse_mounted(env: &NodeEnv, spec: &GuestSpec, devices: &[Device]) -> Result<(), Fault> {
    use std::os::unix::fs::OpenOptionsExt;
    for (disk, device) in spec.disks.iter().zip(devices) {
        let (Device::Path(path), DiskKind::BlockDevice) = (device, disk.template().rules().kind)
        else {
            continue;
        };
        let name = path.display().to_string();
        let path = path.clone();
        let open =
            move || std::fs::File::options().read(true).custom_flags(nix::libc::O_EXCL).open(path);
        let attempted = format!("start instance {}", spec.name);
        let to_fault = |error: StorageError| disk_fault(&error, &attempted);
        let storage = env.storage_actors.get(disk.template()).map_err(to_fault)?;
        let opened = storage.run_io("open", Some(disk), open).await.map_err(to_fault)?;
        // The hypervisor reports any other failure.
        if opened.is_err_and(|error| error.kind() == std::io::ErrorKind::ResourceBusy) {
            return Err(disk_fault(&StorageError::InUse { name }, &attempted));
        }
    }
    Ok(())
}

impl CallHandler for InstanceStart {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let spec = &self.spec;
            let attempted = format!("start instance {}", spec.name);
            let hypervisor = env.hypervisors.get_for(&spec.hvparams);
            let hypervisor = hypervisor.map_err(|error| guest_fault(&error, &attempted))?;
            let resumes = refuse_second_guest(env, spec, &attempted).await?;
            let revoked = env.transfers.revoke(Subject::CrossCluster(spec.instance)).await;
            revoked.map_err(|error| error.to_fault(&attempted))?;
            // An existing guest is protected as it runs, and `spec` may contain pending changes.
            if !resumes {
                protect_nics(host, spec).await.map_err(|fault| fault.context(&*attempted))?;
            }
            let disks = attach_all(host, spec).await.map_err(|fault| fault.context(&*attempted))?;
            refuse_mounted(env, spec, &disks).await?;
            let started = if self.paused {
                hypervisor.start_paused(spec, &disks).await
            } else {
                hypervisor.start(spec, &disks).await
            };
            env.resources_changed.notify_one();
            match started {
                Ok(mut started) => {
                    started.notes.extend(spec.balloon.map(|memory| {
                        let max = spec.memory;
                        format!(
                            "it gets {memory} instead of {max}: the node has no more free memory"
                        )
                    }));
                    let mut warnings = metadata::offer(&host.network, spec).await;
                    warnings.extend(disk::record_clients(env, &spec.disks).await);
                    Ok(CallOutcome { warnings, ..CallOutcome::with_notes(started.notes) })
                }
                Err(error) => {
                    // A guest that was already running still uses the disks.
                    if matches!(hypervisor.query(spec.instance).await, Ok(None)) {
                        let _logged = detach_all(env, &spec.disks).await;
                    }
                    Err(guest_fault(&error, &attempted))
                }
            }
        }
        .boxed()
    }

    fn recover<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        recover(&host.env, self.spec.hvparams.kind(), GuestIntent::Start(self)).boxed()
    }
}

/// Fails if the instance already runs on this node, under another hypervisor or epoch. Each
/// hypervisor checks its own guests again when it starts one; checking here first also avoids
/// attaching disks needlessly. Returns whether the guest of `spec` exists and has not ended.
///
/// This also announces the guest to the actor of its hypervisor, so it must precede every start.
pub(crate) async fn refuse_second_guest(
    env: &NodeEnv,
    spec: &GuestSpec,
    attempted: &str,
) -> Result<bool, Fault> {
    let own = env.hypervisor_handle(spec.hvparams.kind(), attempted)?;
    own.announce_guest(spec.instance).await.map_err(|fault| fault.context(attempted))?;
    let mut exists = false;
    for handle in env.hypervisor_actors.candidates(spec.instance) {
        let Some(report) = handle.query(spec.instance, attempted).await? else { continue };
        if report.hypervisor != spec.hvparams.kind() {
            let text = format!("it runs under hypervisor {}", report.hypervisor);
            return Err(Fault::new(FaultCode::WrongState, text).context(attempted));
        }
        if report.epoch != spec.epoch {
            let error = HvError::OtherEpochRuns {
                instance: spec.instance,
                requested: spec.epoch,
                running: report.epoch,
            };
            return Err(guest_fault(&error, attempted));
        }
        exists = !report.state.has_ended();
    }
    Ok(exists)
}

impl CallHandler for InstanceStop {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let attempted = format!("stop instance {}", self.instance);
            let hypervisor = env.hypervisor(self.hypervisor, &attempted)?;
            if let Some(epoch) = self.epoch {
                let running = hypervisor.query(self.instance).await;
                let running = running.map_err(|error| guest_fault(&error, &attempted))?;
                if running.is_some_and(|report| report.epoch != epoch) {
                    let note = "the guest of another start was left alone".to_owned();
                    return Ok(CallOutcome::with_notes(vec![note]));
                }
            }
            let deadline = call_deadline(self.timeout.into());
            let stopped = hypervisor.stop(self.instance, deadline).await;
            env.resources_changed.notify_one();
            if stopped.is_ok() {
                // A lost job may have left NBD exports behind.
                end_export(&host.backups, self.instance);
                firewall::release(&host.network, self.hypervisor, self.instance);
            }
            let stopped = stopped.map_err(|error| match error {
                // The guest's state is the whole message, so no context is added.
                HvError::StopCanceled { .. } => Fault::new(error.code(), error.to_string()),
                error => guest_fault(&error, &attempted),
            })?;
            let mut notes: Vec<String> =
                stop_note(stopped).map(str::to_owned).into_iter().collect();
            notes.extend(detach_all(env, &self.disks).await);
            Ok(CallOutcome::with_notes(notes))
        }
        .boxed()
    }

    /// The guest's state shows whether it was stopped. The disks are simply detached again, because
    /// detaching is idempotent.
    fn recover<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        let env = &host.env;
        async move {
            let mut recovered = recover(env, self.hypervisor, GuestIntent::Stop(self)).await;
            if let Recovery::Done(outcome) = &mut recovered {
                outcome.notes.extend(detach_all(env, &self.disks).await);
            }
            recovered
        }
        .boxed()
    }
}

/// The job log's note on how a guest was stopped, if any.
fn stop_note(stopped: StoppedBy) -> Option<&'static str> {
    match stopped {
        // As in Ganeti, there is no note for a guest that was already down.
        StoppedBy::Guest | StoppedBy::KilledImmediately | StoppedBy::AlreadyDown => None,
        StoppedBy::KilledAfterTimeout => Some("it did not shut down in time and was killed"),
    }
}

impl CallHandler for InstanceReboot {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("reboot instance {}", self.instance);
            let hypervisor = env.hypervisor(self.hypervisor, &attempted)?;
            let rebooted = hypervisor.reset(self.instance, self.mark).await;
            rebooted.map_err(|error| guest_fault(&error, &attempted))?;
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover(env, self.hypervisor, GuestIntent::Reboot(self)).boxed()
    }
}
