//! Snapshots that are logical volumes of their own: fills them, and keeps a copy of each on both
//! nodes of a replicated instance.
//!
//! [`Snapshot::missing_on`] names a node before its copy is touched, and until the new copy is
//! complete. A partial copy is therefore never read.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Instance, Snapshot, Volume};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{
    DiskCreate, DiskOffer, DiskRemove, DiskVersion, SnapshotAction, TargetContent,
};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use super::copy::chunked_steps;
use super::{SnapshotPlan, online_nodes};
use crate::steps::transfer::{CopyRoute, Transfer};
use crate::steps::wipe::wipe_chunks_steps;

/// How many volumes the snapshots of one instance may have on a node. One job must be able to copy
/// them all to two nodes within [`STEPS_MAX`](gantry_model::jobs::steps::STEPS_MAX) steps.
pub(super) const VOLUMES_MAX: usize = 64;

/// Returns the steps that create the volume for a snapshot of `disk` on the route's target, and
/// copy that snapshot of `from` into it.
pub(super) fn fill_steps(
    owner: &Instance,
    route: &CopyRoute,
    snapshot: &Snapshot,
    [from, disk]: [Volume; 2],
    done: &[StepRecord],
) -> Vec<Step> {
    let Some(to) = disk.snapshot_volume(snapshot.uuid) else { return Vec::new() };
    let create = DiskCreate { disk: to.clone(), owner: owner.name.clone() };
    let remove = DiskRemove { disk: to.clone(), undoes_creation: true };
    let name = format!("create a volume for snapshot {} of disk {}", snapshot.name, to.index);
    let create = Step::new(name, StepAction::call(route.target, create));
    let mut steps = vec![create.undone_by(StepAction::call(route.target, remove))];
    // A wipe of the last MiB includes the space by which LVM has rounded the volume up.
    steps.extend(wipe_chunks_steps(&to, MiB(to.size.0.saturating_sub(1)), route.target));
    let version = DiskVersion::Snapshot(snapshot.uuid);
    let copy = Transfer { route, from, version, to, content: TargetContent::Unknown };
    steps.extend(chunked_steps(copy, owner, done));
    steps
}

/// Returns the snapshots of an instance that is getting this secondary node.
pub(crate) fn with_new_secondary(snapshots: &[Snapshot], nodes: [NodeUuid; 2]) -> Vec<Snapshot> {
    let [primary, secondary] = nodes;
    let mut snapshots = snapshots.to_vec();
    for snapshot in &mut snapshots {
        snapshot.missing_on.retain(|node| *node == primary);
        snapshot.missing_on.insert(secondary);
    }
    snapshots
}

/// Copies the snapshots that only one node of a replicated instance has to the other one.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SnapshotSync {
    /// Both directions; none unless the instance has two online nodes.
    routes: Vec<CopyRoute>,
    /// A node whose copies are all made again, because its storage is being replaced.
    renewed: Option<NodeUuid>,
}

impl SnapshotSync {
    pub(crate) fn plan(state: &ClusterState, instance: &Instance) -> Self {
        let routes = match online_nodes(state, instance)[..] {
            [one, other] if instance.disk_template.features().snapshots_are_volumes => {
                vec![CopyRoute::new(state, one, other), CopyRoute::new(state, other, one)]
            }
            _ => Vec::new(),
        };
        Self { routes, renewed: None }
    }

    pub(crate) fn renewing(self, node: NodeUuid) -> Self {
        Self { renewed: Some(node), ..self }
    }

    fn find_route(&self, snapshot: &Snapshot) -> Option<&CopyRoute> {
        self.routes.iter().find(|route| {
            let is_needed = !snapshot.is_on(route.target) || self.renewed == Some(route.target);
            is_needed && snapshot.is_on(route.source)
        })
    }

    pub(crate) fn has_work(&self, instance: &Instance) -> bool {
        instance.snapshots.iter().any(|snapshot| self.find_route(snapshot).is_some())
    }

    /// Returns the steps for all snapshots. `instance` is as the configuration has it before them.
    pub(crate) fn steps(&self, instance: &Instance, done: &[StepRecord]) -> Vec<Step> {
        self.steps_from(instance, 0, done)
    }

    /// Like [`Self::steps`], without the snapshots before this position.
    pub(super) fn steps_from(
        &self,
        instance: &Instance,
        first: usize,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let mut recorded = instance.snapshots.clone();
        let mut steps = Vec::new();
        for (position, snapshot) in instance.snapshots.iter().enumerate().skip(first) {
            let Some(route) = self.find_route(snapshot) else { continue };
            if snapshot.is_on(route.target) {
                steps.extend(check_source_steps(instance, snapshot, route));
                recorded[position].missing_on.insert(route.target);
                steps.push(record_step(instance, snapshot, &recorded));
            }
            steps.extend(copy_steps(instance, snapshot, route, done));
            recorded[position].missing_on.remove(&route.target);
            steps.push(record_step(instance, snapshot, &recorded));
        }
        steps
    }
}

/// Returns the steps that fail if the source has lost its copy, while the target still has its own.
fn check_source_steps(instance: &Instance, snapshot: &Snapshot, route: &CopyRoute) -> Vec<Step> {
    let version = DiskVersion::Snapshot(snapshot.uuid);
    let check = |disk: Volume| {
        let name = format!("check snapshot {} of disk {}", snapshot.name, disk.index);
        let offer =
            |to| StepAction::call(route.source, DiskOffer { disk: disk.clone(), version, to });
        Step::new(name, offer(Some(route.target)))
            .undone_by(offer(None))
            .with_failure_hint("replace the disks on the other node, or remove the snapshot")
    };
    instance.volumes_in(snapshot, route.source).into_iter().map(check).collect()
}

fn copy_steps(
    instance: &Instance,
    snapshot: &Snapshot,
    route: &CopyRoute,
    done: &[StepRecord],
) -> Vec<Step> {
    let name = &snapshot.name;
    let plan = SnapshotPlan { instance: instance.clone(), snapshot: snapshot.clone() };
    let remove = plan.call_on(route.target, SnapshotAction::Remove);
    let side = if route.target == instance.primary { "primary" } else { "secondary" };
    let mut steps = vec![
        Step::new(format!("remove any old copy of snapshot {name}"), remove)
            .with_message(format!("* copying snapshot {name} to the {side} node")),
    ];
    let sources = instance.volumes_in(snapshot, route.source).into_iter();
    for (from, to) in sources.zip(instance.volumes_in(snapshot, route.target)) {
        steps.extend(fill_steps(instance, route, snapshot, [from, to], done));
    }
    let hint = format!(
        "snapshot {name} is on one node only; `gnt-instance replace-disks --auto {}` copies it",
        instance.name
    );
    steps.into_iter().map(|step| step.with_failure_hint(&hint)).collect()
}

fn record_step(instance: &Instance, snapshot: &Snapshot, all: &[Snapshot]) -> Step {
    let change = InstanceChange::Snapshots(all.to_vec());
    let delta = ConfigDelta::InstanceChange { instance: instance.uuid, expected: None, change };
    let name = format!("record which nodes have snapshot {}", snapshot.name);
    Step::new(name, StepAction::change(delta)).settles()
}

#[cfg(test)]
mod tests;
