//! Invariant: every disk exists on the configured nodes, complete and with the configured size.

use gantry_engine::state::ClusterState;
use gantry_model::config::DiskTemplate;
use gantry_storage::fake::FakeDisk;

use super::fake_node_name;

/// Checks the invariant. It only holds once all jobs have ended.
#[must_use]
pub fn check(state: &ClusterState, disks: &[FakeDisk]) -> Vec<String> {
    let mut violations = Vec::new();
    let is_fake = |template| matches!(template, DiskTemplate::Fake | DiskTemplate::FakeMirrored);
    let instances = state.instances.values().filter(|instance| is_fake(instance.disk_template));
    for (instance, node) in
        instances.flat_map(|instance| instance.nodes().map(move |node| (instance, node)))
    {
        let node = fake_node_name(state, node);
        for disk in &instance.disks {
            let found = disks.iter().find(|found| found.disk == disk.uuid && found.node == node);
            let name = format!("disk {} of {}", disk.index, instance.name);
            match found {
                Some(found) if found.is_complete && found.size == disk.size => {}
                Some(found) => violations.push(format!("{name} is not as it should be: {found:?}")),
                None => violations.push(format!("{name} is not on {node}")),
            }
        }
    }
    violations
}
