//! Moves an instance to its replica without any loss. Its old disks become the replica.

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord, StepResult};
use gantry_model::opcodes::InstanceMove;
use gantry_model::rpc::calls::{InstanceReplica, ReplicaStage};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use super::promotion::Promotion;
use super::round::{self, Round};
use super::takeover::{self, Takeover};
use super::{call, find};
use crate::instance::migrate::{Migration, with_disks};
use crate::steps::activation::activation_steps;
use crate::steps::changed_blocks::ChangesMove;
use crate::steps::guest;
use crate::steps::live_copy::LiveCopy;
use crate::steps::relocation::StepBuilder;

/// The plan of a switchover.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Switchover {
    takeover: Takeover,
    /// It precedes a migration, or follows the shutdown of the guest.
    round: Round,
    /// The replica afterwards.
    replica: AsyncReplica,
    migration: Option<Box<Migration>>,
    shutdown_timeout: Millis,
    /// The steps that take the changed blocks along, unless the guest migrates.
    changes_steps: Vec<Step>,
    /// What happens if the round cannot read the disks.
    fallback: Option<Box<Promotion>>,
}

/// Whether a move to `target` is a switchover. Snapshots are not replicated, so a move has to copy
/// an instance that has some.
pub(crate) fn applies(instance: &Instance, target: NodeUuid) -> bool {
    instance.replica_node() == Some(target) && instance.snapshots.is_empty()
}

pub(crate) fn queries(
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    Ok([takeover::queries(state, instance)?, round::queries(state, instance)?].concat())
}

impl Switchover {
    pub(crate) fn new(
        op: &InstanceMove,
        state: &ClusterState,
        facts: &Facts,
        old: &Instance,
    ) -> Result<Self, Fault> {
        let (replica, target) = find(state, old)?;
        let source = guest::primary(state, old)?;
        let round = Round::new(state, facts, old, op.live)?;
        let mut takeover = Takeover::new(state, facts, old, round.copies(&[]), op.ignore_ipolicy)?;
        let mut migration = None;
        if op.live {
            let copies = LiveCopy { old, new: &takeover.new };
            let plan = with_disks::check(state, facts, copies, target, op.ignore_ipolicy)?;
            migration = Some(Box::new(plan.after_changes(round.n_instance_changes())));
        } else {
            takeover = takeover.with_start(state, facts)?;
        }
        let changes = ChangesMove { old, new: &takeover.new, source, target, is_live: false };
        Ok(Self {
            changes_steps: changes.steps(state),
            takeover,
            round,
            replica: AsyncReplica {
                node: old.primary,
                disks: old.disks.clone(),
                ..replica.clone()
            },
            migration,
            shutdown_timeout: op.shutdown_timeout.0,
            fallback: None,
        })
    }

    /// Promotes the replica as it is if the round fails. Both would create the same volumes, so
    /// this only applies to a replica that has them all.
    pub(crate) fn with_fallback(self, promotion: Promotion) -> Self {
        let fallback = self.round.has_all_volumes().then(|| Box::new(promotion));
        Self { fallback, ..self }
    }

    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let mut script = StepBuilder::with_lines(self.takeover.log_lines.clone());
        script.add_all(self.takeover.first_steps.iter().cloned());
        match &self.migration {
            Some(migration) => self.add_migration(migration, &mut script, done),
            None => self.add_restart(&mut script, done),
        }
        script.steps
    }

    fn add_migration(&self, migration: &Migration, script: &mut StepBuilder, done: &[StepRecord]) {
        let Takeover { old, new, target, .. } = &self.takeover;
        let point = self.round.point(done);
        let on_replica = |stage| call(new, target.uuid, &new.disks, stage);
        script.add_all(self.round.steps(done));
        let mirror = on_replica(ReplicaStage::Mirror { from: old.primary, held: point.at });
        let undo = on_replica(ReplicaStage::Recover(Some(point.clone())));
        script.add(Step::new("open the replica for the guest's writes", mirror).undone_by(undo));
        let flush = Step::new("flush the replica", on_replica(ReplicaStage::Flush));
        let assign = vec![flush, self.assign_step(done)];
        script.add_all(with_disks::steps(migration, new, Some(point.checkpoint), assign, done));
        script.add_all(self.takeover.final_steps());
    }

    fn add_restart(&self, script: &mut StepBuilder, done: &[StepRecord]) {
        let old = &self.takeover.old;
        script.log("* shutting down the instance");
        script.add(guest::stop_step(old, self.shutdown_timeout, false));
        // This fails while a disk is mounted.
        script.add_all(activation_steps(old, old.primary, false));
        script.add_all(self.round.transfer_steps(self.fallback.is_some(), done));
        match (done.iter().find_map(send_fault), &self.fallback) {
            (Some(fault), Some(promotion)) if fault.code == FaultCode::WrongState => {
                return script.add_all(promotion.steps(done));
            }
            // The disks can be read, so a second failure ends the job without any loss.
            (Some(_), _) => script.add(self.round.send_step(done)),
            (None, _) => {}
        }
        script.add_all(self.round.commit_steps(done));
        script.add(self.assign_step(done));
        script.add_all(self.changes_steps.iter().cloned());
        script.add_all(self.takeover.final_steps());
    }

    /// Both sets of disks are equal at this step, and the changed blocks move with the guest.
    fn assign_step(&self, done: &[StepRecord]) -> Step {
        let takeover = &self.takeover;
        let point = RecoveryPoint {
            disks: self.replica.disks.iter().map(|disk| disk.uuid).collect(),
            redo_bytes: 0,
            stopped_in: (!takeover.is_up).then(|| takeover.epoch()),
            ..self.round.point(done)
        };
        takeover.assign_step(takeover.deltas(done, true, self.replica.clone(), Some(point)))
    }
}

/// Why the sending of a round has failed. `WrongState` means that a disk cannot be read.
fn send_fault(record: &StepRecord) -> Option<&Fault> {
    match (&record.call::<InstanceReplica>()?.stage, &record.result) {
        (ReplicaStage::Send(_), Some(StepResult::Failed(fault))) => Some(fault),
        _ => None,
    }
}
