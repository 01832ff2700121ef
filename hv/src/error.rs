//! Errors of the hypervisors and of the QMP client.

use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{CommandError, ProcessError};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::params::{HypervisorKind, ParamError};
use gantry_model::units::MiB;

/// Why a hypervisor operation failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum HvError {
    /// The hypervisor is not registered on this node.
    #[error("hypervisor {0} is not set up on this node")]
    NotRegistered(HypervisorKind),
    /// The node's program has not registered an external hypervisor with this name.
    #[error("hypervisor provider {name} is not registered on this node")]
    NoProvider { name: String },
    /// A required program is not installed.
    #[error("{program} is not installed; install the package {package}")]
    ProgramMissing {
        /// Path of the program.
        program: PathBuf,
        /// The Debian package that provides the program.
        package: &'static str,
    },
    /// A required program is installed but does not work.
    #[error("{program} does not work")]
    ProgramBroken {
        /// Path of the program.
        program: PathBuf,
        /// How it failed.
        #[source]
        source: Box<CommandError>,
    },
    /// The input is invalid. Nothing was changed.
    #[error("{field} {value:?} is not valid: {reason}")]
    Invalid {
        /// Parameter or field.
        field: &'static str,
        /// The rejected value.
        value: String,
        /// The accepted values, or the setting that the value conflicts with.
        reason: String,
    },
    /// The guest could join any VLAN.
    #[error("an interface with mode=sriov needs a vlan")]
    NoPortVlan,
    /// Every device that the pool has on this node is taken or unusable.
    #[error("pool {pool} has no device for the guest: {reasons}")]
    NoPciDevice { pool: gantry_model::names::PciPoolName, reasons: String },
    /// The kernel cannot give devices to guests.
    #[error("could not load the module vfio-pci; see `gantry doctor`")]
    NoVfio {
        #[source]
        source: Box<CommandError>,
    },
    /// The hypervisor lacks an optional capability.
    #[error("{kind} cannot {what}")]
    Unsupported {
        kind: HypervisorKind,
        /// The operation, as a verb phrase.
        what: &'static str,
    },
    /// The devices of this guest cannot change while it runs.
    #[error("hotplug is not possible {reason}")]
    NoHotplug {
        /// The setting that prevents hotplug, such as `with disk_type=ide`.
        reason: String,
    },
    /// The guest did not release a device on request.
    #[error(
        "the guest did not release the device within {seconds} s. It may still do so; stop using \
         the device in the guest and try again, or shut the instance down"
    )]
    NotReleased { seconds: u64 },
    /// No guest of this instance is running on this node.
    #[error("instance {instance} is not running here")]
    NotRunning { instance: InstanceUuid },
    /// Another epoch of the instance is running, and a guest must never run twice.
    #[error("start of epoch {requested} refused: instance {instance} runs in epoch {running}")]
    OtherEpochRuns { instance: InstanceUuid, requested: RunEpoch, running: RunEpoch },
    /// A newer epoch of the instance has already run on this node.
    #[error("start of epoch {requested} refused: instance {instance} was here in epoch {seen}")]
    StaleEpoch {
        instance: InstanceUuid,
        requested: RunEpoch,
        /// The newest epoch seen on this node.
        seen: RunEpoch,
    },
    /// The stop was canceled before the guest exited.
    #[error("{}", stop_canceled_message(*asked))]
    StopCanceled {
        /// Whether a shutdown request had already been sent.
        asked: bool,
    },
    /// A reset would make the guest exit.
    #[error(
        "a reset would end instance {instance}: it was started with reboot_behavior=exit; use \
         reboot type hard or full"
    )]
    EndsOnReset { instance: InstanceUuid },
    /// The guest is the target of a migration and is still waiting for its memory.
    #[error("instance {instance} is being moved here and has not arrived")]
    Incoming { instance: InstanceUuid },
    /// No target node is waiting for the migrating guest.
    #[error("no node has accepted instance {instance} in epoch {epoch}")]
    NotAccepted {
        instance: InstanceUuid,
        /// The epoch that the guest would have on the target.
        epoch: RunEpoch,
    },
    /// An incoming guest cannot execute.
    #[error("instance {instance} did not arrive: {reason}")]
    NotArrived {
        instance: InstanceUuid,
        /// The hypervisor's message.
        reason: String,
    },
    /// The migration was canceled before the guest had left.
    #[error("the migration was canceled; instance {instance} stays on its node")]
    MigrationCanceled { instance: InstanceUuid },
    /// The hypervisor could not send a guest.
    #[error("could not send instance {instance} to another node: {reason}")]
    NotSent {
        instance: InstanceUuid,
        /// The hypervisor's message.
        reason: String,
    },
    /// After the switch to post-copy, this node cannot send the guest's remaining memory.
    #[error(
        "the guest waits for a part of its memory that is still on its old node ({reason}); when \
         both nodes reach each other, run `gnt-instance migrate --cleanup`. If one has crashed, \
         shut the instance down and start it again"
    )]
    RestNotSent { reason: String },
    /// The hypervisor could not save the memory of a guest.
    #[error("{reason}")]
    NotSaved { reason: String },
    /// The save was canceled before the memory was on disk.
    #[error("the memory was not saved; the guest keeps running")]
    SaveCanceled,
    /// The node does not have this memory.
    #[error("the saved memory does not exist")]
    NoSavedMemory,
    /// A file with saved memory is not as it was written.
    #[error("the saved memory in {path} is damaged: {reason}")]
    MemoryDamaged { path: PathBuf, reason: &'static str },
    /// The hypervisor has refused intact memory, for example because the node has other CPUs now.
    #[error("the hypervisor has refused the saved memory: {reason}")]
    NotLoaded { reason: String },
    /// An outgoing guest has disappeared without a record of whether it migrated.
    #[error(
        "instance {instance} was being moved from here and is gone: it either runs on the other \
         node or went down with this one; migrate with --cleanup to find out"
    )]
    MovedOrEnded { instance: InstanceUuid },
    /// Resuming failed, but the guest may have executed on this node before.
    #[error("instance {instance} may have run on this node, but its state is unknown")]
    MayHaveRun { instance: InstanceUuid, source: Box<HvError> },
    /// An incoming guest cannot be discarded, because it may have executed.
    #[error(
        "instance {instance} may have run on this node; `gnt-instance migrate --cleanup` finds out \
         where it runs"
    )]
    TakenOver { instance: InstanceUuid },
    /// QEMU neither confirmed nor refused the switch to post-copy.
    #[error("the guest may have switched to post-copy; run `gnt-instance migrate --cleanup`")]
    MayHaveSwitched { source: Box<HvError> },
    /// A process of this guest exists, but the record of its start is missing or unreadable.
    #[error(
        "process {pid} runs instance {instance}, but the record of its start cannot be read; shut \
         the guest down from inside or kill that process, then start the instance again"
    )]
    Unrecorded {
        instance: InstanceUuid,
        pid: u32,
        /// Why the record cannot be read; `None` if it is missing.
        #[source]
        source: Option<Box<HvError>>,
    },
    /// The path of a socket does not fit into a socket address.
    #[error("socket path {path} has {bytes} bytes, at most {max} fit; use a shorter directory")]
    SocketPathTooLong { path: PathBuf, bytes: usize, max: usize },
    /// The hypervisor program exited instead of running the guest.
    #[error("could not start instance {instance}; log ends: {log_tail:?}")]
    StartFailed {
        instance: InstanceUuid,
        /// The last lines of the program's log.
        log_tail: String,
        #[source]
        source: Option<Box<CommandError>>,
    },
    /// The kernel has refused to inspect or change a network interface.
    #[error("could not {attempt} interface {interface}")]
    Netlink { attempt: &'static str, interface: String, source: std::io::Error },
    /// Something on the node keeps a private network from working.
    #[error("{reason}")]
    PrivateNetwork { reason: String },
    /// Another process holds QEMU's lock on a disk of the guest.
    #[error(
        "could not start instance {instance}: another process has locked one of its disks; the \
         instance probably still runs on another node"
    )]
    DiskLocked { instance: InstanceUuid },
    /// Another program listens on the address of the guest's display.
    #[error(
        "another program uses {address}, the address of the display; stop that program, or run \
         `gnt-instance modify --new-display-port {name}` while the instance is not running"
    )]
    DisplayPortTaken { name: String, address: std::net::SocketAddr },
    /// A QMP command failed.
    #[error("{command} failed on instance {instance}")]
    Qmp {
        instance: InstanceUuid,
        command: String,
        #[source]
        source: QmpError,
    },
    /// The guest could not be pinned to its CPUs.
    #[error("could not bind instance {instance} to processors {cpus} (cpu_mask)")]
    Pinning {
        instance: InstanceUuid,
        cpus: String,
        #[source]
        source: Box<CommandError>,
    },
    /// An interface could not be connected.
    #[error("could not {attempt} the network interface {tap} of a guest")]
    Network {
        /// The operation, as a verb.
        attempt: &'static str,
        /// The interface on the node.
        tap: String,
        #[source]
        source: Box<CommandError>,
    },
    /// The guest's process still exists after it was killed.
    #[error("instance {instance} (process {pid}) is still there after it was killed")]
    CannotKill { instance: InstanceUuid, pid: u32 },
    /// The guest was started without the disk.
    #[error(
        "instance {instance} was started without disk {disk}; the disk is attached at the next \
         start"
    )]
    NoSuchDisk { instance: InstanceUuid, disk: DiskUuid },
    /// A disk of a running guest would become smaller.
    #[error(
        "instance {instance} sees disk {disk} with {seen_bytes} bytes: it cannot shrink to {bytes}"
    )]
    WouldShrink {
        instance: InstanceUuid,
        disk: DiskUuid,
        /// The size that the guest currently sees.
        seen_bytes: u64,
        /// The requested size.
        bytes: u64,
    },
    /// A live copy failed. The guest keeps its current disks.
    #[error("{reason}")]
    NotCopied { reason: String },
    /// The guest is paused, and the configuration may already refer to the copies of its disks.
    #[error("a conversion of the disks was interrupted; shut the instance down and start it again")]
    Switching,
    /// The agent in a guest has not thawed its file systems.
    #[error(
        "the file systems of the guest may still be frozen ({reason}); run `fsfreeze --unfreeze` \
         in it, or reboot it"
    )]
    NotThawed { reason: String },
    /// The guest has no console.
    #[error("instance {instance} has no serial console: its parameter serial_console is off")]
    NoConsole { instance: InstanceUuid },
    /// The guest lacks a device that can only be added at startup.
    #[error("the guest was started without {what}; reboot it with the type hard or full")]
    StartedWithout { what: &'static str },
    /// A request to the guest agent failed.
    #[error("{reason}")]
    Agent { reason: String },
    /// The guest did not reach the balloon's target size.
    #[error(
        "the guest uses {has} instead of {wanted} after {seconds} s; it needs a balloon \
         driver, and cannot give up memory that it is using"
    )]
    NotResized { has: MiB, wanted: MiB, seconds: u64 },
    /// One of the hypervisor's programs has failed.
    #[error("could not {attempt}")]
    Tool {
        /// The operation, as a verb with its object.
        attempt: &'static str,
        source: Box<CommandError>,
    },
    /// The hypervisor or the guest misbehaved, although no program has failed.
    #[error("{reason}")]
    Unexpected { reason: String },
    /// A file operation failed.
    #[error("could not {attempt} {path}")]
    Io {
        /// The operation, as a verb.
        attempt: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The guest's process could not be inspected or signalled.
    #[error("could not {attempt} the process of instance {instance}")]
    Process {
        /// The operation, as a verb.
        attempt: &'static str,
        instance: InstanceUuid,
        #[source]
        source: ProcessError,
    },
    /// The blocking thread pool has shut down.
    #[error("could not read or write the record of a guest")]
    NoThread {
        #[source]
        source: gantry_host::BlockingLost,
    },
    /// A fault that was injected into a fake hypervisor.
    #[error("injected fault: {attempt} of instance {instance}")]
    Injected { attempt: &'static str, instance: InstanceUuid },
}

impl HvError {
    /// The fault code under which this error is reported.
    #[must_use]
    pub fn code(&self) -> FaultCode {
        match self {
            Self::Invalid { .. } | Self::Unsupported { .. } => FaultCode::WrongInput,
            Self::StopCanceled { .. } | Self::MigrationCanceled { .. } | Self::SaveCanceled => {
                FaultCode::Canceled
            }
            Self::NotRunning { .. }
            | Self::Switching
            | Self::NoSavedMemory
            | Self::NoHotplug { .. }
            | Self::NotReleased { .. }
            | Self::EndsOnReset { .. }
            | Self::OtherEpochRuns { .. }
            | Self::Incoming { .. }
            | Self::NotAccepted { .. }
            | Self::MovedOrEnded { .. }
            | Self::NoSuchDisk { .. }
            | Self::WouldShrink { .. }
            | Self::StartedWithout { .. }
            | Self::NotResized { .. }
            | Self::NoPortVlan
            | Self::NoConsole { .. } => FaultCode::WrongState,
            Self::NoPciDevice { .. } => FaultCode::InsufficientResources,
            Self::StaleEpoch { .. } => FaultCode::StaleToken,
            Self::MayHaveRun { .. } | Self::TakenOver { .. } | Self::MayHaveSwitched { .. } => {
                FaultCode::OutcomeUnknown
            }
            Self::NotRegistered(_)
            | Self::NoProvider { .. }
            | Self::ProgramMissing { .. }
            | Self::ProgramBroken { .. }
            | Self::NoVfio { .. }
            | Self::SocketPathTooLong { .. }
            | Self::Unrecorded { .. }
            | Self::StartFailed { .. }
            | Self::DiskLocked { .. }
            | Self::DisplayPortTaken { .. }
            | Self::Qmp { .. }
            | Self::Pinning { .. }
            | Self::Network { .. }
            | Self::Netlink { .. }
            | Self::PrivateNetwork { .. }
            | Self::CannotKill { .. }
            | Self::Io { .. }
            | Self::Process { .. }
            | Self::NoThread { .. }
            | Self::NotArrived { .. }
            | Self::NotSent { .. }
            | Self::NotSaved { .. }
            | Self::MemoryDamaged { .. }
            | Self::NotLoaded { .. }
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

/// Why a QMP operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QmpError {
    /// The monitor socket does not accept connections.
    #[error("could not connect to {path}: {reason}")]
    Connect {
        /// Path of the monitor socket.
        path: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// The reply did not arrive in time.
    #[error("no answer to {what} in {timeout:?}")]
    TimedOut {
        /// The command or event that was awaited.
        what: String,
        /// How long the client waited.
        timeout: Duration,
    },
    /// QEMU replied with an error.
    #[error("qemu says {class}: {description}")]
    Refused {
        /// The QMP error class, such as `GenericError`.
        class: String,
        /// QEMU's error message.
        description: String,
    },
    /// QEMU sent something that is not valid QMP.
    #[error("not valid QMP: {reason}")]
    Protocol {
        /// What is wrong with the message.
        reason: String,
    },
    /// The connection to the monitor has closed.
    #[error("connection to the monitor ended: {reason}")]
    Closed {
        /// Why the connection closed.
        reason: String,
    },
}

/// The error for an invalid value. `accepted` describes the valid values.
pub(crate) fn invalid(field: &'static str, value: impl ToString, accepted: &str) -> HvError {
    HvError::Invalid { field, value: value.to_string(), reason: format!("it must be {accepted}") }
}

/// The error for a stored parameter that was written under different validation rules.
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

/// Maps an I/O error on `path`. `attempt` is the verb for the error message.
pub(crate) fn io_error(
    attempt: &'static str,
    path: &Path,
) -> impl FnOnce(std::io::Error) -> HvError {
    let path = path.to_owned();
    move |source| HvError::Io { attempt, path, source }
}

fn stop_canceled_message(shutdown_requested: bool) -> &'static str {
    if shutdown_requested {
        "the guest is still running; it was asked to shut down and may yet do so"
    } else {
        "the guest is still running; it was not asked to shut down"
    }
}
