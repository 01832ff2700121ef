//! Queries over the cluster state and the observed state, as shown by `gnt-* list`.
//!
//! [`ObservedState`] holds what the nodes have reported, and [`execute_query`] computes the
//! requested columns. To add a column, add one entry to the table of its resource. Column widths,
//! units and headers on a terminal are left to the CLI.

mod changed_rows;
mod cluster;
mod column;
mod configuration;
mod filter;
mod group;
mod instance;
mod instances_by_node;
mod job;
mod job_filter;
mod lock;
mod network;
mod node;
mod page;
mod status_changes;
mod table;
mod tags;

pub use self::changed_rows::{TableSources, changed_rows};
pub use self::column::{LiveData, Names};
pub use self::configuration::query_configuration;
pub use self::filter::{CompareAs, CompiledFilter, FilterField};
pub use self::instance::{
    InstanceProblems, console_info, disconnected_instances, down_instances, get_instances,
    instance_details, instance_problems, instance_status,
};
pub use self::instances_by_node::InstancesByNode;
pub use self::page::NAMED_ROWS_MAX;
pub use self::status_changes::StatusChanges;
pub use self::table::{QueryParams, execute_query, field_definitions, query_config};
pub use self::tags::search_tags;
pub use crate::observed::{ObservedNode, ObservedState};

#[cfg(test)]
mod tests;
