//! A round, which brings a replica to the present moment.
//!
//! *Invariant: the volumes of the recorded point change only after the log has the next point.*
//! Until then the changes wait in a redo log, so an interrupted round leaves the previous point.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::config::backups::BackupId;
use gantry_model::config::change_tracking::WriteMark;
use gantry_model::config::{BulkAddress, Disk, Instance, Node};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{
    DiskCopyTarget, DiskGrow, InstanceReplica, ReplicaAnswer, ReplicaRound, ReplicaStage,
};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Timestamp;
use serde::{Deserialize, Serialize};

use super::old_disks::OldDisks;
use super::{
    call, check_supported, find, in_place_of, new_copy, set_point_delta, set_replica_delta,
};
use crate::backup::create::repository_series;
use crate::backup::export::check_readable;
use crate::instance::create::create_disk_step;
use crate::steps::disk_sizes::{self, allocated_disk};
use crate::steps::guest;
use crate::{require_answer, wrong_state};

/// The plan of a round.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Round {
    instance: Instance,
    /// The replica before the round.
    replica: AsyncReplica,
    node: Node,
    address: BulkAddress,
    held: Option<RecoveryPoint>,
    /// The copy of each disk, with the size that it needs.
    copies: Vec<Disk>,
    /// The copies that are to be created, and those that are to grow.
    missing: Vec<DiskUuid>,
    too_small: Vec<DiskUuid>,
    /// The volumes that copy no disk any more, or no longer exist.
    obsolete: OldDisks,
    at: Timestamp,
    is_running: bool,
    compares_all: bool,
    other_series: Vec<u32>,
    write_marks: BTreeMap<DiskUuid, WriteMark>,
}

pub(crate) fn queries(
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let (replica, node) = find(state, instance)?;
    if node.offline {
        return Err(wrong_state(format!(
            "the replica of instance {} is on node {}, which is offline",
            instance.name, node.name
        )));
    }
    let mut queries = guest::all_guest_queries(state, instance)?;
    queries.extend(disk_sizes::queries(instance));
    for copy in &replica.disks {
        queries
            .push((node.uuid, TypedQuery::disk_capacity(instance.volume(copy, node.uuid)).into()));
    }
    Ok(queries)
}

impl Round {
    /// `is_running` says whether a guest uses the disks when the round begins.
    pub(crate) fn new(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        is_running: bool,
    ) -> Result<Self, Fault> {
        let (replica, node) = find(state, instance)?;
        let primary = guest::primary(state, instance)?;
        check_supported(state, instance)?;
        check_readable(instance)?;
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let (mut copies, mut missing, mut too_small) = (Vec::new(), Vec::new(), Vec::new());
        for disk in &disk_sizes::with_actual_sizes(facts, primary, instance)?.disks {
            let mut existing = None;
            if let Some(copy) = replica.copy_of(disk) {
                let query = TypedQuery::disk_capacity(instance.volume(copy, node.uuid));
                existing =
                    require_answer(facts, node, &query)?.size_rounded_up().map(|size| (copy, size));
            }
            let Some((copy, size)) = existing else {
                copies.push(new_copy(facts, disk));
                missing.extend(copies.last().map(|copy| copy.uuid));
                continue;
            };
            too_small.extend((size < disk.size.max(copy.size)).then_some(copy.uuid));
            copies
                .push(Disk { size: size.max(disk.size).max(copy.size), ..in_place_of(disk, copy) });
        }
        let mut obsolete = replica.disks.clone();
        obsolete.retain(|old| copies.iter().all(|copy| copy.uuid != old.uuid));
        let held = state.recovery_point(instance).cloned();
        // The time names the point's logs, so it must differ even if the clock was set back.
        let at = held.as_ref().map_or(facts.now, |held| facts.now.max(Timestamp(held.at.0 + 1)));
        Ok(Self {
            instance: instance.clone(),
            replica: replica.clone(),
            node: node.clone(),
            address: node.bulk_address_for(primary),
            held,
            copies,
            missing,
            too_small,
            obsolete: OldDisks::new(state, facts, instance, node.uuid, &obsolete),
            at,
            is_running,
            compares_all: false,
            other_series: repository_series(state).collect(),
            write_marks: state.write_marks(instance, BackupId(at.0), is_running),
        })
    }

    /// Makes the round compare all blocks, whatever is known about them.
    pub(crate) fn comparing_all(self, compares_all: bool) -> Self {
        Self { compares_all, ..self }
    }

    /// The copies of the disks, in their order, with the sizes that their storage has given them.
    pub(crate) fn copies(&self, done: &[StepRecord]) -> Vec<Disk> {
        self.copies.iter().map(|copy| allocated_disk(copy, done)).collect()
    }

