//! The invariants of a cluster, one per file.
//!
//! Each check takes observed state and returns a description of every violation. Some invariants
//! hold at every revision, the others only once all jobs have ended.

pub mod disks_in_place;
pub mod exclusive_owners;
pub mod guest_once;
pub mod guests_match_config;
pub mod jobs_end_once;
pub mod no_orphans;
pub mod released_locks;
pub mod replicas_in_role;

use gantry_engine::state::ClusterState;
use gantry_model::ids::NodeUuid;
use gantry_sim::fake_backend_name;

/// The node's name in the fake hypervisor and storage.
fn fake_node_name(state: &ClusterState, node: NodeUuid) -> String {
    state.nodes.get(&node).map(|node| fake_backend_name(node.name.as_str())).unwrap_or_default()
}
