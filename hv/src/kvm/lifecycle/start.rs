//! Starts a guest: validates it, records the start, launches QEMU and lets the guest execute.

use std::os::unix::fs::FileTypeExt;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::{CommandError, ProcessIdentity, run_blocking};
use gantry_model::config::GuestSpec;
use gantry_model::formats::Version;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{KvmFlag, KvmParams, SecurityModel};
use tokio::net::UnixStream;
use uuid::Uuid;

use super::taps::Routes;
use crate::contract::{Device, Started};
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::cpu::NO_HYPERV_NOTE;
use crate::kvm::cmdline::display::{Display, open_display_warning};
use crate::kvm::cmdline::firmware::prepare_store;
use crate::kvm::cmdline::host_paths::check_host_resources;
use crate::kvm::cmdline::netdev::NetdevBackend;
use crate::kvm::cmdline::{Accelerator, DiskPath, LaunchPlan, check, command, invalid, kvm_params};
use crate::kvm::hypervisor::{KvmHypervisor, MONITOR_TIMEOUT};
use crate::kvm::lifecycle::iothread::{NO_IOTHREAD_NOTE, supports_iothread};
use crate::kvm::lifecycle::probe::{ProbeResult, QEMU_PACKAGE};
use crate::kvm::lifecycle::records::{GuestRecord, MARKER_ENV_VAR};
use crate::kvm::lifecycle::taps::NicPlan;
use crate::kvm::lifecycle::watch::{AttachedGuest, Monitor};
use crate::kvm::migration::multifd::incoming_options;
use crate::kvm::qmp::QmpClient;
use crate::kvm::qmp::machine::{Cont, RunState};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::run_as::RunAs;

/// How long QEMU may take to daemonize. It needs 50 ms, or seconds if it reserves much memory on a
/// busy node. A lower value fails valid starts; a higher value delays the detection of a hang.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a killed QEMU may take to exit. The kernel may have to free a terabyte of memory.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

