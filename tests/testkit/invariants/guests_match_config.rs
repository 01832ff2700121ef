//! Invariant: every instance that is up runs on its primary node with its latest run epoch, and no
//! other instance runs.

use gantry_engine::state::ClusterState;
use gantry_hv::fake::FakeGuestInfo;
use gantry_model::config::AdminState;

use super::fake_node_name;

/// Checks the invariant. It only holds once all jobs have ended, and if no guest has stopped on its
/// own.
#[must_use]
pub fn check(state: &ClusterState, running: &[FakeGuestInfo]) -> Vec<String> {
    let mut violations = Vec::new();
    for instance in state.instances.values() {
        let found: Vec<_> =
            running.iter().filter(|guest| guest.instance == instance.uuid).collect();
        let node = fake_node_name(state, instance.primary);
        let name = &instance.name;
        match (instance.admin_state, found.as_slice()) {
            (AdminState::Up, [guest]) if guest.node == node => {
                if guest.epoch != instance.run_epoch {
                    let actual = guest.epoch;
                    let latest = instance.run_epoch;
                    violations
                        .push(format!("{name} runs under epoch {actual}, the last is {latest}"));
                }
            }
            (AdminState::Up, found) => {
                violations.push(format!("{name} is to run on {node} and runs at {found:?}"));
            }
            (AdminState::Down | AdminState::Offline, []) => {}
            (AdminState::Down | AdminState::Offline, found) => {
                violations.push(format!("{name} is not to run and does: {found:?}"));
            }
        }
    }
    violations
}
