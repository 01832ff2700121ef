//! Decides whether the memory of a guest can be saved, and loaded again later.

use gantry_model::config::Instance;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::{GuestReport, GuestState};

use super::migration::{MigrationBlocker, find_migration_blocker};
use crate::state::ClusterState;

/// Why the memory of a guest cannot be saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaveBlocker {
    #[error("only KVM can save the memory of a guest, and its hypervisor is {0}")]
    Unsupported(HypervisorKind),
    #[error("it is not running")]
    NotRunning,
    #[error("it is paused, or suspended to RAM; first run `gnt-instance startup`")]
    NotExecuting,
    #[error("a migration did not finish; first run `gnt-instance migrate --cleanup`")]
    OpenMigration,
    /// Saving is a migration to a file, and the guest must be able to come back from it.
    #[error(transparent)]
    Migration(MigrationBlocker),
}

/// Returns why the memory of the guest in `report` cannot be saved.
#[must_use]
pub fn find_save_blocker(
    state: &ClusterState,
    instance: &Instance,
    report: Option<&GuestReport>,
) -> Option<SaveBlocker> {
    let kind = instance.hypervisor();
    if !matches!(kind, HypervisorKind::Kvm | HypervisorKind::Fake) {
        return Some(SaveBlocker::Unsupported(kind));
    }
    if instance.unfinished_migration().is_some() {
        return Some(SaveBlocker::OpenMigration);
    }
    let Some(report) = report.filter(|report| !report.state.has_ended()) else {
        return Some(SaveBlocker::NotRunning);
    };
    if report.state != GuestState::Running {
        return Some(SaveBlocker::NotExecuting);
    }
    match find_migration_blocker(state, instance, report, None)? {
        // The disks stay where they are.
        MigrationBlocker::TpmState | MigrationBlocker::AddedDisk { .. } => None,
        blocker => Some(SaveBlocker::Migration(blocker)),
    }
}
