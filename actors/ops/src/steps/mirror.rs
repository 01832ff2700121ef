//! Shared steps for the replicas of mirrored disks.
//!
//! Disks that are not mirrored produce no steps, so callers need not check the disk template.

use gantry_model::config::replicas::{Handover, ReplicaUpdate};
use gantry_model::config::{Instance, MirrorRole, Node, Replica, ReplicaProblem, Volume};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{
    DiskAwaitSync, DiskChangeReplica, DiskRemove, DiskSetRole, NodeReportReplicas, ReplicaChange,
};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::steps::progress::next_report_delay;

/// Checks that a node may receive replicas or instances. The errors use Ganeti's wording.
pub(crate) fn check_usable(node: &Node) -> Result<(), Fault> {
    let name = &node.name;
    let text = if node.offline {
        format!("Can't use offline node: {name}")
    } else if node.drained {
        format!("Can't use drained node {name}")
    } else if !node.vm_capable {
        format!("Can't use non-vm_capable node {name}")
    } else {
        return Ok(());
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// The replicas of an instance's disks on one node.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Replicas {
    node: NodeUuid,
    volumes: Vec<Volume>,
}

impl Replicas {
    pub(crate) fn for_node(instance: &Instance, node: NodeUuid) -> Self {
        Self::from_volumes(instance.volumes(node), node)
    }

    /// Leaves out the volumes that are not replicated.
    pub(crate) fn from_volumes(mut volumes: Vec<Volume>, node: NodeUuid) -> Self {
        volumes.retain(|volume| volume.replica.is_some());
        Self { node, volumes }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter()
    }

    /// The queries for the state of each replica.
    pub(crate) fn queries(&self) -> impl Iterator<Item = (NodeUuid, FactQuery)> {
        self.iter().map(|disk| (self.node, TypedQuery::mirror(disk.clone()).into()))
    }

    /// Keeps the replicas that have no role, for example because their node has rebooted.
    pub(crate) fn keep_inactive(mut self, facts: &Facts) -> Self {
        self.volumes.retain(|disk| {
            let state = facts.answer(self.node, &TypedQuery::mirror(disk.clone()));
            state.is_some_and(|state| state.role.is_none())
        });
        self
    }

    /// Splits the replicas into those with these disk indexes and the rest.
    pub(crate) fn split(self, indexes: &[u32]) -> [Self; 2] {
        let (selected, others) =
            self.volumes.into_iter().partition(|volume| indexes.contains(&volume.index));
        [selected, others].map(|volumes| Self { node: self.node, volumes })
    }

    pub(crate) fn indexes(&self) -> Vec<u32> {
        self.iter().map(|disk| disk.index).collect()
    }

    /// Checks that these replicas may replace lost ones. An inactive replica may not: it would
    /// report itself as up to date once activated, however many writes it has missed.
    pub(crate) fn check_can_replace(self, facts: &Facts, instance: &Instance) -> Result<(), Fault> {
        let Some(index) = self.keep_inactive(facts).indexes().first().copied() else {
            return Ok(());
        };
        let text = format!(
            "disk {index} is lost on the primary node, and its replica is not running, so it may \
             have missed writes; `gnt-instance failover --ignore-consistency {}` uses it anyway, \
             and `replace-disks --auto` then repairs the other side",
            instance.name
        );
        Err(Fault::new(FaultCode::WrongState, text))
    }

    /// The steps that make the replicas secondary. Nothing else does that after a node reboot.
    pub(crate) fn demote_steps(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let name = format!("make the replica of disk {} secondary", disk.index);
            Step::new(name, set_role_action(self.node, disk, MirrorRole::Secondary))
        };
        self.iter().map(step).collect()
    }

    /// The steps that end the dual-primary mode of a migration.
    pub(crate) fn single_primary_steps(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let name = format!("use disk {} on one node only", disk.index);
            Step::new(name, set_role_action(self.node, disk, MirrorRole::Primary))
        };
        self.iter().map(step).collect()
    }

    pub(crate) fn await_sync_steps(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let name = format!("wait until disk {} is in sync", disk.index);
            let wait = DiskAwaitSync { disk: disk.clone(), report_after: None };
            Step::new(name, StepAction::call(self.node, wait))
        };
        self.iter().map(step).collect()
    }

    /// The steps that wait for a full resync, which can take hours. They log the progress and
    /// release the node locks. Each report uses one of
    /// [`STEPS_MAX`](gantry_model::jobs::steps::STEPS_MAX) steps, so the interval grows.
    pub(crate) fn await_full_sync_steps(
        &self,
        instance: &Instance,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        for disk in self.iter() {
            let is_report = |record: &&StepRecord| {
                let is_same_disk =
                    record.call::<DiskAwaitSync>().is_some_and(|call| call.disk == *disk);
                is_same_disk && record.answer::<DiskAwaitSync>().is_some()
            };
            for n_reports in 0..=done.iter().filter(is_report).count() {
                let usual = match steps.len() {
                    0..10 => Millis(10_000),
                    10..64 => Millis(60_000),
                    _ => Millis(900_000),
                };
                let report_after = Some(next_report_delay(n_reports, usual));
                let wait =
                    StepAction::call(self.node, DiskAwaitSync { disk: disk.clone(), report_after });
                steps.push(Step::new(format!("wait until disk {} is in sync", disk.index), wait));
            }
        }
        if let Some(first) = steps.first_mut() {
            let name = &instance.name;
            first.log_message = Some(format!(" - INFO: Waiting for instance {name} to sync disks"));
            first.keeps = Some(vec![
                (LockName::bgl(), LockMode::Shared),
                (LockName::instance(name), LockMode::Exclusive),
            ]);
        }
        steps
    }

    /// The steps that apply `change` to each replica.
    pub(crate) fn change_steps(&self, change: &ReplicaChange) -> Vec<Step> {
        let verb = match change {
            ReplicaChange::Connect => "connect",
            ReplicaChange::Verify => "check",
            ReplicaChange::Confirm => "confirm the connection of",
            ReplicaChange::Outdate => "mark as outdated",
            ReplicaChange::Renew { .. } => "give new storage to",
            ReplicaChange::Discard => "discard the changes of",
            ReplicaChange::DetachStorage => "detach the storage of",
            ReplicaChange::DropOld => "remove the old storage of",
            ReplicaChange::Adopt { .. } => "turn the volume into",
            ReplicaChange::Release => "end",
        };
        let step = |disk: &Volume| {
            let call = |change| {
                StepAction::call(self.node, DiskChangeReplica { disk: disk.clone(), change })
            };
            let side = if disk.replica == Some(Replica::Primary) { "primary" } else { "secondary" };
            let adopts = matches!(change, ReplicaChange::Adopt { .. });
            let name = format!("{verb} the {side} replica of disk {}", disk.index);
            Step::new(name, call(change.clone()))
                .undone_by(adopts.then(|| call(ReplicaChange::Release)))
        };
        self.iter().map(step).collect()
    }

    /// Keeps the replicas whose node reports that their storage has failed.
    pub(crate) fn keep_failed(mut self, facts: &Facts) -> Self {
        self.volumes.retain(|disk| {
            let state = facts.answer(self.node, &TypedQuery::mirror(disk.clone()));
            state.is_some_and(|state| state.trouble == Some(ReplicaProblem::StorageFailed))
        });
        self
    }

    /// Keeps the replicas whose peers report that they are primary and write without them.
    pub(crate) fn keep_behind_peers(mut self, peers: &Self, facts: &Facts) -> Self {
        let writes_alone = |peer: &Volume| {
            let state = facts.answer(peers.node, &TypedQuery::mirror(peer.clone()));
            let in_use =
                state.filter(|state| state.in_sync && state.role == Some(MirrorRole::Primary));
            in_use.is_some_and(|state| state.trouble.is_some())
        };
        self.volumes.retain(|volume| {
            peers.iter().any(|peer| peer.uuid == volume.uuid && writes_alone(peer))
        });
        self
    }

    /// The deltas that apply `update` to the recorded state of each replica.
    pub(crate) fn update_deltas(&self, update: &ReplicaUpdate) -> Vec<ConfigDelta> {
        self.iter()
            .map(|disk| ConfigDelta::Replicas { disk: disk.uuid, update: update.clone() })
            .collect()
    }

    /// The deltas that allow the replicas to write without their peers. The state machine rejects
    /// them for stale replicas.
    pub(crate) fn handover_deltas(&self, handover: Handover) -> Vec<ConfigDelta> {
        self.update_deltas(&ReplicaUpdate::HandOver { node: self.node, handover })
    }

    /// The step that applies [`Self::handover_deltas`], if there are any replicas.
    pub(crate) fn handover_step(&self, handover: Handover) -> Option<Step> {
        let step = Step::new(
            "record which replicas are written",
            StepAction::Config(self.handover_deltas(handover)),
        );
        (!self.volumes.is_empty()).then_some(step)
    }

    /// The steps that make the replicas primary even if they are outdated. The node rejects an
    /// inconsistent replica.
    pub(crate) fn force_primary_steps(&self) -> Vec<Step> {
        let step = |disk: &Volume| {
            let call = DiskSetRole { disk: disk.clone(), role: MirrorRole::Primary, force: true };
            Step::new(
                format!("use disk {} even if outdated", disk.index),
                StepAction::call(self.node, call),
            )
            .undone_by(set_role_action(self.node, disk, MirrorRole::Secondary))
        };
        self.iter().map(step).collect()
    }

    /// The step to run after a resync from these replicas: only their node can report that the
    /// peers have caught up.
    pub(crate) fn report_step(&self) -> Option<Step> {
        (!self.volumes.is_empty()).then(|| report_step(self.node))
    }

    /// Wraps `writes` in steps that make the replicas primary before and secondary afterwards.
    pub(crate) fn wrap_in_promotion(&self, writes: Vec<Step>) -> Vec<Step> {
        if writes.is_empty() {
            return writes;
        }
        let close = |disk| set_role_action(self.node, disk, MirrorRole::Secondary);
        let opens = self.iter().map(|disk| {
            let open = set_role_action(self.node, disk, MirrorRole::Primary);
            Step::new(format!("open disk {}", disk.index), open).undone_by(close(disk))
        });
        let closes =
            self.iter().map(|disk| Step::new(format!("close disk {}", disk.index), close(disk)));
        opens.chain(writes).chain(closes).collect()
    }
}

/// The step that removes a volume that is no longer in the configuration. If it fails, the warning
/// shows the disk's UUID, which is part of the volume's name in every storage backend.
pub(crate) fn discard_step(what: &str, node: NodeUuid, disk: Volume) -> Step {
    let name = format!("remove {what} {} ({})", disk.index, disk.uuid);
    Step::new(name, StepAction::call(node, DiskRemove { disk, undoes_creation: false })).may_fail()
}

pub(crate) fn set_role_action(node: NodeUuid, disk: &Volume, role: MirrorRole) -> StepAction {
    StepAction::call(node, DiskSetRole { disk: disk.clone(), role, force: false })
}

/// The step that makes a node report its replicas. If it fails, the node's next periodic report has
/// the same effect.
pub(crate) fn report_step(node: NodeUuid) -> Step {
    Step::new("record the state of the replicas", StepAction::call(node, NodeReportReplicas {}))
        .may_fail()
}
