//! What is kept on disk of a running guest, so that a later daemon finds it.
//!
//! The files are in its [`RunDir`]. `spec` alone means: whatever runs here has not executed
//! anything and may be taken back. These functions block; [`crate::kvm::hypervisor`] calls them on
//! the blocking pool.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_host::{ProcessIdentity, find_by_arguments, values_of_argument, was_started_with};
use gantry_model::config::GuestSpec;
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

/// Most that an error repeats of QEMU's log.
const LOG_TAIL_BYTES: u64 = 2048;

/// The variable in the environment of QEMU that has [`GuestRecord::mark`].
pub(crate) const MARK: &str = "GANTRY_GUEST";

/// A start of a guest, as it must be known after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRecord {
    /// What was to be started.
    pub spec: GuestSpec,
    /// How it executes.
    pub accelerator: Accelerator,
    /// What was said at its start.
    pub notes: Vec<String>,
    /// Whether it was to stay before its first instruction.
    pub paused: bool,
    /// Whether it takes the memory of a guest on another node instead of booting.
    pub incoming: bool,
    /// Known to QEMU's process and to nobody else: any user can start one with the same arguments.
    pub mark: Uuid,
    /// What QEMU has given up.
    pub isolation: Isolation,
    /// What has happened to its disks since the start.
    pub work: DiskWork,
}

/// Work on the disks of a running guest. Each part is recorded before QEMU is told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskWork {
    /// The disks that are being copied, with the ids of their copies.
    pub(crate) copies: BTreeMap<DiskUuid, Uuid>,
    /// The disks that have replaced others, with the disk that their device is still named after.
    pub(crate) replaced: BTreeMap<DiskUuid, DiskUuid>,
    /// Whether the configuration may name the copies already.
    pub(crate) is_switching: bool,
    /// Whether the guest was paused for a hold.
    pub(crate) is_held: bool,
    /// Whether its agent was asked to freeze the file systems.
    pub(crate) is_frozen: bool,
    /// Whether a backup may have views of its disks.
    pub(crate) is_viewed: bool,
}

impl GuestRecord {
    /// Whether QEMU was told to end with a reset.
    pub(crate) fn ends_on_reset(&self) -> bool {
        kvm_params(&self.spec).is_ok_and(|params| params.reboot_behavior == RebootBehavior::Exit)
    }

    /// The guest as it is reported.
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
        }
    }
}

/// The end of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ended {
    /// Which start of it.
    pub(crate) epoch: RunEpoch,
    /// Whether it may have executed an instruction.
    pub(crate) executed: bool,
    /// The end of QEMU's log.
    pub(crate) last_words: String,
}

/// A reset of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResetRecord {
    /// The mark concerned.
    pub(crate) mark: Uuid,
    /// Whether QEMU has said that it did it.
    pub(crate) done: bool,
}

impl RunDir {
    /// Removes the devices that QEMU was lent.
    pub(crate) fn empty_jail(&self) -> Result<(), HvError> {
        remove_all(&self.jail().join("dev"))
    }

    fn spec(&self) -> PathBuf {
        self.path().join("spec")
    }

    fn process(&self) -> PathBuf {
        self.path().join("process")
    }

    fn reset_path(&self) -> PathBuf {
        self.path().join("reset")
    }

    /// The last reset that had a mark.
    pub(crate) fn reset(&self) -> Result<Option<ResetRecord>, HvError> {
        self.read(&self.reset_path())
    }

    /// A reset begins, or is done.
    pub(crate) fn mark_reset(&self, reset: &ResetRecord) -> Result<(), HvError> {
        self.write(&self.reset_path(), reset)
    }

    fn ended_path(&self) -> PathBuf {
        self.path().join("ended")
    }

    /// Begins a start: what an earlier one left goes, the record is on disk when this returns.
    pub(crate) fn begin(&self, record: &GuestRecord) -> Result<(), HvError> {
        if let Some(parent) = self.path().parent() {
            durable::create_dir(parent).map_err(io_error("create", parent))?;
        }
        match DirBuilder::new().mode(0o700).create(self.path()) {
            Ok(()) => durable::sync_parent(self.path()).map_err(io_error("flush", self.path()))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => return Err(io_error("create", self.path())(source)),
        }
        // Its end is forgotten last: until the new record is there, the old start counts.
        self.remove_volatile()?;
        remove_file(&self.console())?;
        if record.isolation.is_jailed {
            std::fs::create_dir(self.jail()).map_err(io_error("create", &self.jail()))?;
            crate::kvm::sandbox::fd_passing::open_to_all(&self.jail())?;
        }
        if let Some(given) = &record.spec.cloud_init {
            // Not flushed: only the guest that starts now reads it.
            let seed = crate::kvm::cmdline::cloud_init_seed::seed(&record.spec, given);
            let written = seed.and_then(|bytes| std::fs::write(self.seed(), bytes));
            written.map_err(io_error("write", &self.seed()))?;
        }
        self.write(&self.spec(), record)?;
        let ended = self.ended_path();
        durable::remove(&ended).map_err(io_error("remove", &ended))
    }

    /// Replaces the record of a running guest whose devices change.
    pub(crate) fn rewrite(&self, record: &GuestRecord) -> Result<(), HvError> {
        self.write(&self.spec(), record)
    }

    /// The start on record.
    pub(crate) fn record(&self) -> Result<Option<GuestRecord>, HvError> {
        self.read(&self.spec())
    }