impl KvmHypervisor {
    pub(crate) async fn start_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        paused: bool,
    ) -> Result<Started, HvError> {
        let prepared = self.prepare(spec, disks).await?;
        let dir = self.run_dir(spec.instance);
        let slot = self.slot(spec.instance);
        let mut slot = slot.lock().await;
        if let Some(running) = self.refresh_slot(&dir, &mut slot).await? {
            return self.handle_already_running(running, spec, paused).await;
        }
        self.reject_stale_epoch(&dir, spec).await?;
        let mut record = GuestRecord { paused, ..prepared.record(spec) };
        if kvm_params(spec)?.has_uefi() {
            self.prepare_certificates(&mut record, &prepared.disks).await?;
            let spec = spec.clone();
            let disks = prepared.disks.clone();
            let prepare = move |_: &RunDir| prepare_store(&spec, kvm_params(&spec)?, &disks);
            record.notes.extend(self.in_run_dir(&dir, prepare).await?);
        }
        let record = self.claim_devices(&dir, record).await?;
        let error = match self
            .launch(&dir, &record, prepared.host_resources(Routes::AtLaunch))
            .await
        {
            Ok(attached) => match self.begin_execution(&dir, slot.insert(attached), paused).await {
                Ok(started) => return Ok(started),
                Err(error) => error,
            },
            Err(error) => error,
        };
        self.clean_up_failed_start(&dir, spec, &mut slot).await?;
        Err(error)
    }

    /// Gathers everything that is needed to launch a guest, without changing the node.
    pub(crate) async fn prepare(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
    ) -> Result<PreparedStart, HvError> {
        let preflight = self.preflight(spec).await?;
        // Choose the user before any side effect, so that the guest never runs as the wrong one.
        let dir = self.run_dir(spec.instance);
        let params = kvm_params(spec)?;
        let has_own_network = preflight.nic_plan.backends.contains(&NetdevBackend::User);
        let run_as = self
            .choose_run_as(&dir, spec, params, &preflight.probed.version, has_own_network)
            .await?;
        let disks = disk_paths(spec, disks)?;
        let lacks_certificates = self.lacks_certificates(spec, &disks).await;
        Ok(PreparedStart { preflight, run_as, disks, lacks_certificates })
    }

    /// Cleans up after a failed start. If the guest has begun to execute, its exit is reported like
    /// any other.
    pub(crate) async fn clean_up_failed_start(
        &self,
        dir: &RunDir,
        spec: &GuestSpec,
        slot: &mut Option<AttachedGuest>,
    ) -> Result<(), HvError> {
        if let Some(attached) = slot.take() {
            self.terminate(&attached).await?;
        }
        self.roll_back_start(dir, spec).await
    }

    /// Checks whether a start would succeed, as far as possible without starting. Returns warnings.
    pub(crate) async fn check_startable(&self, spec: &GuestSpec) -> Result<Vec<String>, HvError> {
        let Preflight { probed, mut warnings, .. } = self.preflight(spec).await?;
        let params = kvm_params(spec)?;
        // Skip the uid pool: a guest that is about to be restarted may hold the last free id.
        if params.security_model == SecurityModel::User
            || (params.use_chroot && params.security_model != SecurityModel::Pool)
        {
            self.choose_run_as(&self.run_dir(spec.instance), spec, params, &probed.version, false)
                .await?;
        }
        warnings.extend(probed.note);
        Ok(warnings)
    }

    /// Checks the spec against this node and plans the start, without changing anything.
    async fn preflight(&self, spec: &GuestSpec) -> Result<Preflight, HvError> {
        let warnings = check(spec)?;
        let params = kvm_params(spec)?;
        let program = self.resolve_program(params)?;
        self.run_dir(spec.instance).check_socket_paths()?;
        check_host_resources(params, &self.config.images)?;
        self.with_iso_paths(params)?;
        super::certificates::check_installed(params)?;
        let probed = choose_accelerator(params, self.probe_cached(&program).await?)?;
        self.check_machine(program.path(), probed.accelerator, spec, params).await?;
        let mut nic_plan = self.nic_setup().plan(&spec.nics, 0, params).await?;
        self.check_rate_limits(spec, &nic_plan.backends)?;
        self.check_devices(spec).await?;
        let display = self.resolve_display(spec, params).await?;
        nic_plan.notes.extend(open_display_warning(params, &display));
        if params.hyperv && probed.accelerator != Accelerator::Kvm {
            nic_plan.notes.push(NO_HYPERV_NOTE.to_owned());
        }
        let has_iothread = params.disk_iothread && supports_iothread(&probed.version);
        if params.disk_iothread && !has_iothread {
            nic_plan.notes.push(NO_IOTHREAD_NOTE.to_owned());
        }
        Ok(Preflight { probed, nic_plan, display, warnings, has_iothread })
    }

    /// Handles a start of a guest that already runs. It is idempotent for the same epoch, and an
    /// error for any other.
    async fn handle_already_running(
        &self,
        running: &AttachedGuest,
        spec: &GuestSpec,
        paused: bool,
    ) -> Result<Started, HvError> {
        let instance = spec.instance;
        let requested = spec.epoch;
        if running.record().spec.epoch != requested {
            let running = running.record().spec.epoch;
            return Err(HvError::OtherEpochRuns { instance, requested, running });
        }
        if self.is_incoming(running).await? {
            return Err(HvError::Incoming { instance });
        }
        if running.record().disk_ops.is_switching {
            return Err(HvError::Switching);
        }
        // Also resume a guest that somebody paused, or that QEMU paused because a disk was full.
        let is_stopped =
            |state| matches!(state, RunState::Prelaunch | RunState::Paused | RunState::IoError);
        if !paused && running.query_run_state().await.is_ok_and(is_stopped) {
            let dir = self.run_dir(instance);
            let started = self.begin_execution(&dir, running, false).await?;
            return Ok(started);
        }
        if !paused {
            running.wake_if_suspended().await?;
        }
        let report = self.query_report(running).await?.ok_or(HvError::NotRunning { instance })?;
        Ok(Started { report, notes: running.record().notes.clone() })
    }

    pub(crate) async fn reject_stale_epoch(
        &self,
        dir: &RunDir,
        spec: &GuestSpec,
    ) -> Result<(), HvError> {
        match self.in_run_dir(dir, RunDir::read_exit).await? {
            Some(ended) if ended.epoch > spec.epoch => Err(HvError::StaleEpoch {
                instance: spec.instance,
                requested: spec.epoch,
                seen: ended.epoch,
            }),
            _ => Ok(()),
        }
    }

    /// Launches QEMU, paused before the guest's first instruction.
    pub(crate) async fn launch(
        &self,
        dir: &RunDir,
        record: &GuestRecord,
        resources: HostResources<'_>,
    ) -> Result<AttachedGuest, HvError> {
        let HostResources { disks, netdevs, display, run_as, routes, channels } = resources;
        let spec = &record.spec;
        let params = &self.with_iso_paths(&record.qemu_params()?)?;
        let to_write = record.clone();
        self.in_run_dir(dir, move |dir| dir.begin_start(&to_write)).await?;

        super::display::check_port_is_free(spec, display)?;
        self.nic_setup().create_taps(record, params, netdevs, routes).await?;
        self.start_tpm(dir, record, disks).await?;
        self.prepare_devices(dir, record).await?;
        let accelerator = record.accelerator;
        let pci = &record.pci;
        let plan = LaunchPlan { spec, params, disks, netdevs, pci, display, dir, accelerator };
        let mut command = command(&plan).args(run_as.iter().cloned()).timeout(LAUNCH_TIMEOUT);
        if record.incoming {
            command =
                command.arg("-incoming").arg(format!("unix:{}", dir.incoming_socket().display()));
        }
        command = command.args(incoming_options(channels));
        let command = self.with_locked_memory(command, record)?;
        let command = self.config.scopes.wrap(command, record, "guest");
        let command = command.env(MARKER_ENV_VAR, record.marker.to_string());
        match self.config.runner.run(command).await {
            Ok(_) => {}
            Err(CommandError::NotFound { program }) => {
                return Err(HvError::ProgramMissing { program, package: QEMU_PACKAGE });
            }
            Err(source) => return Err(self.build_start_error(dir, Some(source)).await),
        }
        let mark = record.marker;
        let Some(process) =
            self.in_run_dir(dir, move |dir| dir.find_launched_process(mark)).await?
        else {
            return Err(self.build_start_error(dir, None).await);
        };
        let monitor = connect_monitor(dir).await?;
        // Connect before the guest begins, so that none of its output is lost.
        let serial = if params.serial_console {
            let path = dir.serial_socket();
            Some(UnixStream::connect(&path).await.map_err(io_error("connect to", &path))?)
        } else {
            None
        };
        let attached = self.attach(dir, record.clone(), process, Some(monitor), serial, false);
        self.configure_qemu(&attached, params, display).await?;
        // An incoming guest receives its balloon state with the migration.
        if let Some(memory) = spec.balloon.filter(|_| !record.incoming) {
            super::memory::send_balloon_target(&attached, memory).await?;
        }
        self.finish_start_requests(&attached).await?;
        if record.incoming {
            attached.track_from_arrival().await?;
        } else {
            attached.track_from_start(disks).await;
        }
        Ok(attached)
    }

    /// Sets what the command line cannot express. It is safe to repeat.
    pub(crate) async fn configure_qemu(
        &self,
        attached: &AttachedGuest,
        params: &KvmParams,
        display: &Display,
    ) -> Result<(), HvError> {
        if *display != Display::None {
            self.set_password(attached, params).await?;
        }
        super::rate_limits::limit_new_disks(attached).await?;
        self.pin_cpus(attached, params).await
    }

    /// Lets the guest execute, unless `paused` is set.
    pub(crate) async fn begin_execution(
        &self,
        dir: &RunDir,
        attached: &AttachedGuest,
        paused: bool,
    ) -> Result<Started, HvError> {
        let process: ProcessIdentity = attached.process().clone();
        let files = self.memory_files();
        let mark = move |dir: &RunDir| {
            let outdated = files.unlink_suspensions(dir.instance())?;
            dir.mark_executing(&process).map(|()| outdated)
        };
        let outdated = self.in_run_dir(dir, mark).await?;
        if !paused {
            attached.execute(Cont).await?;
        }
        if !outdated.is_empty() {
            // Freeing gigabytes takes seconds, for which neither the guest nor its job should wait.
            let blocking = Arc::clone(&self.config.blocking);
            gantry_tasks::spawn_once(async move {
                let _daemon_exits = run_blocking(&*blocking, move || drop(outdated)).await;
            });
        }
        let instance = attached.instance();
        match self.query_report(attached).await? {
            Some(report) => Ok(Started { report, notes: attached.record().notes.clone() }),
            None => {
                let log_tail = self.in_run_dir(dir, |dir| Ok(dir.read_log_tail())).await?;
                Err(HvError::StartFailed { instance, log_tail, source: None })
            }
        }
    }

    async fn build_start_error(&self, dir: &RunDir, source: Option<CommandError>) -> HvError {
        let log_tail =
            self.in_run_dir(dir, |dir| Ok(dir.read_log_tail())).await.unwrap_or_default();
        let instance = dir.instance();
        let is_locked = |output: &str| output.contains("Is another process using the image");
        if is_locked(&log_tail)
            || source.as_ref().is_some_and(|error| is_locked(&error.to_string()))
        {
            return HvError::DiskLocked { instance };
        }
        HvError::StartFailed { instance, log_tail, source: source.map(Box::new) }
    }

    /// Rolls back an incomplete start.
    pub(crate) async fn roll_back_start(
        &self,
        dir: &RunDir,
        spec: &GuestSpec,
    ) -> Result<(), HvError> {
        let instance = dir.instance();
        for process in self.in_run_dir(dir, RunDir::find_processes).await? {
            self.kill_process(instance, &process).await?;
        }
        if let Ok(Some(record)) = self.in_run_dir(dir, RunDir::read_record).await {
            crate::kvm::sandbox::scope::clean_up_after_exit(&*self.config.blocking, dir, &record)
                .await?;
            self.release_devices(dir, &record).await?;
        }
        self.nic_setup().remove_taps(&spec.nics).await?;
        let epoch = spec.epoch;
        self.in_run_dir(dir, move |dir| {
            dir.unmark_executing()?;
            dir.record_exit(epoch)
        })
        .await
        .map(|_| ())
    }

    pub(crate) async fn kill_process(
        &self,
        instance: InstanceUuid,
        process: &ProcessIdentity,
    ) -> Result<(), HvError> {
        let to_error = |attempt| move |source| HvError::Process { attempt, instance, source };
        process.kill().map_err(to_error("kill"))?;
        if process.wait_gone(KILL_TIMEOUT).await.map_err(to_error("wait for"))? {
            return Ok(());
        }
        Err(HvError::CannotKill { instance, pid: process.pid })
    }
}

