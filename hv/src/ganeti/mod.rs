//! The guests that Ganeti has started on a node whose cluster is being adopted.
//!
//! Ganeti's daemons are stopped by then. Its guests are found by a [`GanetiGuest`] record, which
//! the adoption writes for each of them. [`WithGanetiGuests`] shows them to the rest of the node.

mod host;
mod hypervisor;
pub(crate) mod library;
mod runtime;

pub use host::{GanetiGuest, GanetiHost};
pub use hypervisor::WithGanetiGuests;
pub(crate) use runtime::check_movable;
pub use runtime::{NeedsRestart, Runtime};
