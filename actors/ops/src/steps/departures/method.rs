//! Decides what a move would do to a guest, whichever node it goes to.

use gantry_engine::guests::{
    MigrationBlocker, find_migration_blocker, find_observed_blocker, find_save_blocker,
};
use gantry_engine::query::ObservedState;
use gantry_engine::state::{ClusterState, is_busy};
use gantry_model::config::Instance;
use gantry_model::config::disks::{DiskKind, Reach};
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::facts::{Facts, TypedQuery};
use gantry_model::rpc::report::{GuestReport, NodeInfo};
use gantry_model::tasks::TaskKind;
use gantry_model::workflows::{MoveMethod, StopPolicy};

use crate::async_replica::switchover;
use crate::instance::snapshots::copy::{self, SnapshotObstacle};
use crate::steps::guest;
use crate::steps::live_copy;

/// What the nodes have said about themselves and their guests.
#[derive(Clone, Copy)]
pub(crate) enum Reports<'a> {
    /// Their answers to the queries of an opcode.
    Asked(&'a Facts),
    /// What they send to the master all the time.
    Observed(&'a ObservedState),
}

impl<'a> Reports<'a> {
    /// `None` if the node does not answer.
    pub(crate) fn node(self, node: NodeUuid) -> Option<&'a NodeInfo> {
        match self {
            Self::Asked(facts) => facts.answer(node, &TypedQuery::node()),
            Self::Observed(observed) => {
                observed.node(node).filter(|report| report.connected).map(|report| &report.info)
            }
        }
    }

    /// The outer `None` means that the primary node has not said whether it has a guest.
    fn guest(self, instance: &Instance) -> Option<Option<&'a GuestReport>> {
        match self {
            Self::Asked(facts) => facts
                .answer(instance.primary, &guest::typed_guest_query(instance))
                .map(Option::as_ref),
            Self::Observed(observed) => {
                let report = observed.node(instance.primary).filter(|report| report.connected)?;
                let is_readable = !report.unreadable.contains_key(&instance.uuid);
                is_readable.then(|| report.guests.get(&instance.uuid))
            }
        }
    }

    fn is_running(self, instance: &Instance) -> Option<bool> {
        Some(self.guest(instance)?.is_some_and(|report| !report.state.is_off()))
    }

    /// Whether the guest is running or should be.
    pub(crate) fn is_up(self, state: &ClusterState, instance: &Instance) -> bool {
        state.should_run(instance) || self.is_running(instance) == Some(true)
    }

    pub(super) fn can_suspend(self, state: &ClusterState, instance: &Instance) -> bool {
        find_save_blocker(state, instance, self.guest(instance).flatten()).is_none()
    }

    fn blocker(self, state: &ClusterState, instance: &Instance) -> Option<MigrationBlocker> {
        let blocker = match self {
            Self::Asked(_) => {
                let node = self.node(instance.primary);
                find_migration_blocker(state, instance, self.guest(instance)??, node)
            }
            Self::Observed(observed) => find_observed_blocker(state, observed, instance),
        };
        // A job may be restarting or migrating it.
        blocker.filter(|blocker| *blocker != MigrationBlocker::NotRunning)
    }
}

pub(crate) fn has_local_disks(instance: &Instance) -> bool {
    instance.disk_template.rules().reach == Reach::Node
}

pub(super) fn is_on_dead_node(state: &ClusterState, instance: &Instance) -> bool {
    state.nodes.get(&instance.primary).is_none_or(|node| node.offline)
}

