//! Why a hypervisor could not do what was asked.

use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{CommandError, ProcessError};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::params::{HypervisorKind, ParamError};
use gantry_model::units::MiB;

/// Why a hypervisor could not do what was asked.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum HvError {
    /// No such hypervisor here.
    #[error("hypervisor {0} is not set up on this node")]
    NotRegistered(HypervisorKind),
    /// Its program is missing.
    #[error("{program} is not installed; install the package {package}")]
    ProgramMissing {
        /// Path of the program.
        program: PathBuf,
        /// Debian's package with it.
        package: &'static str,
    },
    /// Its program is there but does not work.
    #[error("{program} does not work")]
    ProgramBroken {
        /// Path of the program.
        program: PathBuf,
        /// How it failed.
        #[source]
        source: Box<CommandError>,
    },
    /// Bad input, found before anything happened.
    #[error("{field} {value:?} is not valid: {reason}")]
    Invalid {
        /// Parameter or field.
        field: &'static str,
        /// What was given.
        value: String,
        /// What it must be, or what it does not go together with.
        reason: String,
    },
    /// An optional ability that this hypervisor does not have.
    #[error("{kind} cannot {what}")]
    Unsupported {
        /// Which hypervisor.
        kind: HypervisorKind,
        /// What was asked.
        what: &'static str,
    },
    /// The devices of this guest cannot change while it runs.
    #[error("hotplug is not possible {why}")]
    NoHotplug {
        /// Such as `with disk_type=ide`.
        why: String,
    },
    /// The guest was asked to release a device, and has not.
    #[error(
        "the guest did not release the device within {seconds} s. It may still do so; stop using \
         the device in the guest and try again, or shut the instance down"
    )]
    NotReleased {
        /// How long it had.
        seconds: u64,
    },
    /// The guest is not there.
    #[error("instance {instance} is not running here")]
    NotRunning { instance: InstanceUuid },
    /// Another start of the guest runs: a guest never runs twice.
    #[error("start of epoch {asked} refused: instance {instance} runs in epoch {running}")]
    OtherEpochRuns {
        instance: InstanceUuid,
        /// The start that was asked for.
        asked: RunEpoch,
        /// The start that runs.
        running: RunEpoch,
    },
    /// A newer start of the guest has been here.
    #[error("start of epoch {asked} refused: instance {instance} was here in epoch {seen}")]
    StaleEpoch {
        instance: InstanceUuid,
        /// The start that was asked for.
        asked: RunEpoch,
        /// The newest start seen.
        seen: RunEpoch,
    },
    /// Whoever wanted the guest stopped wants it no longer.
    #[error("{}", still_runs(*asked))]
    StillRuns {
        /// Whether it was asked to shut down.
        asked: bool,
    },
    /// The guest would not come back from a reset.
    #[error(
        "a reset would end instance {instance}: it was started with reboot_behavior=exit; use \
         reboot type hard or full"
    )]
    EndsOnReset { instance: InstanceUuid },
    /// A guest is there that waits for the memory of one that runs elsewhere.
    #[error("instance {instance} is being moved here and has not arrived")]
    Incoming { instance: InstanceUuid },
    /// A guest is to move, and nobody waits for it.
    #[error("no node has accepted instance {instance} in epoch {epoch}")]
    NotAccepted {
        instance: InstanceUuid,
        /// Under which epoch it was to run there.
        epoch: RunEpoch,
    },
    /// A guest runs with other devices than another node would give it.
    #[error(
        "the devices, processors or memory of instance {instance} have been changed since it was \
         started; reboot it with the type hard or full first, or fail it over"
    )]
    Changed { instance: InstanceUuid },
    /// A guest that was accepted here cannot execute.
    #[error("instance {instance} did not arrive: {why}")]
    NotArrived {
        instance: InstanceUuid,
        /// What its hypervisor says.
        why: String,
    },
    /// The migration was canceled before the guest had left.
    #[error("the migration was canceled; instance {instance} stays on its node")]
    Stays { instance: InstanceUuid },
    /// The hypervisor could not send a guest.
    #[error("could not send instance {instance} to another node: {why}")]
    NotSent {
        instance: InstanceUuid,
        /// What it says.
        why: String,
    },
    /// A guest runs on another node, and waits for memory that this node cannot send.
    #[error(
        "the guest waits for a part of its memory that is still on its old node ({why}); when both \
         nodes reach each other, run `gnt-instance migrate --cleanup`. If one has crashed, shut \
         the instance down and start it again"
    )]
    RestNotSent { why: String },
    /// A guest that was being moved is not here any more, and did not say goodbye.
    #[error(
        "instance {instance} was being moved from here and is gone: it either runs on the other \
         node or went down with this one; migrate with --cleanup to find out"
    )]
    MovedOrEnded { instance: InstanceUuid },
    /// Resuming failed, but the guest may have executed on this node before.
    #[error("instance {instance} may have run on this node, but its state is unknown")]
    MayHaveRun {
        instance: InstanceUuid,
        /// What failed.
        source: Box<HvError>,
    },
    /// QEMU was told to switch to post-copy, and has not said that it has or that it cannot.
    #[error("the guest may have switched to post-copy; run `gnt-instance migrate --cleanup`")]
    MayHaveSwitched { source: Box<HvError> },
    /// A process of this guest is there whose start is not on record.
    #[error(
        "process {pid} runs instance {instance}, but the record of its start cannot be read; shut \
         the guest down from inside or kill that process, then start the instance again"
    )]
    Unrecorded {
        instance: InstanceUuid,
        /// The process.
        pid: u32,
        /// Why it cannot be read; none if it is missing.
        #[source]
        source: Option<Box<HvError>>,
    },
    /// The path of a socket does not fit into a socket address.
    #[error("socket path {path} has {bytes} bytes, at most {max} fit; use a shorter directory")]
    SocketPathTooLong {
        /// The path.
        path: PathBuf,
        /// Its length.
        bytes: usize,
        /// The most that fit.
        max: usize,
    },
    /// The program ended instead of running the guest.
    #[error("could not start instance {instance}; log ends: {log_tail:?}")]
    StartFailed {
        instance: InstanceUuid,
        /// The last lines of its log.
        log_tail: String,
        /// What the program said.
        #[source]
        source: Option<Box<CommandError>>,
    },
    /// The kernel has refused to inspect or change a network interface.
    #[error("could not {attempt} interface {interface}")]
    Netlink { attempt: &'static str, interface: String, source: std::io::Error },
    /// Another process holds QEMU's lock on a disk of the guest.
    #[error(
        "could not start instance {instance}: another process has locked one of its disks; the \
         instance probably still runs on another node"
    )]
    DiskLocked { instance: InstanceUuid },
    /// Talking to the guest's process failed.
    #[error("{command} failed on instance {instance}")]
    Qmp {
        instance: InstanceUuid,
        /// What it was told.
        command: String,
        /// How that failed.
        #[source]
        source: QmpError,
    },
    /// The guest could not be bound to its processors.
    #[error("could not bind instance {instance} to processors {cpus} (cpu_mask)")]
    Pinning {
        instance: InstanceUuid,
        /// To which.
        cpus: String,
        /// Why.
        #[source]
        source: Box<CommandError>,
    },
    /// An interface could not be connected.
    #[error("could not {attempt} the network interface {tap} of a guest")]
    Network {
        /// A verb.
        attempt: &'static str,
        /// The interface on the node.
        tap: String,
        /// Why.
        #[source]
        source: Box<CommandError>,
    },
    /// The guest is still there although it was killed.
    #[error("instance {instance} (process {pid}) is still there after it was killed")]
    CannotKill {
        instance: InstanceUuid,
        /// Its process.
        pid: u32,
    },
    /// The guest was started without the disk.
    #[error(
        "instance {instance} was started without disk {disk}; the disk is attached at the next \
         start"
    )]
    NoSuchDisk {
        /// Which guest.
        instance: InstanceUuid,
        /// Which disk.
        disk: DiskUuid,
    },
    /// A disk of a running guest would become smaller.
    #[error(
        "instance {instance} sees disk {disk} with {seen_bytes} bytes: it cannot shrink to {bytes}"
    )]
    WouldShrink {
        /// Which guest.
        instance: InstanceUuid,
        /// Which disk.
        disk: DiskUuid,
        /// Its size to the guest.
        seen_bytes: u64,
        /// The size that was asked for.
        bytes: u64,
    },
    /// The disks of a running guest were not copied. It keeps the ones that it has.
    #[error("{why}")]
    NotCopied { why: String },
    /// The guest is paused, and the configuration may name the copies of its disks.
    #[error("a conversion of the disks was interrupted; shut the instance down and start it again")]
    Switching,
    /// The agent in a guest has not thawed its file systems.
    #[error(
        "the file systems of the guest may still be frozen ({why}); run `fsfreeze --unfreeze` in \
         it, or reboot it"
    )]
    NotThawed { why: String },
    /// The guest has no console.
    #[error("instance {instance} has no serial console: its parameter serial_console is off")]
    NoConsole { instance: InstanceUuid },
    /// The guest lacks something that is only made at its start.
    #[error("the guest was started without {what}; reboot it with the type hard or full")]
    StartedWithout { what: &'static str },
    /// The guest's agent did not do what it was asked.
    #[error("{why}")]
    Agent { why: String },
    /// The guest did not follow its balloon.
    #[error(
        "the guest uses {has} instead of {wanted} after {seconds} s; it needs a balloon \
         driver, and cannot give up memory that it is using"
    )]
    NotResized { has: MiB, wanted: MiB, seconds: u64 },
    /// One of the hypervisor's programs has failed.
    #[error("could not {attempt}")]
    Tool {
        /// A verb and its object.
        attempt: &'static str,
        source: Box<CommandError>,
    },
    /// The hypervisor or the guest has not done what was asked, although no program has failed.
    #[error("{why}")]
    Unexpected { why: String },
    /// A file could not be used.
    #[error("could not {attempt} {path}")]
    Io {
        /// A verb.
        attempt: &'static str,
        /// On what.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The table of processes could not be used.
    #[error("could not {attempt} the process of instance {instance}")]
    Process {
        /// A verb.
        attempt: &'static str,
        instance: InstanceUuid,
        /// Why.
        #[source]
        source: ProcessError,
    },
    /// The work was lost: the threads for it have shut down.
    #[error("could not read or write the record of a guest")]
    NoThread {
        /// Why.
        #[source]
        source: gantry_host::BlockingLost,
    },
    /// A fake hypervisor was told to fail.
    #[error("injected fault: {attempt} of instance {instance}")]
    Injected {
        /// What was attempted.
        attempt: &'static str,
        instance: InstanceUuid,
    },
}

