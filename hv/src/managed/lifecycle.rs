//! Starts, watches and stops the guests of a managed hypervisor.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gantry_host::ProcessIdentity;
use gantry_model::config::GuestSpec;
use gantry_model::config::running::GuestSettings;
use gantry_model::formats::Version;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::RebootBehavior;
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_wire::ErrorChain;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, OnceCell, OwnedMutexGuard, broadcast};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::driver::{Driver, DriverState, SentGuard};
use super::migration::IncomingMigration;
use super::record::{self, Guest, Phase};
use super::{BASE_POLL_INTERVAL, ManagedConfig};
use crate::blocking::run_path_io;
use crate::console::ConsoleHub;
use crate::contract::epoch::ENDED_GUESTS_MAX;
use crate::contract::{Device, EVENT_CAPACITY, GuestChange, HvEvent, StoppedBy};
use crate::error::{HvError, invalid, invalid_parameter};
use crate::shutdown_timeout::{DeadlineState, ShutdownDeadline};

/// The interval at which all guests are polled. It bounds the time to notice an exit or a reboot.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between shutdown requests. A booting guest misses the first one.
const SHUTDOWN_REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// How long to wait for the last console output of a guest that has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The in-memory state of a guest. Its mutex serializes all changes to the guest.
#[derive(Default)]
pub(super) struct RuntimeState {
    /// The guest's console. It is set once the guest has been adopted.
    pub(super) hub: Option<Arc<ConsoleHub>>,
    pump: JoinSet<()>,
    stop_requested: bool,
    pub(super) incoming: Option<IncomingMigration>,
    pub(super) sent_guard: Option<SentGuard>,
}

#[derive(Clone, Default)]
struct Slot {
    /// A copy of the on-disk record, or `None` if that is missing or unreadable.
    guest: Option<Arc<Guest>>,
    live: Arc<AsyncMutex<RuntimeState>>,
}

pub(super) struct Core {
    pub(super) driver: Arc<dyn Driver>,
    pub(super) config: ManagedConfig,
    pub(super) events: broadcast::Sender<HvEvent>,
    slots: Mutex<BTreeMap<InstanceUuid, Slot>>,
    /// The host's boot id. It is set when the records have been read.
    boot_id: OnceCell<String>,
    had_directory: OnceCell<bool>,
    watcher: Mutex<JoinSet<()>>,
}

/// The record and state of a guest, or `None` if it does not exist.
pub(super) type CurrentGuest = Option<(Arc<Guest>, DriverState)>;

impl Core {
    pub(super) fn new(driver: Arc<dyn Driver>, config: ManagedConfig) -> Arc<Self> {
        Arc::new(Self {
            driver,
            config,
            events: broadcast::Sender::new(EVENT_CAPACITY),
            slots: Mutex::default(),
            boot_id: OnceCell::new(),
            had_directory: OnceCell::new(),
            watcher: Mutex::default(),
        })
    }

    fn root(&self) -> PathBuf {
        self.config.base.join("run").join(self.driver.kind().as_str())
    }