    /// From now on the guest may execute.
    pub(crate) fn mark_executing(&self, process: &ProcessIdentity) -> Result<(), HvError> {
        self.write(&self.process(), process)
    }

    /// Whether the guest may execute.
    pub(crate) fn may_execute(&self) -> bool {
        self.process().exists()
    }

    /// The guest will not execute: its start is taken back.
    pub(crate) fn unmark_executing(&self) -> Result<(), HvError> {
        let process = self.process();
        durable::remove(&process).map_err(io_error("remove", &process))
    }

    /// How the guest ended, if it did.
    pub(crate) fn ended(&self) -> Result<Option<Ended>, HvError> {
        self.read(&self.ended_path())
    }

    /// The guest is gone.
    pub(crate) fn mark_ended(&self, epoch: RunEpoch) -> Result<Ended, HvError> {
        let executed = self.process().exists();
        let mut last_words = self.log_tail();
        // Whoever noted the end first has read the log, which is gone since.
        if last_words.is_empty()
            && let Ok(Some(known)) = self.ended()
            && known.epoch == epoch
        {
            last_words = known.last_words;
        }
        let ended = Ended { epoch, executed, last_words };
        self.write(&self.ended_path(), &ended)?;
        self.remove_volatile()?;
        Ok(ended)
    }

    /// When its end was noted, for ordering ends. `None` if it did not end, or cannot be read.
    pub(crate) fn ended_at(&self) -> Option<std::time::SystemTime> {
        std::fs::metadata(self.ended_path()).and_then(|metadata| metadata.modified()).ok()
    }

    /// All guests beside this one that have a process, whether or not they have a directory.
    pub(crate) fn all_at_work(&self) -> Result<BTreeSet<InstanceUuid>, HvError> {
        let failed =
            |source| HvError::Process { attempt: "look for", instance: self.instance(), source };
        let instance = |pid_file: &String| {
            let dir = Path::new(pid_file).parent()?;
            (dir.parent() == self.path().parent())
                .then(|| dir.file_name()?.to_str()?.parse().ok())?
        };
        let pid_files = values_of_argument("-pidfile").map_err(failed)?;
        Ok(pid_files.iter().filter_map(instance).collect())
    }

    /// The processes of this guest that live: by the identity on record, and by their command
    /// line, where a crash came before the record. While QEMU daemonizes itself it is several.
    pub(crate) fn locate(&self) -> Result<Vec<ProcessIdentity>, HvError> {
        let failed =
            |source| HvError::Process { attempt: "look for", instance: self.instance(), source };
        let recorded: Option<ProcessIdentity> = self.read(&self.process())?;
        if let Some(process) = recorded
            && process.is_alive().map_err(failed)?
        {
            return Ok(vec![process]);
        }
        // Noted only when none was left.
        if self.ended().is_ok_and(|ended| ended.is_some()) {
            return Ok(Vec::new());
        }
        let pid_file = self.pid();
        let pid_file = pid_file.to_string_lossy();
        let found = find_by_arguments(&["-pidfile", &pid_file]).map_err(failed)?;
        let Ok(Some(record)) = self.record() else { return Ok(found) };
        let mark = record.mark.to_string();
        let mut ours = Vec::new();
        for process in found {
            // One whose environment cannot be read may be the guest.
            if was_started_with(process.pid, MARK, &mark).map_err(failed)? != Some(false) {
                ours.push(process);
            }
        }
        Ok(ours)
    }

    /// The QEMU that has just daemonized itself. Its pid file spares a look at all processes.
    pub(crate) fn launched(&self, mark: Uuid) -> Result<Option<ProcessIdentity>, HvError> {
        let pid = std::fs::read_to_string(self.pid()).ok().and_then(|it| it.trim().parse().ok());
        let process = pid.and_then(|pid| ProcessIdentity::of(pid).ok()?);
        let is_ours = |it: &ProcessIdentity| {
            was_started_with(it.pid, MARK, &mark.to_string()).is_ok_and(|was| was == Some(true))
        };
        process.filter(is_ours).map_or_else(|| Ok(self.locate()?.pop()), |it| Ok(Some(it)))
    }

    /// The last lines of QEMU's log; empty if there is none.
    pub(crate) fn log_tail(&self) -> String {
        let read = || -> io::Result<Vec<u8>> {
            let mut file = File::open(self.log())?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
            let mut bytes = Vec::new();
            file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read().unwrap_or_default();
        String::from_utf8_lossy(&bytes).trim().to_owned()
    }

    /// Removes all of it.
    pub(crate) fn remove(&self) -> Result<(), HvError> {
        remove_all(self.path())
    }

    /// Not flushed: the end on record outranks these files, and the next start removes them again.
    fn remove_volatile(&self) -> Result<(), HvError> {
        let sockets =
            [self.qmp(), self.serial(), self.guest_agent(), self.incoming(), self.display()];
        let files = [self.process(), self.reset_path(), self.pid(), self.log(), self.exports()];
        for path in files.into_iter().chain(sockets).chain([self.seed()]) {
            remove_file(&path)?;
        }
        remove_all(&self.tpm())?;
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
    unless_missing(std::fs::remove_file(path), path)
}

fn remove_all(path: &Path) -> Result<(), HvError> {
    unless_missing(std::fs::remove_dir_all(path), path)
}

fn unless_missing(removed: io::Result<()>, path: &Path) -> Result<(), HvError> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error("remove", path)),
    }
}
