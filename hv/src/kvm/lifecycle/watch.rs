//! Attaches to a running guest: holds its monitor and console, and records its exit.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gantry_host::{Blocking, CommandRunner, ProcessIdentity};
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::report::{GuestReport, GuestState};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::task::AbortHandle;

use crate::changes::ChangeRecords;
use crate::console::{Console, ConsoleHub};
use crate::contract::{GuestChange, HvEvent};
use crate::error::{HvError, QmpError};
use crate::kvm::block::tracking::Tracking;
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::{KvmHypervisor, MONITOR_TIMEOUT, in_run_dir};
use crate::kvm::lifecycle::records::GuestRecord;
use crate::kvm::migration::post_copy;
use crate::kvm::qmp::block::{BlockDeviceInfo, QueryNamedBlockNodes};
use crate::kvm::qmp::machine::{AddFd, DisplayProtocol, Getfd, RunState, SystemWakeup};
use crate::kvm::qmp::{QmpClient, QmpCommand, QmpEvent};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::scope::clean_up_after_exit;
use crate::network::NicSetup;

/// How long QEMU may take to exit after its monitor has closed, which is normally milliseconds. A
/// higher value only delays the first reconnect to a QEMU that keeps running.
const EXIT_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// The delay before reconnecting to a running guest. A higher value means longer without events and
/// console; a lower value causes needless load.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// How long a guest's task may take to record the exit. It may first have to finish a connection
/// attempt ([`MONITOR_TIMEOUT`]), and then writes one file. With a lower value, an exit may be
/// reported twice; with a higher value, a bug in the task is noticed later.
const EXIT_RECORD_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for commands that wait for disks. A lower value fails the snapshot of a guest with much
/// cached data; a higher value keeps a guest paused longer if its storage hangs.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the pause of a direct switchover stays unreported. The event causes queries and a
/// report to the master, which would prolong the pause. With a lower value they still do; with a
/// higher value, a guest that stops for another reason during its migration is noticed later.
const SWITCHOVER_REPORT_DELAY: Duration = Duration::from_millis(100);

/// A QMP connection and its event stream.
pub(crate) type Monitor = (QmpClient, mpsc::Receiver<QmpEvent>);

/// The state that [`AttachedGuest`] shares with the guest's tasks.
struct Shared {
    record: Mutex<Arc<GuestRecord>>,
    process: ProcessIdentity,
    dir: RunDir,
    monitor: Mutex<Option<QmpClient>>,
    console: Option<Arc<ConsoleHub>>,
    /// The guest was asked to shut down.
    stop_requested: AtomicBool,
    /// A one-time password has not been used yet.
    has_ticket: AtomicBool,
    /// The next stop of the CPUs is probably that of a direct switchover.
    expects_switchover: AtomicBool,
    /// Notified when the migration status changes.
    migration_changed: Arc<Notify>,
    events: broadcast::Sender<HvEvent>,
    exited: watch::Sender<bool>,
    blocking: Arc<dyn Blocking>,
    tracking: Tracking,
}

impl Shared {
    fn record(&self) -> Arc<GuestRecord> {
        Arc::clone(&self.record.lock())
    }
}

/// A handle on a running guest. Dropping it detaches, and the guest keeps running.
pub(crate) struct AttachedGuest {
    shared: Arc<Shared>,
    tasks: Vec<AbortHandle>,
}

