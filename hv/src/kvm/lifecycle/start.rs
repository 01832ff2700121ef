//! Starts a guest: validates it, records the start, launches QEMU and lets the guest execute.

use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use gantry_host::{CommandError, ProcessIdentity};
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{KvmFlag, KvmParams, SecurityModel};
use tokio::net::UnixStream;
use uuid::Uuid;

use crate::contract::{Device, Started};
use crate::error::{HvError, io_error};
use crate::kvm::cmdline::display::{Display, warn_if_open};
use crate::kvm::cmdline::firmware::prepare_store;
use crate::kvm::cmdline::host_paths::check_places;
use crate::kvm::cmdline::netdev::Cable;
use crate::kvm::cmdline::{Accelerator, DiskPath, LaunchPlan, check, command, invalid, kvm_params};
use crate::kvm::hypervisor::{KvmHypervisor, MONITOR_TIME_MAX};
use crate::kvm::lifecycle::probe::{Probed, QEMU_PACKAGE};
use crate::kvm::lifecycle::records::{GuestRecord, MARK};
use crate::kvm::lifecycle::taps::Cables;
use crate::kvm::lifecycle::watch::{Attached, Monitor};
use crate::kvm::qmp::QmpClient;
use crate::kvm::qmp::machine::{Cont, RunState};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::run_as::RunAs;

/// How long QEMU may take to daemonize. It needs 50 ms, or seconds if it reserves much memory on a
/// busy node. A lower value fails valid starts; a higher value delays the detection of a hang.
const LAUNCH_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a killed QEMU may take to exit. The kernel may have to free a terabyte of memory.
const GONE_TIME_MAX: Duration = Duration::from_secs(30);

impl KvmHypervisor {
    pub(crate) async fn start_guest(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
        paused: bool,
    ) -> Result<Started, HvError> {
        let prepared = self.prepare(spec, disks).await?;
        let dir = self.dir(spec.instance);
        let slot = self.slot(spec.instance);
        let mut slot = slot.lock().await;
        if let Some(running) = self.current(&dir, &mut slot).await? {
            return self.already_running(running, spec, paused).await;
        }
        self.refuse_stale(&dir, spec).await?;
        let mut record = GuestRecord { paused, ..prepared.record(spec) };
        if kvm_params(spec)?.has_uefi() {
            let spec = spec.clone();
            let disks = prepared.disks.clone();
            let prepare = move |_: &RunDir| prepare_store(&spec, kvm_params(&spec)?, &disks);
            record.notes.extend(self.on_disk(&dir, prepare).await?);
        }
        let error = match self.launch(&dir, &record, prepared.outside()).await {
            Ok(attached) => match self.begin(&dir, slot.insert(attached), paused).await {
                Ok(started) => return Ok(started),
                Err(error) => error,
            },
            Err(error) => error,
        };
        self.clear_away(&dir, spec, &mut slot).await?;
        Err(error)
    }

    /// Gathers everything that is needed to launch a guest, without changing the node.
    pub(crate) async fn prepare(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
    ) -> Result<Prepared, HvError> {
        let ready = self.ready(spec).await?;
        // Choose the user before any side effect, so that the guest never runs as the wrong one.
        let dir = self.dir(spec.instance);
        let params = kvm_params(spec)?;
        let has_own_network = ready.planned.cables.contains(&Cable::User);
        let run_as =
            self.run_as(&dir, spec, params, &ready.probed.version, has_own_network).await?;
        Ok(Prepared { ready, run_as, disks: disk_paths(spec, disks)? })
    }

    /// Cleans up after a failed start. If the guest has begun to execute, its exit is reported like
    /// any other.
    pub(crate) async fn clear_away(
        &self,
        dir: &RunDir,
        spec: &GuestSpec,
        slot: &mut Option<Attached>,
    ) -> Result<(), HvError> {
        if let Some(attached) = slot.take() {
            self.end(&attached).await?;
        }
        self.take_back(dir, spec).await
    }

    /// Checks whether a start would succeed, as far as possible without starting. Returns warnings.
    pub(crate) async fn check_here(&self, spec: &GuestSpec) -> Result<Vec<String>, HvError> {
        let Ready { probed, mut warnings, .. } = self.ready(spec).await?;
        let params = kvm_params(spec)?;
        // Skip the uid pool: a guest that is about to be restarted may hold the last free id.
        if params.security_model == SecurityModel::User
            || (params.use_chroot && params.security_model != SecurityModel::Pool)
        {
            self.run_as(&self.dir(spec.instance), spec, params, &probed.version, false).await?;
        }
        warnings.extend(probed.note);
        Ok(warnings)
    }

