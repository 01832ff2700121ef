//! The KVM hypervisor of a node: its state, its queries and its implementation of [`Hypervisor`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use gantry_host::{Blocking, CommandRunner, ImagePaths, PathList, Pool, RealRunner, run_blocking};
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{HypervisorKind, KvmParams};
use gantry_model::rpc::calls::Recovery;
use gantry_model::rpc::report::{GuestReport, GuestState};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OnceCell, broadcast};
use uuid::Uuid;

use super::qmp::machine::{RunState, SystemReset};
use crate::contract::capabilities::{Capabilities, ConsoleStream, Pause, Reset, SerialConsole};
use crate::contract::epoch::ENDED_GUESTS_MAX;
use crate::contract::{
    Device, EVENT_CAPACITY, GuestChange, GuestIntent, HvEvent, HvFacts, Hypervisor, Listing,
    Started, StoppedBy,
};
use crate::error::{HvError, io_error};
use crate::ganeti::GanetiHost;
use crate::kvm::lifecycle::probe::{AcceleratorChoice, ProbeResult, Program, probe, query_version};
use crate::kvm::lifecycle::records::ResetRecord;
use crate::kvm::lifecycle::taps;
use crate::kvm::lifecycle::watch::{AttachedGuest, parse_exit_signal};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::run_as::ReservedUids;
use crate::kvm::sandbox::scope::{GuestScopes, clean_up_after_exit};
use crate::network::NicSetup;
use crate::resources::{KernelView, Resources};
use crate::shutdown_timeout::ShutdownDeadline;

/// Timeout for a QMP command. With a lower value, a guest on a swapping machine is reported without
/// its state; with a higher value, one hung QEMU delays every query for that long.
pub(super) const MONITOR_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for one guest while all guests are listed. A monitor normally answers in a millisecond.
/// With a lower value, guests on a swapping machine are listed without their state. With a higher
/// value, one hung QEMU delays the start of the daemon, which lists its guests first.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// How many guests are queried concurrently for a list: enough to hide a few slow ones, but not so
/// many that hundreds of files are open at once.
const CONCURRENT_QUERIES_MAX: usize = 32;

/// The file in the node's state directory that lists the programs allowed to run guests.
const PROGRAMS_FILE: &str = "guest-programs";

/// The configuration of a [`KvmHypervisor`].
#[derive(Clone)]
pub struct KvmConfig {
    /// The absolute path of the node's state directory. Guests have their sockets under `run/kvm`
    /// in it, which limits the path to 55 bytes.
    pub base: PathBuf,
    /// Which accelerator guests get.
    pub accelerator: AcceleratorChoice,
    /// Whether guest processes get their own systemd scopes.
    pub scopes: GuestScopes,
    /// The programs that may run guests. If the list does not exist, the usual QEMU paths are used.
    pub programs: PathList,
    /// The directories that may contain the images and kernels of guests.
    pub images: ImagePaths,
    /// Runs external commands.
    pub runner: Arc<dyn CommandRunner>,
    /// Runs blocking file I/O.
    pub blocking: Arc<dyn Blocking>,
    /// A script that connects NICs and gets Ganeti's environment. Without one, Gantry connects the
    /// NICs itself.
    pub network_script: Option<PathBuf>,
    /// Where guests come from, and go back to, during the adoption of a Ganeti cluster.
    pub ganeti: GanetiHost,
}

impl KvmConfig {
    /// Returns the configuration for a real node, which runs real commands and probes KVM.
    pub fn new(base: impl Into<PathBuf>) -> Self {
        let base = base.into();
        Self {
            programs: PathList::new(base.join(PROGRAMS_FILE)),
            images: ImagePaths::for_node(&base),
            ganeti: GanetiHost::new(&base),
            base,
            accelerator: AcceleratorChoice::Probe,
            scopes: GuestScopes::detect(),
            runner: Arc::new(RealRunner),
            blocking: Arc::new(Pool),
            network_script: taps::find_network_script(),
        }
    }
}