/// Why an instance cannot move.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("its disks exist only on its node, which is offline")]
    LostDisks,
    #[error("{0}; `gnt-instance failover --ignore-consistency` uses it")]
    ReplicaLoss(String),
    #[error("it is suspended, and its memory is saved on its node; start it first")]
    Suspended,
    #[error("its disks are local, and are not to be copied")]
    CopyAvoided,
    #[error(transparent)]
    Snapshots(#[from] SnapshotObstacle),
    #[error("only KVM can copy the disks of a running guest")]
    NoLiveCopy,
    #[error(transparent)]
    Guest(#[from] MigrationBlocker),
}

/// Returns the least disruptive way in which the instance can move.
pub(super) fn find_method(
    state: &ClusterState,
    reports: Reports<'_>,
    stops: StopPolicy,
    instance: &Instance,
) -> Result<MoveMethod, Obstacle> {
    if instance.suspension.is_some() {
        return Err(Obstacle::Suspended);
    }
    if has_local_disks(instance) {
        check_can_copy(state, stops, instance)?;
    }
    if is_on_dead_node(state, instance) {
        return Ok(if state.should_run(instance) {
            MoveMethod::Start
        } else {
            MoveMethod::Stopped
        });
    }
    if !reports.is_up(state, instance) {
        return Ok(MoveMethod::Stopped);
    }
    if reports.is_running(instance) == Some(false) && !is_busy(state, instance) {
        return Ok(MoveMethod::Start);
    }
    let always_fails_over = guest::cluster(state)
        .is_ok_and(|cluster| instance.beparams.apply_to(&cluster.beparams).always_failover);
    if always_fails_over && !has_local_disks(instance) {
        return Ok(MoveMethod::Restart { reason: "it is set to always_failover".to_owned() });
    }
    match find_live_obstacle(state, reports, instance) {
        None => Ok(MoveMethod::Live),
        // Another node has other devices.
        Some(obstacle @ Obstacle::Guest(MigrationBlocker::Passthrough)) => Err(obstacle),
        Some(obstacle @ Obstacle::Guest(MigrationBlocker::GrowingDisk { .. })) => Err(obstacle),
        Some(obstacle) if stops == StopPolicy::Never => Err(obstacle),
        Some(obstacle) => Ok(MoveMethod::Restart { reason: obstacle.to_string() }),
    }
}

/// Whether the instance could move now without a restart, a start or a copy of its disks.
pub(crate) fn can_move_unnoticed(
    state: &ClusterState,
    reports: Reports<'_>,
    instance: &Instance,
) -> bool {
    let method = find_method(state, reports, StopPolicy::Never, instance);
    matches!(method, Ok(MoveMethod::Live | MoveMethod::Stopped)) && !has_local_disks(instance)
}

fn check_can_copy(
    state: &ClusterState,
    stops: StopPolicy,
    instance: &Instance,
) -> Result<(), Obstacle> {
    if let Some(node) = state.nodes.get(&instance.primary).filter(|node| node.offline) {
        if state.is_replica_loss_allowed(instance, node.mtime) {
            return Ok(());
        }
        let loss = state.describe_replica_loss(instance, node.mtime);
        Err(loss.map_or(Obstacle::LostDisks, Obstacle::ReplicaLoss))
    } else if instance.replica_node().is_some_and(|node| switchover::applies(instance, node)) {
        Ok(())
    } else if stops == StopPolicy::AvoidCopies {
        Err(Obstacle::CopyAvoided)
    } else if let Some(obstacle) = copy::find_obstacle(instance, instance.disk_template) {
        Err(obstacle.into())
    } else {
        Ok(())
    }
}

fn find_live_obstacle(
    state: &ClusterState,
    reports: Reports<'_>,
    instance: &Instance,
) -> Option<Obstacle> {
    let copies_data =
        has_local_disks(instance) && instance.disk_template.rules().kind != DiskKind::Fake;
    if copies_data && !live_copy::is_supported(instance) {
        return Some(Obstacle::NoLiveCopy);
    }
    reports.blocker(state, instance).map(Obstacle::from)
}

pub(crate) fn describe_newest_backup(state: &ClusterState, instance: &Instance) -> String {
    let successes = state.task_successes(instance.uuid).into_iter();
    let backups = successes.filter(|success| success.task == TaskKind::Backup);
    match backups.max_by_key(|success| success.at) {
        Some(newest) => format!(
            "its newest backup is from {}, in repository {}",
            newest.at.to_utc_text(),
            newest.object
        ),
        None => "no backup of it is known".to_owned(),
    }
}
