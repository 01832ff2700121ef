//! Simulated machines that run the real [`gantry_daemon::Assembly`] in an in-memory environment.
//!
//! `gantry simulate` builds a copy of the user's cluster from them, and the testkit builds its test
//! clusters. Use them inside [`gantry_runtime::simulate`]. They use no real sockets, threads or
//! clocks, and the simulated network trusts roles without certificates.

mod addresses;
mod authority;
mod crash;
mod disk;
pub mod forecast;
mod machine;
mod management;
mod power;
mod seeds;

pub use addresses::Addresses;
pub use authority::SimAuthority;
pub use crash::{CrashPlan, CrashSchedule};
pub use machine::{Machine, MachineNumber, Running, Surroundings};
pub use management::{Management, OOB_PROGRAM, world_name};
pub use power::Power;
pub use seeds::{derived, derived_seed, derived_uuid};
