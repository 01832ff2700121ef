//! OP_RESTRICTED_COMMAND: runs a program that the administrator has allowed, on one node at a
//! time. A failure on one node does not stop the others.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::opcodes::{CommandOutput, RestrictedCommand};
use gantry_model::rpc::calls::{NodeRunRestricted, ProgramResult};
use gantry_model::rpc::facts::Facts;
use gantry_model::search_paths::is_program_name;
use gantry_model::units::Millis;

use super::find;
use crate::{LogicalUnit, one_stage, wrong_input};

/// How long the program may run on each node, as in Ganeti. Other node-level calls wait meanwhile.
const COMMAND_TIMEOUT: Millis = Millis(3_600_000);

/// The maximum number of nodes per opcode. Their outputs must fit into one Raft log entry.
const NODES_MAX: usize = 128;

fn find_nodes<'a>(op: &RestrictedCommand, state: &'a ClusterState) -> Result<Vec<&'a Node>, Fault> {
    op.nodes.iter().map(|name| find(state, name)).collect()
}

impl LogicalUnit for RestrictedCommand {
    type Plan = Vec<Node>;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        if !is_program_name(&self.command) {
            return Err(wrong_input("command: a name may only have letters, digits, - and _"));
        }
        if !(1..=NODES_MAX).contains(&self.nodes.len()) {
            return Err(wrong_input(format!("nodes: name 1 to {NODES_MAX} nodes")));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let mode = if self.use_locking { LockMode::Exclusive } else { LockMode::Shared };
        Ok(one_stage(find_nodes(self, state)?.iter().map(|node| (LockName::node(node.uuid), mode))))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Vec<Node>, Fault> {
        Ok(find_nodes(self, state)?.into_iter().cloned().collect())
    }

    fn steps(&self, nodes: &Vec<Node>, _done: &[StepRecord]) -> Vec<Step> {
        let step = |node: &Node| {
            let call =
                NodeRunRestricted { command: self.command.clone(), timeout: COMMAND_TIMEOUT };
            let name = format!("run {} on node {}", self.command, node.name);
            Step::new(name, StepAction::call(node.uuid, call)).may_fail()
        };
        nodes.iter().filter(|node| !node.offline).map(step).collect()
    }

    fn result(&self, nodes: &Vec<Node>, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let mut records = done.iter();
        let failure = |output| CommandOutput { has_succeeded: false, output };
        let run_on = |node: &Node| {
            let Some(record) = (!node.offline).then(|| records.next()).flatten() else {
                return failure("the node is marked offline".to_owned());
            };
            match (record.answer::<NodeRunRestricted>(), &record.result) {
                (Some(ProgramResult { status: 0, output }), _) => {
                    CommandOutput { has_succeeded: true, output: output.clone() }
                }
                (Some(ProgramResult { status, output }), _) => {
                    failure(format!("the command ended with status {status}\n{output}"))
                }
                (None, Some(StepResult::Failed(fault))) => failure(fault.one_line()),
                (None, _) => failure("the node sent no output".to_owned()),
            }
        };
        Ok(nodes.iter().map(run_on).collect())
    }
}