impl Drop for AttachedGuest {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl KvmHypervisor {
    /// Attaches to a guest that an earlier daemon started. If the monitor does not answer, the
    /// guest still counts as running and its task keeps trying to connect.
    pub(crate) async fn adopt(
        &self,
        dir: &RunDir,
        record: GuestRecord,
        process: ProcessIdentity,
    ) -> AttachedGuest {
        let instance = dir.instance();
        let monitor = match QmpClient::connect(&dir.qmp_socket(), MONITOR_TIMEOUT).await {
            Ok(monitor) => Some(monitor),
            Err(error) => {
                let instance = &record.spec.name;
                tracing::warn!(%instance, %error, "could not talk to an adopted guest");
                None
            }
        };
        let state = match &monitor {
            Some((client, _)) => client.query_run_state(MONITOR_TIMEOUT).await.ok(),
            None => None,
        };
        let name = &record.spec.name;
        tracing::info!(
            instance = %name,
            pid = process.pid,
            state = state.as_ref().map(RunState::to_string).unwrap_or_default(),
            "adopted a running guest"
        );
        let may_execute = self.in_run_dir(dir, |dir| Ok(dir.may_execute())).await.unwrap_or(true);
        // An incoming guest that has not started yet is not in `prelaunch`, so check the record.
        let began = state != Some(RunState::Prelaunch) && (may_execute || !record.incoming);
        let change = if state == Some(RunState::Running) {
            GuestChange::Started
        } else {
            GuestChange::Stopped
        };
        let epoch = record.spec.epoch;
        let attached = self.attach(dir, record, process, monitor, None, began);
        attached.resume_tracking().await;
        if began {
            self.send_event(HvEvent { instance, epoch, change });
        }
        attached
    }

    /// Spawns the tasks that watch a guest. `serial` is the console's socket if it is already
    /// connected; `began` is whether the guest has executed its first instruction.
    pub(crate) fn attach(
        &self,
        dir: &RunDir,
        record: GuestRecord,
        process: ProcessIdentity,
        monitor: Option<Monitor>,
        serial: Option<UnixStream>,
        began: bool,
    ) -> AttachedGuest {
        let has_console = kvm_params(&record.spec).is_ok_and(|params| params.serial_console);
        let (client, monitor_events) = monitor.unzip();
        let shared = Arc::new(Shared {
            record: Mutex::new(Arc::new(record)),
            process,
            dir: dir.clone(),
            monitor: Mutex::new(client),
            console: has_console.then(ConsoleHub::new),
            stop_requested: AtomicBool::new(false),
            has_ticket: AtomicBool::new(false),
            expects_switchover: AtomicBool::new(false),
            migration_changed: Arc::default(),
            events: self.events.clone(),
            exited: watch::Sender::new(false),
            blocking: Arc::clone(&self.config.blocking),
            tracking: Tracking::new(ChangeRecords::new(&self.config.base)),
        });
        let watcher = Watcher {
            shared: Arc::clone(&shared),
            runner: Arc::clone(&self.config.runner),
            began,
            shut_down: false,
        };
        let mut tasks =
            vec![gantry_tasks::spawn_once(watcher.supervise(monitor_events)).abort_handle()];
        if let Some(hub) = &shared.console {
            let pump = pump_console(Arc::clone(hub), shared.dir.serial_socket().clone(), serial);
            tasks.push(gantry_tasks::spawn_once(pump).abort_handle());
        }
        AttachedGuest { shared, tasks }
    }
}

impl AttachedGuest {
    pub(crate) fn instance(&self) -> InstanceUuid {
        self.shared.dir.instance()
    }

    pub(crate) fn record(&self) -> Arc<GuestRecord> {
        self.shared.record()
    }

    /// Replaces the in-memory copy of the record.
    pub(crate) fn set_record(&self, record: GuestRecord) {
        *self.shared.record.lock() = Arc::new(record);
    }

    pub(crate) fn process(&self) -> &ProcessIdentity {
        &self.shared.process
    }

    pub(crate) fn run_dir(&self) -> &RunDir {
        &self.shared.dir
    }

