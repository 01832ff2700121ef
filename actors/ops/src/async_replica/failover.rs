//! What a failover or a migration does with an instance that has a replica.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{Compression, InstanceFailover, InstanceMove, SHUTDOWN_TIMEOUT};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::promotion::Promotion;
use super::{check_own_disks, takeover};
use crate::instance::r#move;
use crate::steps::guest;
use crate::steps::relocation::{MoveOpcode, StepBuilder, check_source};
use crate::{LogicalUnit, last_stage, wrong_state};

/// The move with a restart that `op` stands for, if it takes an instance to its replica.
pub(crate) fn as_move(
    op: &impl MoveOpcode,
    state: &ClusterState,
    ignore_ipolicy: bool,
) -> Option<InstanceMove> {
    let instance = state.instance_by_name(op.instance_name())?;
    let node = &state.nodes.get(&instance.replica_node()?)?.name;
    op.target_node().is_none_or(|target| target == node).then(|| InstanceMove {
        instance_name: instance.name.clone(),
        target_node: node.clone(),
        live: false,
        compress: Compression::None,
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_ipolicy,
    })
}

/// The failover of an instance to its replica.
pub(crate) struct ReplicaFailover<'a> {
    op: &'a InstanceFailover,
    state: &'a ClusterState,
    instance: &'a Instance,
    /// What happens if the instance's disks can be read.
    pub(crate) as_move: InstanceMove,
    is_source_offline: bool,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Plan {
    /// Nothing is lost.
    Move(r#move::Plan),
    /// `stop` is the step that stops the guest, if its node answers.
    Promotion { stop: Option<Box<Step>>, promotion: Box<Promotion> },
}

impl<'a> ReplicaFailover<'a> {
    pub(crate) fn find(op: &'a InstanceFailover, state: &'a ClusterState) -> Option<Self> {
        let instance = state.instance_by_name(&op.instance_name)?;
        let shutdown_timeout = op.shutdown_timeout;
        let as_move = InstanceMove { shutdown_timeout, ..as_move(op, state, op.ignore_ipolicy)? };
        let is_source_offline = state.nodes.get(&instance.primary)?.offline;
        Some(Self { op, state, instance, as_move, is_source_offline })
    }

    /// A failover changes nothing on a dead node, and must not hold up its other instances.
    pub(crate) fn locks(&self, stage: u32) -> Result<LockStage, Fault> {
        if stage == 0 || !self.is_source_offline {
            return self.as_move.locks(stage, self.state);
        }
        let source = (LockName::node(self.instance.primary), LockMode::Shared);
        Ok(last_stage(guest::node_locks(self.instance.replica_node().into_iter()).chain([source])))
    }

    pub(crate) fn facts(&self) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let mut queries = takeover::queries(self.state, self.instance)?;
        if !self.is_source_offline {
            queries.extend(self.as_move.facts(self.state)?);
        }
        Ok(queries)
    }

    pub(crate) fn check(&self, facts: &Facts) -> Result<Plan, Fault> {
        let Self { op, state, instance, .. } = *self;
        let source = guest::primary_even_if_offline(state, instance)?;
        let is_reachable = check_source(facts, instance, source)?;
        let promotion = Promotion::new(state, facts, instance, op.ignore_ipolicy, is_reachable);
        let obstacle = if self.is_source_offline {
            format!("node {} is offline", source.name)
        } else {
            match (self.as_move.check(state, facts), promotion.is_ok()) {
                (Ok(r#move::Plan::Switchover(plan)), true) if op.ignore_consistency => {
                    let plan = Box::new(plan.with_fallback(promotion?));
                    return Ok(Plan::Move(r#move::Plan::Switchover(plan)));
                }
                (Err(fault), true) if check_own_disks(state, facts, instance).is_err() => {
                    fault.one_line()
                }
                (planned, _) => return planned.map(Plan::Move),
            }
        };
        let promotion = Box::new(promotion?);
        // A node that answers may still be running the guest, so its loss has no bound.
        let is_allowed = !is_reachable && state.is_replica_loss_allowed(instance, facts.now);
        if !op.ignore_consistency && !is_allowed {
            return Err(wrong_state(format!(
                "instance {} cannot fail over without a loss, because {obstacle}; {}. \
                 --ignore-consistency accepts that",
                instance.name,
                state.describe_replica_loss(instance, facts.now).unwrap_or_default()
            )));
        }
        let stop = is_reachable
            .then(|| Box::new(guest::stop_step(instance, op.shutdown_timeout.0, false)));
        Ok(Plan::Promotion { stop, promotion })
    }
}

impl Plan {
    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let (stop, promotion) = match self {
            Self::Move(plan) => return plan.steps(done),
            Self::Promotion { stop, promotion } => (stop, promotion),
        };
        let mut script = StepBuilder::with_lines(promotion.takeover().log_lines.clone());
        script.add_all(promotion.takeover().first_steps.iter().cloned());
        script.add_all(stop.as_deref().cloned());
        script.add_all(promotion.steps(done));
        script.steps
    }
}
