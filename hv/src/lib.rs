//! Hypervisors: the common trait, its backends and their conformance suite.
//!
//! The node's actors call this crate. It contains:
//!
//! - the [`Hypervisor`] trait, its optional [`Capabilities`], and the [`HypervisorRegistry`] with
//!   one hypervisor of each kind;
//! - backends for QEMU ([`kvm`]), Xen ([`xen`]) and containers ([`container`]), and a [`fake`] one;
//! - the [`network`] backends, which connect the NICs of guests;
//! - a node's [`Resources`] for guests, and serial consoles ([`ConsoleHub`]);
//! - the tests that every hypervisor must pass (`conformance`, with the feature `testing`), and the
//!   guest that they boot ([`test_guest`]).
//!
//! Disks are already attached when they get here, as a [`Device`]. The node's actors check leases
//! and fencing tokens before they call a hypervisor.

#![warn(missing_docs)]

mod blocking;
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
mod registry;
mod resources;
mod shutdown_timeout;
mod socket_reader;
pub mod test_guest;
pub mod xen;

pub use console::{CONSOLE_BUFFER_BYTES, Console, ConsoleHub};
pub use contract::capabilities::{
    Balloon, Capabilities, ConsoleStream, DeviceId, DiskResize, Enlarge, GraphicalConsole,
    GuestAgent, GuestPorts, Hotplug, NewDevice, Pause, Reset, SerialConsole, Throttle,
};
pub use contract::epoch::{outcome_for_other_epoch, outcome_without_guest, unknown_outcome};
pub use contract::fleecing::{Fleecing, FleecingDisk, FleecingExports, FleecingRequest};
pub use contract::handover::{HandedOver, Handover};
pub use contract::live_copy::{CopyTarget, DiskCopy, Freeze, LiveCopy, Quiesce, QuiesceReason};
pub use contract::migration::{
    DirectSwitchover, Endpoint, LiveMigration, MigrationChannel, MigrationIntent,
    OutgoingMigration, PostCopy, Progress,
};
pub use contract::overlays::Overlays;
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