    pub(super) fn dir(&self, instance: InstanceUuid) -> PathBuf {
        self.root().join(instance.to_string())
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, Slot>> {
        self.slots.lock()
    }

    /// Reads the records once and returns the boot id. Later queries then cost nothing on a node
    /// without such guests.
    async fn load(&self) -> Result<&String, HvError> {
        let load_once = || async {
            let prune = |root: &std::path::Path| record::prune_exited(root, ENDED_GUESTS_MAX);
            if let Err(error) = run_path_io("clean up", self.root(), prune).await {
                tracing::warn!(error = %ErrorChain(&error), "could not forget old guests");
            }
            for instance in record::list_instances_with_witness(&self.root()).await? {
                self.slots().entry(instance).or_default();
            }
            for (instance, guest) in record::read_all(self.root()).await? {
                self.slots().entry(instance).or_default().guest = guest.map(Arc::new);
            }
            run_path_io("read", "/proc/self".into(), |_| {
                let daemon =
                    ProcessIdentity::from_pid(std::process::id()).map_err(std::io::Error::other)?;
                Ok(daemon.ok_or(std::io::ErrorKind::NotFound)?.boot_id)
            })
            .await
        };
        self.boot_id.get_or_try_init(load_once).await
    }

    /// Returns false if this hypervisor has never been used on this node.
    pub(super) async fn has_had_guests(&self) -> bool {
        let is_watching = !self.watcher.lock().is_empty();
        let root_exists = || run_path_io("look for", self.root(), std::path::Path::try_exists);
        is_watching
            || self.had_directory.get_or_try_init(root_exists).await.is_ok_and(|exists| *exists)
    }

    pub(super) fn guest(&self, instance: InstanceUuid) -> Option<Arc<Guest>> {
        self.slots().get(&instance)?.guest.clone()
    }

    pub(super) fn guests(&self) -> Vec<Arc<Guest>> {
        self.slots().values().filter_map(|slot| slot.guest.clone()).collect()
    }

    pub(super) async fn list_instances(&self) -> Result<Vec<InstanceUuid>, HvError> {
        self.load().await?;
        Ok(self.slots().keys().copied().collect())
    }

    /// Takes the lock of a guest, and reconciles its record with its actual state.
    pub(super) async fn lock(
        self: &Arc<Self>,
        instance: InstanceUuid,
    ) -> Result<(GuestLock, CurrentGuest), HvError> {
        self.load().await?;
        let live = Arc::clone(&self.slots().entry(instance).or_default().live);
        let core = Arc::clone(self);
        let live = live.lock_owned().await;
        let mut locked = GuestLock { core, instance, live, has_no_record: false };
        let current = locked.reconcile().await?;
        Ok((locked, current))
    }

    /// Reports a guest. `observed` is its state if the caller already knows it, which saves asking
    /// the driver as long as the guest is simply running.
    pub(super) async fn query(
        self: &Arc<Self>,
        instance: InstanceUuid,
        observed: Option<DriverState>,
    ) -> Result<Option<GuestReport>, HvError> {
        self.load().await?;
        let Some(slot) = self.slots().get(&instance).cloned() else { return Ok(None) };
        if let Some(guest) = &slot.guest {
            let is_adopted = slot.live.try_lock().map(|live| live.hub.is_some());
            let known = match (guest.phase, is_adopted) {
                // These phases are slow, so a query does not wait for the lock.
                (Phase::Creating | Phase::Arriving, Err(_)) => Some(DriverState::Paused),
                (Phase::Restarting, Err(_)) => Some(DriverState::Running),
                (Phase::Executing, Ok(true) | Err(_)) => {
                    let state = match observed {
                        Some(state) => state,
                        None => self.observe(guest).await?,
                    };
                    (state == DriverState::Running).then_some(state)
                }
                _ => None,
            };
            if let Some(state) = known {
                return Ok(Some(self.report(guest, state)));
            }
        }
        drop(slot);
        let (_locked, current) = self.lock(instance).await?;
        Ok(current.map(|(guest, state)| self.report(&guest, state)))
    }

    pub(super) async fn observe(&self, guest: &Arc<Guest>) -> Result<DriverState, HvError> {
        let states = self.driver.observe(std::slice::from_ref(guest)).await?;
        Ok(states[0])
    }

    pub(super) fn report(&self, guest: &Guest, driver_state: DriverState) -> GuestReport {
        let state = match (guest.phase, driver_state) {
            (Phase::Arriving, _) => GuestState::Arriving,
            (Phase::Moved, _) => GuestState::Moved,
            (_, DriverState::Running) => GuestState::Running,
            _ => GuestState::Paused,
        };
        GuestReport {
            instance: guest.instance(),
            name: guest.spec.name.clone(),
            hypervisor: self.driver.kind(),
            state,
            epoch: guest.spec.epoch,
            memory: guest.memory,
            vcpus: guest.spec.vcpus,
            pid: None,
            accelerator: self.driver.accelerator().to_owned(),
            ends_on_reset: ends_on_reboot(guest),
            settings: Some(Box::new(GuestSettings::new(&guest.spec))),
        }
    }

    pub(super) fn send_event(&self, guest: &Guest, change: GuestChange) {
        let event = HvEvent { instance: guest.instance(), epoch: guest.spec.epoch, change };
        let _nobody_listens = self.events.send(event);
    }

    pub(super) async fn validate(&self, spec: &GuestSpec) -> Result<Vec<String>, HvError> {
        let kind = self.driver.kind();
        if spec.hvparams.kind() != kind {
            return Err(invalid("hypervisor", spec.hvparams.kind(), kind.as_str()));
        }
        spec.hvparams.check(spec.vcpus).map_err(invalid_parameter)?;
        self.driver.version().await?;
        self.driver.validate(spec).await
    }

    /// Validates a spec and builds the record for a new guest.
    pub(super) async fn plan(
        &self,
        spec: &GuestSpec,
        devices: &[Device],
        phase: Phase,
    ) -> Result<Guest, HvError> {
        if devices.len() != spec.disks.len() {
            return Err(invalid("number of disks", devices.len(), &spec.disks.len().to_string()));
        }
        self.validate(spec).await?;
        self.driver.kind().check_disks(devices.len()).map_err(invalid_parameter)?;
        let path = |device: &Device| match device {
            Device::Path(path) => Ok(path.clone()),
            Device::Rbd(_) => Err(invalid("access", "userspace", "kernelspace, except under kvm")),
            Device::Record => Err(invalid("disk template", "fake", "one that stores data")),
        };
        Ok(Guest {
            version: Version,
            disks: devices.iter().map(path).collect::<Result<_, _>>()?,
            memory: spec.balloon.unwrap_or(spec.memory),
            dir: self.dir(spec.instance),
            phase,
            boot_id: self.load().await?.clone(),
            reset: None,
            spec: spec.clone(),
        })
    }

    /// Asks the guest repeatedly to shut down, and kills it when the timeout expires.
    pub(super) async fn stop(
        self: &Arc<Self>,
        instance: InstanceUuid,
        mut timeout: ShutdownDeadline,
    ) -> Result<StoppedBy, HvError> {
        let mut requested_at: Option<Instant> = None;
        loop {
            let (mut locked, current) = self.lock(instance).await?;
            let Some((guest, state)) = current else {
                return Ok(requested_at.map_or(StoppedBy::AlreadyDown, |_| StoppedBy::Guest));
            };
            match timeout.state() {
                DeadlineState::Canceled => {
                    locked.live.stop_requested = false;
                    return Err(HvError::StopCanceled { asked: requested_at.is_some() });
                }
                DeadlineState::Remaining(_) if state == DriverState::Running => {}
                DeadlineState::Remaining(_) | DeadlineState::Expired => {
                    locked.terminate(&guest, DriverState::Absent, "").await?;
                    return Ok(if requested_at.is_some() {
                        StoppedBy::KilledAfterTimeout
                    } else {
                        StoppedBy::KilledImmediately
                    });
                }
            }
            locked.live.stop_requested = true;
            if requested_at.is_none_or(|time| time.elapsed() >= SHUTDOWN_REQUEST_INTERVAL) {
                self.request_shutdown(&guest, &mut timeout).await;
                requested_at = Some(Instant::now());
            }
            drop(locked);
            timeout.wait(BASE_POLL_INTERVAL * 2, std::future::pending::<()>()).await;
        }
    }

    /// Asks a guest to shut down. A failure is only logged: the guest may still be booting, and it
    /// keeps its full timeout.
    pub(super) async fn request_shutdown(&self, guest: &Guest, timeout: &mut ShutdownDeadline) {
        let request = async {
            if let Err(error) = self.driver.request_shutdown(guest).await {
                let instance = &guest.spec.name;
                let error = ErrorChain(&error);
                tracing::warn!(%instance, %error, "could not ask a guest to shut down");
            }
        };
        timeout.wait(Duration::MAX, request).await;
    }

    fn ensure_watcher(self: &Arc<Self>) {
        let mut watcher = self.watcher.lock();
        if watcher.is_empty() {
            let core = Arc::downgrade(self);
            watcher.spawn(gantry_tasks::restart_after_panic("guest-poll", move || {
                watch(core.clone())
            }));
        }
    }
}

/// Polls for guests that have exited or rebooted. Errors are left for `list` to report.
async fn watch(core: Weak<Core>) {
    let mut reconciliations = JoinSet::new();
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        while reconciliations.try_join_next().is_some() {}
        let Some(core) = core.upgrade() else { return };
        let guests = core.guests();
        if guests.is_empty() {
            continue;
        }
        let Ok(states) = core.driver.observe(&guests).await else { continue };
        for (guest, state) in guests.iter().zip(states) {
            let is_steady = match guest.phase {
                Phase::Creating | Phase::Restarting => false,
                Phase::Arriving => true,
                _ => matches!(
                    state,
                    DriverState::Running | DriverState::Paused | DriverState::Suspended
                ),
            };
            let core = Arc::clone(&core);
            let instance = guest.instance();
            let is_unlocked =
                || core.slots().get(&instance).is_some_and(|slot| slot.live.try_lock().is_ok());
            if !is_steady && is_unlocked() {
                reconciliations.spawn(async move {
                    if let Err(error) = core.lock(instance).await {
                        let error = ErrorChain(&error);
                        tracing::warn!(%instance, %error, "could not clean up after a guest");
                    }
                });
            }
        }
    }
}

