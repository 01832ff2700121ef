//! The on-disk records of a guest, which let a restarted daemon find it.
//!
//! The files are in the guest's [`RunDir`]. If `spec` exists without `process`, the guest has not
//! executed yet and its start may be rolled back. These functions block;
//! [`crate::kvm::hypervisor`] calls them on the blocking pool.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_host::{ProcessIdentity, find_argument_values, find_by_arguments, was_started_with};
use gantry_model::config::GuestSpec;
use gantry_model::config::running::GuestSettings;
use gantry_model::formats::Version;
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::params::{HypervisorKind, RebootBehavior};
use gantry_model::rpc::report::{GuestReport, GuestState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{HvError, io_error};
use crate::kvm::cmdline::{Accelerator, kvm_params};
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::run_as::Isolation;

/// The version of a guest's records. Guests outlive an upgrade, so a new field needs a default.
pub(crate) const RECORD_VERSION: u32 = 1;

/// Limit on how much of QEMU's log an error quotes.
const LOG_TAIL_BYTES: u64 = 2048;

/// The variable in QEMU's environment that holds [`GuestRecord::marker`].
pub(crate) const MARKER_ENV_VAR: &str = "GANTRY_GUEST";

/// The durable record of one start of a guest, for recovery after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestRecord {
    /// The version of the records in this file.
    pub version: Version<RECORD_VERSION>,
    /// The guest's spec, including later hotplug changes.
    pub spec: GuestSpec,
    /// The accelerator that the guest runs with.
    pub accelerator: Accelerator,
    /// The notes for the operator that the start produced.
    pub notes: Vec<String>,
    /// Whether the guest was to stay paused before its first instruction.
    pub paused: bool,
    /// Whether the guest receives an incoming migration instead of booting.
    pub incoming: bool,
    /// A secret that identifies QEMU's process. Its arguments cannot identify it, because any user
    /// can copy them.
    pub marker: Uuid,
    /// The privileges that QEMU has dropped.
    pub isolation: Isolation,
    /// The state of operations on the guest's disks.
    pub disk_ops: DiskOperations,
    /// Whether QEMU has an I/O thread for the disks.
    pub has_iothread: bool,
    /// Whether secure boot lacked Microsoft's certificates of 2023 when the guest got here.
    pub lacks_certificates: bool,
    /// The devices of the node that the guest has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pci: Vec<crate::pci::PciAssignment>,
}

/// The state of operations on a running guest's disks. Each is recorded before QEMU is told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskOperations {
    /// The disks that are being copied, with the ids of their copies.
    pub(crate) copies: BTreeMap<DiskUuid, Uuid>,
    /// Maps each replacement disk to the original disk, after which its device is still named.
    pub(crate) replaced: BTreeMap<DiskUuid, DiskUuid>,
    /// Whether the cluster configuration may already refer to the copies.
    pub(crate) is_switching: bool,
    /// Whether the guest was paused in order to quiesce it.
    pub(crate) is_quiesced: bool,
    /// Whether its agent was asked to freeze the file systems.
    pub(crate) is_frozen: bool,
    /// Whether a backup may have fleecing images of the disks open.
    pub(crate) is_fleecing: bool,
}

impl GuestRecord {
    /// Whether QEMU exits when the guest is reset.
    pub(crate) fn ends_on_reset(&self) -> bool {
        kvm_params(&self.spec).is_ok_and(|params| params.reboot_behavior == RebootBehavior::Exit)
    }

    /// Builds the guest's report from this record.
    pub(crate) fn report(&self, pid: u32, state: GuestState) -> GuestReport {
        GuestReport {
            instance: self.spec.instance,
            name: self.spec.name.clone(),
            hypervisor: HypervisorKind::Kvm,
            state,
            epoch: self.spec.epoch,
            memory: self.spec.memory,
            vcpus: self.spec.vcpus,
            pid: Some(pid),
            accelerator: self.accelerator.as_str().to_owned(),
            ends_on_reset: self.ends_on_reset(),
            settings: Some(Box::new(GuestSettings::new(&self.spec))),
        }
    }
}

