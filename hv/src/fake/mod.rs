//! A fake hypervisor whose guests are only records in a store that all nodes share.
//!
//! This backend is shipped and selected by configuration: simulations, tests and the demo use it.
//! The [`FakeGuestStore`] survives the crash of any node agent. It allows whatever real machines
//! would allow (a guest on two nodes, an old epoch after a new one) and records it as a violation.
//! Fake guests behave like the [tiny guest](crate::test_guest), except that they do not tick. The
//! backend reads only tokio's clock and spawns no tasks.

mod external_events;
mod hotplug;
mod hypervisor;
mod migration;
mod outage;
mod resize;
mod saved_memory;
mod store;

pub use hypervisor::FakeHypervisor;
pub use outage::FakeOutage;
pub use store::{FakeEffect, FakeGuestInfo, FakeGuestStore};
