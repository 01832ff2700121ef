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
mod announce;
mod blocking;
mod bulk_writer;
mod cgroup;
mod command;
mod confined;
mod device;
pub mod durable;
pub mod file_locks;
mod image_paths;
mod inject;
mod meter;
mod moving_address;
pub mod nbd;
pub mod netlink;
mod network;
mod orphans;
mod own_program;
mod path_list;
mod process;
pub mod progress;
mod records;
mod resources;
mod runner;
mod scripted;
pub mod sparse;
pub mod terminal;

pub use blocking::{Blocking, BlockingLost, Inline, Pool, run_blocking};
pub use bulk_writer::BulkWriter;
pub use cgroup::Cgroup;
pub use command::{
    Command, CommandError, ExitStatus, OUTPUT_BYTES_MAX, Output, TIMEOUT_DEFAULT, tail,
};
pub use confined::{Confined, Progress};
pub use device::{Device, RbdImage};
pub use image_paths::{ImagePathError, ImagePaths};
pub use inject::{CrashHook, CrashPoint, Injector, Verdict};
pub use meter::{Counters, Meter};
pub use moving_address::{AddressError, MovingAddress};
pub use network::{TapError, may_make_taps};
pub use orphans::Orphans;
pub use own_program::{own_program, start_again};
pub use path_list::{PathList, listed};
pub use process::{
    ProcessError, ProcessIdentity, ProcessLimits, check_writable, command_line, find_by_arguments,
    limits_of, may_execute, users_at_work, values_of_argument, was_started_with,
};
pub use records::{RecordStore, Records};
pub use resources::{
    DiskSpace, NodeResources, ResourceError, cpu_level, has_loop_device, is_xen_dom0,
    occupied_memory_bytes, own_memory_bytes,
};
pub use runner::{CommandRunner, Connected, ConnectedError, RealRunner};
pub use scripted::ScriptedRunner;
