//! The only code that runs commands or reads /proc and /sys.
//!
//! It owns: running programs with a deadline ([`Command`], [`CommandRunner`]), starting programs
//! that outlive us ([`CommandRunner::spawn_daemon`]), knowing a process for certain
//! ([`ProcessIdentity`]) and how it ended ([`Orphans`]), programs that read files of strangers
//! ([`Confined`]), the machine's resources ([`NodeResources`], [`DiskSpace`]), files that are whole
//! or not there ([`durable`]), holes in files ([`sparse`]), lists that the node's administrator
//! writes ([`PathList`]), how an attached disk is reached ([`Device`]), the one door to blocking
//! work ([`Blocking`]), and for the fakes the place where their world is kept ([`RecordStore`]) and
//! what they do wrong on demand ([`Injector`]). Called by hypervisors, storages and the node's
//! actors.
//!
//! Deliberately absent: instances, opcodes, actors, and `unsafe`.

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
