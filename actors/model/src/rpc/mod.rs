//! What the master and the nodes send each other: calls, queries and reports.

pub mod calls;
pub mod facts;
pub mod memory_table;
pub mod progress;
pub mod report;
pub mod size_limits;
