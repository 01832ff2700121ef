//! Turns errors of hypervisors and storages into the faults that the master gets.
//!
//! `attempted` is the action that failed, such as "list volumes". It becomes the fault's message.

use gantry_hv::HvError;
use gantry_model::errors::Fault;
use gantry_model::params::HypervisorKind;
use gantry_storage::StorageError;

/// Converts a storage error to a fault.
pub(crate) fn disk_fault(error: &StorageError, attempted: &str) -> Fault {
    Fault::from_error(error.code(), attempted, error)
}

/// Converts a hypervisor error to a fault.
pub(crate) fn guest_fault(error: &HvError, attempted: &str) -> Fault {
    Fault::from_error(error.code(), attempted, error)
}

/// The fault for a hypervisor that does not support live migration.
pub(crate) fn migration_unsupported(kind: HypervisorKind, attempted: &str) -> Fault {
    guest_fault(&HvError::Unsupported { kind, what: "move running guests" }, attempted)
}
