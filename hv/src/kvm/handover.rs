//! Migrates a guest between Ganeti's QEMU and ours, on the same node.
//!
//! The target starts paused, and locks the disks only when it resumes. The switchover is committed
//! by one atomic rename: of the permit if ours is the target, and otherwise of the record.
//! [`KvmHypervisor::settle`] then resumes the process that owns the guest and kills the other. It
//! runs after a success, after a failure, and before each further attempt.

mod qemu;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::config::{GuestSpec, Nic, Volume};
use gantry_model::params::{HvParams, KvmFlag};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;

use self::qemu::Qemu;
use super::cmdline::kvm_params;
use super::cmdline::machine::placed_machine;
use super::lifecycle::taps::Routes;
use super::qmp::machine::{Cont, QueryBalloon, RunState};
use super::{Accelerator, Display, GuestScopes, KvmHypervisor, RunDir, tap_name};
use crate::ganeti::library::{Call, IncomingGuest, python_command};
use crate::ganeti::{GanetiGuest, NeedsRestart, check_movable};
use crate::{Device, DirectSwitchover, HandedOver, Handover, HvError, Hypervisor, LiveMigration};

/// Why a guest has stayed where it was.
enum NotMoved {
    NeedsRestart(NeedsRestart),
    Failed(HvError),
}

impl From<NeedsRestart> for NotMoved {
    fn from(reason: NeedsRestart) -> Self {
        Self::NeedsRestart(reason)
    }
}

impl From<HvError> for NotMoved {
    fn from(error: HvError) -> Self {
        Self::Failed(error)
    }
}

/// An instance as it is configured, with the devices of its disks.
struct Configured<'a> {
    spec: &'a GuestSpec,
    devices: &'a [Device],
}

impl Configured<'_> {
    fn find_disk(&self, running: &Volume) -> Result<(&Volume, &Path), NeedsRestart> {
        let mut disks = self.spec.disks.iter().zip(self.devices);
        match disks.find(|(volume, _)| volume.uuid == running.uuid) {
            Some((volume, Device::Path(path))) => Ok((volume, path)),
            _ => Err(NeedsRestart(format!(
                "its disk {} is not one of its configured devices",
                running.index
            ))),
        }
    }
}

impl Handover for KvmHypervisor {
    fn finish_handover<'a>(
        &'a self,
        spec: &'a GuestSpec,
    ) -> BoxFuture<'a, Result<Option<GuestOwner>, HvError>> {
        Box::pin(async move {
            let owner = self.settle(spec).await?;
            // If our QEMU has died too, nothing shows that the handover has paused the guest.
            if owner == Some(GuestOwner::Ganeti) {
                self.connect_to_ganeti(spec).await?.keep_guest(true).await?;
            }
            Ok(owner)
        })
    }

    fn hand_over<'a>(
        &'a self,
        spec: &'a GuestSpec,
        devices: &'a [Device],
        owner: GuestOwner,
    ) -> BoxFuture<'a, Result<HandedOver, HvError>> {
        Box::pin(async move {
            if self.settle(spec).await?.is_none_or(|current| current == owner) {
                return Ok(HandedOver::Already);
            }
            let configured = Configured { spec, devices };
            let moved = match owner {
                GuestOwner::Gantry => self.take_from_ganeti(&configured).await,
                GuestOwner::Ganeti => self.give_to_ganeti(&configured).await,
            };
            let has_arrived = self.settle(spec).await? == Some(owner);
            match moved {
                Ok(pause) if has_arrived => Ok(HandedOver::Live(pause)),
                Ok(_) => Err(HvError::NotRunning { instance: spec.instance }),
                Err(_) if has_arrived => Ok(HandedOver::Already),
                Err(NotMoved::NeedsRestart(reason)) => Ok(HandedOver::NeedsRestart(reason.0)),
                Err(NotMoved::Failed(error)) => Err(error),
            }
        })
    }
}

