//! Implements [`Hypervisor`] and its capabilities on top of a driver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::{GuestSpec, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::messages::OpenedDisplay;
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::rpc::calls::{CallOutcome, InstanceStart, Recovery};
use gantry_model::rpc::report::GuestReport;
use gantry_model::units::MiB;
use gantry_wire::ErrorChain;
use tokio::sync::broadcast;
use uuid::Uuid;

use super::driver::{Driver, DriverState, collect_driver_facts};
use super::lifecycle::{Core, GuestLock, ends_on_reboot};
use super::record::{self, Guest, Phase};
use super::{ManagedConfig, poll_until};
use crate::contract::capabilities::{
    Balloon, Capabilities, ConsoleStream, DiskResize, GraphicalConsole, Pause, Reset, SerialConsole,
};
use crate::contract::epoch::{outcome_for_other_epoch, outcome_without_guest, unknown_outcome};
use crate::contract::{
    Device, GuestChange, GuestIntent, HvEvent, HvFacts, Hypervisor, Listing, Started, StoppedBy,
};
use crate::error::{HvError, invalid};
use crate::resources::{KernelView, Resources};
use crate::shutdown_timeout::ShutdownDeadline;

/// How long a guest may take to shut down for a soft reboot, which is a clean one under Xen and
/// LXC, as in Ganeti. Together with the restart, it must fit into a call's five minutes.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(120);

/// The Xen, LXC or chroot hypervisor of a node; see [`crate::xen`] and [`crate::container`]. Only
/// one of each kind may exist per state directory at a time.
pub struct Managed {
    pub(super) core: Arc<Core>,
}

impl Managed {
    pub(crate) fn new(driver: impl Driver, config: ManagedConfig) -> Self {
        Self { core: Core::new(Arc::new(driver), config) }
    }

