//! Simulated machines: the real [`gantry_daemon::Assembly`], with everything around it in memory.
//!
//! `gantry simulate` builds a copy of the user's cluster from them, and the testkit its clusters.
//! Use them inside [`gantry_runtime::simulate`]. Deliberately absent: certificates (roles are
//! believed on the simulated network), and any real socket, thread or clock.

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