pub(super) fn ends_on_reboot(guest: &Guest) -> bool {
    guest.spec.hvparams.reboot_behavior() == RebootBehavior::Exit
}

/// The lock of a guest, which is needed to change it.
pub(super) struct GuestLock {
    core: Arc<Core>,
    instance: InstanceUuid,
    pub(super) live: OwnedMutexGuard<RuntimeState>,
    /// The record is known to be missing. An unreadable one keeps its slot, so that it is listed.
    has_no_record: bool,
}

impl Drop for GuestLock {
    fn drop(&mut self) {
        let mut slots = self.core.slots();
        // With only the slot's reference and this guard's, nobody is waiting for the lock.
        let is_uncontended = Arc::strong_count(OwnedMutexGuard::mutex(&self.live)) == 2;
        if self.has_no_record && is_uncontended {
            slots.remove(&self.instance);
        }
    }
}

impl GuestLock {
    fn cache_record(&mut self, guest: Option<Arc<Guest>>) {
        self.core.slots().entry(self.instance).or_default().guest = guest;
    }

    pub(super) async fn save(&mut self, guest: Guest) -> Result<Arc<Guest>, HvError> {
        self.has_no_record = false;
        guest.save().await?;
        let guest = Arc::new(guest);
        self.cache_record(Some(Arc::clone(&guest)));
        self.core.ensure_watcher();
        Ok(guest)
    }