impl KvmHypervisor {
    async fn take_from_ganeti(&self, configured: &Configured<'_>) -> Result<Duration, NotMoved> {
        let GuestSpec { instance, epoch, .. } = *configured.spec;
        let ganeti = &self.config.ganeti;
        let process =
            ganeti.find_qemu(&configured.spec.into())?.ok_or(HvError::NotRunning { instance })?;
        let path_of =
            |disk: &Volume| configured.find_disk(disk).ok().map(|(_, path)| PathBuf::from(path));
        let runtime = ganeti.read_runtime(&configured.spec.name)?;
        let mut spec = runtime.plan_adoption(configured.spec, process.pid, path_of)?;
        let mut devices = Vec::new();
        for disk in &spec.disks {
            devices.push(Device::Path(configured.find_disk(disk)?.1.to_owned()));
        }

        let source = self.connect_to_ganeti(&spec).await?;
        require_running(&source).await?;
        let machine = source.query_machine_type().await?;
        let accelerator = source.query_accelerator().await?;
        spec.hvparams = spec.hvparams.with_machine(&machine).with_accelerator(accelerator.as_str());
        let used = MiB::from_bytes_floor(source.execute(QueryBalloon).await?.actual);
        spec.balloon = (used < spec.memory).then_some(used);

        self.release_vnc_port(&source, &spec).await?;
        self.accept_guest(&spec, &devices, Routes::Deferred, 0).await?;
        self.permit(instance, epoch).await?;
        let target = self.connect_to_own(&spec).await?;
        let paused_at =
            source.send(&target, &self.run_dir(instance).incoming_socket(), &spec).await?;
        self.take_over(instance, epoch).await?;
        Ok(paused_at.elapsed())
    }

    async fn give_to_ganeti(&self, configured: &Configured<'_>) -> Result<Duration, NotMoved> {
        let instance = configured.spec.instance;
        let ganeti = &self.config.ganeti;
        let source = self.connect_to_own(configured.spec).await?;
        require_running(&source).await?;
        let movable =
            self.check_movable(instance).await?.ok_or(HvError::NotRunning { instance })?;
        let record = self.with_guest(instance, async |guest| {
            self.close_fleecing_images(guest).await?;
            self.abandon_copies(guest, &[]).await?;
            Ok(guest.record())
        });
        let record = record.await?;

        let mut spec = movable.spec;
        check_movable(&spec)?;
        spec.machine = placed_machine(&spec);
        spec.hvparams = spec.hvparams.with_machine(&source.query_machine_type().await?);
        if let HvParams::Kvm(params) = &mut spec.hvparams {
            params.kvm_flag = (record.accelerator == Accelerator::Kvm).then_some(KvmFlag::Enabled);
        }
        let mut paths = Vec::new();
        for disk in &mut spec.disks {
            // Ganeti's next migration links each disk under its index in the configuration.
            let (volume, path) = configured.find_disk(disk)?;
            disk.clone_from(volume);
            paths.push(path);
        }

        self.release_vnc_port(&source, &spec).await?;
        let socket = self.run_dir(instance).incoming_socket();
        // Without systemd, the guest's cgroup would be killed together with our QEMU.
        let command = match &self.config.scopes {
            scopes @ GuestScopes::Systemd { .. } => {
                scopes.wrap(python_command(), &record, "ganeti")
            }
            _ => python_command(),
        };
        let accept = Call::Accept { guest: IncomingGuest::new(&spec, &paths), socket: &socket };
        // The first record leads to the new QEMU after a crash. The second adds its process id.
        let guest = GanetiGuest::from(&spec);
        ganeti.stage_record(&guest)?;
        ganeti.call_with::<()>(command, &accept).await?;
        ganeti.stage_record(&guest)?;
        let target = self.connect_to_ganeti(&spec).await?;
        let paused_at = source.send(&target, &socket, &spec).await?;
        ganeti.publish_record(instance)?;
        target.execute(Cont).await?;
        Ok(paused_at.elapsed())
    }

    /// Leaves at most one process, and returns whose it is.
    async fn settle(&self, spec: &GuestSpec) -> Result<Option<GuestOwner>, HvError> {
        let GuestSpec { instance, epoch, .. } = *spec;
        let own = self.query(instance).await?;
        if let Some(own) = own.as_ref().filter(|own| own.epoch != epoch) {
            return Err(HvError::OtherEpochRuns { instance, requested: epoch, running: own.epoch });
        }
        let has_record =
            self.config.ganeti.read_record(instance)?.is_some_and(|guest| guest.epoch == epoch);
        let has_left = match own.as_ref().map(|own| own.state) {
            None | Some(GuestState::Arriving) => true,
            // The report says "running" if the monitor does not answer, which must not decide.
            Some(_) => self.connect_to_own(spec).await?.has_sent_guest().await?,
        };
        if has_record && has_left {
            self.keep_with_ganeti(spec, own.is_some()).await
        } else if own.is_some_and(|own| own.state != GuestState::Arriving) {
            self.keep_with_gantry(spec, has_record).await?;
            Ok(Some(GuestOwner::Gantry))
        } else {
            self.remove_ganeti_qemu(spec).await?;
            Ok(None)
        }
    }

