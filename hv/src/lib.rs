//! Hypervisors: the trait, kvm, Xen, containers, fake, the conformance suite.
//!
//! It owns: what a hypervisor promises ([`Hypervisor`]), the one per kind on a node
//! ([`HypervisorRegistry`]), what only some hypervisors can do ([`Capabilities`]), what a node has
//! for guests ([`Resources`]), running guests under QEMU ([`kvm`]), Xen ([`xen`]) and the node's
//! own kernel ([`container`]), guests that are only records
//! ([`fake`]), serial consoles ([`ConsoleHub`]), the tests that every hypervisor passes
//! ([`conformance`]) and the guest that they use ([`guest`]). Called by the node's actors.
//!
//! Deliberately absent: storage (disks arrive attached, as [`Device`]), leases and fencing
//! tokens (the node's actors check them before they call), actors, the configuration.

#![warn(missing_docs)]

mod capabilities;
pub mod conformance;
mod console;
pub mod container;
mod contract;
mod epoch;
mod error;
pub mod fake;
pub mod guest;
pub mod kvm;
mod live_copy;
mod managed;
mod migration;
mod overlays;
mod password;
mod patience;
mod quiet;
mod registry;
mod resources;
mod views;
mod wiring;
pub mod xen;

pub use capabilities::{
    Balloon, Capabilities, ConsoleStream, DeviceId, DiskResize, Enlarge, GraphicalConsole,
    GuestAgent, Hotplug, NewDevice, Pause, Reset, SerialConsole,
};
pub use console::{CONSOLE_KEPT_BYTES, Console, ConsoleHub};
pub use contract::{
    Device, EVENTS_KEPT, GuestChange, GuestIntent, HvEvent, HvFacts, Hypervisor, Listing, Started,
    StoppedBy,
};
pub use error::HvError;
pub use live_copy::{CopyTarget, DiskCopy, Freeze, HeldFor, Hold, LiveCopy};
pub use managed::{Managed, ManagedConfig};
pub use migration::{
    Departure, Endpoint, LiveMigration, MigrationIntent, Passage, PostCopy, Progress,
};
pub use overlays::Overlays;
pub use patience::{Left, Patience, Urge};
pub use quiet::read_quietly;
pub use registry::HypervisorRegistry;
pub use resources::{GuestMemory, KernelView, Resources};
pub use views::{OpenViews, ViewRequest, ViewedDisk, Views};
