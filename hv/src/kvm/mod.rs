//! Guests under QEMU, accelerated by KVM where that truly works.
//!
//! Each guest is one QEMU process that daemonizes itself and outlives us. All that we must know of
//! it after a restart is in its run directory ([`RunDir`]), written before the process is started;
//! the process is recognised by identity, never by pid alone. While we live, one task per guest
//! holds its monitor and console and turns what they say into events.
//!
//! Interfaces are taps on the node, or networks of QEMU's own where the daemon may not make taps.
//!
//! QEMU starts as root and then gives up everything (`run_as.rs`). What it needs later, such as a
//! new disk, is opened by the daemon and passed through the monitor (`files.rs`).

mod agent;
pub(crate) mod block;
mod cmdline;
mod hypervisor;
pub(crate) mod lifecycle;
mod migration;
mod qmp;
mod run_dir;
pub(crate) mod sandbox;

pub use cmdline::display::Display;
pub use cmdline::netdev::{Cable, tap_name};
pub use cmdline::{Accelerator, DiskPath, LaunchPlan, check, command};
pub use hypervisor::{KvmConfig, KvmHypervisor};
pub use lifecycle::probe::{AcceleratorChoice, TrialError, try_kvm};
pub use lifecycle::records::{DiskWork, GuestRecord};
pub use lifecycle::taps::SCRIPTS;
pub use qmp::{LINE_BYTES_MAX, QmpClient, QmpEvent};
pub use run_dir::RunDir;
pub use sandbox::run_as::Isolation;
pub use sandbox::scope::GuestScopes;
