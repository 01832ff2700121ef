//! The words in which `gantry` and the web interface speak of commands, jobs and changes.
//!
//! The master answers with Ganeti's names, which scripts rely on. These functions are for people,
//! so their texts may change with any version.

mod changes;
mod commands;
mod jobs;

pub use changes::{describe_change, describe_pending_change, field_name};
pub use commands::{gantry_name, with_gantry_names};
pub use jobs::{job_title, opcode_title};
