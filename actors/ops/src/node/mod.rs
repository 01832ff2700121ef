//! Logical units for nodes.

mod add;
mod evacuate;
mod list_storage;
pub(super) mod listing;
mod migrate;
mod modify;
mod modify_storage;
mod power;
mod powercycle;
mod promotions;
mod remove;
mod repair_storage;
mod restricted_command;
mod volumes;

pub(crate) use add::check_addresses;
pub use add::{check_join_options, check_readd};
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::Node;
use gantry_model::errors::Fault;
use gantry_model::names::NodeName;
pub(crate) use promotions::Promotions;

/// Looks up a node by name. Fails with `UnknownEntity` if there is none.
pub(super) fn find<'a>(state: &'a ClusterState, name: &NodeName) -> Result<&'a Node, Fault> {
    state
        .node_by_name(name)
        .map(AsRef::as_ref)
        .ok_or_else(|| not_known_fault("Node", name.as_str()))
}