    /// Runs blocking `work` on the guest's run directory.
    pub(crate) async fn in_run_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RunDir) -> Result<T, HvError> + Send + 'static,
    ) -> Result<T, HvError> {
        in_run_dir(&*self.shared.blocking, &self.shared.dir, work).await
    }

    pub(crate) fn tracking(&self) -> &Tracking {
        &self.shared.tracking
    }

    /// Whether the guest has ended, and its QEMU only waits for [`Self::end_powered_off`].
    pub(crate) fn awaits_end(&self, state: &RunState) -> bool {
        matches!(state, RunState::Shutdown | RunState::GuestPanicked) && self.tracking().is_active()
    }

    pub(crate) fn is_alive(&self) -> Result<bool, HvError> {
        self.shared.process.is_alive().map_err(|source| HvError::Process {
            attempt: "look for",
            instance: self.instance(),
            source,
        })
    }

    /// Returns a receiver for the guest's exit, which can be awaited without holding its lock.
    pub(crate) fn subscribe_exit(&self) -> watch::Receiver<bool> {
        self.shared.exited.subscribe()
    }

    /// Waits until the exit is recorded and reported. Returns false on timeout.
    pub(crate) async fn wait_for_exit(&self) -> bool {
        let mut ended = self.subscribe_exit();
        let exited = ended.wait_for(|ended| *ended);
        tokio::time::timeout(EXIT_RECORD_TIMEOUT, exited).await.is_ok()
    }

    /// Marks any later shutdown as requested by us.
    pub(crate) fn mark_stop_requested(&self) {
        self.shared.stop_requested.store(true, Ordering::Relaxed);
    }

    /// Notes that a one-time password was issued, so that the next viewer makes it expire.
    pub(crate) fn mark_ticket_issued(&self) {
        self.shared.has_ticket.store(true, Ordering::Relaxed);
    }

    /// Delays the event for the next stop of the CPUs by [`SWITCHOVER_REPORT_DELAY`].
    pub(crate) fn expect_switchover(&self) {
        self.shared.expects_switchover.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn query_run_state(&self) -> Result<RunState, QmpError> {
        self.monitor()?.query_run_state(MONITOR_TIMEOUT).await
    }

    /// Wakes the guest if it has suspended itself to RAM.
    pub(crate) async fn wake_if_suspended(&self) -> Result<(), HvError> {
        if self.query_run_state().await.is_ok_and(|state| state == RunState::Suspended) {
            self.execute(SystemWakeup).await?;
        }
        Ok(())
    }

    pub(crate) async fn execute<C: QmpCommand>(&self, command: C) -> Result<C::Answer, HvError> {
        self.send(command, None, MONITOR_TIMEOUT).await
    }

    /// Like [`Self::execute`] with a longer timeout, for commands that wait for the disks.
    pub(crate) async fn execute_slow<C: QmpCommand>(
        &self,
        command: C,
    ) -> Result<C::Answer, HvError> {
        self.send(command, None, FLUSH_TIMEOUT).await
    }

    /// Passes a file descriptor to QEMU under this name (`getfd`).
    pub(crate) async fn pass_fd(&self, name: &str, file: OwnedFd) -> Result<(), HvError> {
        self.send(Getfd { fdname: name }, Some(file), MONITOR_TIMEOUT).await
    }

    /// Passes a file descriptor to QEMU as `/dev/fdset/N` (`add-fd`). Returns N.
    pub(crate) async fn add_fd(&self, file: OwnedFd) -> Result<u64, HvError> {
        Ok(self.send(AddFd, Some(file), MONITOR_TIMEOUT).await?.fdset_id)
    }

    pub(crate) async fn query_block_nodes(&self) -> Result<Vec<BlockDeviceInfo>, HvError> {
        self.execute(QueryNamedBlockNodes { flat: true }).await
    }

    async fn send<C: QmpCommand>(
        &self,
        command: C,
        file: Option<OwnedFd>,
        timeout: Duration,
    ) -> Result<C::Answer, HvError> {
        let to_error = |source| HvError::Qmp {
            instance: self.instance(),
            command: C::NAME.to_owned(),
            source,
        };
        self.monitor().map_err(to_error)?.execute(command, file, timeout).await.map_err(to_error)
    }

    /// Returns the `Notify` that fires when the migration status changes.
    pub(crate) fn migration_changed(&self) -> Arc<Notify> {
        Arc::clone(&self.shared.migration_changed)
    }

    /// See [`QmpClient::watch_migration_completion`]. Without a monitor, the receiver is closed.
    pub(crate) fn watch_migration_completion(&self) -> watch::Receiver<bool> {
        match self.monitor() {
            Ok(monitor) => monitor.watch_migration_completion(),
            Err(_) => watch::channel(false).1,
        }
    }

    pub(crate) fn console(&self) -> Result<Console, HvError> {
        let instance = self.instance();
        self.shared.console.as_ref().map(ConsoleHub::open).ok_or(HvError::NoConsole { instance })
    }

    pub(crate) fn report(&self, state: GuestState) -> GuestReport {
        self.shared.record().report(self.shared.process.pid, state)
    }

    pub(crate) fn monitor(&self) -> Result<QmpClient, QmpError> {
        let monitor = self.shared.monitor.lock();
        let unconnected = || QmpError::Closed { reason: "not connected now".into() };
        monitor.clone().ok_or_else(unconnected)
    }
}