type Slot = Arc<AsyncMutex<Option<AttachedGuest>>>;

/// The path and modification time of a program.
type ProgramFile = (PathBuf, Option<SystemTime>);

/// Runs guests under QEMU. Only one may exist per state directory at a time.
pub struct KvmHypervisor {
    pub(super) config: KvmConfig,
    pub(super) events: broadcast::Sender<HvEvent>,
    /// One lock per guest: starts, stops and adoptions of the same guest do not overlap.
    slots: Mutex<BTreeMap<InstanceUuid, Slot>>,
    /// User ids reserved for guests that are still starting.
    pub(super) reserved_uids: ReservedUids,
    /// Held while PCI devices are claimed or released.
    pub(super) pci_lock: Arc<AsyncMutex<()>>,
    /// Probe results by program, with its mtime: an upgrade may replace QEMU while the daemon runs.
    probed: AsyncMutex<BTreeMap<PathBuf, (Option<SystemTime>, ProbeResult)>>,
    /// The cached version of the first allowed program.
    version: AsyncMutex<Option<(ProgramFile, String)>>,
    /// The command lines of the machine checks that have succeeded.
    pub(super) checked_machines: AsyncMutex<BTreeSet<String>>,
    /// The guests that had a process when the process table was scanned, which happens once.
    /// Guests started later have a run directory or are attached.
    scanned_instances: OnceCell<BTreeSet<InstanceUuid>>,
}

impl KvmHypervisor {
    /// Creates the hypervisor without any I/O. [`Hypervisor::list`] adopts running guests.
    #[must_use]
    pub fn new(config: KvmConfig) -> Self {
        let (events, _) = broadcast::channel(EVENT_CAPACITY);
        let slots = Mutex::new(BTreeMap::new());
        let probed = AsyncMutex::new(BTreeMap::new());
        let version = AsyncMutex::default();
        let checked_machines = AsyncMutex::default();
        let reserved_uids = ReservedUids::default();
        let scanned_instances = OnceCell::new();
        Self {
            config,
            events,
            slots,
            reserved_uids,
            pci_lock: Arc::default(),
            probed,
            version,
            checked_machines,
            scanned_instances,
        }
    }

    pub(super) fn run_dir(&self, instance: InstanceUuid) -> RunDir {
        RunDir::new(&self.config.base, instance)
    }

