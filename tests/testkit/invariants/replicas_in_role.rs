//! Of a mirrored disk the primary node has the replica that is used, if one is, and that has
//! everything. That no two are used at once is noticed by the world itself, at any time; this holds
//! once no job is left to do.

use gantry_engine::state::ClusterState;
use gantry_model::config::MirrorRole;
use gantry_storage::fake::FakeDisk;

use super::name_in_worlds;

/// Once no job is left to do.
#[must_use]
pub fn check(state: &ClusterState, disks: &[FakeDisk]) -> Vec<String> {
    let mut wrong = Vec::new();
    for found in disks {
        let Some(replica) = found.replica else { continue };
        let owner = state.instances.values().find(|i| i.disks.iter().any(|d| d.uuid == found.disk));
        // What belongs to nobody is another invariant's business.
        let Some(instance) = owner else { continue };
        let is_home = name_in_worlds(state, instance.primary) == found.node;
        let fits = match replica.role {
            Some(MirrorRole::Primary) => is_home && replica.in_sync,
            Some(MirrorRole::Shared) => false,
            Some(MirrorRole::Secondary) | None => true,
        };
        if !fits {
            wrong.push(format!("a replica of a disk of {} stands wrong: {found:?}", instance.name));
        }
    }
    wrong
}
