//! OP_OOB_COMMAND: controls the power of nodes and queries their health through the out-of-band
//! helper program (see ganeti(7), `oob_program`).
//!
//! The helper runs on the master, for one node at a time in name order. A failure on one node does
//! not stop the others; the result has the outcome for each node. A change of the power state is
//! recorded in the configuration. Marking a node offline before it is powered off is a separate
//! opcode; only a confirmed power-off (`prove`) does both.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::{Node, NodeChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fencing::{FencingChange, Proof};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{STEPS_MAX, Step, StepAction, StepRecord, StepResult};
use gantry_model::names::NodeName;
use gantry_model::oob::{OobAction, OobAnswer, PowerControl};
use gantry_model::opcodes::{OOB_TIMEOUT_MAX, OobCommand, OobOutcome, OobReport};
use gantry_model::query::nice_key;
use gantry_model::rpc::calls::{CallWithAnswer, NodeOob};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use crate::{LogicalUnit, one_stage};

/// How many times the power status is polled to confirm a power-off. With the interval this gives
/// about half a minute, which is longer than the grace period of the power button. A machine that
/// is still on by then was not powered off, so a higher limit would only delay the error.
const POLLS_MAX: u32 = 10;

/// Time between two polls. A BMC answers in about a second; a shorter interval would keep it busy.
const POLL_INTERVAL: Millis = Millis(3_000);

/// The machines to operate on, in order.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The node that runs the helper.
    master: NodeUuid,
    machines: Vec<Machine>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Machine {
    node: NodeUuid,
    name: NodeName,
    control: Option<PowerControl>,
}

impl LogicalUnit for OobCommand {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
        let seconds_max = OOB_TIMEOUT_MAX.0 / 1000;
        if self.timeout.0.0 == 0 || self.timeout.0 > OOB_TIMEOUT_MAX {
            return refuse(format!("the helper's timeout must be from 1 to {seconds_max} seconds"));
        }
        if self.power_delay.0 > OOB_TIMEOUT_MAX {
            return refuse(format!("the pause between machines exceeds {seconds_max} seconds"));
        }
        if self.prove && (self.command != OobAction::PowerOff || self.node_names.is_empty()) {
            return refuse("only a power-off of named nodes can be confirmed".into());
        }
        if self.if_idle && (self.prove || self.node_names.is_empty()) {
            return refuse("if_idle needs named nodes, and cannot be combined with prove".into());
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        if self.prove {
            return Ok(one_stage([]));
        }
        let names = if self.node_names.is_empty() {
            vec![LockName::set(LockLevel::Node)]
        } else {
            find_named_nodes(self, state)?
                .into_iter()
                .map(|node| LockName::node(node.uuid))
                .collect()
        };
        Ok(one_stage(names.into_iter().map(|name| (name, LockMode::Exclusive))))
    }