    pub(super) async fn enter_phase(
        &mut self,
        guest: &Guest,
        phase: Phase,
    ) -> Result<Arc<Guest>, HvError> {
        self.save(Guest { phase, ..guest.clone() }).await
    }

    async fn reconcile(&mut self) -> Result<CurrentGuest, HvError> {
        let core = Arc::clone(&self.core);
        // Read from disk, because a write may have completed after its future was dropped.
        let guest = record::read_guest(core.dir(self.instance)).await?.map(Arc::new);
        self.cache_record(guest.clone());
        let Some(guest) = guest else {
            self.check_witness().await?;
            self.has_no_record = true;
            return Ok(None);
        };
        core.ensure_watcher();
        if guest.boot_id != *core.load().await? {
            return self.terminate(&guest, DriverState::Absent, "its node has restarted").await;
        }
        let state = core.observe(&guest).await?;
        let guest = match (guest.phase, state) {
            // Somebody has unpaused the guest with the hypervisor's own tools.
            (Phase::Created, DriverState::Running) => {
                self.enter_phase(&guest, Phase::Executing).await?
            }
            _ => guest,
        };
        // While no daemon ran, the instance may have been started elsewhere; only the master knows.
        let is_adopted = self.live.hub.is_some();
        let may_reboot = is_adopted && !self.live.stop_requested && !ends_on_reboot(&guest);
        match (guest.phase, state) {
            (Phase::Arriving, _) => {
                match self.live.incoming.as_ref().and_then(IncomingMigration::failure) {
                    Some(reason) => self.terminate(&guest, DriverState::Absent, &reason).await,
                    None => Ok(Some((guest, DriverState::Paused))),
                }
            }
            (Phase::Creating, _) => self.terminate(&guest, DriverState::Absent, "").await,
            (Phase::Restarting, _) if is_adopted => self.restart(&guest).await,
            (Phase::Restarting, _) => {
                self.terminate(&guest, DriverState::Absent, "its reboot was interrupted").await
            }
            (_, DriverState::NeverRan) => {
                let guest = Guest { phase: Phase::Creating, ..Guest::clone(&guest) };
                self.terminate(&guest, state, "").await
            }
            (Phase::Executing, DriverState::Rebooted) if may_reboot => {
                let guest = self.enter_phase(&guest, Phase::Restarting).await?;
                self.restart(&guest).await
            }
            (_, DriverState::Running | DriverState::Paused | DriverState::Suspended) => {
                if self.live.hub.is_none() {
                    self.attach(&guest).await;
                    core.send_event(&guest, GuestChange::Started);
                }
                Ok(Some((guest, state)))
            }
            (_, DriverState::Crashed) => {
                self.terminate(&guest, state, "the guest has crashed").await
            }
            (_, DriverState::Absent | DriverState::PoweredOff | DriverState::Rebooted) => {
                self.terminate(&guest, state, "").await
            }
        }
    }