    /// Returns the helper that creates and connects tap interfaces.
    pub(super) fn nic_setup(&self) -> NicSetup<'_> {
        NicSetup { runner: &*self.config.runner, script: self.config.network_script.as_deref() }
    }

    pub(super) fn slot(&self, instance: InstanceUuid) -> Slot {
        let mut slots = self.slots.lock();
        Arc::clone(slots.entry(instance).or_default())
    }

    /// The instances whose guests are running or being handled.
    pub(super) fn known_instances(&self) -> Vec<InstanceUuid> {
        self.slots.lock().keys().copied().collect()
    }

    /// Forgets the locks of guests that are neither running nor being handled.
    fn forget_idle_slots(&self) {
        let mut slots = self.slots.lock();
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.try_lock().map_or(true, |slot| slot.is_some())
        });
    }

    /// Runs blocking `work` on a run directory in the blocking pool.
    pub(super) async fn in_run_dir<T: Send + 'static>(
        &self,
        dir: &RunDir,
        work: impl FnOnce(&RunDir) -> Result<T, HvError> + Send + 'static,
    ) -> Result<T, HvError> {
        in_run_dir(&*self.config.blocking, dir, work).await
    }

    pub(super) fn send_event(&self, event: HvEvent) {
        // Sending fails only if nobody is subscribed.
        let _no_receiver = self.events.send(event);
    }

    /// Returns the program that `kvm_path` names, if it is allowed and installed.
    pub(super) fn resolve_program(&self, params: &KvmParams) -> Result<Program, HvError> {
        Program::from_path(&params.kvm_path, &self.config.programs)
    }

    pub(super) async fn probe_cached(&self, program: &Program) -> Result<ProbeResult, HvError> {
        let program = program.path();
        // The lock is held during the probe, so that it runs only once.
        let mut probed = self.probed.lock().await;
        let modified = program.metadata().and_then(|file| file.modified()).ok();
        if let Some((_, cached)) =
            probed.get(program).filter(|(cached_mtime, _)| *cached_mtime == modified)
        {
            return Ok(cached.clone());
        }
        let scratch = self.config.base.join("run").join("kvm-probe");
        let choice = self.config.accelerator;
        let result = probe(&*self.config.runner, program, choice, &scratch).await?;
        probed.insert(program.to_owned(), (modified, result.clone()));
        self.checked_machines.lock().await.clear();
        Ok(result)
    }

    /// Returns the running guest after checking its actual state. Attaches to a live process that
    /// is not attached yet, and records the exit of a guest that died unnoticed.
    pub(super) async fn refresh_slot<'slot>(
        &self,
        dir: &RunDir,
        slot: &'slot mut Option<AttachedGuest>,
    ) -> Result<Option<&'slot AttachedGuest>, HvError> {
        if let Some(attached) = slot {
            if attached.is_alive()? {
                return Ok(slot.as_ref());
            }
            // The guest's task must be the one that records and reports the exit.
            if attached.wait_for_exit().await {
                *slot = None;
                return Ok(None);
            }
            tracing::error!(
                instance = %dir.instance(),
                "the task of a guest did not record the guest's exit"
            );
            *slot = None;
        }
        let had_process = self.scan_processes_once().await?.contains(&dir.instance());
        let inspect = move |dir: &RunDir| {
            let has_dir = dir.path().try_exists().map_err(io_error("look for", dir.path()))?;
            if has_dir || had_process { inspect_guest(dir) } else { Ok(None) }
        };
        let Some(status) = self.in_run_dir(dir, inspect).await? else { return Ok(None) };
        match status {
            GuestStatus::Alive { record, process } => {
                *slot = Some(self.adopt(dir, *record, process).await);
            }
            GuestStatus::Died { event, record } => {
                let name = &record.spec.name;
                if let Err(error) = clean_up_after_exit(&*self.config.blocking, dir, &record).await
                {
                    tracing::warn!(instance = %name, %error, "could not clean up after a guest");
                }
                if let Err(error) = self.nic_setup().remove_taps(&record.spec.nics).await {
                    tracing::warn!(instance = %name, %error, "could not remove a tap interface");
                }
                if let Err(error) = self.release_devices(dir, &record).await {
                    tracing::warn!(instance = %name, %error, "could not release a PCI device");
                }
                tracing::info!(instance = %name, "a guest stopped while the daemon was down");
                self.send_event(event);
            }
        }
        Ok(slot.as_ref())
    }

    /// Returns the guests that had a process at the first call. Reading all command lines takes
    /// milliseconds on a large machine, so the process table is scanned only once.
    async fn scan_processes_once(&self) -> Result<&BTreeSet<InstanceUuid>, HvError> {
        let any_dir = self.run_dir(InstanceUuid(Uuid::nil()));
        self.scanned_instances
            .get_or_try_init(|| self.in_run_dir(&any_dir, RunDir::find_instances_with_process))
            .await
    }

    /// Returns the report of an attached guest, or `None` if it has exited meanwhile.
    pub(super) async fn query_report(
        &self,
        attached: &AttachedGuest,
    ) -> Result<Option<GuestReport>, HvError> {
        let run_state = attached.query_run_state().await;
        if run_state.as_ref().is_ok_and(|state| attached.awaits_end(state)) {
            // Its task has missed the event if the daemon was down.
            Box::pin(attached.end_powered_off()).await;
            if attached.wait_for_exit().await {
                return Ok(None);
            }
        }
        let is_unresponsive = run_state.is_err();
        let state = match run_state {
            Ok(state) if state != RunState::Running && self.is_incoming(attached).await? => {
                GuestState::Arriving
            }
            Ok(state) => attached.resolve_state(&state).await,
            Err(_) if !attached.is_alive()? => return Ok(None),
            Err(error) => {
                // The guest exists, and an unresponsive monitor must not make it look down.
                let instance = attached.instance();
                tracing::warn!(%instance, %error, "a guest's monitor does not answer");
                // If one that waits for its memory seemed to run, a cleanup would stop its source.
                if self.is_incoming(attached).await? {
                    GuestState::Arriving
                } else {
                    GuestState::Running
                }
            }
        };
        let mut report = attached.report(state);
        // Report the larger of the balloon target and the guest's actual size: the guest may not
        // have reached the target, and may grow back to it at any time.
        let allowed = super::lifecycle::memory::target_memory(&attached.record().spec);
        report.memory = match state {
            GuestState::Arriving => allowed,
            _ if is_unresponsive || allowed == report.memory => report.memory,
            _ => super::lifecycle::memory::query_actual_memory(attached)
                .await
                .map_or(report.memory, |used| used.max(allowed)),
        };
        Ok(Some(report))
    }

    async fn query_one(&self, instance: InstanceUuid) -> Result<Option<GuestReport>, HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        match self.refresh_slot(&self.run_dir(instance), &mut slot).await? {
            Some(attached) => self.query_report(attached).await,
            None => Ok(None),
        }
    }

    /// Queries one guest for a list. If its monitor hangs, reports it from its record. A query for
    /// this guest alone waits longer and attaches to it.
    async fn list_one(&self, instance: InstanceUuid) -> Result<Option<GuestReport>, HvError> {
        match tokio::time::timeout(LIST_TIMEOUT, self.query_one(instance)).await {
            Ok(result) => result,
            Err(_) => {
                tracing::warn!(%instance, "cannot query the state of a guest: its monitor hangs");
                let read_record =
                    |dir: &RunDir| Ok((dir.read_record()?, dir.find_processes()?.pop()));
                match self.in_run_dir(&self.run_dir(instance), read_record).await? {
                    // The guest exists, and an unresponsive monitor must not make it look down.
                    (Some(record), Some(process)) => {
                        Ok(Some(record.report(process.pid, GuestState::Running)))
                    }
                    (None, Some(process)) => {
                        Err(HvError::Unrecorded { instance, pid: process.pid, source: None })
                    }
                    (_, None) => Ok(None),
                }
            }
        }
    }

    async fn list_all(&self) -> Result<Listing, HvError> {
        let base = self.config.base.clone();
        let dirs = run_blocking(&*self.config.blocking, move || RunDir::list(&base))
            .await
            .map_err(|source| HvError::NoThread { source })??;
        let mut instances: BTreeSet<InstanceUuid> = dirs.iter().map(RunDir::instance).collect();
        // A guest whose directory is lost must not be listed as down.
        instances.extend(self.scan_processes_once().await?);
        instances.extend(self.known_instances());
        let queries = futures_util::stream::iter(instances)
            .map(|instance| async move { (instance, self.list_one(instance).await) })
            .buffered(CONCURRENT_QUERIES_MAX);
        let results: Vec<(InstanceUuid, Result<_, HvError>)> = queries.collect().await;
        let mut listing = Listing::default();
        for (instance, result) in results {
            match result {
                Ok(report) => listing.guests.extend(report),
                // The blocking pool has shut down, so this process is exiting.
                Err(error @ HvError::NoThread { .. }) => return Err(error),
                Err(error) => drop(listing.unreadable.insert(instance, error)),
            }
        }
        if dirs.len() > ENDED_GUESTS_MAX {
            self.prune_exited(&dirs).await?;
        }
        self.forget_idle_slots();
        Ok(listing)
    }

    /// Removes the run directories of exited guests, except the most recent [`ENDED_GUESTS_MAX`].
    async fn prune_exited(&self, dirs: &[RunDir]) -> Result<(), HvError> {
        let mut ended = Vec::new();
        for dir in dirs {
            if let Some(exited_at) = self.in_run_dir(dir, |dir| Ok(dir.exited_at())).await? {
                ended.push((exited_at, dir));
            }
        }
        ended.sort_by_key(|(exited_at, dir)| (*exited_at, dir.instance()));
        let excess = ended.len().saturating_sub(ENDED_GUESTS_MAX);
        for (_, dir) in ended.into_iter().take(excess) {
            let slot = self.slot(dir.instance());
            let _guard = slot.lock().await;
            self.in_run_dir(dir, |dir| match dir.read_exit() {
                Ok(Some(_)) => dir.remove(),
                Ok(None) => Ok(()),
                // Keep an unreadable record until somebody has inspected it.
                Err(error) => {
                    let instance = dir.instance();
                    tracing::warn!(%instance, %error, "the exit record of a guest cannot be read");
                    Ok(())
                }
            })
            .await?;
        }
        Ok(())
    }

    fn find_default_program(&self) -> Result<Program, HvError> {
        self.run_dir(InstanceUuid(Uuid::nil())).check_socket_paths()?;
        Program::find_first_installed(&self.config.programs)
    }

    /// Returns QEMU's version without probing KVM, which runs a guest and can take seconds.
    async fn query_default_version(&self) -> Result<String, HvError> {
        let program = self.find_default_program()?;
        let path = program.path();
        let file = (path.to_owned(), path.metadata().and_then(|file| file.modified()).ok());
        let mut cache = self.version.lock().await;
        if let Some((_, version)) = cache.as_ref().filter(|(cached_file, _)| *cached_file == file) {
            return Ok(version.clone());
        }
        let current = query_version(&*self.config.runner, path).await?;
        Ok(cache.insert((file, current)).1.clone())
    }

    async fn collect_facts(&self) -> HvFacts {
        let unusable = |reason: String| HvFacts {
            usable: false,
            version: reason,
            accelerator: String::new(),
            notes: Vec::new(),
        };
        let program = match self.find_default_program() {
            Ok(program) => program,
            Err(error) => return unusable(error.to_string()),
        };
        match self.probe_cached(&program).await {
            Ok(probed) => HvFacts {
                usable: true,
                version: probed.version,
                accelerator: probed.accelerator.as_str().to_owned(),
                notes: probed.note.into_iter().collect(),
            },
            Err(error) => unusable(error.to_string()),
        }
    }

    async fn reset_guest(&self, instance: InstanceUuid, mark: Uuid) -> Result<(), HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let dir = self.run_dir(instance);
        let Some(attached) = self.refresh_slot(&dir, &mut slot).await? else {
            return Err(HvError::NotRunning { instance });
        };
        if attached.record().ends_on_reset() {
            return Err(HvError::EndsOnReset { instance });
        }
        let record_reset = |done| {
            let record = ResetRecord { mark, done };
            self.in_run_dir(&dir, move |dir| dir.mark_reset(&record))
        };
        record_reset(false).await?;
        attached.execute(SystemReset).await?;
        record_reset(true).await
    }

    async fn open_console(
        &self,
        instance: InstanceUuid,
    ) -> Result<Box<dyn ConsoleStream>, HvError> {
        Ok(Box::new(self.with_guest(instance, async |guest| guest.console()).await?))
    }
}

