//! The machine that a node runs on: a real one, or one of fixed size in a simulation.

mod checks;

use std::path::Path;

use gantry_host::{NodeResources, ResourceError, occupied_memory_bytes};
use gantry_model::verify::{Checkup, Problem};

/// Measures a machine. Called on a blocking thread.
pub trait Machine: Send + Sync + 'static {
    /// Its resources now.
    ///
    /// # Errors
    /// When the machine does not say.
    fn measure(&self) -> Result<NodeResources, ResourceError>;

    /// Memory that a process occupies; none if it has ended.
    fn occupied_bytes(&self, pid: u32) -> Option<u64>;

    /// Whether a kernel counts what it uses; false if it is not a real one.
    fn has_meters(&self) -> bool {
        false
    }

    /// The file that resets the machine at once when `b` is written to it.
    ///
    /// # Errors
    /// When it cannot be opened, or the machine is not a real one.
    fn reset_switch(&self) -> std::io::Result<std::fs::File> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// What it lacks of the bridges, addresses and programs in a checkup, or for the daemon itself.
    /// A machine that is not a real one lacks nothing.
    fn problems(&self, _checkup: &Checkup, _state_dir: &Path) -> Vec<Problem> {
        Vec::new()
    }
}

/// The machine that this runs on.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn measure(&self) -> Result<NodeResources, ResourceError> {
        NodeResources::measure()
    }

    fn occupied_bytes(&self, pid: u32) -> Option<u64> {
        occupied_memory_bytes(pid)
    }

    fn has_meters(&self) -> bool {
        true
    }

    fn reset_switch(&self) -> std::io::Result<std::fs::File> {
        std::fs::OpenOptions::new().write(true).open("/proc/sysrq-trigger")
    }

    fn problems(&self, checkup: &Checkup, state_dir: &Path) -> Vec<Problem> {
        checks::problems(checkup, state_dir)
    }
}

/// A machine of fixed size, for simulations.
#[derive(Clone, Copy, Debug)]
pub struct FixedMachine(pub NodeResources);

impl Machine for FixedMachine {
    fn measure(&self) -> Result<NodeResources, ResourceError> {
        Ok(self.0)
    }

    /// Its guests are records.
    fn occupied_bytes(&self, _: u32) -> Option<u64> {
        None
    }
}