    async fn start_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        paused: bool,
    ) -> Result<Started, HvError> {
        let instance = spec.instance;
        let (mut locked, current) = self.core.lock(instance).await?;
        let current = match current {
            None => {
                locked.start(self.core.plan(spec, disks, Phase::Creating).await?, paused).await?
            }
            Some((guest, state)) => match (check_epoch(&guest, spec.epoch)?, state) {
                (Phase::Arriving, _) => return Err(HvError::Incoming { instance }),
                (Phase::Moved, _) => return Err(HvError::MovedOrEnded { instance }),
                (Phase::Created, _) if !paused => locked.run(&guest, GuestChange::Started).await?,
                (_, DriverState::Paused) if !paused => {
                    locked.run(&guest, GuestChange::Resumed).await?
                }
                _ => Some((guest, state)),
            },
        };
        let (guest, state) = current.ok_or(HvError::NotRunning { instance })?;
        Ok(Started { report: self.core.report(&guest, state), notes: Vec::new() })
    }

    /// Locks a guest, and fails unless it is running.
    pub(super) async fn lock_running(
        &self,
        instance: InstanceUuid,
    ) -> Result<(GuestLock, Arc<Guest>), HvError> {
        match self.core.lock(instance).await? {
            (locked, Some((guest, DriverState::Running))) if guest.phase == Phase::Executing => {
                Ok((locked, guest))
            }
            _ => Err(HvError::NotRunning { instance }),
        }
    }

    async fn list_guests(&self) -> Result<Listing, HvError> {
        let instances = self.core.list_instances().await?;
        let guests = self.core.guests();
        let mut listing = Listing::default();
        let mut states = BTreeMap::new();
        if !guests.is_empty() {
            match self.core.driver.observe(&guests).await {
                Ok(observed) => {
                    states.extend(guests.iter().map(|guest| guest.instance()).zip(observed));
                }
                Err(error) => {
                    let unreadable = |instance| {
                        (instance, HvError::Unexpected { reason: ErrorChain(&error).to_string() })
                    };
                    listing.unreadable.extend(instances.into_iter().map(unreadable));
                    return Ok(listing);
                }
            }
        }
        for instance in instances {
            match self.core.query(instance, states.get(&instance).copied()).await {
                Ok(report) => listing.guests.extend(report),
                Err(error) => drop(listing.unreadable.insert(instance, error)),
            }
        }
        Ok(listing)
    }

    async fn recover_intent(&self, intent: GuestIntent<'_>) -> Result<Recovery, HvError> {
        let done = Recovery::Done(CallOutcome::default());
        Ok(match intent {
            GuestIntent::Start(start) => self.recover_start(start).await?,
            GuestIntent::Stop(stop) => match self.core.lock(stop.instance).await? {
                (_, Some(_)) => Recovery::NotStarted,
                (_, None) => done,
            },
            // Taking the lock either finishes an interrupted reset or destroys the guest.
            GuestIntent::Reboot(reboot) => match self.core.lock(reboot.instance).await? {
                (_, Some((guest, _))) if guest.reset == Some(reboot.mark) => done,
                (_, Some(_)) => Recovery::NotStarted,
                (_, None) => {
                    let error = HvError::NotRunning { instance: reboot.instance };
                    Recovery::Failed(Fault::new(error.code(), error.to_string()))
                }
            },
        })
    }

    async fn recover_start(&self, start: &InstanceStart) -> Result<Recovery, HvError> {
        let instance = start.spec.instance;
        let epoch = start.spec.epoch;
        let (mut locked, current) = self.core.lock(instance).await?;
        let Some((guest, state)) = current else {
            let ended = record::read_exit(&self.core.dir(instance)).await?;
            return Ok(outcome_without_guest(
                epoch,
                ended.map(|ended| (ended.epoch, ended.executed)),
            ));
        };
        if guest.spec.epoch != epoch {
            return Ok(outcome_for_other_epoch(epoch, guest.spec.epoch));
        }
        if start.paused || state != DriverState::Paused {
            return Ok(Recovery::Done(CallOutcome::default()));
        }
        if guest.phase == Phase::Created {
            locked.terminate(&guest, DriverState::Absent, "").await?;
        }
        Ok(Recovery::NotStarted)
    }

    async fn reset_guest(&self, instance: InstanceUuid, mark: Uuid) -> Result<(), HvError> {
        let (mut locked, guest) = self.lock_running(instance).await?;
        if ends_on_reboot(&guest) {
            return Err(HvError::EndsOnReset { instance });
        }
        let marked = Guest { phase: Phase::Restarting, reset: Some(mark), ..Guest::clone(&guest) };
        let guest = locked.save(marked).await?;
        let mut timeout = ShutdownDeadline::from(REBOOT_TIMEOUT);
        self.core.request_shutdown(&guest, &mut timeout).await;
        let has_ended = || async {
            Ok((self.core.observe(&guest).await? != DriverState::Running).then_some(()))
        };
        timeout.wait(Duration::MAX, poll_until(REBOOT_TIMEOUT, has_ended)).await;
        if locked.restart(&guest).await?.is_some() {
            return Ok(());
        }
        let detail = record::read_exit(&guest.dir).await?.map(|ended| ended.detail);
        Err(HvError::Unexpected { reason: detail.unwrap_or_default() })
    }
}

/// Returns the phase of a guest, or `OtherEpochRuns` if it was started in another epoch.
pub(super) fn check_epoch(guest: &Guest, requested: RunEpoch) -> Result<Phase, HvError> {
    match guest.spec.epoch {
        running if running == requested => Ok(guest.phase),
        running => Err(HvError::OtherEpochRuns { instance: guest.instance(), requested, running }),
    }
}

impl Hypervisor for Managed {
    fn kind(&self) -> HypervisorKind {
        self.core.driver.kind()
    }