    /// The point that the round records.
    pub(crate) fn point(&self, done: &[StepRecord]) -> RecoveryPoint {
        let (redo_bytes, is_full) = answers(done)
            .find_map(|answer| match answer {
                ReplicaAnswer::Sent { redo_bytes, is_full } => Some((redo_bytes, is_full)),
                ReplicaAnswer::Intact(_) => None,
            })
            .unwrap_or_default();
        RecoveryPoint {
            at: self.at,
            disks: self.copies.iter().map(|copy| copy.uuid).collect(),
            checkpoint: BackupId(self.at.0),
            redo_bytes,
            compared_at: self
                .held
                .as_ref()
                .filter(|_| !is_full)
                .map_or(self.at, |held| held.compared_at),
            stopped_in: (!self.is_running).then(|| self.instance.last_epoch()),
        }
    }

    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        [self.transfer_steps(false, done), self.commit_steps(done)].concat()
    }

    /// The steps after which the replica's node has all changes. It has not applied them yet.
    pub(super) fn transfer_steps(&self, may_fail: bool, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = self.allocation_steps(done);
        steps.push(self.receive_step(done));
        steps.push(self.send_step(done).may_fail_if(may_fail));
        steps
    }

    /// How often the round raises the serial number of its instance.
    pub(super) fn n_instance_changes(&self) -> usize {
        let deltas = self.steps(&[]).into_iter().flat_map(|step| match step.action {
            StepAction::Config(deltas) => deltas,
            _ => Vec::new(),
        });
        deltas.filter(|delta| matches!(delta, ConfigDelta::InstanceChange { .. })).count()
    }

    pub(super) fn has_all_volumes(&self) -> bool {
        self.missing.is_empty()
    }

    /// Creates and grows volumes. They are recorded at once, so that a first copy that is
    /// interrupted can continue.
    fn allocation_steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let Self { instance, node, .. } = self;
        let mut steps = Vec::new();
        for copy in &self.copies {
            if self.missing.contains(&copy.uuid) {
                steps.push(create_disk_step(instance, node, copy));
            } else if self.too_small.contains(&copy.uuid) {
                let grow = DiskGrow { disk: instance.volume(copy, node.uuid) };
                let name = format!("grow the replica of disk {}", copy.index);
                steps.push(Step::new(name, StepAction::call(node.uuid, grow)));
            }
        }
        if !steps.is_empty() {
            // The held point still needs the copy of a disk that has been removed.
            let mut disks = self.copies(done);
            let has_lost_disk =
                |old: &&Disk| instance.disks.iter().all(|disk| disk.stable_id() != old.stable_id());
            disks.extend(self.replica.disks.iter().filter(has_lost_disk).cloned());
            let mut deltas = vec![set_replica_delta(
                instance,
                Some(AsyncReplica { disks, ..self.replica.clone() }),
            )];
            deltas.extend(self.has_lost_volume().then(|| set_point_delta(instance, None)));
            steps.push(
                Step::new("record the volumes of the replica", StepAction::Config(deltas))
                    .settles(),
            );
        }
        steps
    }

    /// Whether a volume of the replica has disappeared from its node.
    fn has_lost_volume(&self) -> bool {
        let mut missing = self.copies.iter().filter(|copy| self.missing.contains(&copy.uuid));
        missing.any(|copy| self.replica.copy_of(copy).is_some())
    }

    fn held(&self) -> Option<&RecoveryPoint> {
        self.held.as_ref().filter(|_| !self.has_lost_volume())
    }

    fn receive_step(&self, done: &[StepRecord]) -> Step {
        let Self { instance, node, at, .. } = self;
        let held = self.held().cloned();
        let disks = self.copies(done);
        let stage = ReplicaStage::Receive { from: instance.primary, at: *at, held: held.clone() };
        Step::new("open the replica", call(instance, node.uuid, &disks, stage)).undone_by(call(
            instance,
            node.uuid,
            &disks,
            ReplicaStage::Recover(held),
        ))
    }

    pub(super) fn send_step(&self, done: &[StepRecord]) -> Step {
        let instance = &self.instance;
        let is_intact = answers(done).all(|answer| answer != ReplicaAnswer::Intact(false));
        let base = self.held().filter(|_| is_intact && !self.compares_all);
        let target = |copy: Disk| DiskCopyTarget {
            uuid: copy.uuid,
            bytes: copy.size.bytes(),
            is_incremental: base.is_some_and(|base| base.disks.contains(&copy.uuid))
                && !self.too_small.contains(&copy.uuid),
        };
        let round = ReplicaRound {
            to: self.node.uuid,
            address: self.address.clone(),
            guest: self.is_running.then(|| instance.hypervisor()),
            checkpoint: BackupId(self.at.0),
            // Its checkpoint stays in any case, because this round may fail.
            base: self.held().map(|held| held.checkpoint),
            copies: self.copies(done).into_iter().map(target).collect(),
            other_series: self.other_series.clone(),
            write_marks: self.write_marks.clone(),
        };
        let send =
            call(instance, instance.primary, &instance.disks, ReplicaStage::Send(Box::new(round)));
        Step::new("send the changed blocks", send)
            .with_message(format!("* updating the replica on node {}", self.node.name))
    }

    pub(super) fn commit_steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let Self { instance, node, .. } = self;
        let disks = self.copies(done);
        let point = self.point(done);
        let mut deltas = vec![set_point_delta(instance, Some(point.clone()))];
        if disks != self.replica.disks {
            let replica = AsyncReplica { disks: disks.clone(), ..self.replica.clone() };
            deltas.push(set_replica_delta(instance, Some(replica)));
        }
        deltas.extend(self.obsolete.deltas());
        let apply = call(instance, node.uuid, &disks, ReplicaStage::Recover(Some(point)));
        let mut steps = vec![
            Step::new("record the new recovery point", StepAction::Config(deltas)).settles(),
            Step::new("write the changed blocks to the replica", apply),
        ];
        steps.extend(self.obsolete.removal_steps(done));
        steps
    }
}

/// A job has at most one round.
fn answers(done: &[StepRecord]) -> impl Iterator<Item = ReplicaAnswer> {
    done.iter().filter_map(StepRecord::answer::<InstanceReplica>).copied()
}