/// The record of a guest's exit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ExitRecord {
    /// The epoch in which the guest was started.
    pub(crate) epoch: RunEpoch,
    /// Whether the guest may have executed an instruction.
    pub(crate) executed: bool,
    /// The end of QEMU's log.
    pub(crate) log_tail: String,
}

/// The record of a guest's last reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ResetRecord {
    /// Identifies the reboot that requested the reset.
    pub(crate) mark: Uuid,
    /// Whether QEMU has confirmed the reset.
    pub(crate) done: bool,
}

impl RunDir {
    /// Removes the device nodes that were created in QEMU's jail.
    pub(crate) fn empty_jail(&self) -> Result<(), HvError> {
        remove_all(&self.jail().join("dev"))
    }

    fn spec_path(&self) -> PathBuf {
        self.path().join("spec")
    }

    fn process_path(&self) -> PathBuf {
        self.path().join("process")
    }

    fn permit_path(&self) -> PathBuf {
        self.path().join("permit")
    }

    fn reset_path(&self) -> PathBuf {
        self.path().join("reset")
    }

    /// Reads the record of the last reset.
    pub(crate) fn read_reset(&self) -> Result<Option<ResetRecord>, HvError> {
        self.read(&self.reset_path())
    }

    /// Records that a reset is about to be sent, or is done.
    pub(crate) fn mark_reset(&self, reset: &ResetRecord) -> Result<(), HvError> {
        self.write(&self.reset_path(), reset)
    }

    fn exit_path(&self) -> PathBuf {
        self.path().join("ended")
    }

    /// Removes the leftovers of an earlier start and durably writes the record of a new one.
    pub(crate) fn begin_start(&self, record: &GuestRecord) -> Result<(), HvError> {
        if let Some(parent) = self.path().parent() {
            durable::create_dir(parent).map_err(io_error("create", parent))?;
        }
        match DirBuilder::new().mode(0o700).create(self.path()) {
            Ok(()) => durable::sync_parent(self.path()).map_err(io_error("flush", self.path()))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => return Err(io_error("create", self.path())(source)),
        }
        // The exit record is removed last: the old start counts until the new record is written.
        self.remove_volatile()?;
        remove_file(&self.console_file())?;
        if record.isolation.is_jailed {
            std::fs::create_dir(self.jail()).map_err(io_error("create", &self.jail()))?;
            crate::kvm::sandbox::fd_passing::make_world_readable(&self.jail())?;
        }
        if let Some(cloud_init) = &record.spec.cloud_init {
            // Not flushed: only the guest that starts now reads it.
            let seed =
                crate::kvm::cmdline::cloud_init_seed::build_seed_image(&record.spec, cloud_init);
            let written = seed.and_then(|bytes| std::fs::write(self.seed_file(), bytes));
            written.map_err(io_error("write", &self.seed_file()))?;
        }
        self.write(&self.spec_path(), record)?;
        let ended = self.exit_path();
        if record.incoming || record.paused {
            return durable::remove(&ended).map_err(io_error("remove", &ended));
        }
        // `mark_executing` flushes the directory before the guest executes or its start succeeds.
        // An earlier power loss has the same result as one just before this removal.
        remove_file(&ended)
    }

    /// Makes all of [`Self::begin_start`] durable, for a start that was interrupted after it.
    pub(crate) fn flush(&self) -> Result<(), HvError> {
        durable::sync_parent(&self.exit_path()).map_err(io_error("flush", self.path()))
    }

    /// Replaces the record of a running guest whose devices change.
    pub(crate) fn rewrite_record(&self, record: &GuestRecord) -> Result<(), HvError> {
        self.write(&self.spec_path(), record)
    }

    /// Reads the record of the last start.
    pub(crate) fn read_record(&self) -> Result<Option<GuestRecord>, HvError> {
        self.read(&self.spec_path())
    }

