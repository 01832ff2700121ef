//! Simulated machines that run the real [`gantry_daemon::Assembly`] in an in-memory environment.
//!
//! `gantry simulate` builds a copy of the user's cluster from them, and the testkit builds its test
//! clusters. Use them inside [`gantry_runtime::simulate`]. They use no real sockets, threads or
//! clocks, and the simulated network trusts roles without certificates.

mod acme;
mod addresses;
mod authority;
mod crash;
mod disk;
mod files;
pub mod forecast;
mod machine;
mod management;
mod power;
mod receivers;
mod seeds;
mod watchdog;

pub use addresses::Addresses;
pub use authority::SimAuthority;
pub use crash::{CrashPlan, CrashSchedule};
pub use files::SimFiles;
pub use machine::{Machine, MachineNumber, RunningDaemon, SimEnvironment};
pub use management::{OOB_PROGRAM, OobManagement, fake_backend_name};
pub use power::PowerSwitch;
pub use receivers::{ReceiverBehavior, SimReceivers};
pub use seeds::{derive_bytes, derive_seed, derive_uuid};
pub use watchdog::SimWatchdog;
