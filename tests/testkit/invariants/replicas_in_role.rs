//! Invariant: if a replica of a mirrored disk is in use, it is on the primary node and in sync.
//! The fake storage itself detects two replicas that are in use at once.

use gantry_engine::state::ClusterState;
use gantry_model::config::MirrorRole;
use gantry_storage::fake::FakeDisk;

use super::fake_node_name;

/// Checks the invariant. It only holds once all jobs have ended.
#[must_use]
pub fn check(state: &ClusterState, disks: &[FakeDisk]) -> Vec<String> {
    let mut violations = Vec::new();
    for found in disks {
        let Some(replica) = found.replica else { continue };
        let owner = state
            .instances
            .values()
            .find(|instance| instance.disks.iter().any(|disk| disk.uuid == found.disk));
        // A different invariant reports orphaned disks.
        let Some(instance) = owner else { continue };
        let is_on_primary = fake_node_name(state, instance.primary) == found.node;
        let is_valid = match replica.role {
            Some(MirrorRole::Primary) => is_on_primary && replica.in_sync,
            Some(MirrorRole::Shared) => false,
            Some(MirrorRole::Secondary) | None => true,
        };
        if !is_valid {
            violations
                .push(format!("a replica of a disk of {} stands wrong: {found:?}", instance.name));
        }
    }
    violations
}