pub(super) async fn in_run_dir<T: Send + 'static>(
    blocking: &dyn Blocking,
    dir: &RunDir,
    work: impl FnOnce(&RunDir) -> Result<T, HvError> + Send + 'static,
) -> Result<T, HvError> {
    let dir = dir.clone();
    run_blocking(blocking, move || work(&dir))
        .await
        .map_err(|source| HvError::NoThread { source })?
}

enum GuestStatus {
    Alive { record: Box<super::GuestRecord>, process: gantry_host::ProcessIdentity },
    Died { event: HvEvent, record: Box<super::GuestRecord> },
}

/// Inspects a guest's run directory and the process table. Records the exit of a guest that died.
fn inspect_guest(dir: &RunDir) -> Result<Option<GuestStatus>, HvError> {
    let process = dir.find_processes()?.pop();
    let instance = dir.instance();
    let record = match (dir.read_record(), &process) {
        (Ok(record), _) => record,
        // No process runs, so an unreadable record does no harm.
        (Err(error), None) => {
            tracing::warn!(%instance, %error, "the record of a guest is unreadable");
            None
        }
        (Err(error), Some(process)) => {
            let source = Some(Box::new(error));
            return Err(HvError::Unrecorded { instance, pid: process.pid, source });
        }
    };
    match (record, process) {
        (Some(record), Some(process)) => {
            Ok(Some(GuestStatus::Alive { record: Box::new(record), process }))
        }
        (None, Some(process)) => {
            Err(HvError::Unrecorded { instance, pid: process.pid, source: None })
        }
        (None, None) => Ok(None),
        (Some(record), None) => {
            if dir.read_exit()?.is_some() {
                return Ok(None);
            }
            let detail = dir.read_log_tail();
            let epoch = record.spec.epoch;
            let ended = dir.record_exit(epoch)?;
            let signal = parse_exit_signal(&detail);
            let change = GuestChange::Exited { detail, signal };
            let event = HvEvent { instance: dir.instance(), epoch, change };

            // A guest that never executed had no start event, so it gets no exit event.
            Ok(ended.executed.then_some(GuestStatus::Died { event, record: Box::new(record) }))
        }
    }
}

