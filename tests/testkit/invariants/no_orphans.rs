//! Invariant: rollbacks and removals leave no disk or guest behind that the configuration lacks.
//! A disk is exempt if a job has told the operator that it could not be removed.

use gantry_engine::state::ClusterState;
use gantry_hv::fake::FakeGuestInfo;
use gantry_storage::fake::FakeDisk;

use super::fake_node_name;

/// Checks the invariant. It only holds once all jobs have ended.
#[must_use]
pub fn check(state: &ClusterState, disks: &[FakeDisk], running: &[FakeGuestInfo]) -> Vec<String> {
    let mut violations = Vec::new();
    for found in disks {
        let is_configured = state.instances.values().any(|instance| {
            instance.disks.iter().any(|disk| disk.uuid == found.disk)
                && instance.nodes().any(|node| fake_node_name(state, node) == found.node)
        });
        if !is_configured && !was_reported(state, found) {
            violations.push(format!("a disk is left: {found:?}"));
        }
    }
    for guest in running {
        if !state.instances.contains_key(&guest.instance) {
            violations.push(format!("a guest is left: {guest:?}"));
        }
    }
    violations
}

/// Whether a job names the disk as one that it could not remove.
fn was_reported(state: &ClusterState, disk: &FakeDisk) -> bool {
    let name = disk.disk.to_string();
    let ops = || state.jobs.values().flat_map(|job| &job.ops);
    let lines = ops().flat_map(|op| &op.log).map(|line| &line.text);
    let faults = ops().filter_map(|op| op.fault.as_ref()).map(|fault| &fault.message);
    let is_about_remains = |text: &&String| {
        ["could not roll back", "remove "].iter().any(|start| text.starts_with(start))
            || text.contains("keeps its replicas")
    };
    lines.chain(faults).filter(is_about_remains).any(|text| text.contains(&name))
}
