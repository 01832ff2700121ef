//! The machine that a node runs on: a real one, or one of fixed size in a simulation.

mod checks;
pub(crate) mod master_address;

use std::path::Path;

use gantry_host::{NodeResources, ResourceError, process_memory_bytes};
use gantry_hv::HvError;
use gantry_hv::pci::PciBus;
use gantry_model::config::pci::HostFunction;
use gantry_model::verify::{HealthCheck, Problem};

/// Measures a machine. Called on a blocking thread.
pub trait Machine: Send + Sync + 'static {
    /// Measures the machine's current resources.
    ///
    /// # Errors
    /// A [`ResourceError`] if the kernel's figures cannot be read.
    fn measure(&self) -> Result<NodeResources, ResourceError>;

    /// The memory that a process uses, or `None` if it has exited.
    fn occupied_bytes(&self, pid: u32) -> Option<u64>;

    /// Whether a kernel provides usage counters. False for a simulated machine.
    fn has_usage_counters(&self) -> bool {
        false
    }

    /// Whether the node may set up private networks. False for a simulated machine.
    fn has_network(&self) -> bool {
        false
    }

    /// Whether a file exists. A simulated machine lacks none.
    fn has_file(&self, _path: &Path) -> bool {
        true
    }

    /// The file that resets the machine at once when `b` is written to it.
    ///
    /// # Errors
    /// The error of opening the file, or `Unsupported` for a simulated machine.
    fn open_sysrq_trigger(&self) -> std::io::Result<std::fs::File> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Lists the PCI functions. It blocks. A simulated machine has none.
    ///
    /// # Errors
    /// If sysfs cannot be read.
    fn scan_pci(&self) -> Result<Vec<HostFunction>, HvError> {
        Ok(Vec::new())
    }

    /// Checks for the bridges, addresses and programs that a health check names, and for what the
    /// daemon itself needs. A simulated machine has no problems.
    fn find_problems(&self, _check: &HealthCheck, _state_dir: &Path) -> Vec<Problem> {
        Vec::new()
    }
}

/// The real machine that this process runs on.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn measure(&self) -> Result<NodeResources, ResourceError> {
        NodeResources::measure()
    }

    fn occupied_bytes(&self, pid: u32) -> Option<u64> {
        process_memory_bytes(pid)
    }

    fn has_usage_counters(&self) -> bool {
        true
    }

    fn has_network(&self) -> bool {
        true
    }

    fn has_file(&self, path: &Path) -> bool {
        path.is_file()
    }

    fn open_sysrq_trigger(&self) -> std::io::Result<std::fs::File> {
        std::fs::OpenOptions::new().write(true).open("/proc/sysrq-trigger")
    }

    fn scan_pci(&self) -> Result<Vec<HostFunction>, HvError> {
        PciBus::local().scan()
    }

    fn find_problems(&self, check: &HealthCheck, state_dir: &Path) -> Vec<Problem> {
        checks::find_problems(check, state_dir)
    }
}

/// A machine of fixed size, for simulations.
#[derive(Clone, Copy, Debug)]
pub struct FixedMachine(pub NodeResources);

impl Machine for FixedMachine {
    fn measure(&self) -> Result<NodeResources, ResourceError> {
        Ok(self.0)
    }

    /// Simulated guests have no processes.
    fn occupied_bytes(&self, _: u32) -> Option<u64> {
        None
    }
}
