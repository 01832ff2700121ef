//! A hypervisor that also reports and stops the guests that Ganeti has started.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::Meter;
use gantry_model::config::GuestSpec;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::Recovery;
use gantry_model::rpc::report::{GuestReport, GuestState};
use tokio::net::UnixStream;
use tokio::sync::broadcast;

use super::library::Call;
use super::{GanetiGuest, GanetiHost, NeedsRestart};
use crate::{
    Capabilities, ConsoleStream, DeadlineState, Device, GuestIntent, HandedOver, Handover, HvError,
    HvEvent, HvFacts, Hypervisor, KernelView, Listing, Resources, SerialConsole, ShutdownDeadline,
    Started, StoppedBy,
};

/// The time between two attempts to stop a guest. Each starts Python, so less would load the node.
const STOP_INTERVAL: Duration = Duration::from_secs(2);

/// How often a guest is killed before the stop fails. A large one takes seconds to end.
const KILLS_MAX: u32 = 15;

/// Wraps a hypervisor of an adopted node. Because Ganeti's guests are reported like any other, they
/// are never started a second time, their memory counts, and the watcher notices their end.
pub struct WithGanetiGuests {
    own: Arc<dyn Hypervisor>,
    host: GanetiHost,
}

/// Whether one of our processes only waits for a guest, or has sent it away.
fn is_idle(report: &GuestReport) -> bool {
    matches!(report.state, GuestState::Arriving | GuestState::Moved)
}

fn to_report(guest: &GanetiGuest, pid: Option<u32>) -> GuestReport {
    GuestReport {
        instance: guest.instance,
        name: guest.name.clone(),
        hypervisor: guest.hypervisor,
        state: GuestState::Running,
        epoch: guest.epoch,
        memory: guest.memory,
        vcpus: guest.vcpus,
        pid,
        accelerator: String::new(),
        // A reset needs the monitor, so a reboot has to stop the guest.
        ends_on_reset: true,
        settings: None,
    }
}

impl WithGanetiGuests {
    /// Adds those of `host`'s guests that have the kind of `own`.
    pub fn new(own: Arc<dyn Hypervisor>, host: GanetiHost) -> Self {
        Self { own, host }
    }

    fn read_record(&self, instance: InstanceUuid) -> Result<Option<GanetiGuest>, HvError> {
        Ok(self.host.read_record(instance)?.filter(|guest| guest.hypervisor == self.kind()))
    }

    /// Reports those of `guests` that still run.
    async fn report(&self, guests: &[GanetiGuest]) -> Result<Vec<GuestReport>, HvError> {
        let mut reports = Vec::new();
        if self.kind() == HypervisorKind::Kvm {
            for guest in guests {
                let qemu = self.host.find_qemu(guest)?;
                reports.extend(qemu.map(|qemu| to_report(guest, Some(qemu.pid))));
            }
        } else if !guests.is_empty() {
            let names = self.host.list_guests(&[self.kind()]).await?;
            let running = guests.iter().filter(|guest| names.contains(guest.name.as_str()));
            reports.extend(running.map(|guest| to_report(guest, None)));
        }
        Ok(reports)
    }

    async fn query_ganeti(&self, instance: InstanceUuid) -> Result<Option<GuestReport>, HvError> {
        Ok(self.report(self.read_record(instance)?.as_slice()).await?.pop())
    }

    /// Whether our process has the guest. An interrupted handover may have left Ganeti's beside it.
    async fn is_with_gantry(&self, instance: InstanceUuid) -> Result<bool, HvError> {
        Ok(self.own.query(instance).await?.is_some_and(|own| !is_idle(&own)))
    }

    async fn is_alive(&self, guest: &GanetiGuest) -> Result<bool, HvError> {
        Ok(!self.report(std::slice::from_ref(guest)).await?.is_empty())
    }

    /// Kills the QEMU that a failed hand-back has left. It has never executed the guest.
    async fn remove_staged(&self, instance: InstanceUuid) -> Result<(), HvError> {
        let staged = self.host.read_staged_record(instance)?;
        let Some(guest) = staged.filter(|guest| guest.hypervisor == self.kind()) else {
            return Ok(());
        };
        self.stop_ganeti(&guest, Duration::ZERO.into()).await?;
        self.host.forget(&guest).await
    }