    /// Looks for a guest whose record is lost. It must not count as down, or it would be started
    /// elsewhere.
    async fn check_witness(&self) -> Result<(), HvError> {
        let core = &self.core;
        let Some(guest) = record::read_witness(core.dir(self.instance)).await? else {
            return Ok(());
        };
        let guest = Arc::new(guest);
        if let DriverState::Running | DriverState::Paused | DriverState::Suspended =
            core.observe(&guest).await?
        {
            return Err(self.unrecorded_error(&guest));
        }
        core.driver.destroy(&guest).await?;
        guest.remove_witness().await
    }

    fn unrecorded_error(&self, guest: &Guest) -> HvError {
        let reason = format!(
            "{} has instance {}, but Gantry has no record of its start; shut it down from inside \
             or with the hypervisor's own tools",
            self.core.driver.kind(),
            guest.spec.name
        );
        HvError::Unexpected { reason }
    }

    /// Connects the console. A failure is only logged, because the guest can run without one.
    pub(super) async fn attach(&mut self, guest: &Arc<Guest>) {
        let hub = self.live.hub.clone().unwrap_or_default();
        match self.core.driver.attach(guest, Arc::clone(&hub)).await {
            Ok(Some(pump)) => {
                self.live.pump.spawn(pump);
            }
            Ok(None) => {}
            Err(error) => {
                let instance = &guest.spec.name;
                let error = ErrorChain(&error);
                tracing::warn!(%instance, %error, "could not connect to the console of a guest");
            }
        }
        self.live.hub = Some(hub);
    }

    async fn destroy(&mut self, guest: &Guest) -> Result<(), HvError> {
        if let Some(incoming) = self.live.incoming.take() {
            incoming.cancel().await;
        }
        self.core.driver.destroy(guest).await?;
        let _timed_out = tokio::time::timeout(DRAIN_TIMEOUT, self.live.pump.join_next()).await;
        self.live.pump.shutdown().await;
        Ok(())
    }