async fn connect_monitor(dir: &RunDir) -> Result<Monitor, HvError> {
    QmpClient::connect(&dir.qmp_socket(), MONITOR_TIMEOUT).await.map_err(|source| HvError::Qmp {
        instance: dir.instance(),
        command: "qmp_capabilities".to_owned(),
        source,
    })
}

/// The results of the checks before a start.
pub(crate) struct Preflight {
    probed: ProbeResult,
    nic_plan: NicPlan,
    display: Display,
    warnings: Vec<String>,
    has_iothread: bool,
}

/// Everything that is needed to run a guest.
pub(crate) struct PreparedStart {
    preflight: Preflight,
    run_as: RunAs,
    disks: Vec<DiskPath>,
    lacks_certificates: bool,
}

impl PreparedStart {
    /// Builds the record for this start.
    pub(crate) fn record(&self, spec: &GuestSpec) -> GuestRecord {
        let Preflight { probed, nic_plan, .. } = &self.preflight;
        GuestRecord {
            version: Version,
            spec: spec.clone(),
            accelerator: probed.accelerator,
            notes: probed
                .note
                .iter()
                .chain(&nic_plan.notes)
                .cloned()
                .chain(self.run_as.note.map(str::to_owned))
                .collect(),
            isolation: self.run_as.isolation,
            paused: false,
            incoming: false,
            marker: Uuid::new_v4(),
            disk_ops: crate::kvm::DiskOperations::default(),
            has_iothread: self.preflight.has_iothread,
            lacks_certificates: self.lacks_certificates,
            pci: Vec::new(),
        }
    }

