//! The words in which `gantry` and the web interface speak of commands, jobs, changes and faults.
//!
//! The master answers with Ganeti's names, which scripts rely on. These functions are for people,
//! so their texts may change with any version.

mod changes;
mod commands;
mod faults;
mod jobs;

pub use changes::{describe_change, describe_pending_change, field_name};
pub use commands::{gantry_name, with_gantry_names};
pub use faults::explain_fault;
pub use jobs::{job_title, opcode_title};
