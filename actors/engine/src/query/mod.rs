//! Queries over the cluster state and the observed state, as shown by `gnt-* list`.
//!
//! [`ObservedState`] holds what the nodes have reported, and [`table`] computes the requested columns. To
//! add a column, add one entry to the table of its resource. Column widths, units and headers on a
//! terminal are left to the CLI.

mod cluster;
mod filter;
mod group;
mod homes;
mod instance;
mod job;
mod job_filter;
mod lock;
mod network;
mod nice_sort;
mod node;
mod page;
mod picture;
mod sightings;
mod table;
mod tags;

pub use filter::{CompareAs, CompiledFilter, FilterField};
pub use homes::InstancesByNode;
pub use instance::{
    InstanceProblems, console_info, disconnected_instances, down_instances, instance_problems,
};
pub use nice_sort::nice_key;
pub use page::NAMED_ROWS_MAX;
pub use picture::{ObservedNode, ObservedState};
pub use sightings::StatusChanges;
pub use table::{LiveData, Names, QueryParams, fields, query_config, table};
pub use tags::search_tags;

#[cfg(test)]
mod tests;
