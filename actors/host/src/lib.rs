//! Access to the host: the only code that runs commands or reads /proc and /sys.
//!
//! - Running programs with a timeout ([`Command`], [`CommandRunner`]), as daemons that outlive us
//!   ([`CommandRunner::spawn_daemon`]), or in a sandbox for untrusted input ([`Confined`]).
//! - Identifying processes ([`ProcessIdentity`]) and learning how they ended ([`Orphans`]).
//! - The machine's resources ([`NodeResources`], [`DiskSpace`]).
//! - Crash-safe files ([`fs::durable`]), sparse files ([`fs::sparse`]), the node administrator's
//!   allowlists ([`PathList`]), and attached disks ([`Device`]).
//! - Running blocking work ([`Blocking`]).
//! - Persistent state ([`RecordStore`]) and fault injection ([`Injector`]) for the fake backends.
//!
//! Hypervisors, storage backends and the node's actors use this crate. It knows nothing about
//! instances, opcodes or actors, and contains no `unsafe` code.

#![warn(missing_docs)]

pub mod accounts;
mod blocking;
mod fault_injection;
pub mod fs;
mod meter;
pub mod nbd;
pub mod net;
pub mod process;
mod records;
mod resources;
pub mod stall;

pub use blocking::{Blocking, BlockingLost, Inline, Pool, run_blocking};
pub use fault_injection::{CrashHook, CrashPoint, Injector, Verdict};
pub use fs::bulk_writer::BulkWriter;
pub use fs::device::{Device, RbdImage};
pub use fs::image_paths::{ImagePathError, ImagePaths};
pub use fs::path_list::{PathList, listed};
pub use meter::{Counters, Meter};
pub use net::capability::{TapError, may_make_taps};
pub use net::floating_ip::{AddressError, MovingAddress};
pub use process::cgroup::Cgroup;
pub use process::command::{
    Command, CommandError, ExitStatus, OUTPUT_BYTES_MAX, Output, TIMEOUT_DEFAULT, tail,
};
pub use process::confined::{Confined, Progress};
pub use process::orphans::Orphans;
pub use process::own_program::{own_program, start_again};
pub use process::runner::{CommandRunner, Connected, ConnectedError, RealRunner};
#[cfg(any(test, feature = "testing"))]
pub use process::scripted::ScriptedRunner;
pub use process::{
    ProcessError, ProcessIdentity, ProcessLimits, check_writable, command_line, find_by_arguments,
    limits_of, may_execute, users_at_work, values_of_argument, was_started_with,
};
pub use records::{RecordStore, Records};
pub use resources::{
    DiskSpace, NodeResources, ResourceError, cpu_level, has_loop_device, is_xen_dom0,
    occupied_memory_bytes, own_memory_bytes,
};