    /// Checks that the nodes are still unreachable or idle, because the job may have waited.
    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if self.if_idle {
            let nodes = find_named_nodes(self, state)?;
            return Ok(nodes.into_iter().map(|node| (node.uuid, FactQuery::Guests)).collect());
        }
        let nodes = if self.prove { find_named_nodes(self, state)? } else { Vec::new() };
        Ok(nodes.into_iter().map(|node| (node.uuid, FactQuery::Node)).collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let Some(master) = state.master else {
            return Err(Fault::new(FaultCode::WrongState, "the cluster has no master"));
        };
        let mut nodes = if self.node_names.is_empty() {
            state.nodes.values().map(AsRef::as_ref).collect()
        } else {
            find_named_nodes(self, state)?
        };
        if self.command.kills_guests() {
            match nodes.iter().find(|node| node.uuid == master) {
                Some(node) if !self.node_names.is_empty() => {
                    return reject_master(self, state, node);
                }
                _ => nodes.retain(|node| node.uuid != master),
            }
        }
        let is_doubtful =
            |node: &&&Node| state.has_power_control(node) && !state.can_fence_by_power(node);
        if let Some(node) = nodes.iter().find(is_doubtful).filter(|_| self.command.kills_guests()) {
            let text = format!(
                "the controller of node {} may belong to another machine; see `gnt-cluster verify`",
                node.name
            );
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        nodes.sort_by_cached_key(|node| nice_key(node.name.as_str()));
        let must_be_offline = self.command == OobAction::PowerOff && !self.ignore_status;
        if let Some(node) = nodes.iter().find(|node| must_be_offline && !node.offline) {
            let text =
                format!("Cannot power off node {} because it is not marked offline", node.name);
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        if self.if_idle {
            for node in &nodes {
                check_idle(state, facts, node)?;
            }
        }
        let machine = |node: &Node| Machine {
            node: node.uuid,
            name: node.name.clone(),
            control: state.power_control(node),
        };
        let machines: Vec<Machine> = nodes.into_iter().map(machine).collect();
        if self.prove {
            for machine in &machines {
                check_confirmable(facts, machine)?;
            }
        }
        let steps_max = machines.len() * max_steps_per_machine(self);
        if steps_max > STEPS_MAX as usize {
            let text = format!("{} machines are too many for one opcode", machines.len());
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        Ok(Plan { master, machines })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        StepReplay::replay(self, plan, done).steps
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let outcomes = StepReplay::replay(self, plan, done).outcomes;
        let answers = plan.machines.iter().zip(&outcomes);
        let unproven =
            |(_, outcome): &(&Machine, &OobOutcome)| !matches!(outcome, OobOutcome::Done(_));
        if let Some((machine, _)) = answers.clone().find(unproven).filter(|_| self.prove) {
            let text = format!(
                "node {} is not confirmed to be off: see the helper's output in the job log",
                machine.name
            );
            return Err(Fault::new(FaultCode::EnvironmentError, text));
        }
        Ok(answers
            .map(|(machine, outcome)| OobReport {
                node: machine.name.clone(),
                outcome: outcome.clone(),
            })
            .collect())
    }
}

/// Looks up the nodes that the opcode names, without duplicates.
fn find_named_nodes<'a>(op: &OobCommand, state: &'a ClusterState) -> Result<Vec<&'a Node>, Fault> {
    let mut seen = BTreeSet::new();
    let mut nodes = Vec::new();
    for name in &op.node_names {
        let node =
            state.node_by_name(name).ok_or_else(|| not_known_fault("Node", name.as_str()))?;
        if seen.insert(node.uuid) {
            nodes.push(node.as_ref());
        }
    }
    Ok(nodes)
}

/// Rejects the command for the master, which runs the helper and could not report the outcome.
fn reject_master(op: &OobCommand, state: &ClusterState, master: &Node) -> Result<Plan, Fault> {
    let name = &master.name;
    let command = op.command;
    let hint = match state.power_control(master) {
        Some(PowerControl::Agent(_)) => "run `gnt-cluster master-failover` first".to_owned(),
        Some(PowerControl::Program(program)) => format!(
            "run '{program} {command} {name}' if you want to operate on the master regardless"
        ),
        None => "it does not support out-of-band operations".to_owned(),
    };
    let text = format!("Operating on the master node {name} is not allowed for {command}; {hint}");
    Err(Fault::new(FaultCode::WrongInput, text))
}

/// Fails if a guest may run on the node. Without an answer, that holds for all of its instances.
fn check_idle(state: &ClusterState, facts: &Facts, node: &Node) -> Result<(), Fault> {
    let guest = match facts.answer(node.uuid, &TypedQuery::guests()) {
        Some(guests) => guests
            .iter()
            .filter(|guest| state.instances.contains_key(&guest.instance))
            .find(|guest| !guest.state.is_off())
            .map(|guest| guest.name.clone()),
        None => state
            .instances
            .values()
            .find(|instance| node.powered && instance.primary == node.uuid)
            .map(|instance| instance.name.clone()),
    };
    let Some(guest) = guest else { return Ok(()) };
    let text =
        format!("Cannot power off node {} because instance {guest} may run there", node.name);
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Checks that a power-off can be confirmed: the node is unreachable and has an out-of-band helper.
fn check_confirmable(facts: &Facts, machine: &Machine) -> Result<(), Fault> {
    let name = &machine.name;
    let text = match facts.get(machine.node, &FactQuery::Node) {
        Some(Fact::Unreachable { .. }) if machine.control.is_some() => return Ok(()),
        Some(Fact::Unreachable { .. }) => {
            format!("Gantry cannot confirm that node {name} is off: it has no oob_program")
        }
        _ => format!("node {name} answers: it is not switched off"),
    };
    Err(Fault::new(FaultCode::WrongState, text))
}

/// The maximum number of steps for one machine.
fn max_steps_per_machine(op: &OobCommand) -> usize {
    // The call, the record of the power state and a delay. Each poll also has a delay.
    if op.prove { 2 + 2 * POLLS_MAX as usize } else { 3 }
}

/// Derives the steps from the journal, up to the first step that has no result yet.
struct StepReplay<'a> {
    op: &'a OobCommand,
    master: NodeUuid,
    done: &'a [StepRecord],
    /// The finished steps, followed by the next one.
    steps: Vec<Step>,
    /// The outcome for each machine whose steps have all finished.
    outcomes: Vec<OobOutcome>,
}

impl<'a> StepReplay<'a> {
    fn replay(op: &'a OobCommand, plan: &'a Plan, done: &'a [StepRecord]) -> Self {
        let mut walk =
            Self { op, master: plan.master, done, steps: Vec::new(), outcomes: Vec::new() };
        for (idx, machine) in plan.machines.iter().enumerate() {
            let is_last = idx + 1 == plan.machines.len();
            let Some(outcome) = walk.add_machine(machine, is_last) else { break };
            walk.outcomes.push(outcome);
        }
        walk
    }

