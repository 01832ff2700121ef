//! Empties one node for its maintenance, or brings its instances back.
//!
//! A failure ends the workflow, and leaves the node drained. Starting it again continues the work,
//! and the workflow for the other direction undoes it.

use gantry_engine::state::{ClusterState, WorkflowStep, WorkflowStop};
use gantry_model::config::{Instance, Node, NodeChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::names::join_names;
use gantry_model::opcodes::NodeSetParams;
use gantry_model::units::{Millis, Timestamp};
use gantry_model::workflows::{
    Departure, DisplacedGuest, MaintenanceDirection, NodeMaintenanceProgress, NodeMaintenanceSpec,
    PlannedDeparture, WorkflowProblem, WorkflowProgress, WorkflowRecord,
};

use super::action::{Action, POLL_INTERVAL, StepInput, StepRequest};
use super::emptying::{
    Departures, Outcome, check_departures, choose_next_master, describe, find_absent,
    find_obstacles, instances_on, is_up, plan_departures, plan_returns, submit_departures,
    submit_returns,
};
use super::in_flight::{find_in_flight_jobs, wait_for_in_flight_jobs};
use super::reporting::{add_cleanup_hints, find_job_failure, find_open_migration, refusal};
use crate::{node, wrong_state};

/// How long the workflow waits for jobs that could start a guest on the node. A lower value fails
/// it during an ordinary installation; a higher one hides a job that is stuck.
const IN_FLIGHT_TIMEOUT: Millis = Millis(3_600_000);

pub(super) fn check(spec: &NodeMaintenanceSpec, state: &ClusterState) -> Result<(), Fault> {
    let name = &spec.node;
    if node::find(state, name)?.offline {
        return Err(wrong_state(format!(
            "node {name} is marked offline; first run `gantry node modify --offline no {name}`"
        )));
    }
    Ok(())
}

/// The plan, which also lists the guests that cannot leave.
pub(super) fn preview(
    spec: &NodeMaintenanceSpec,
    input: &StepInput,
) -> Result<Vec<PlannedDeparture>, Fault> {
    let node = node::find(&input.state, &spec.node)?;
    if spec.direction == MaintenanceDirection::Return {
        let mut plan = describe(input, plan_returns(input, spec.rules, &node.displaced)?);
        plan.iter_mut().for_each(|planned| planned.is_obstacle = false);
        return Ok(plan);
    }
    if let Some(problem) = find_node_problem(input, node) {
        return Err(refusal(&problem));
    }
    Ok(describe(input, plan_leave(spec, input, node)?))
}

fn find_node_problem(input: &StepInput, node: &Node) -> Option<WorkflowProblem> {
    let name = &node.name;
    if node.vm_capable && input.report_of(node.uuid).is_none() {
        let problem = WorkflowProblem::new(format!("node {name} does not answer"));
        return Some(problem.hint("if it is dead, mark it offline and run `gantry node evacuate`"));
    }
    let is_last_candidate =
        input.state.master == Some(node.uuid) && choose_next_master(input, &[]).is_none();
    is_last_candidate.then(|| {
        WorkflowProblem::new(format!("node {name} is the master, and no other node can take over"))
            .hint("promote one with `gantry node modify --master-candidate yes`")
    })
}

/// What was stopped for the maintenance stays where it is, so that it can start there again.
fn plan_leave<'a>(
    spec: &NodeMaintenanceSpec,
    input: &'a StepInput,
    node: &Node,
) -> Result<Departures<'a>, Fault> {
    let is_waiting = |instance: &Instance| {
        let is_listed =
            |guest: &DisplacedGuest| guest.instance == instance.uuid && guest.is_stopped;
        node.displaced.iter().any(is_listed) && !is_up(input, instance)
    };
    let mut instances = instances_on(input, &[node.uuid]);
    instances.retain(|instance| !is_waiting(instance));
    plan_departures(input, spec.rules, &[node.uuid], instances)
}