    async fn keep_with_ganeti(
        &self,
        spec: &GuestSpec,
        has_own: bool,
    ) -> Result<Option<GuestOwner>, HvError> {
        let ganeti = &self.config.ganeti;
        let guest = GanetiGuest::from(spec);
        if ganeti.find_qemu(&guest)?.is_none() {
            self.kill(spec.instance).await?;
            ganeti.forget(&guest).await?;
            return Ok(None);
        }
        let qemu = self.connect_to_ganeti(spec).await?;
        let exit = self.in_run_dir(&self.run_dir(spec.instance), RunDir::read_exit).await?;
        if exit.is_some_and(|exit| exit.executed) && qemu.has_sent_guest().await? {
            // The guest went on in our QEMU and has ended there, so this memory is outdated.
            drop(qemu);
            self.remove_ganeti_qemu(spec).await?;
            ganeti.forget(&guest).await?;
            return Ok(None);
        }
        qemu.keep_guest(has_own).await?;
        if has_own && spec.nics.iter().any(Nic::is_routed) {
            ganeti.call::<()>(&Call::Route { guest: &guest, tags: &spec.tags }).await?;
        }
        self.kill(spec.instance).await?;
        self.reopen_vnc_port(&qemu, spec).await;
        Ok(Some(GuestOwner::Ganeti))
    }

    async fn keep_with_gantry(&self, spec: &GuestSpec, has_record: bool) -> Result<(), HvError> {
        let guest = GanetiGuest::from(spec);
        let has_other = self.config.ganeti.find_qemu(&guest)?.is_some();
        let qemu = self.connect_to_own(spec).await?;
        qemu.keep_guest(has_other).await?;
        let record = self.with_guest(spec.instance, async |own| Ok(own.record())).await?;
        for (index, nic) in record.spec.nics.iter().enumerate() {
            if has_record && nic.is_routed() {
                self.nic_setup().connect(&tap_name(nic), &record.spec, index, nic).await?;
            }
        }
        self.remove_ganeti_qemu(spec).await?;
        self.reopen_vnc_port(&qemu, &record.spec).await;
        let is_staged = self.config.ganeti.read_staged_record(spec.instance)?.is_some();
        if has_other || has_record || is_staged {
            self.config.ganeti.forget(&guest).await?;
        }
        Ok(())
    }

    /// Kills Ganeti's QEMU, if there is one. It must not be executing the guest.
    async fn remove_ganeti_qemu(&self, spec: &GuestSpec) -> Result<(), HvError> {
        let Some(process) = self.config.ganeti.find_qemu(&spec.into())? else { return Ok(()) };
        // A target that has refused the guest is exiting, and does not answer.
        let state = async { self.connect_to_ganeti(spec).await?.query_run_state().await };
        if state.await.is_ok_and(|state| state == RunState::Running) {
            let reason = format!(
                "Ganeti has started {} since the adoption began, as process {}",
                spec.name, process.pid
            );
            return Err(HvError::Unexpected { reason });
        }
        self.kill_process(spec.instance, &process).await
    }

    /// Both processes need the same port. Viewers that are connected stay so until the switch.
    async fn release_vnc_port(&self, source: &Qemu, spec: &GuestSpec) -> Result<(), HvError> {
        if kvm_params(spec)?.vnc_bind_address.is_empty() {
            return Ok(());
        }
        source.set_vnc_address(&Display::None).await
    }

    /// Undoes [`Self::release_vnc_port`]. A failure does not harm the guest.
    async fn reopen_vnc_port(&self, qemu: &Qemu, spec: &GuestSpec) {
        let reopen = async {
            let params = kvm_params(spec)?;
            if params.vnc_bind_address.is_empty() || qemu.has_vnc_address().await? {
                return Ok(());
            }
            qemu.set_vnc_address(&self.resolve_display(spec, params).await?).await
        };
        if let Err(error) = reopen.await {
            tracing::warn!(instance = %spec.name, %error, "a guest has no VNC until it restarts");
        }
    }

    async fn connect_to_ganeti(&self, spec: &GuestSpec) -> Result<Qemu, HvError> {
        Qemu::connect(spec.instance, &self.config.ganeti.qmp_socket(&spec.name)).await
    }

    async fn connect_to_own(&self, spec: &GuestSpec) -> Result<Qemu, HvError> {
        self.with_guest(spec.instance, async |guest| Qemu::from_attached(guest)).await
    }
}

async fn require_running(source: &Qemu) -> Result<(), NotMoved> {
    match source.query_run_state().await? {
        RunState::Running => Ok(()),
        state => Err(NeedsRestart(format!("its QEMU is in the state {state}")).into()),
    }
}