    fn capabilities(&self) -> Capabilities<'_> {
        let abilities = self.core.driver.features();
        Capabilities {
            console: abilities.console.then_some(self),
            pause: abilities.pause.then_some(self),
            live_migration: abilities.migrator.is_some().then_some(self),
            display: (self.kind() == HypervisorKind::XenHvm).then_some(self),
            reset: Some(self),
            balloon: Some(self),
            disk_resize: Some(self),
            ..Capabilities::default()
        }
    }

    fn node_facts(&self) -> BoxFuture<'_, HvFacts> {
        Box::pin(collect_driver_facts(&*self.core.driver))
    }

    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        Box::pin(async { self.core.driver.resources(kernel).await })
    }

    fn occupied_bytes(&self, instance: InstanceUuid) -> u64 {
        self.core.guest(instance).map_or(0, |guest| self.core.driver.occupied_bytes(&guest))
    }

    fn meters(&self) -> BoxFuture<'_, Vec<(InstanceUuid, gantry_host::Meter)>> {
        Box::pin(async {
            let guests = self.core.guests();
            if guests.is_empty() {
                return Vec::new();
            }
            let meters = guests.iter().zip(self.core.driver.meters(&guests).await);
            meters.filter_map(|(guest, meter)| Some((guest.instance(), meter?))).collect()
        })
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        Box::pin(self.core.validate(spec))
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
        Box::pin(self.core.stop(instance, timeout))
    }

    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>> {
        Box::pin(self.core.query(instance, None))
    }

    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>> {
        Box::pin(self.list_guests())
    }

    fn events(&self) -> broadcast::Receiver<HvEvent> {
        self.core.events.subscribe()
    }

    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovered = self.recover_intent(intent).await;
            recovered.unwrap_or_else(|error| unknown_outcome(&error, "ask what became of a guest"))
        })
    }
}

impl SerialConsole for Managed {
    fn console(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Box<dyn ConsoleStream>, HvError>> {
        Box::pin(async move {
            let (mut locked, current) = self.core.lock(instance).await?;
            current.ok_or(HvError::NotRunning { instance })?;
            // An incoming guest gets its terminal later.
            let hub = locked.live.hub.get_or_insert_default();
            Ok(Box::new(hub.open()) as Box<dyn ConsoleStream>)
        })
    }

    fn last_output(&self, instance: InstanceUuid) -> BoxFuture<'_, Vec<u8>> {
        Box::pin(async move {
            if self.core.has_had_guests().await {
                record::read_last_output(&self.core.dir(instance)).await
            } else {
                Vec::new()
            }
        })
    }
}

impl GraphicalConsole for Managed {
    fn open(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<OpenedDisplay, HvError>> {
        Box::pin(async move {
            let (_locked, current) = self.core.lock(instance).await?;
            let (guest, _) = current.ok_or(HvError::NotRunning { instance })?;
            let hvparams = guest.spec.hvparams.clone();
            let port = guest.spec.network_port;
            let is_private =
                matches!(&hvparams, HvParams::XenHvm(params) if params.vnc_bind_address.is_empty());
            let private_socket = is_private.then(|| guest.display_socket());
            Ok(OpenedDisplay { hvparams, port, ticket: None, private_socket })
        })
    }
}

impl Reset for Managed {
    fn reset(&self, instance: InstanceUuid, mark: Uuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.reset_guest(instance, mark))
    }
}

impl Pause for Managed {
    fn start_paused<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        Box::pin(self.start_guest(spec, disks, true))
    }
}

impl Balloon for Managed {
    fn set_memory(
        &self,
        instance: InstanceUuid,
        memory: MiB,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            let (mut locked, guest) = self.lock_running(instance).await?;
            if memory == MiB(0) || memory > guest.spec.memory {
                return Err(invalid("memory", memory, &format!("1 MiB to {}", guest.spec.memory)));
            }
            self.core.driver.set_memory(&guest, memory).await?;
            let guest = locked.save(Guest { memory, ..Guest::clone(&guest) }).await?;
            self.core.send_event(&guest, GuestChange::Resized);
            Ok(())
        })
    }
}

impl DiskResize for Managed {
    /// The kernel notices when a block device grows, but a loop device must be told.
    fn resize_disk<'a>(&'a self, disk: &'a Volume, _: u64) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            let instance = disk.instance;
            let (_locked, current) = self.core.lock(instance).await?;
            let (guest, _) = current.ok_or(HvError::NotRunning { instance })?;
            let mut disks = guest.spec.disks.iter().zip(&guest.disks);
            let attached = disks.find(|(volume, _)| volume.uuid == disk.uuid);
            let (_, path) = attached.ok_or(HvError::NoSuchDisk { instance, disk: disk.uuid })?;
            self.core.config.for_each_loop_device(path, "--set-capacity").await
        })
    }
}
