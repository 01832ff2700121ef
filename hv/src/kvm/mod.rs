//! The KVM hypervisor: runs guests under QEMU, accelerated by KVM where that works.
//!
//! Each guest is one QEMU process that daemonizes and outlives the daemon. Everything that a
//! restarted daemon needs is written to the guest's [`RunDir`] before the process starts. The
//! process is recognized by its full identity, never by its pid alone. While the daemon runs, tasks
//! hold each guest's monitor and console, and translate QMP events into guest events.
//!
//! NICs use tap interfaces, or QEMU's user-mode networking if the daemon cannot create taps.
//!
//! QEMU starts as root and then drops all privileges (`sandbox/run_as.rs`). The daemon opens files
//! that QEMU needs later, such as a new disk, and passes them over QMP (`sandbox/fd_passing.rs`).

mod agent;
pub(crate) mod block;
pub(crate) mod cmdline;
mod handover;
mod hypervisor;
pub(crate) mod lifecycle;
mod migration;
mod qmp;
mod run_dir;
pub(crate) mod sandbox;

pub use cmdline::display::Display;
pub use cmdline::host_key::HostKey;
pub use cmdline::netdev::{NetdevBackend, tap_name};
pub use cmdline::{Accelerator, DiskPath, LaunchPlan, check, command};
pub use hypervisor::{KvmConfig, KvmHypervisor};
pub use lifecycle::probe::{AcceleratorChoice, ProbeError, try_kvm};
pub use lifecycle::records::{DiskOperations, GuestRecord};
pub use lifecycle::taps::NETWORK_SCRIPTS;
#[cfg(feature = "schema")]
pub(crate) use migration::memory_files::SavedRecord;
pub use qmp::{LINE_BYTES_MAX, QmpClient, QmpEvent};
pub use run_dir::RunDir;
pub use sandbox::run_as::Isolation;
pub use sandbox::scope::GuestScopes;