/// The task that translates QMP events into guest events, and records the guest's exit.
struct Watcher {
    shared: Arc<Shared>,
    runner: Arc<dyn CommandRunner>,
    began: bool,
    shut_down: bool,
}

impl Watcher {
    /// After a panic, the watcher connects to the monitor again, as after a lost connection.
    async fn supervise(mut self, mut monitor_events: Option<mpsc::Receiver<QmpEvent>>) {
        while gantry_tasks::catch_panic("guest-events", self.run(monitor_events.take()))
            .await
            .is_err()
        {
            self.set_monitor(None);
            tokio::time::sleep(gantry_tasks::RESTART_DELAY).await;
        }
    }

    async fn run(&mut self, mut monitor_events: Option<mpsc::Receiver<QmpEvent>>) {
        let instance = self.shared.record().spec.name.clone();
        loop {
            if let Some(mut events) = monitor_events.take() {
                while let Some(event) = events.recv().await {
                    self.handle_event(&event);
                    let has_ended = matches!(event, QmpEvent::Shutdown { .. } | QmpEvent::Panic);
                    if has_ended && self.shared.tracking.is_active() {
                        Box::pin(self.guest().end_powered_off()).await;
                    }
                }
                self.set_monitor(None);
                if self.exits_within(EXIT_GRACE_PERIOD).await {
                    break;
                }
                tracing::warn!(%instance, "the monitor of a running guest closed");
            }
            match Box::pin(QmpClient::connect(&self.shared.dir.qmp_socket(), MONITOR_TIMEOUT)).await
            {
                Ok((client, events)) => {
                    tracing::info!(%instance, "connected to the monitor of a guest again");
                    self.shared.tracking.forget_last_read();
                    self.set_monitor(Some(client));
                    monitor_events = Some(events);
                }
                Err(error) => {
                    tracing::debug!(%instance, %error, "still no monitor");
                    if self.exits_within(RECONNECT_DELAY).await {
                        break;
                    }
                }
            }
        }
        // Boxed, here and above, so that these futures take no memory while the guest runs.
        Box::pin(self.save_console_output()).await;
        Box::pin(self.guest().close_records()).await;
        Box::pin(self.handle_exit()).await;
    }

    /// A handle that owns no tasks.
    fn guest(&self) -> AttachedGuest {
        AttachedGuest { shared: Arc::clone(&self.shared), tasks: Vec::new() }
    }

    /// Saves the last console output, which often explains a crash, so that it survives a restart
    /// of the daemon.
    async fn save_console_output(&self) {
        let Some(output) = self.shared.console.as_ref().map(|hub| hub.buffered_output()) else {
            return;
        };
        let path = self.shared.dir.console_file();
        let write =
            gantry_host::run_blocking(&*self.shared.blocking, || std::fs::write(path, output));
        if let Ok(Err(error)) = write.await {
            let instance = &self.shared.record().spec.name;
            tracing::warn!(%instance, %error, "could not save the last console output");
        }
    }

