//! OP_TEST_DELAY: waits on the master and on nodes, for testing.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{STEPS_MAX, Step, StepAction, StepRecord};
use gantry_model::opcodes::{DELAY_MAX, TestDelay};
use gantry_model::rpc::calls::{DelaySocket, NodeDelay};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::{LogicalUnit, one_stage, require_answer};

/// Where to wait.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The nodes to wait on, in order.
    nodes: Vec<NodeUuid>,
    /// For an interruptible delay, the node and the path of its socket. It then waits only there.
    socket: Option<(NodeUuid, String)>,
}

impl LogicalUnit for TestDelay {
    type Plan = Plan;

    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
        if self.duration.0.0 == 0 {
            return refuse("the duration must be greater than zero".into());
        }
        if self.duration.0 > DELAY_MAX {
            return refuse(format!("the duration exceeds {} seconds", DELAY_MAX.0 / 1000));
        }
        let per_round = self.on_nodes.len() as u64 + u64::from(self.on_master);
        if per_round.max(1) * u64::from(self.repeat.max(1)) > u64::from(STEPS_MAX) {
            return refuse(format!("more than {STEPS_MAX} waits in one opcode"));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        if self.no_locks {
            return Ok(one_stage([]));
        }
        let mut nodes = find_nodes(self, state)?;
        if self.on_master {
            nodes.extend(state.master);
        }
        Ok(one_stage(nodes.into_iter().map(|node| (LockName::node(node), LockMode::Exclusive))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let master = self.interruptible.then(|| find_master(state)).transpose()?;
        Ok(master.map(|master| (master.uuid, FactQuery::DelaySocket)).into_iter().collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let nodes = find_nodes(self, state)?;
        if !self.interruptible {
            return Ok(Plan { nodes, socket: None });
        }
        let master = find_master(state)?;
        let path = require_answer(facts, master, &TypedQuery::delay_socket())?.clone();
        Ok(Plan { nodes, socket: Some((master.uuid, path)) })
    }

    /// An interrupted wait is the last step.
    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let rounds = 0..self.repeat.max(1);
        let mut steps: Vec<Step> = match &plan.socket {
            None => rounds.flat_map(|round| round_steps(self, round, plan)).collect(),
            Some((node, path)) => {
                rounds.map(|round| socket_wait_step(self, round, *node, path)).collect()
            }
        };
        let interrupted = |record: &StepRecord| record.answer::<NodeDelay>() == Some(&true);
        if let Some(last) = done.iter().position(interrupted) {
            steps.truncate(last + 1);
        }
        steps
    }
}

fn find_master(state: &ClusterState) -> Result<&Node, Fault> {
    let master = state.master.and_then(|master| state.nodes.get(&master));
    let none = || Fault::new(FaultCode::WrongState, "the cluster has no master");
    master.map(AsRef::as_ref).ok_or_else(none)
}

fn iteration_message(op: &TestDelay, round: u32) -> Option<String> {
    (op.repeat > 0).then(|| format!("Test delay iteration {round}/{}", op.repeat - 1))
}

fn socket_wait_step(op: &TestDelay, round: u32, node: NodeUuid, path: &str) -> Step {
    let keep = round + 1 < op.repeat;
    let socket = Some(DelaySocket { path: path.to_owned(), keep });
    let wait = StepAction::call(node, NodeDelay { duration: op.duration.0, socket });
    Step::new(format!("wait at a socket, round {round}"), wait)
        .with_optional_message(iteration_message(op, round))
        .with_wait_socket((round == 0).then(|| path.to_owned()))
}

fn round_steps(op: &TestDelay, round: u32, plan: &Plan) -> Vec<Step> {
    let mut message = iteration_message(op, round);
    let mut steps = Vec::new();
    if op.on_master {
        let wait = StepAction::Wait { duration: op.duration.0 };
        let name = format!("wait on the master, round {round}");
        steps.push(Step::new(name, wait).with_optional_message(message.take()));
    }
    for node in &plan.nodes {
        let wait = StepAction::call(*node, NodeDelay::new(op.duration.0));
        let name = format!("wait on node {node}, round {round}");
        steps.push(Step::new(name, wait).with_optional_message(message.take()));
    }
    steps
}

fn find_nodes(op: &TestDelay, state: &ClusterState) -> Result<Vec<NodeUuid>, Fault> {
    op.on_nodes
        .iter()
        .map(|name| {
            let node = state.node_by_name(name);
            node.map(|node| node.uuid).ok_or_else(|| not_known_fault("Node", name.as_str()))
        })
        .collect()
}

#[cfg(test)]
mod tests;