    async fn query_both(&self, instance: InstanceUuid) -> Result<Option<GuestReport>, HvError> {
        match self.own.query(instance).await? {
            Some(own) if !is_idle(&own) => Ok(Some(own)),
            own => Ok(self.query_ganeti(instance).await?.or(own)),
        }
    }

    async fn list_both(&self) -> Result<Listing, HvError> {
        let mut listing = self.own.list().await?;
        let mut guests = self.host.list_records()?;
        guests.retain(|guest| {
            let has_moved = |own: &GuestReport| own.instance == guest.instance && !is_idle(own);
            guest.hypervisor == self.kind() && !listing.guests.iter().any(has_moved)
        });
        for report in self.report(&guests).await? {
            listing.guests.retain(|own| own.instance != report.instance);
            listing.guests.push(report);
        }
        listing.guests.sort_by_key(|report| report.instance);
        Ok(listing)
    }

    async fn start_unless_running(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
    ) -> Result<Started, HvError> {
        if let Some(guest) = self.read_record(spec.instance)? {
            if self.is_alive(&guest).await? {
                let reason = format!("instance {} still runs as Ganeti has started it", spec.name);
                return Err(HvError::Unexpected { reason });
            }
            self.host.forget(&guest).await?;
        }
        self.remove_staged(spec.instance).await?;
        self.own.start(spec, disks).await
    }

    async fn stop_both(
        &self,
        instance: InstanceUuid,
        timeout: ShutdownDeadline,
    ) -> Result<StoppedBy, HvError> {
        let Some(guest) = self.read_record(instance)? else {
            self.remove_staged(instance).await?;
            return self.own.stop(instance, timeout).await;
        };
        // An interrupted handover leaves two processes, of which one executes.
        let stopped = if self.is_with_gantry(instance).await? {
            let stopped = self.own.stop(instance, timeout).await?;
            self.stop_ganeti(&guest, Duration::ZERO.into()).await?;
            stopped
        } else {
            // If the stop is canceled, only our process shows that the guest awaits its resume.
            let stopped = self.stop_ganeti(&guest, timeout).await?;
            self.own.kill(instance).await?;
            stopped
        };
        self.host.forget(&guest).await?;
        Ok(stopped)
    }

    /// A QEMU can be killed even if Ganeti's library or its files are gone.
    async fn request_stop(&self, guest: &GanetiGuest, force: bool) -> Result<(), HvError> {
        if force && let Some(qemu) = self.host.find_qemu(guest)? {
            let instance = guest.instance;
            qemu.kill().map_err(|source| HvError::Process { attempt: "kill", instance, source })?;
            return Ok(());
        }
        self.host.call(&Call::Stop { guest, force }).await
    }

    async fn stop_ganeti(
        &self,
        guest: &GanetiGuest,
        mut timeout: ShutdownDeadline,
    ) -> Result<StoppedBy, HvError> {
        let mut asked = false;
        let mut n_kills = 0;
        let mut last_attempt = Ok(());
        while self.is_alive(guest).await? {
            let state = timeout.state();
            if state == DeadlineState::Canceled {
                return Err(HvError::StopCanceled { asked });
            }
            if n_kills == KILLS_MAX {
                let reason = format!("Ganeti's library cannot stop instance {}", guest.name);
                return last_attempt.and(Err(HvError::Unexpected { reason }));
            }
            let force = state == DeadlineState::Expired;
            n_kills += u32::from(force);
            asked |= !force;
            // Some hypervisors report an error while the guest is shutting down.
            last_attempt = self.request_stop(guest, force).await;
            if self.is_alive(guest).await? {
                tokio::time::sleep(STOP_INTERVAL).await;
            }
        }
        Ok(match (asked, n_kills) {
            (false, 0) => StoppedBy::AlreadyDown,
            (true, 0) => StoppedBy::Guest,
            (false, _) => StoppedBy::KilledImmediately,
            (true, _) => StoppedBy::KilledAfterTimeout,
        })
    }
}