    async fn exits_within(&self, timeout: Duration) -> bool {
        match self.shared.process.wait_gone(timeout).await {
            Ok(gone) => gone,
            Err(error) => {
                let pid = self.shared.process.pid;
                tracing::warn!(pid, %error, "could not look for the process of a guest");
                // The error does not prove an exit. Sleep, so that the caller does not spin.
                tokio::time::sleep(timeout).await;
                false
            }
        }
    }

    fn set_monitor(&self, client: Option<QmpClient>) {
        *self.shared.monitor.lock() = client;
    }

    /// Corrects the guest's clock, which stands still during a pause or a migration.
    fn correct_clock(&self) {
        let record = self.shared.record();
        // A frozen guest would reject the command, and its agent must stay free for the thaw.
        let was_stopped = (self.began || record.incoming) && !record.disk_ops.is_frozen;
        if was_stopped && kvm_params(&record.spec).is_ok_and(|params| params.use_guest_agent) {
            gantry_tasks::spawn_once(crate::kvm::agent::correct_clock(
                self.shared.dir.guest_agent_socket(),
            ));
        }
    }

    fn handle_viewer_connected(&self, protocol: DisplayProtocol) {
        let monitor = self.shared.monitor.lock().clone();
        // Only once, because each further connection would extend the life of a SPICE password.
        if self.shared.has_ticket.swap(false, Ordering::Relaxed)
            && let Some(monitor) = monitor
        {
            gantry_tasks::spawn_once(super::display::expire_ticket(monitor, protocol));
        }
    }

    fn handle_event(&mut self, event: &QmpEvent) {
        if *event == QmpEvent::Resume {
            self.shared.tracking.forget_last_read();
            self.correct_clock();
        }
        let change = match event {
            QmpEvent::Resume if !self.began => {
                self.began = true;
                GuestChange::Started
            }
            QmpEvent::Resume => GuestChange::Resumed,
            // A shutdown also stops the CPUs, but it has already been reported.
            QmpEvent::Stop if self.shut_down => return,
            // Ending a QEMU that has paused is a second shutdown.
            QmpEvent::Shutdown { .. } if self.shut_down && self.shared.tracking.is_active() => {
                return;
            }
            QmpEvent::Panic => return,
            QmpEvent::Stop if self.shared.expects_switchover.swap(false, Ordering::Relaxed) => {
                return self.report_stop_later();
            }
            QmpEvent::Stop => GuestChange::Stopped,
            QmpEvent::Reset => GuestChange::Reset,
            QmpEvent::BalloonChange => GuestChange::Resized,
            QmpEvent::VncInitialized => return self.handle_viewer_connected(DisplayProtocol::Vnc),
            QmpEvent::SpiceInitialized => {
                return self.handle_viewer_connected(DisplayProtocol::Spice);
            }
            QmpEvent::Shutdown { guest } => {
                self.shut_down = true;
                let requested = self.shared.stop_requested.load(Ordering::Relaxed);
                GuestChange::Shutdown { guest: *guest, requested }
            }
            QmpEvent::Migration => return self.shared.migration_changed.notify_one(),
            QmpEvent::Other(name) => {
                tracing::debug!(instance = %self.shared.dir.instance(), name, "event of a guest");
                return;
            }
        };
        self.send_event(change);
    }

    fn report_stop_later(&self) {
        let instance = self.shared.dir.instance();
        let epoch = self.shared.record().spec.epoch;
        let events = self.shared.events.clone();
        gantry_tasks::spawn_once(async move {
            tokio::time::sleep(SWITCHOVER_REPORT_DELAY).await;
            let change = GuestChange::Stopped;
            let _no_receiver = events.send(HvEvent { instance, epoch, change });
        });
    }

    fn send_event(&self, change: GuestChange) {
        let instance = self.shared.dir.instance();
        let epoch = self.shared.record().spec.epoch;
        // Sending fails only if nobody is subscribed.
        let _no_receiver = self.shared.events.send(HvEvent { instance, epoch, change });
    }

