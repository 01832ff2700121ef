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
mod command_line;
mod copy;
mod devices;
mod display;
mod files;
mod firmware;
mod hold;
mod hotplug;
mod hypervisor;
mod memory;
mod migration;
mod movable;
mod network;
mod overlays;
mod pinning;
mod places;
mod post_copy;
mod probe;
mod processors;
mod qmp;
mod recover;
mod resize;
mod run_as;
mod run_dir;
mod scope;
mod seed;
mod shell_words;
mod start;
mod stop;
mod taps;
mod tpm;
mod trial;
mod versions;
mod views;
mod watch;

pub(crate) use command_line::refused;
pub use command_line::{DiskPath, LaunchPlan, check, command};
pub use display::Display;
pub use hypervisor::{KvmConfig, KvmHypervisor};
pub use network::{Cable, tap_name};
pub use probe::{Accelerator, AcceleratorChoice, TrialError, try_kvm};
pub use qmp::{LINE_BYTES_MAX, QmpClient, QmpError, QmpEvent};
pub use run_as::Isolation;
pub use run_dir::{DiskWork, GuestRecord, RunDir};
pub use scope::GuestScopes;
pub use taps::SCRIPTS;