/// For hypervisors without a handover of their own.
impl Handover for WithGanetiGuests {
    fn finish_handover<'a>(
        &'a self,
        configured: &'a GuestSpec,
    ) -> BoxFuture<'a, Result<Option<GuestOwner>, HvError>> {
        Box::pin(async move {
            if self.query_ganeti(configured.instance).await?.is_some() {
                return Ok(Some(GuestOwner::Ganeti));
            }
            Ok(self.own.query(configured.instance).await?.map(|_| GuestOwner::Gantry))
        })
    }

    fn hand_over<'a>(
        &'a self,
        configured: &'a GuestSpec,
        _disks: &'a [Device],
        owner: GuestOwner,
    ) -> BoxFuture<'a, Result<HandedOver, HvError>> {
        Box::pin(async move {
            let with_other = match owner {
                GuestOwner::Gantry => self.query_ganeti(configured.instance).await?,
                GuestOwner::Ganeti => self.own.query(configured.instance).await?,
            };
            Ok(match with_other {
                Some(_) => HandedOver::NeedsRestart(NeedsRestart::not_kvm().0),
                None => HandedOver::Already,
            })
        })
    }
}

/// Only for KVM, where Ganeti's console is a socket.
impl SerialConsole for WithGanetiGuests {
    fn console(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Box<dyn ConsoleStream>, HvError>> {
        Box::pin(async move {
            let guest = match self.query_ganeti(instance).await? {
                Some(guest) if !self.is_with_gantry(instance).await? => guest,
                _ => return self.own.console(instance).await,
            };
            match UnixStream::connect(self.host.serial_socket(&guest.name)).await {
                Ok(stream) => Ok(Box::new(stream) as Box<dyn ConsoleStream>),
                // The caller tries again, and so gets our console after a handover.
                Err(_) => Err(HvError::NotRunning { instance }),
            }
        })
    }

    fn last_output(&self, instance: InstanceUuid) -> BoxFuture<'_, Vec<u8>> {
        match self.own.capabilities().console {
            Some(console) => console.last_output(instance),
            None => Box::pin(async { Vec::new() }),
        }
    }
}

impl Hypervisor for WithGanetiGuests {
    fn capabilities(&self) -> Capabilities<'_> {
        let own = self.own.capabilities();
        let console =
            if self.kind() == HypervisorKind::Kvm { Some(self as _) } else { own.console };
        Capabilities { handover: own.handover.or(Some(self)), console, ..own }
    }

    fn start<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        Box::pin(self.start_unless_running(spec, disks))
    }

    fn stop(
        &self,
        instance: InstanceUuid,
        timeout: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<StoppedBy, HvError>> {
        Box::pin(self.stop_both(instance, timeout))
    }

    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>> {
        Box::pin(self.query_both(instance))
    }

    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>> {
        Box::pin(self.list_both())
    }

    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery> {
        let is_forgotten = |instance| {
            matches!(self.read_record(instance), Ok(None))
                && matches!(self.host.read_staged_record(instance), Ok(None))
        };
        match intent {
            // Removing the record is the last part of a stop.
            GuestIntent::Stop(stop) if !is_forgotten(stop.instance) => {
                Box::pin(async { Recovery::NotStarted })
            }
            _ => self.own.recover(intent),
        }
    }

    fn kind(&self) -> HypervisorKind {
        self.own.kind()
    }

    fn node_facts(&self) -> BoxFuture<'_, HvFacts> {
        self.own.node_facts()
    }

    fn version(&self) -> BoxFuture<'_, String> {
        self.own.version()
    }

    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        self.own.resources(kernel)
    }

    fn occupied_bytes(&self, instance: InstanceUuid) -> u64 {
        self.own.occupied_bytes(instance)
    }

    fn meters(&self) -> BoxFuture<'_, Vec<(InstanceUuid, Meter)>> {
        self.own.meters()
    }

    fn guests_lacking_certificates(&self) -> BoxFuture<'_, Vec<InstanceUuid>> {
        self.own.guests_lacking_certificates()
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        self.own.validate(spec)
    }

    fn events(&self) -> broadcast::Receiver<HvEvent> {
        self.own.events()
    }

    fn record_restart(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        self.own.record_restart(instance, epoch)
    }
}