    /// Destroys a guest, and records and reports its exit. `state` is its last observed state.
    pub(super) async fn terminate(
        &mut self,
        guest: &Guest,
        state: DriverState,
        detail: &str,
    ) -> Result<CurrentGuest, HvError> {
        self.destroy(guest).await?;
        let output = self.live.hub.as_ref().map(|hub| hub.buffered_output());
        guest.save_exit(detail, output.unwrap_or_default()).await?;
        let live = std::mem::take(&mut *self.live);
        live.hub.inspect(|hub| hub.close());
        self.cache_record(None);
        self.has_no_record = true;
        if state == DriverState::PoweredOff {
            self.core.send_event(
                guest,
                GuestChange::Shutdown { guest: true, requested: live.stop_requested },
            );
        }
        self.core
            .send_event(guest, GuestChange::Exited { detail: detail.to_owned(), signal: None });
        Ok(None)
    }

    /// Recreates a guest in [`Phase::Restarting`], with the same epoch.
    pub(super) async fn restart(&mut self, guest: &Arc<Guest>) -> Result<CurrentGuest, HvError> {
        self.destroy(guest).await?;
        let core = Arc::clone(&self.core);
        let started = async {
            core.driver.create(guest).await?;
            self.attach(guest).await;
            core.driver.run(guest).await
        };
        if let Err(error) = started.await {
            let detail = format!("it could not be restarted: {}", ErrorChain(&error));
            tracing::error!(instance = %guest.spec.name, detail, "a guest has ended in its reboot");
            return self.terminate(guest, DriverState::Absent, &detail).await;
        }
        let guest = self.enter_phase(guest, Phase::Executing).await?;
        self.live.stop_requested = false;
        core.send_event(&guest, GuestChange::Reset);
        Ok(Some((guest, DriverState::Running)))
    }

    /// Writes the first record of a guest, unless this node has already seen a newer epoch.
    pub(super) async fn record_start(&mut self, guest: Guest) -> Result<Arc<Guest>, HvError> {
        let instance = self.instance;
        let requested = guest.spec.epoch;
        if let Some(ended) =
            record::read_exit(&guest.dir).await?.filter(|exit| exit.epoch > requested)
        {
            return Err(HvError::StaleEpoch { instance, requested, seen: ended.epoch });
        }
        // Reject a guest that exists without a record: rolling back our start would destroy it.
        if self.core.observe(&Arc::new(guest.clone())).await? != DriverState::Absent {
            return Err(self.unrecorded_error(&guest));
        }
        let guest = self.save(guest).await?;
        guest.save_witness().await?;
        Ok(guest)
    }

    /// Creates and starts a guest. On failure, nothing is left behind.
    pub(super) async fn start(
        &mut self,
        guest: Guest,
        paused: bool,
    ) -> Result<CurrentGuest, HvError> {
        let guest = self.record_start(guest).await?;
        let core = Arc::clone(&self.core);
        let started = async {
            core.driver.create(&guest).await?;
            self.attach(&guest).await;
            if paused {
                Ok(Some((self.enter_phase(&guest, Phase::Created).await?, DriverState::Paused)))
            } else {
                self.run(&guest, GuestChange::Started).await
            }
        };
        let error = match started.await {
            Ok(current) => return Ok(current),
            Err(error) => error,
        };
        let detail = ErrorChain(&error).to_string();
        self.terminate(&guest, DriverState::Absent, &detail).await?;
        Err(error)
    }

    pub(super) async fn run(
        &mut self,
        guest: &Guest,
        change: GuestChange,
    ) -> Result<CurrentGuest, HvError> {
        let guest = self.enter_phase(guest, Phase::Executing).await?;
        self.core.driver.run(&guest).await?;
        self.core.send_event(&guest, change);
        Ok(Some((guest, DriverState::Running)))
    }
}