pub(super) fn step(
    record: &WorkflowRecord,
    spec: &NodeMaintenanceSpec,
    progress: NodeMaintenanceProgress,
    input: &StepInput,
) -> Action {
    if let Some(wait) = Action::wait_for_jobs_unless_forced(record) {
        return wait;
    }
    let mut step = WorkflowStep::default();
    if record.abort.is_some() {
        step.info("Aborted. Instances that have moved stay where they are now.");
        return Action::stop(step, WorkflowStop::Aborted);
    }
    if input.awaits_reports() {
        return Action::Wait(POLL_INTERVAL);
    }
    let node = check(spec, &input.state).and_then(|()| node::find(&input.state, &spec.node));
    let decided =
        node.and_then(|node| Maintenance { record, spec, input, node, step }.decide(progress));
    decided.unwrap_or_else(|fault| {
        Action::stop(
            WorkflowStep::default(),
            WorkflowStop::Failed(WorkflowProblem::new(fault.message)),
        )
    })
}

/// One decision. `step` collects what it will commit.
struct Maintenance<'a> {
    record: &'a WorkflowRecord,
    spec: &'a NodeMaintenanceSpec,
    input: &'a StepInput,
    node: &'a Node,
    step: WorkflowStep,
}

impl Maintenance<'_> {
    fn decide(self, progress: NodeMaintenanceProgress) -> Result<Action, Fault> {
        use MaintenanceDirection::{Leave, Return};
        use NodeMaintenanceProgress::{ChangingRole, Moving, New, Planning};
        match (progress, self.spec.direction) {
            (New, Leave) => self.drain(),
            (New, Return) => Ok(self.change_role(false)),
            (ChangingRole, _) => Ok(match find_job_failure(self.record) {
                Some(problem) => self.fail(problem),
                None => self.plan_again(),
            }),
            (Planning { since }, Leave) => self.empty(since),
            (Moving, Leave) => Ok(self.check_empty()),
            (Planning { .. }, Return) => self.bring_back(),
            (Moving, Return) => self.finish_return(),
        }
    }

    /// Nothing changes unless all running guests can leave.
    fn drain(mut self) -> Result<Action, Fault> {
        let Self { input, node, .. } = self;
        let departures = plan_leave(self.spec, input, node)?;
        if let Some(problem) =
            find_node_problem(input, node).or_else(|| find_obstacles(input, &departures))
        {
            if input.awaits_reconnect(self.record, self.record.started) {
                return Ok(Action::Wait(POLL_INTERVAL));
            }
            return Ok(Action::stop(self.step, WorkflowStop::Failed(problem)));
        }
        if input.state.master == Some(node.uuid)
            && let Some(next) = choose_next_master(input, &[])
        {
            let text = format!("Making {} the master", next.name);
            let hand_over = Action::Ask(StepRequest::HandOver(next.uuid));
            return Ok(Action::announce(self.record, text, hand_over));
        }
        // Instances that an earlier maintenance has displaced still return with the next revert.
        self.store_displaced(self.list_absent());
        Ok(self.change_role(true))
    }

    fn change_role(mut self, drained: bool) -> Action {
        if self.node.drained == drained {
            return self.plan_again();
        }
        let name = &self.node.name;
        let op = NodeSetParams {
            drained: Some(drained),
            auto_promote: true,
            ..NodeSetParams::new(name.clone())
        };
        self.step.submit(name.as_str(), vec![op.into()]);
        self.enter(NodeMaintenanceProgress::ChangingRole)
    }

    fn empty(mut self, since: Timestamp) -> Result<Action, Fault> {
        let Self { input, node, .. } = self;
        let name = &node.name;
        if !node.drained {
            return Err(wrong_state(format!("node {name} has been put back into service")));
        }
        let departures = plan_leave(self.spec, input, node)?;
        if let Some(problem) =
            find_node_problem(input, node).or_else(|| find_obstacles(input, &departures))
        {
            if input.awaits_reconnect(self.record, since) {
                return Ok(Action::Wait(POLL_INTERVAL));
            }
            return Ok(self.fail(problem));
        }
        if departures.iter().any(|(_, departure)| !matches!(departure, Departure::Stays { .. })) {
            let mut displaced = node.displaced.clone();
            submit_departures(input, &departures, &mut displaced, &mut self.step);
            displaced.retain(|guest| guest.is_stopped || !self.has_other_home(guest));
            self.store_displaced(displaced);
            return Ok(self.enter(NodeMaintenanceProgress::Moving));
        }
        if let Some(wait) = wait_for_in_flight_jobs(self.record, input, &[node]) {
            if !input.is_late(self.record, since, IN_FLIGHT_TIMEOUT) {
                return Ok(wait);
            }
            let ids = join_names(find_in_flight_jobs(input, &[node]));
            return Ok(self
                .fail(WorkflowProblem::new(format!("these jobs can still start guests: {ids}"))));
        }
        if let Some(problem) = find_open_migration(&input.state, &[node.uuid]) {
            return Ok(self.fail(problem));
        }
        self.report_stays(&departures);
        self.step.info(format!(
            "Node {name} runs no instances. Afterwards, run `gantry node maintain --revert {name}`."
        ));
        Ok(Action::stop(self.step, WorkflowStop::Succeeded))
    }

    /// Whether the guest only came here because of the maintenance of its own node.
    fn has_other_home(&self, guest: &DisplacedGuest) -> bool {
        self.input.state.nodes.values().any(|other| {
            other.uuid != self.node.uuid
                && other.displaced.iter().any(|known| known.instance == guest.instance)
        })
    }

    fn check_empty(self) -> Action {
        let remaining = instances_on(self.input, &[self.node.uuid]);
        match check_departures(self.record, self.input, &remaining) {
            Outcome::Done => self.plan_again(),
            Outcome::Pending(action) => action,
            Outcome::Failed(problem) => self.fail(problem),
        }
    }

    fn bring_back(mut self) -> Result<Action, Fault> {
        let returns = plan_returns(self.input, self.spec.rules, &self.node.displaced)?;
        if submit_returns(self.input, &returns, &mut self.step) {
            return Ok(self.enter(NodeMaintenanceProgress::Moving));
        }
        self.finish_return()
    }

    /// The instances that are not back stay in the node's list, for another attempt.
    fn finish_return(mut self) -> Result<Action, Fault> {
        let Self { input, node, .. } = self;
        let absent = self.list_absent();
        let failure = find_job_failure(self.record).filter(|_| !absent.is_empty());
        let returns = plan_returns(input, self.spec.rules, &absent)?;
        self.report_stays(&returns);
        self.store_displaced(absent);
        if let Some(problem) = failure {
            let problem = add_cleanup_hints(problem, self.record, &input.state);
            return Ok(self.fail(problem));
        }
        self.step.info(format!("Node {} is in service again.", node.name));
        if returns.is_empty() {
            return Ok(Action::stop(self.step, WorkflowStop::Succeeded));
        }
        let names = join_names(returns.iter().map(|(instance, _)| &instance.name));
        let problem = WorkflowProblem::new(format!("these instances have not returned: {names}"))
            .hint("if they left with --stop-instances or --ignore-soft-errors, add that again");
        Ok(Action::stop(self.step, WorkflowStop::Failed(problem)))
    }

    fn list_absent(&self) -> Vec<DisplacedGuest> {
        let mut absent = self.node.displaced.clone();
        absent.retain(|guest| find_absent(self.input, guest).is_some());
        absent
    }

    fn report_stays(&mut self, departures: &Departures<'_>) {
        for (instance, departure) in departures {
            if let Departure::Stays { reason } = departure {
                let node = self.input.state.name_of_node(instance.primary);
                self.step.warn(format!("  {} stays on {node}: {reason}", instance.name));
            }
        }
    }

    fn store_displaced(&mut self, displaced: Vec<DisplacedGuest>) {
        if displaced != self.node.displaced {
            let change =
                Box::new(NodeChange { displaced: Some(displaced), ..NodeChange::default() });
            self.step.deltas.push(ConfigDelta::NodeChange {
                node: self.node.uuid,
                expected: None,
                change,
            });
        }
    }

    fn plan_again(self) -> Action {
        let since = self.input.now;
        self.enter(NodeMaintenanceProgress::Planning { since })
    }

    fn enter(self, progress: NodeMaintenanceProgress) -> Action {
        let progress = Some(WorkflowProgress::NodeMaintenance(progress));
        Action::commit(WorkflowStep { progress, ..self.step })
    }

    fn fail(self, problem: WorkflowProblem) -> Action {
        let hint = match self.spec.direction {
            MaintenanceDirection::Leave => {
                "run the command again to continue, or undo it with --revert"
            }
            MaintenanceDirection::Return => "run the command again to continue",
        };
        Action::stop(self.step, WorkflowStop::Failed(problem.hint(hint)))
    }
}
