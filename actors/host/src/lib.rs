//! Access to the host: the only code that runs commands or reads /proc and /sys.
//!
//! - Running programs with a timeout ([`Command`], [`CommandRunner`]), as daemons that outlive us
//!   ([`CommandRunner::spawn_daemon`]), or in a sandbox for untrusted input ([`SandboxedChild`]).
//! - Identifying processes ([`ProcessIdentity`]) and learning how they ended ([`OrphanReaper`]).
//! - The machine's resources ([`NodeResources`], [`DiskSpace`]), and how much of them the machine
//!   and its guests use ([`Meter`], [`Counters`]).
//! - Crash-safe files ([`fs::durable`]), sparse files ([`fs::sparse`]), the node administrator's
//!   allowlists ([`PathList`]), and attached disks ([`Device`]).
//! - Running blocking work ([`Blocking`]), tracking it ([`OutstandingWork`]), and timing out work
//!   that makes no progress ([`stall`]).
//! - The files of small Linux guests ([`initramfs`]).
//! - The machine's [`watchdog`].
//! - Persistent state ([`RecordStore`]) and fault injection ([`Injector`]) for the fake backends.
//!
//! Hypervisors, storage backends and the node's actors use this crate. It knows nothing about
//! instances, opcodes or actors, and contains no `unsafe` code.

#![warn(missing_docs)]

pub mod accounts;
mod blocking;
mod fault_injection;
pub mod fs;
pub mod initramfs;
mod meter;
pub mod nbd;
pub mod net;
mod outstanding;
pub mod process;
mod records;
mod resources;
pub mod stall;
pub mod watchdog;

pub use blocking::{Blocking, BlockingLost, Inline, Pool, run_blocking};
pub use fault_injection::{CrashHook, CrashPoint, HookAction, Injector};
pub use fs::bulk_writer::BulkWriter;
pub use fs::device::{Device, RbdImage};
pub use fs::image_paths::{ImagePathError, ImagePaths};
pub use fs::path_list::{PathList, format_paths};
pub use meter::{Counters, Meter};
pub use net::capability::{TapError, check_tap_support};
pub use net::floating_ip::{AddressError, FloatingIp};
pub use outstanding::{OutstandingWork, WorkGuard};
pub use process::cgroup::Cgroup;
pub use process::command::{
    Command, CommandError, ExitStatus, OUTPUT_BYTES_MAX, Output, TIMEOUT_DEFAULT, tail,
};
pub use process::confined::{ProgressReporter, SandboxedChild};
pub use process::orphans::OrphanReaper;
pub use process::own_program::{own_program, reexec};
pub use process::runner::{CommandRunner, RealRunner, SocketChild, SocketChildError};
#[cfg(any(test, feature = "testing"))]
pub use process::scripted::ScriptedRunner;
pub use process::{
    ProcessError, ProcessIdentity, ProcessLimits, check_writable, find_argument_values,
    find_by_arguments, list_active_uids, may_execute, read_command_line, read_soft_limits,
    was_started_with,
};
pub use records::{RecordStore, Records};
pub use resources::{
    DiskSpace, NodeResources, ResourceError, cpu_level, has_loop_device, is_xen_dom0,
    own_memory_bytes, process_memory_bytes,
};
