//! Hypervisors: the trait, kvm, Xen, containers, fake, the conformance suite.
//!
//! It owns: what a hypervisor promises ([`Hypervisor`]), the one per kind on a node
//! ([`HypervisorRegistry`]), what only some hypervisors can do ([`Capabilities`]), what a node has
//! for guests ([`Resources`]), running guests under QEMU ([`kvm`]), Xen ([`xen`]) and the node's
//! own kernel ([`container`]), guests that are only records
//! ([`fake`]), serial consoles ([`ConsoleHub`]), the tests that every hypervisor passes
//! (`conformance`, with the feature `testing`) and the guest that they use ([`test_guest`]). Called
//! by the node's actors.
//!
//! Deliberately absent: storage (disks arrive attached, as [`Device`]), leases and fencing
//! tokens (the node's actors check them before they call), actors, the configuration.

#![warn(missing_docs)]

mod blocking;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod console;
pub mod container;
mod contract;
mod error;
pub mod fake;
pub mod kvm;
mod managed;
mod nic;
mod password;
mod registry;
mod resources;
mod shutdown_timeout;
mod socket_reader;
pub mod test_guest;
pub mod xen;

pub use console::{CONSOLE_KEPT_BYTES, Console, ConsoleHub};
pub use contract::capabilities::{
    Balloon, Capabilities, ConsoleStream, DeviceId, DiskResize, Enlarge, GraphicalConsole,
    GuestAgent, Hotplug, NewDevice, Pause, Reset, SerialConsole,
};
pub use contract::fleecing::{OpenViews, ViewRequest, ViewedDisk, Views};
pub use contract::live_copy::{CopyTarget, DiskCopy, Freeze, HeldFor, Hold, LiveCopy};
pub use contract::migration::{
    Departure, Endpoint, LiveMigration, MigrationIntent, Passage, PostCopy, Progress,
};
pub use contract::overlays::Overlays;
pub use contract::{
    Device, EVENTS_KEPT, GuestChange, GuestIntent, HvEvent, HvFacts, Hypervisor, Listing, Started,
    StoppedBy,
};
pub use error::{HvError, QmpError};
pub use managed::{Managed, ManagedConfig};
pub use registry::HypervisorRegistry;
pub use resources::{GuestMemory, KernelView, Resources};
pub use shutdown_timeout::{Left, Patience, Urge};
pub use socket_reader::read_quietly;
