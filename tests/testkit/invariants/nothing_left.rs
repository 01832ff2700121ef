//! Nothing is left of what was taken back or removed: no disk and no guest that the configuration
//! does not have. Holds once no job is left to do. What a job says that it could not take back is
//! for people to see to.

use gantry_engine::state::ClusterState;
use gantry_hv::fake::FakeRunning;
use gantry_model::jobs::LogKind;
use gantry_storage::fake::FakeDisk;

use super::name_in_worlds;

/// Once no job is left to do.
#[must_use]
pub fn check(state: &ClusterState, disks: &[FakeDisk], running: &[FakeRunning]) -> Vec<String> {
    let mut wrong = Vec::new();
    for found in disks {
        let belongs = state.instances.values().any(|instance| {
            instance.disks.iter().any(|disk| disk.uuid == found.disk)
                && instance.nodes().any(|node| name_in_worlds(state, node) == found.node)
        });
        if !belongs && !was_said(state, found) {
            wrong.push(format!("a disk is left: {found:?}"));
        }
    }
    for guest in running {
        if !state.instances.contains_key(&guest.instance) {
            wrong.push(format!("a guest is left: {guest:?}"));
        }
    }
    wrong
}

/// Whether the log of a job names the disk among what it could not take back.
fn was_said(state: &ClusterState, disk: &FakeDisk) -> bool {
    let name = disk.disk.to_string();
    let lines = state.jobs.values().flat_map(|job| &job.ops).flat_map(|op| &op.log);
    lines
        .filter(|line| line.kind == LogKind::Warning)
        .any(|line| line.text.starts_with("could not roll back") && line.text.contains(&name))
}