impl HvError {
    /// What kind of failure it is for others.
    #[must_use]
    pub fn code(&self) -> FaultCode {
        match self {
            Self::Invalid { .. } | Self::Unsupported { .. } => FaultCode::WrongInput,
            Self::StillRuns { .. } | Self::Stays { .. } => FaultCode::Canceled,
            Self::NotRunning { .. }
            | Self::Switching
            | Self::NoHotplug { .. }
            | Self::NotReleased { .. }
            | Self::EndsOnReset { .. }
            | Self::Changed { .. }
            | Self::OtherEpochRuns { .. }
            | Self::Incoming { .. }
            | Self::NotAccepted { .. }
            | Self::MovedOrEnded { .. }
            | Self::NoSuchDisk { .. }
            | Self::WouldShrink { .. }
            | Self::StartedWithout { .. }
            | Self::NotResized { .. }
            | Self::NoConsole { .. } => FaultCode::WrongState,
            Self::StaleEpoch { .. } => FaultCode::StaleToken,
            Self::MayHaveRun { .. } | Self::MayHaveSwitched { .. } => FaultCode::OutcomeUnknown,
            Self::NotRegistered(_)
            | Self::ProgramMissing { .. }
            | Self::ProgramBroken { .. }
            | Self::SocketPathTooLong { .. }
            | Self::Unrecorded { .. }
            | Self::StartFailed { .. }
            | Self::DiskLocked { .. }
            | Self::Qmp { .. }
            | Self::Pinning { .. }
            | Self::Network { .. }
            | Self::Netlink { .. }
            | Self::CannotKill { .. }
            | Self::Io { .. }
            | Self::Process { .. }
            | Self::NoThread { .. }
            | Self::NotArrived { .. }
            | Self::NotSent { .. }
            | Self::RestNotSent { .. }
            | Self::NotCopied { .. }
            | Self::NotThawed { .. }
            | Self::Agent { .. }
            | Self::Tool { .. }
            | Self::Unexpected { .. }
            | Self::Injected { .. } => FaultCode::EnvironmentError,
        }
    }
}

