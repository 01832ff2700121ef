//! What is kept on disk of a running guest, so that a later daemon finds it.
//!
//! ```text
//! <base>/run/kvm/<instance uuid>/   mode 0700: its sockets control the guest
//!   spec      the start: written before QEMU runs
//!   process   QEMU's identity: written before the guest's first instruction
//!   reset     the last reset: written before QEMU is told, and again when it has done it
//!   ended     written when the guest is gone; it stays until the next start
//!   console   its last output; written and kept like `ended`
//!   root      the empty root directory of an isolated QEMU
//!   pid log qmp serial qga in nbd  QEMU's own
//! ```
//!
//! So `spec` alone means: whatever runs here has not executed anything and may be taken back. These
//! functions block; [`crate::kvm::hypervisor`] calls them on the blocking pool.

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

use crate::error::HvError;
use crate::kvm::cmdline::kvm_params;
use crate::kvm::lifecycle::probe::Accelerator;
use crate::kvm::sandbox::run_as::Isolation;

/// Longest path of a unix socket: `sun_path` has 108 bytes, the last is zero (unix(7)).
const SOCKET_PATH_BYTES_MAX: usize = 107;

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

/// The directory of one guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDir {
    instance: InstanceUuid,
    path: PathBuf,
}

impl RunDir {
    /// Of this guest under `base`; nothing is made.
    #[must_use]
    pub fn new(base: &Path, instance: InstanceUuid) -> Self {
        Self { instance, path: root(base).join(instance.to_string()) }
    }

    /// Of all guests that have one under `base`, by instance.
    pub(crate) fn all(base: &Path) -> Result<Vec<Self>, HvError> {
        let root = root(base);
        let entries = match std::fs::read_dir(&root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(io_error("list", &root)(source)),
        };
        let mut dirs = Vec::new();
        for entry in entries {
            let name = entry.map_err(io_error("list", &root))?.file_name();
            if let Some(instance) = name.to_str().and_then(|name| name.parse().ok()) {
                dirs.push(Self::new(base, instance));
            }
        }
        dirs.sort_by_key(|dir| dir.instance);
        Ok(dirs)
    }

    /// Whose it is.
    #[must_use]
    pub fn instance(&self) -> InstanceUuid {
        self.instance
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Socket of the monitor.
    #[must_use]
    pub fn qmp(&self) -> PathBuf {
        self.path.join("qmp")
    }

    /// Socket of the serial console.
    #[must_use]
    pub fn serial(&self) -> PathBuf {
        self.path.join("serial")
    }

    /// Socket of the agent in the guest.
    #[must_use]
    pub fn guest_agent(&self) -> PathBuf {
        self.path.join("qga")
    }

    /// The socket of its VNC server, unless its parameters name another place.
    #[must_use]
    pub fn display(&self) -> PathBuf {
        self.path().join("vnc")
    }

    /// Socket that takes the memory of a guest on another node.
    #[must_use]
    pub fn incoming(&self) -> PathBuf {
        self.path.join("in")
    }

    /// QEMU's pid file.
    #[must_use]
    pub fn pid(&self) -> PathBuf {
        self.path.join("pid")
    }

    /// QEMU's log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// The last output of a guest that has ended.
    pub(crate) fn console(&self) -> PathBuf {
        self.path.join("console")
    }

    /// The socket through which another node writes to the disks of an incoming guest.
    pub(crate) fn exports(&self) -> PathBuf {
        self.path.join("nbd")
    }

    /// The root directory of an isolated QEMU. Only root can write to it.
    pub(crate) fn jail(&self) -> PathBuf {
        self.path.join("root")
    }

    /// The directory of the guest's TPM, which belongs to the guest's user.
    pub(crate) fn tpm(&self) -> PathBuf {
        self.path.join("tpm")
    }

    /// Removes the devices that QEMU was lent.
    pub(crate) fn empty_jail(&self) -> Result<(), HvError> {
        remove_all(&self.jail().join("dev"))
    }

    fn spec(&self) -> PathBuf {
        self.path.join("spec")
    }

    fn process(&self) -> PathBuf {
        self.path.join("process")
    }

    fn reset_path(&self) -> PathBuf {
        self.path.join("reset")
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
        self.path.join("ended")
    }

    /// Whether its sockets can have the paths that they would have.
    ///
    /// # Errors
    /// When one is longer than a socket address.
    pub fn check_socket_paths(&self) -> Result<(), HvError> {
        for path in [self.qmp(), self.serial()] {
            let bytes = path.as_os_str().len();
            if bytes > SOCKET_PATH_BYTES_MAX {
                return Err(HvError::SocketPathTooLong { path, bytes, max: SOCKET_PATH_BYTES_MAX });
            }
        }
        Ok(())
    }

    /// The CD for cloud-init.
    pub(crate) fn seed(&self) -> PathBuf {
        self.path.join("seed")
    }

    /// Begins a start: what an earlier one left goes, the record is on disk when this returns.
    pub(crate) fn begin(&self, record: &GuestRecord) -> Result<(), HvError> {
        if let Some(parent) = self.path.parent() {
            durable::create_dir(parent).map_err(io_error("create", parent))?;
        }
        match DirBuilder::new().mode(0o700).create(&self.path) {
            Ok(()) => durable::sync_parent(&self.path).map_err(io_error("flush", &self.path))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => return Err(io_error("create", &self.path)(source)),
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
            |source| HvError::Process { attempt: "look for", instance: self.instance, source };
        let instance = |pid_file: &String| {
            let dir = Path::new(pid_file).parent()?;
            (dir.parent() == self.path.parent()).then(|| dir.file_name()?.to_str()?.parse().ok())?
        };
        let pid_files = values_of_argument("-pidfile").map_err(failed)?;
        Ok(pid_files.iter().filter_map(instance).collect())
    }

    /// The processes of this guest that live: by the identity on record, and by their command
    /// line, where a crash came before the record. While QEMU daemonizes itself it is several.
    pub(crate) fn locate(&self) -> Result<Vec<ProcessIdentity>, HvError> {
        let failed =
            |source| HvError::Process { attempt: "look for", instance: self.instance, source };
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
        remove_all(&self.path)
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

fn root(base: &Path) -> PathBuf {
    base.join("run").join("kvm")
}

pub(crate) fn io_error(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> HvError {
    let path = path.to_owned();
    move |source| HvError::Io { attempt, path, source }
}
