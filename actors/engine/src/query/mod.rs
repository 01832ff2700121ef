//! Queries over the cluster state and the observed state, as shown by `gnt-* list`.
//!
//! [`Picture`] holds what the nodes have reported, and [`table`] computes the requested columns. To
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

pub use filter::{CompareAs, FilterCheck, FilterField};
pub use homes::Homes;
pub use instance::{Condition, condition, console_of, cut_off_instances, down_instances};
pub use nice_sort::nice_key;
pub use page::NAMED_ROWS_MAX;
pub use picture::{NodePicture, Picture};
pub use sightings::Sightings;
pub use table::{Asked, Live, Names, configured, fields, table};
pub use tags::search_tags;

#[cfg(test)]
mod tests;