    async fn handle_exit(&mut self) {
        let taps = NicSetup { runner: &*self.runner, script: None };
        if let Err(error) = taps.remove_taps(&self.shared.record().spec.nics).await {
            // The next start of the guest removes the taps.
            tracing::warn!(
                instance = %self.shared.record().spec.name,
                %error,
                "could not remove a tap interface"
            );
        }
        let record = self.shared.record();
        taps.clear_ports(&*self.shared.blocking, &record.pci).await;
        if let Err(error) =
            clean_up_after_exit(&*self.shared.blocking, &self.shared.dir, &record).await
        {
            let instance = &record.spec.name;
            tracing::warn!(%instance, %error, "could not clean up after a guest");
        }
        let epoch = record.spec.epoch;
        let recorded = in_run_dir(&*self.shared.blocking, &self.shared.dir, move |dir| {
            let detail = dir.read_log_tail();
            dir.record_exit(epoch).map(|_| detail)
        });
        let detail = recorded.await.unwrap_or_else(|error| {
            // The next query finds no process and records the exit then.
            tracing::warn!(
                instance = %self.shared.record().spec.name,
                %error,
                "could not record the exit of a guest"
            );
            String::new()
        });
        if self.began {
            let signal =
                self.shared.process.take_exit_signal().or_else(|| parse_exit_signal(&detail));
            self.send_event(GuestChange::Exited { detail, signal });
        }
        if let Some(hub) = &self.shared.console {
            hub.close();
        }
        self.shared.exited.send_replace(true);
    }
}

impl AttachedGuest {
    pub(crate) async fn resolve_state(&self, run_state: &RunState) -> GuestState {
        let is_leaving = *run_state == RunState::FinishMigrate
            && post_copy::query_migration_status(self)
                .await
                .is_ok_and(|state| state.is_post_copy());
        if is_leaving { GuestState::Leaving } else { to_guest_state(run_state) }
    }
}

/// Maps QEMU's run state to ours. An unknown state counts as running, because the guest exists.
pub(crate) fn to_guest_state(run_state: &RunState) -> GuestState {
    match run_state {
        RunState::Shutdown => GuestState::Shutdown,
        RunState::GuestPanicked | RunState::InternalError => GuestState::Crashed,
        RunState::IoError => GuestState::IoError,
        RunState::Suspended => GuestState::Suspended,
        RunState::Debug
        | RunState::Inmigrate
        | RunState::Paused
        | RunState::Prelaunch
        | RunState::FinishMigrate
        | RunState::RestoreVm
        | RunState::SaveVm
        | RunState::Watchdog
        | RunState::Colo => GuestState::Paused,
        RunState::Postmigrate => GuestState::Moved,
        RunState::Running | RunState::Other(_) => GuestState::Running,
    }
}

/// Parses the signal that terminated QEMU from its log. QEMU logs only signals that it can catch.
pub(crate) fn parse_exit_signal(log: &str) -> Option<i32> {
    let (_, after) = log.rsplit_once("terminating on signal ")?;
    after.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Moves bytes between the console's socket and its hub until it is aborted.
async fn pump_console(
    hub: Arc<ConsoleHub>,
    path: impl AsRef<Path>,
    mut connected: Option<UnixStream>,
) {
    loop {
        let socket = match connected.take() {
            Some(socket) => Ok(socket),
            None => UnixStream::connect(path.as_ref()).await,
        };
        if let Ok(socket) = socket {
            let (mut from_guest, mut to_guest) = socket.into_split();
            let on_output = |bytes: &[u8]| hub.push_output(bytes);
            let reading = async {
                while let Ok(true) = crate::read_chunk(&mut from_guest, on_output).await {}
            };
            let writing = async {
                loop {
                    let input = hub.take_input().await;
                    if to_guest.write_all(&input).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                biased;
                () = reading => {}
                () = writing => {}
            }
        }
        // Either the guest has exited and this task will soon be aborted, or QEMU listens again.
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}
