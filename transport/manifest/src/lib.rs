//! Turns the API's descriptions of objects into opcodes, and compares them with a cluster. The
//! gateway and the commands share it, so a description means the same in a request and in a file.
//!
//! [`compare()`] finds the differences between a manifest and the configuration, without I/O.
//! [`Proposal`] adds the master's plan for them. [`export()`] is the opposite of [`compare()`].

pub mod blame;
pub mod compare;
mod error;
mod export;
mod proposal;
pub mod requests;
pub mod schema;

pub use self::compare::compare;
pub use self::error::{InputError, parse, parse_list, parse_optional};
pub use self::export::{export, export_instances};
pub use self::proposal::{Proposal, ProposalError};