    pub(crate) fn host_resources(&self, routes: Routes) -> HostResources<'_> {
        HostResources {
            disks: &self.disks,
            netdevs: &self.preflight.nic_plan.backends,
            display: &self.preflight.display,
            run_as: &self.run_as.options,
            routes,
            channels: 0,
        }
    }
}

/// The resources of the node that a guest is connected to.
#[derive(Clone, Copy)]
pub(crate) struct HostResources<'a> {
    disks: &'a [DiskPath],
    netdevs: &'a [NetdevBackend],
    display: &'a Display,
    /// QEMU's options for dropping privileges.
    run_as: &'a [String],
    routes: Routes,
    /// The multifd channels of an incoming guest.
    channels: u8,
}

impl HostResources<'_> {
    pub(crate) fn with_channels(self, channels: u8) -> Self {
        Self { channels, ..self }
    }
}

/// Chooses the accelerator from the guest's `kvm_flag` and the result of the probe.
fn choose_accelerator(params: &KvmParams, mut probed: ProbeResult) -> Result<ProbeResult, HvError> {
    match params.kvm_flag {
        Some(KvmFlag::Enabled) if probed.is_kvm_slow => {
            Ok(ProbeResult { accelerator: Accelerator::Kvm, note: None, ..probed })
        }
        Some(KvmFlag::Enabled) if probed.accelerator != Accelerator::Kvm => {
            let reason = probed.note.unwrap_or_default();
            let accepted = format!("empty or disabled on this node: {reason}");
            Err(invalid("kvm_flag", "enabled", &accepted))
        }
        Some(KvmFlag::Disabled) => {
            probed.accelerator = Accelerator::Tcg;
            probed.note = Some("emulated by tcg: its parameter kvm_flag is disabled".to_owned());
            Ok(probed)
        }
        _ => Ok(probed),
    }
}

/// Returns the paths of the disks, which must exist.
pub(crate) fn disk_paths(spec: &GuestSpec, disks: &[Device]) -> Result<Vec<DiskPath>, HvError> {
    if disks.len() != spec.disks.len() {
        let accepted = format!("{}, the number of disks of the guest", spec.disks.len());
        return Err(invalid("number of attached disks", disks.len(), &accepted));
    }
    disks.iter().map(disk_path).collect()
}

pub(crate) fn disk_path(device: &Device) -> Result<DiskPath, HvError> {
    let path = match device {
        Device::Path(path) => path,
        Device::Rbd(image) => return Ok(DiskPath::Rbd(image.clone())),
        Device::Record => return Err(invalid("disk", "a fake disk", "a file or block device")),
    };
    let kind = std::fs::metadata(path).map_err(io_error("use disk", path))?.file_type();
    if !path.is_absolute() || !(kind.is_file() || kind.is_block_device()) {
        let accepted = "the absolute path of a file or block device";
        return Err(invalid("disk", path.display(), accepted));
    }
    Ok(if kind.is_file() {
        DiskPath::File(path.clone())
    } else {
        DiskPath::BlockDevice(path.clone())
    })
}
