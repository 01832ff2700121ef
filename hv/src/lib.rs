//! Hypervisors: the common trait, its backends and their conformance suite.
//!
//! The node's actors call this crate. It contains:
//!
//! - the [`Hypervisor`] trait, its optional [`Capabilities`], and the [`HypervisorRegistry`] with
//!   one hypervisor of each kind;
//! - backends for QEMU ([`kvm`]), Xen ([`xen`]) and containers ([`container`]), and a [`fake`] one;
//! - the [`network`] backends, which connect the NICs of guests;
//! - a node's [`pci`] devices, which guests can have for themselves;
//! - a node's [`Resources`] for guests, and serial consoles ([`ConsoleHub`]);
//! - the tests that every hypervisor must pass (`conformance`, with the feature `testing`), and the
//!   guest that they boot ([`test_guest`]).
//!
//! Disks are already attached when they get here, as a [`Device`]. The node's actors check leases
//! and fencing tokens before they call a hypervisor.

#![warn(missing_docs)]

mod blocking;
pub mod changes;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod console;
pub mod container;
mod contract;
mod error;
pub mod fake;
pub mod ganeti;
pub mod kvm;
mod managed;
pub mod network;
mod password;
pub mod pci;
mod registry;
#[cfg(test)]
mod released_records;
mod resources;
mod shutdown_timeout;
mod socket_reader;
pub mod test_guest;
pub mod xen;

pub use console::{CONSOLE_BUFFER_BYTES, Console, ConsoleHub};
pub use contract::capabilities::{
    Balloon, Capabilities, ConsoleStream, DeviceId, DiskResize, Enlarge, GraphicalConsole,
    GuestAgent, GuestPorts, Hotplug, NewDevice, Pause, PciPools, Reset, SerialConsole, Throttle,
};
pub use contract::epoch::{outcome_for_other_epoch, outcome_without_guest, unknown_outcome};
pub use contract::fleecing::{
    DirtyExport, Fleecing, FleecingDisk, FleecingExports, FleecingRequest,
};
pub use contract::handover::{HandedOver, Handover};
pub use contract::live_copy::{CopyTarget, DiskCopy, Freeze, LiveCopy, Quiesce, QuiesceReason};
pub use contract::migration::{
    DirectSwitchover, Endpoint, LiveMigration, MigrationChannel, MigrationIntent, MigrationSockets,
    OutgoingMigration, ParallelMigration, PostCopy, Progress,
};
pub use contract::overlays::Overlays;
pub use contract::saved_memory::SavedMemory;
pub use contract::{
    Device, EVENT_CAPACITY, GuestChange, GuestIntent, HvEvent, HvFacts, Hypervisor, Listing,
    Started, StoppedBy,
};
pub use error::{HvError, QmpError};
pub use managed::{Managed, ManagedConfig};
pub use registry::HypervisorRegistry;
pub use resources::{GuestMemory, KernelView, Resources};
pub use shutdown_timeout::{DeadlineHandle, DeadlineState, ShutdownDeadline};
pub use socket_reader::read_chunk;

/// The formats of the records by which a new daemon finds the guests of its predecessor.
#[cfg(feature = "schema")]
#[must_use]
pub fn record_formats() -> Vec<gantry_model::formats::Format> {
    use crate::kvm::lifecycle::records as kvm;
    use crate::managed::record as managed;
    use gantry_model::formats::Format;
    vec![
        Format::of::<kvm::GuestRecord>("guest/kvm", kvm::RECORD_VERSION),
        Format::of::<kvm::ExitRecord>("guest/kvm-exit", kvm::RECORD_VERSION),
        Format::of::<kvm::ResetRecord>("guest/kvm-reset", kvm::RECORD_VERSION),
        Format::of::<crate::kvm::SavedRecord>("guest/kvm-saved", kvm::RECORD_VERSION),
        Format::of::<gantry_host::ProcessIdentity>("guest/kvm-process", kvm::RECORD_VERSION),
        Format::of::<managed::Guest>("guest/managed", managed::RECORD_VERSION),
        Format::of::<managed::ExitRecord>("guest/managed-exit", managed::RECORD_VERSION),
    ]
}
