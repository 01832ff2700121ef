//! The fake hypervisor of one node, backed by the shared [`FakeGuestStore`].

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::config::running::GuestSettings;
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::rpc::calls::{CallOutcome, InstanceStart, Recovery};
use gantry_model::rpc::report::{GuestReport, GuestState};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use uuid::Uuid;

use crate::contract::capabilities::{Capabilities, ConsoleStream, Pause, Reset, SerialConsole};
use crate::contract::epoch::{outcome_for_other_epoch, unknown_outcome};
use crate::contract::{
    Device, EVENT_CAPACITY, GuestChange, GuestIntent, HvEvent, HvFacts, Hypervisor, Listing,
    Started, StoppedBy,
};
use crate::error::HvError;
use crate::fake::store::{
    FakeEffect, FakeExit, FakeGuest, FakeGuestStore, LockedStore, Shutdown, Subscription,
};
use crate::resources::{KernelView, Resources};
use crate::shutdown_timeout::{DeadlineState, ShutdownDeadline};

/// The accelerator that fake guests report.
const ACCELERATOR: &str = "fake";

/// The version that the fake hypervisor reports.
pub(super) const VERSION: &str = "fake hypervisor: guests are records";

/// The hypervisor of one node in a [`FakeGuestStore`].
pub struct FakeHypervisor {
    pub(super) guest_store: FakeGuestStore,
    pub(super) node: String,
    pub(super) watch: Arc<Subscription>,
}

/// The store's records of one instance on this node.
pub(super) struct LocalRecords {
    pub(super) guest: Option<FakeGuest>,
    pub(super) last_exit: Option<FakeExit>,
}

impl FakeHypervisor {
    /// Creates the hypervisor of `node`, which may be any name that is unique in the store. It
    /// takes over the events from an earlier hypervisor of the same node.
    #[must_use]
    pub fn new(guest_store: &FakeGuestStore, node: &str) -> Self {
        let node = sanitize_node_name(node);
        let (events, _) = broadcast::channel(EVENT_CAPACITY);
        let watch = Arc::new(Subscription { events, attached: Mutex::default() });
        guest_store.subscribe(&node, &watch);
        Self { guest_store: guest_store.clone(), node, watch }
    }

    /// Reads the records of an instance. Starts watching its guest if there is one, and otherwise
    /// reports an exit that has not been reported yet.
    pub(super) async fn lookup(&self, instance: InstanceUuid) -> Result<LocalRecords, HvError> {
        self.guest_store.pass_outage(&self.node).await;
        let node = self.node.clone();
        let watch = Arc::clone(&self.watch);
        let local = self
            .guest_store
            .with_lock(move |store| {
                let guest = store.guest(&node, instance)?;
                if guest.as_ref().is_some_and(|guest| guest.unreadable) {
                    return Ok(None);
                }
                let last_exit = store.last_exit(&node, instance)?;
                if let Some(guest) = &guest {
                    if watch.attach(instance) && guest.started {
                        watch.push(instance, guest.spec.epoch, GuestChange::Started);
                    }
                } else if let Some(end) = last_exit.filter(|end| !end.reported) {
                    store.mark_exit_reported(&node, instance)?;
                    if end.executed {
                        let change = GuestChange::Exited { detail: String::new(), signal: None };
                        watch.push(instance, end.epoch, change);
                    }
                }
                Ok(Some(LocalRecords { guest, last_exit }))
            })
            .await?;
        local.ok_or(HvError::Injected { attempt: "reading the record", instance })
    }

    /// Applies one effect to the store, subject to fault injection.
    pub(super) async fn apply_effect(
        &self,
        effect: FakeEffect,
        instance: InstanceUuid,
        action: impl FnOnce(&mut LockedStore<'_, '_>, &str) -> io::Result<()> + Send + 'static,
    ) -> Result<(), HvError> {
        if self.guest_store.injector().before_effect(effect).await {
            return Err(HvError::Injected { attempt: describe_effect(effect), instance });
        }
        let node = self.node.clone();
        self.guest_store.with_lock(move |store| action(store, &node)).await?;
        self.guest_store.injector().after_effect(effect).await;
        Ok(())
    }