/// Why QEMU did not do what it was told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QmpError {
    /// Nobody listens.
    #[error("could not connect to {path}: {reason}")]
    Connect {
        /// The socket.
        path: PathBuf,
        /// What the system says.
        reason: String,
    },
    /// The answer did not come in time.
    #[error("no answer to {what} in {timeout:?}")]
    TimedOut {
        /// What was awaited.
        what: String,
        /// For how long.
        timeout: Duration,
    },
    /// QEMU refused.
    #[error("qemu says {class}: {description}")]
    Refused {
        /// Its class of error.
        class: String,
        /// Its words.
        description: String,
    },
    /// QEMU said something that is not the protocol.
    #[error("not valid QMP: {reason}")]
    Garbage {
        /// What is wrong with it.
        reason: String,
    },
    /// The connection has ended.
    #[error("connection to the monitor ended: {reason}")]
    Closed {
        /// How.
        reason: String,
    },
}

/// A value that is refused, and what is `accepted` instead.
pub(crate) fn invalid(field: &'static str, value: impl ToString, accepted: &str) -> HvError {
    HvError::Invalid { field, value: value.to_string(), reason: format!("it must be {accepted}") }
}

/// A parameter that was stored by a program with other rules.
pub(crate) fn invalid_parameter(error: ParamError) -> HvError {
    match error {
        ParamError::BadValue { name, value, expected } => invalid(name, value, &expected),
        ParamError::Conflict { name, value, conflict } => {
            HvError::Invalid { field: name, value, reason: format!("it {conflict}") }
        }
        ParamError::Unknown { name, known } => {
            invalid("parameter", name, &format!("one of {known}"))
        }
    }
}

/// Makes the error of a failed `attempt`, which is a verb, on a file.
pub(crate) fn io_error(
    attempt: &'static str,
    path: &Path,
) -> impl FnOnce(std::io::Error) -> HvError {
    let path = path.to_owned();
    move |source| HvError::Io { attempt, path, source }
}

fn still_runs(asked: bool) -> &'static str {
    if asked {
        "the guest is still running; it was asked to shut down and may yet do so"
    } else {
        "the guest is still running; it was not asked to shut down"
    }
}