    /// Records the guest's process. From now on the guest may execute.
    pub(crate) fn mark_executing(&self, process: &ProcessIdentity) -> Result<(), HvError> {
        self.write(&self.process_path(), process)
    }

    /// Whether the guest has been allowed to execute.
    pub(crate) fn may_execute(&self) -> bool {
        self.process_path().exists()
    }

    /// Durably records that an incoming guest may be allowed to execute without another flush.
    pub(crate) fn write_permit(&self, process: &ProcessIdentity) -> Result<(), HvError> {
        self.write(&self.permit_path(), process)
    }

    /// Like [`Self::mark_executing`], but without a flush. Returns false and changes nothing if the
    /// guest has no permit, or has already been allowed to execute.
    pub(crate) fn use_permit(&self) -> Result<bool, HvError> {
        if self.may_execute() {
            return Ok(false);
        }
        let permit = self.permit_path();
        match std::fs::rename(&permit, self.process_path()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(source) => Err(io_error("rename", &permit)(source)),
        }
    }

    /// Whether the guest of the last start may have executed, until its exit is recorded. A power
    /// loss can undo [`Self::use_permit`], so a permit from an earlier boot counts as used.
    pub(crate) fn may_have_executed(&self) -> bool {
        let is_permit_unused = match self.read::<ProcessIdentity>(&self.permit_path()) {
            Ok(Some(process)) => process.is_of_this_boot().unwrap_or(false),
            Ok(None) => true,
            Err(_) => false,
        };
        self.may_execute() || !is_permit_unused
    }

    /// Undoes [`Self::mark_executing`] when a start is rolled back.
    pub(crate) fn unmark_executing(&self) -> Result<(), HvError> {
        let process = self.process_path();
        durable::remove(&process).map_err(io_error("remove", &process))
    }

    /// Reads the exit record, if the guest has exited.
    pub(crate) fn read_exit(&self) -> Result<Option<ExitRecord>, HvError> {
        self.read(&self.exit_path())
    }

    /// Records the guest's exit and removes its runtime files.
    pub(crate) fn record_exit(&self, epoch: RunEpoch) -> Result<ExitRecord, HvError> {
        let executed = self.may_have_executed();
        let mut log_tail = self.read_log_tail();
        // If the exit was already recorded, the log is gone and only that record has its tail.
        if log_tail.is_empty()
            && let Ok(Some(earlier)) = self.read_exit()
            && earlier.epoch == epoch
        {
            log_tail = earlier.log_tail;
        }
        let ended = ExitRecord { epoch, executed, log_tail };
        self.write(&self.exit_path(), &ended)?;
        self.remove_volatile()?;
        Ok(ended)
    }

    /// Returns the time of the exit record, or `None` if it is missing or unreadable.
    pub(crate) fn exited_at(&self) -> Option<std::time::SystemTime> {
        std::fs::metadata(self.exit_path()).and_then(|metadata| metadata.modified()).ok()
    }

    /// Returns all guests of this node that have a process, even if they have no run directory.
    pub(crate) fn find_instances_with_process(&self) -> Result<BTreeSet<InstanceUuid>, HvError> {
        let to_error =
            |source| HvError::Process { attempt: "look for", instance: self.instance(), source };
        let instance_of = |pid_file: &String| {
            let dir = Path::new(pid_file).parent()?;
            if dir.parent() != self.path().parent() {
                return None;
            }
            dir.file_name()?.to_str()?.parse().ok()
        };
        let pid_files = find_argument_values("-pidfile").map_err(to_error)?;
        Ok(pid_files.iter().filter_map(instance_of).collect())
    }