    async fn start_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        paused: bool,
    ) -> Result<Started, HvError> {
        check_spec(spec)?;
        check_disks(spec, disks)?;
        let instance = spec.instance;
        let requested = spec.epoch;
        let local = self.lookup(instance).await?;
        match (&local.guest, local.last_exit) {
            (Some(guest), _) if guest.spec.epoch != requested => {
                let running = guest.spec.epoch;
                return Err(HvError::OtherEpochRuns { instance, requested, running });
            }
            (None, Some(end)) if end.epoch > requested => {
                return Err(HvError::StaleEpoch { instance, requested, seen: end.epoch });
            }
            (Some(guest), _) if guest.incoming => return Err(HvError::Incoming { instance }),
            (Some(guest), _) if guest.suspended && !paused => {
                self.apply_effect(FakeEffect::Resume, instance, move |store, node| {
                    store.update_guest(node, instance, |guest| guest.suspended = false).map(drop)
                })
                .await?;
            }
            (Some(_), _) => {}
            (None, _) => self.create(spec).await?,
        }
        let began = local.guest.is_some_and(|guest| guest.started);
        if !began && !paused {
            let begin = self.apply_effect(FakeEffect::Begin, instance, move |store, node| {
                store.begin(node, instance)
            });
            if let Err(error) = begin.await {
                // As with a real hypervisor, a failed start leaves nothing behind.
                self.kill_guest(instance).await?;
                return Err(error);
            }
        }
        let guest = self.lookup(instance).await?.guest.ok_or(HvError::NotRunning { instance })?;
        Ok(Started { report: guest_report(&guest), notes: Vec::new() })
    }

    async fn create(&self, spec: &GuestSpec) -> Result<(), HvError> {
        let instance = spec.instance;
        let spec = spec.clone();
        let watch = Arc::clone(&self.watch);
        self.apply_effect(FakeEffect::Create, instance, move |store, node| {
            store.create(node, &spec)?;
            watch.attach(instance);
            Ok(())
        })
        .await
    }

    async fn stop_guest(
        &self,
        instance: InstanceUuid,
        mut timeout: ShutdownDeadline,
    ) -> Result<StoppedBy, HvError> {
        let Some(guest) = self.lookup(instance).await?.guest else {
            return Ok(StoppedBy::AlreadyDown);
        };
        match timeout.state() {
            DeadlineState::Canceled => return Err(HvError::StopCanceled { asked: false }),
            DeadlineState::Remaining(_) if guest.is_executing() => {}
            DeadlineState::Remaining(_) | DeadlineState::Expired => {
                self.kill_guest(instance).await?;
                return Ok(StoppedBy::KilledImmediately);
            }
        }
        let mut events = self.watch.events.subscribe();
        self.apply_effect(FakeEffect::PowerButton, instance, move |store, node| {
            store.press_power_button(node, instance)
        })
        .await?;
        while self.lookup(instance).await?.guest.is_some() {
            match timeout.state() {
                // Check again after any event, and also after missed events.
                DeadlineState::Remaining(left) => timeout.wait(left, events.recv()).await,
                DeadlineState::Expired => {
                    self.kill_guest(instance).await?;
                    return Ok(StoppedBy::KilledAfterTimeout);
                }
                DeadlineState::Canceled => return Err(HvError::StopCanceled { asked: true }),
            }
        }
        Ok(StoppedBy::Guest)
    }

    pub(super) async fn kill_guest(&self, instance: InstanceUuid) -> Result<(), HvError> {
        self.apply_effect(FakeEffect::Kill, instance, move |store, node| {
            store.update_guest(node, instance, |guest| guest.stop_requested = true)?;
            store.terminate(node, instance, Some(Shutdown::ByHypervisor))
        })
        .await
    }

    async fn list_all(&self) -> Result<Listing, HvError> {
        self.guest_store.pass_outage(&self.node).await;
        let node = self.node.clone();
        let instances = self.guest_store.with_lock(move |store| store.instances_on(&node)).await?;
        let mut listing = Listing::default();
        for instance in instances {
            match self.lookup(instance).await {
                Ok(local) => listing.guests.extend(local.guest.as_ref().map(guest_report)),
                Err(error @ HvError::Injected { .. }) => {
                    listing.unreadable.insert(instance, error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(listing)
    }

    async fn recover_start(&self, start: &InstanceStart) -> Result<Recovery, HvError> {
        let instance = start.spec.instance;
        let requested = start.spec.epoch;
        let done = |notes| Recovery::Done(CallOutcome::with_notes(notes));
        let local = self.lookup(instance).await?;
        Ok(match (local.guest, local.last_exit) {
            (Some(guest), _) if guest.spec.epoch != requested => {
                outcome_for_other_epoch(requested, guest.spec.epoch)
            }
            (Some(guest), _) if guest.started || start.paused => done(Vec::new()),
            (Some(_), _) => {
                self.kill_guest(instance).await?;
                Recovery::NotStarted
            }
            (None, Some(end)) if end.epoch > requested => {
                outcome_for_other_epoch(requested, end.epoch)
            }
            (None, Some(end)) if end.epoch == requested && end.executed => {
                done(vec!["the guest was started and has ended since".to_owned()])
            }
            (None, _) => Recovery::NotStarted,
        })
    }

    async fn recover_intent(&self, intent: GuestIntent<'_>) -> Result<Recovery, HvError> {
        match intent {
            GuestIntent::Start(start) => self.recover_start(start).await,
            GuestIntent::Stop(stop) => match self.lookup(stop.instance).await?.guest {
                Some(_) => Ok(Recovery::NotStarted),
                None => Ok(Recovery::Done(CallOutcome::default())),
            },
            GuestIntent::Reboot(reboot) => {
                let instance = reboot.instance;
                if let Some(guest) = self.lookup(instance).await?.guest {
                    return Ok(if guest.reset_mark == Some(reboot.mark) {
                        Recovery::Done(CallOutcome::default())
                    } else {
                        Recovery::NotStarted
                    });
                }
                let error = HvError::NotRunning { instance };
                Ok(Recovery::Failed(Fault::new(error.code(), error.to_string())))
            }
        }
    }
}

pub(super) fn sanitize_node_name(node: &str) -> String {
    node.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_")
}

fn describe_effect(effect: FakeEffect) -> &'static str {
    match effect {
        FakeEffect::Create => "creation",
        FakeEffect::Begin => "beginning",
        FakeEffect::PowerButton => "power button",
        FakeEffect::Kill => "killing",
        FakeEffect::Reset => "reset",
        FakeEffect::Accept => "acceptance",
        FakeEffect::Transfer => "transfer",
        FakeEffect::Save => "saving of the memory",
        FakeEffect::ResizeDisk => "new size of a disk",
        FakeEffect::Change => "change of memory or devices",
        FakeEffect::Resume => "resumption",
    }
}

pub(super) fn check_disks(spec: &GuestSpec, disks: &[Device]) -> Result<(), HvError> {
    if disks.len() == spec.disks.len() {
        return Ok(());
    }
    Err(HvError::Invalid {
        field: "attached disks",
        value: disks.len().to_string(),
        reason: format!("the guest has {}", spec.disks.len()),
    })
}

pub(super) fn check_spec(spec: &GuestSpec) -> Result<(), HvError> {
    let invalid = |field, value: String, accepted: &str| {
        Err(HvError::Invalid { field, value, reason: format!("it must be {accepted}") })
    };
    if !matches!(spec.hvparams, HvParams::Fake(_)) {
        return invalid("hypervisor", spec.hvparams.kind().to_string(), "fake");
    }
    if spec.memory.0 == 0 {
        return invalid("memory", spec.memory.to_string(), "at least 1 MiB");
    }
    if spec.vcpus == 0 {
        return invalid("vcpus", spec.vcpus.to_string(), "at least 1");
    }
    Ok(())
}

pub(super) fn guest_report(guest: &FakeGuest) -> GuestReport {
    GuestReport {
        instance: guest.spec.instance,
        name: guest.spec.name.clone(),
        hypervisor: HypervisorKind::Fake,
        state: if guest.suspended {
            GuestState::Suspended
        } else if guest.is_executing() {
            GuestState::Running
        } else if guest.migrated_away {
            GuestState::Moved
        } else if guest.incoming {
            GuestState::Arriving
        } else {
            GuestState::Paused
        },
        epoch: guest.spec.epoch,
        memory: guest.balloon.unwrap_or(guest.spec.memory),
        vcpus: guest.spec.vcpus,
        pid: None,
        accelerator: ACCELERATOR.to_owned(),
        ends_on_reset: false,
        settings: Some(Box::new(GuestSettings::new(&guest.spec))),
    }
}

impl Hypervisor for FakeHypervisor {
    fn kind(&self) -> HypervisorKind {
        HypervisorKind::Fake
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            console: Some(self),
            reset: Some(self),
            pause: Some(self),
            balloon: Some(self),
            throttle: Some(self),
            hotplug: Some(self),
            disk_resize: Some(self),
            live_migration: Some(self),
            saved_memory: Some(self),
            ..Capabilities::default()
        }
    }

    fn node_facts(&self) -> BoxFuture<'_, HvFacts> {
        Box::pin(async {
            self.guest_store.pass_outage(&self.node).await;
            HvFacts {
                usable: true,
                version: VERSION.to_owned(),
                accelerator: ACCELERATOR.to_owned(),
                notes: Vec::new(),
            }
        })
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        Box::pin(async { check_spec(spec).map(|()| Vec::new()) })
    }

    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        Box::pin(async {
            self.guest_store.pass_outage(&self.node).await;
            Ok(kernel.resources())
        })
    }

    fn start<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        Box::pin(self.start_guest(spec, disks, false))
    }

    fn stop(
        &self,
        instance: InstanceUuid,
        timeout: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<StoppedBy, HvError>> {
        Box::pin(self.stop_guest(instance, timeout))
    }

    fn record_restart(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        let node = self.node.clone();
        Box::pin(
            self.guest_store.with_lock(move |store| store.allow_restart(&node, instance, epoch)),
        )
    }

    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>> {
        Box::pin(async move { Ok(self.lookup(instance).await?.guest.as_ref().map(guest_report)) })
    }

    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>> {
        Box::pin(self.list_all())
    }

    fn events(&self) -> broadcast::Receiver<HvEvent> {
        self.watch.events.subscribe()
    }

    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovered = self.recover_intent(intent).await;
            recovered.unwrap_or_else(|error| unknown_outcome(&error, "ask what became of a guest"))
        })
    }
}

impl SerialConsole for FakeHypervisor {
    fn console(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Box<dyn ConsoleStream>, HvError>> {
        Box::pin(async move {
            if self.lookup(instance).await?.guest.is_none() {
                return Err(HvError::NotRunning { instance });
            }
            let console = self.guest_store.console(&self.node, instance).open();
            Ok(Box::new(console) as Box<dyn ConsoleStream>)
        })
    }
}

impl Reset for FakeHypervisor {
    fn reset(&self, instance: InstanceUuid, mark: Uuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            if self.lookup(instance).await?.guest.is_none() {
                return Err(HvError::NotRunning { instance });
            }
            self.apply_effect(FakeEffect::Reset, instance, move |store, node| {
                store.reset(node, instance, Some(mark))
            })
            .await
        })
    }
}

impl Pause for FakeHypervisor {
    fn start_paused<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        Box::pin(self.start_guest(spec, disks, true))
    }
}