    /// Adds the steps for one machine. Returns `None` if one of them has not finished yet.
    fn add_machine(&mut self, machine: &Machine, is_last: bool) -> Option<OobOutcome> {
        let Some(control) = &machine.control else { return Some(OobOutcome::Unavailable) };
        let outcome = self.call_helper(machine, control, self.op.command)?;
        let outcome = if self.op.prove { self.poll_until_off(machine, control)? } else { outcome };
        let (OobOutcome::Done(_), Some(powered)) = (&outcome, self.op.command.target_power_state())
        else {
            return Some(outcome);
        };
        // The same log entry marks a confirmed node offline, so nothing has to wait for a lock.
        let node = machine.node;
        let record = StepAction::change(if self.op.prove {
            ConfigDelta::Fencing { node, change: FencingChange::Fence(Proof::PoweredOff) }
        } else {
            let change = Box::new(NodeChange::from_powered(powered));
            ConfigDelta::NodeChange { node, expected: None, change }
        });
        let power = match (powered, self.op.prove) {
            (true, _) => "on",
            (false, false) => "off",
            (false, true) => "off and out of use",
        };
        self.add_step(Step::new(format!("record that node {} is {power}", machine.name), record))?;
        if powered && !is_last && self.op.power_delay.0.0 > 0 {
            let wait = StepAction::Wait { duration: self.op.power_delay.0 };
            self.add_step(Step::new(format!("wait after node {}", machine.name), wait))?;
        }
        Some(outcome)
    }

    /// Polls the power status until it is off. Only the status counts, not the result of the
    /// power-off: many BMCs fail to power off a machine that is already off.
    fn poll_until_off(&mut self, machine: &Machine, control: &PowerControl) -> Option<OobOutcome> {
        for poll in 0..POLLS_MAX {
            if poll > 0 {
                let wait = StepAction::Wait { duration: POLL_INTERVAL };
                self.add_step(Step::new(
                    format!("give node {} time to power off", machine.name),
                    wait,
                ))?;
            }
            match self.call_helper(machine, control, OobAction::PowerStatus)? {
                OobOutcome::Done(Some(OobAnswer::Powered(false))) => {
                    return Some(OobOutcome::Done(None));
                }
                OobOutcome::Done(Some(OobAnswer::Powered(true))) => {}
                _ => break,
            }
        }
        Some(OobOutcome::Failed)
    }

    fn call_helper(
        &mut self,
        machine: &Machine,
        control: &PowerControl,
        action: OobAction,
    ) -> Option<OobOutcome> {
        let control = control.clone();
        let about = machine.name.clone();
        let call = NodeOob { control, action, about, timeout: self.op.timeout.0 };
        let name = format!("{action} of node {} out of band", machine.name);
        let step = Step::new(name, StepAction::call(self.master, call)).may_fail();
        Some(match self.add_step(step)? {
            StepResult::Done(outcome) => OobOutcome::Done(NodeOob::answer(outcome).cloned()),
            StepResult::Failed(_) => OobOutcome::Failed,
        })
    }

    /// Adds a step and returns its result, if it has finished.
    fn add_step(&mut self, step: Step) -> Option<&'a StepResult> {
        let record = self.done.get(self.steps.len());
        self.steps.push(step);
        record?.result.as_ref()
    }
}

#[cfg(test)]
mod tests;