    /// Checks the spec against this node and plans the start, without changing anything.
    async fn ready(&self, spec: &GuestSpec) -> Result<Ready, HvError> {
        let warnings = check(spec)?;
        let params = kvm_params(spec)?;
        let program = self.program(params)?;
        self.dir(spec.instance).check_socket_paths()?;
        check_places(params, &self.config.images)?;
        let probed = accelerated(params, self.probed(&program).await?)?;
        self.try_machine(program.path(), probed.accelerator, spec, params).await?;
        let mut planned = self.taps().plan(spec, params).await?;
        let display = self.place_of_display(spec, params).await?;
        planned.notes.extend(warn_if_open(params, &display));
        Ok(Ready { probed, planned, display, warnings })
    }

    /// Handles a start of a guest that already runs. It is idempotent for the same epoch, and an
    /// error for any other.
    async fn already_running(
        &self,
        running: &Attached,
        spec: &GuestSpec,
        paused: bool,
    ) -> Result<Started, HvError> {
        let instance = spec.instance;
        let asked = spec.epoch;
        if running.record().spec.epoch != asked {
            let running = running.record().spec.epoch;
            return Err(HvError::OtherEpochRuns { instance, asked, running });
        }
        if self.is_arriving(running).await? {
            return Err(HvError::Incoming { instance });
        }
        if running.record().work.is_switching {
            return Err(HvError::Switching);
        }
        // Also resume a guest that somebody paused, or that QEMU paused because a disk was full.
        let is_stopped =
            |state| matches!(state, RunState::Prelaunch | RunState::Paused | RunState::IoError);
        if !paused && running.run_state().await.is_ok_and(is_stopped) {
            let dir = self.dir(instance);
            let started = self.begin(&dir, running, false).await?;
            return Ok(started);
        }
        let report = self.report(running).await?.ok_or(HvError::NotRunning { instance })?;
        Ok(Started { report, notes: running.record().notes.clone() })
    }

