//! Starts, watches, changes and stops QEMU processes.

pub(crate) mod cdrom;
pub(crate) mod certificates;
pub(crate) mod display;
pub(crate) mod hotplug;
pub(crate) mod iothread;
pub(crate) mod machine_check;
pub(crate) mod memory;
mod pci;
pub(crate) mod pinning;
mod ports;
pub(crate) mod probe;
pub(crate) mod rate_limits;
pub(crate) mod records;
pub(crate) mod recover;
pub(crate) mod start;
pub(crate) mod stop;
pub(crate) mod taps;
pub(crate) mod tpm;
mod usage;
pub(crate) mod vcpus;
pub(crate) mod watch;