impl Hypervisor for KvmHypervisor {
    fn kind(&self) -> HypervisorKind {
        HypervisorKind::Kvm
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            console: Some(self),
            handover: Some(self),
            reset: Some(self),
            pause: Some(self),
            balloon: Some(self),
            throttle: Some(self),
            enlarge: Some(self),
            display: Some(self),
            agent: Some(self),
            ports: Some(self),
            hotplug: Some(self),
            disk_resize: Some(self),
            live_migration: Some(self),
            saved_memory: Some(self),
            pci_pools: Some(self),
            quiesce: Some(self),
            live_copy: Some(self),
            fleecing: Some(self),
            overlays: Some(self),
        }
    }

    fn node_facts(&self) -> BoxFuture<'_, HvFacts> {
        Box::pin(self.collect_facts())
    }

    fn version(&self) -> BoxFuture<'_, String> {
        Box::pin(async {
            self.query_default_version().await.unwrap_or_else(|error| error.to_string())
        })
    }

    fn meters(&self) -> BoxFuture<'_, Vec<(InstanceUuid, gantry_host::Meter)>> {
        Box::pin(self.list_meters())
    }

    fn guests_lacking_certificates(&self) -> BoxFuture<'_, Vec<InstanceUuid>> {
        Box::pin(self.list_guests_lacking_certificates())
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        Box::pin(self.check_startable(spec))
    }

    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        Box::pin(async { Ok(kernel.resources()) })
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

    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>> {
        Box::pin(self.query_one(instance))
    }

    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>> {
        Box::pin(self.list_all())
    }

    fn events(&self) -> broadcast::Receiver<HvEvent> {
        self.events.subscribe()
    }

    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(self.recover_intent(intent))
    }
}

impl SerialConsole for KvmHypervisor {
    fn console(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Box<dyn ConsoleStream>, HvError>> {
        Box::pin(self.open_console(instance))
    }

    fn last_output(&self, instance: InstanceUuid) -> BoxFuture<'_, Vec<u8>> {
        let path = self.run_dir(instance).console_file();
        let read = run_blocking(&*self.config.blocking, || std::fs::read(path).unwrap_or_default());
        Box::pin(async { read.await.unwrap_or_default() })
    }
}

impl Reset for KvmHypervisor {
    fn reset(&self, instance: InstanceUuid, mark: Uuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.reset_guest(instance, mark))
    }
}

impl Pause for KvmHypervisor {
    fn start_paused<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        Box::pin(self.start_guest(spec, disks, true))
    }
}

#[cfg(test)]
mod tests;