    pub(crate) async fn refuse_stale(&self, dir: &RunDir, spec: &GuestSpec) -> Result<(), HvError> {
        match self.on_disk(dir, RunDir::ended).await? {
            Some(ended) if ended.epoch > spec.epoch => Err(HvError::StaleEpoch {
                instance: spec.instance,
                asked: spec.epoch,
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
        resources: Outside<'_>,
    ) -> Result<Attached, HvError> {
        let Outside { disks, cables, display, run_as } = resources;
        let spec = &record.spec;
        let params = kvm_params(spec)?;
        let to_write = record.clone();
        self.on_disk(dir, move |dir| dir.begin(&to_write)).await?;

        self.taps().make(record, params, cables).await?;
        self.start_tpm(dir, record, disks).await?;
        let accelerator = record.accelerator;
        let plan = LaunchPlan { spec, params, disks, cables, display, dir, accelerator };
        let mut command = command(&plan).args(run_as.iter().cloned()).timeout(LAUNCH_TIME_MAX);
        if record.incoming {
            command = command.arg("-incoming").arg(format!("unix:{}", dir.incoming().display()));
        }
        let command = self.config.scopes.wrap(command, record, "guest");
        let command = command.env(MARK, record.mark.to_string());
        match self.config.runner.run(command).await {
            Ok(_) => {}
            Err(CommandError::NotFound { program }) => {
                return Err(HvError::ProgramMissing { program, package: QEMU_PACKAGE });
            }
            Err(source) => return Err(self.start_failed(dir, Some(source)).await),
        }
        let mark = record.mark;
        let Some(process) = self.on_disk(dir, move |dir| dir.launched(mark)).await? else {
            return Err(self.start_failed(dir, None).await);
        };
        let monitor = connect_monitor(dir).await?;
        // Connect before the guest begins, so that none of its output is lost.
        let serial = if params.serial_console {
            let path = dir.serial();
            Some(UnixStream::connect(&path).await.map_err(io_error("connect to", &path))?)
        } else {
            None
        };
        let attached = self.attach(dir, record.clone(), process, Some(monitor), serial, false);
        if *display != Display::None {
            self.set_password(&attached, params).await?;
        }
        // An incoming guest receives its balloon state with the migration.
        if let Some(memory) = spec.balloon.filter(|_| !record.incoming) {
            super::memory::aim_at(&attached, memory).await?;
        }
        self.pin(&attached, params).await?;
        Ok(attached)
    }

    /// Lets the guest execute, unless `paused` is set.
    pub(crate) async fn begin(
        &self,
        dir: &RunDir,
        attached: &Attached,
        paused: bool,
    ) -> Result<Started, HvError> {
        let process: ProcessIdentity = attached.process().clone();
        self.on_disk(dir, move |dir| dir.mark_executing(&process)).await?;
        if !paused {
            attached.execute(Cont).await?;
        }
        let instance = attached.instance();
        match self.report(attached).await? {
            Some(report) => Ok(Started { report, notes: attached.record().notes.clone() }),
            None => {
                let log_tail = self.on_disk(dir, |dir| Ok(dir.log_tail())).await?;
                Err(HvError::StartFailed { instance, log_tail, source: None })
            }
        }
    }

    async fn start_failed(&self, dir: &RunDir, source: Option<CommandError>) -> HvError {
        let log_tail = self.on_disk(dir, |dir| Ok(dir.log_tail())).await.unwrap_or_default();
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
    pub(crate) async fn take_back(&self, dir: &RunDir, spec: &GuestSpec) -> Result<(), HvError> {
        let instance = dir.instance();
        for process in self.on_disk(dir, RunDir::locate).await? {
            self.kill_process(instance, &process).await?;
        }
        if let Ok(Some(record)) = self.on_disk(dir, RunDir::record).await {
            crate::kvm::sandbox::scope::remove_around(&*self.config.blocking, dir, &record).await?;
        }
        self.taps().remove(&spec.nics).await?;
        let epoch = spec.epoch;
        self.on_disk(dir, move |dir| {
            dir.unmark_executing()?;
            dir.mark_ended(epoch)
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
        if process.wait_gone(GONE_TIME_MAX).await.map_err(to_error("wait for"))? {
            return Ok(());
        }
        Err(HvError::CannotKill { instance, pid: process.pid })
    }
}

async fn connect_monitor(dir: &RunDir) -> Result<Monitor, HvError> {
    QmpClient::connect(&dir.qmp(), MONITOR_TIME_MAX).await.map_err(|source| HvError::Qmp {
        instance: dir.instance(),
        command: "qmp_capabilities".to_owned(),
        source,
    })
}

/// The results of the checks before a start.
pub(crate) struct Ready {
    probed: Probed,
    planned: Cables,
    display: Display,
    warnings: Vec<String>,
}

/// Everything that is needed to run a guest.
pub(crate) struct Prepared {
    ready: Ready,
    run_as: RunAs,
    disks: Vec<DiskPath>,
}

impl Prepared {
    /// Builds the record for this start.
    pub(crate) fn record(&self, spec: &GuestSpec) -> GuestRecord {
        let Ready { probed, planned, .. } = &self.ready;
        GuestRecord {
            spec: spec.clone(),
            accelerator: probed.accelerator,
            notes: probed
                .note
                .iter()
                .chain(&planned.notes)
                .cloned()
                .chain(self.run_as.note.map(str::to_owned))
                .collect(),
            isolation: self.run_as.isolation,
            paused: false,
            incoming: false,
            mark: Uuid::new_v4(),
            work: crate::kvm::DiskWork::default(),
        }
    }

    pub(crate) fn outside(&self) -> Outside<'_> {
        Outside {
            disks: &self.disks,
            cables: &self.ready.planned.cables,
            display: &self.ready.display,
            run_as: &self.run_as.options,
        }
    }
}

/// The resources of the node that a guest is connected to.
#[derive(Clone, Copy)]
pub(crate) struct Outside<'a> {
    disks: &'a [DiskPath],
    cables: &'a [Cable],
    display: &'a Display,
    /// QEMU's options for dropping privileges.
    run_as: &'a [String],
}

/// Chooses the accelerator from the guest's `kvm_flag` and the result of the probe.
fn accelerated(params: &KvmParams, mut probed: Probed) -> Result<Probed, HvError> {
    match params.kvm_flag {
        Some(KvmFlag::Enabled) if probed.is_kvm_slow => {
            Ok(Probed { accelerator: Accelerator::Kvm, note: None, ..probed })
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
fn disk_paths(spec: &GuestSpec, disks: &[Device]) -> Result<Vec<DiskPath>, HvError> {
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