    /// Finds the live processes of this guest: by the recorded identity, or by command line if a
    /// crash came before that record. There are several while QEMU daemonizes.
    pub(crate) fn find_processes(&self) -> Result<Vec<ProcessIdentity>, HvError> {
        let to_error =
            |source| HvError::Process { attempt: "look for", instance: self.instance(), source };
        let recorded: Option<ProcessIdentity> = self.read(&self.process_path())?;
        if let Some(process) = recorded
            && process.is_alive().map_err(to_error)?
        {
            return Ok(vec![process]);
        }
        // An exit is recorded only when no process is left.
        if self.read_exit().is_ok_and(|ended| ended.is_some()) {
            return Ok(Vec::new());
        }
        let pid_file = self.pid_file();
        let pid_file = pid_file.to_string_lossy();
        let found = find_by_arguments(&["-pidfile", &pid_file]).map_err(to_error)?;
        let Ok(Some(record)) = self.read_record() else { return Ok(found) };
        let mark = record.marker.to_string();
        let mut ours = Vec::new();
        for process in found {
            // A process whose environment cannot be read may be the guest.
            if was_started_with(process.pid, MARKER_ENV_VAR, &mark).map_err(to_error)?
                != Some(false)
            {
                ours.push(process);
            }
        }
        Ok(ours)
    }

    /// Finds the QEMU that has just daemonized. Its pid file avoids a scan of all processes.
    pub(crate) fn find_launched_process(
        &self,
        mark: Uuid,
    ) -> Result<Option<ProcessIdentity>, HvError> {
        let pid =
            std::fs::read_to_string(self.pid_file()).ok().and_then(|text| text.trim().parse().ok());
        let process = pid.and_then(|pid| ProcessIdentity::from_pid(pid).ok()?);
        let is_ours = |process: &ProcessIdentity| {
            was_started_with(process.pid, MARKER_ENV_VAR, &mark.to_string())
                .is_ok_and(|matches| matches == Some(true))
        };
        match process.filter(is_ours) {
            Some(process) => Ok(Some(process)),
            None => Ok(self.find_processes()?.pop()),
        }
    }

    /// Returns the last lines of QEMU's log, or an empty string if there is no log.
    pub(crate) fn read_log_tail(&self) -> String {
        let read = || -> io::Result<Vec<u8>> {
            let mut file = File::open(self.log_file())?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
            let mut bytes = Vec::new();
            file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read().unwrap_or_default();
        String::from_utf8_lossy(&bytes).trim().to_owned()
    }

    /// Removes the whole run directory.
    pub(crate) fn remove(&self) -> Result<(), HvError> {
        remove_all(self.path())
    }

    /// Removes the guest's runtime files without syncing: the exit record overrides these files,
    /// and the next start removes them again.
    fn remove_volatile(&self) -> Result<(), HvError> {
        let sockets = [
            self.qmp_socket(),
            self.serial_socket(),
            self.guest_agent_socket(),
            self.incoming_socket(),
            self.display_socket(),
        ];
        let files = [
            self.process_path(),
            self.permit_path(),
            self.reset_path(),
            self.pid_file(),
            self.log_file(),
            self.nbd_socket(),
        ];
        for path in files.into_iter().chain(sockets).chain([self.seed_file()]) {
            remove_file(&path)?;
        }
        remove_all(&self.tpm_dir())?;
        remove_all(&self.jail())
    }

    fn write<T: Serialize>(&self, path: &Path, value: &T) -> Result<(), HvError> {
        let bytes = gantry_wire::encode(value)
            .map_err(|error| io_error("encode", path)(io::Error::other(error)))?;
        durable::write(path, &bytes).map_err(io_error("write", path))
    }

    fn read<T: DeserializeOwned>(&self, path: &Path) -> Result<Option<T>, HvError> {
        let Some(bytes) = durable::read(path).map_err(io_error("read", path))? else {
            return Ok(None);
        };
        gantry_wire::decode(&bytes)
            .map(Some)
            .map_err(|error| io_error("decode", path)(io::Error::other(error)))
    }
}

fn remove_file(path: &Path) -> Result<(), HvError> {
    ignore_not_found(std::fs::remove_file(path), path)
}

fn remove_all(path: &Path) -> Result<(), HvError> {
    ignore_not_found(std::fs::remove_dir_all(path), path)
}

fn ignore_not_found(removed: io::Result<()>, path: &Path) -> Result<(), HvError> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error("remove", path)),
    }
}
