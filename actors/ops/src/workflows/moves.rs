//! Carries out a plan of `hbal` or `hsqueeze`, one job set after the other.
//!
//! Each move builds on those before it, so the first failure ends the workflow.

use gantry_engine::state::{ClusterState, WorkflowStep, WorkflowStop};
use gantry_model::config::Node;
use gantry_model::errors::Fault;
use gantry_model::names::{NodeName, join_names};
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{NodeSetParams, OobCommand, OpCode, OpRequest, TagsSet};
use gantry_model::tags::TagObject;
use gantry_model::units::Timestamp;
use gantry_model::workflows::{
    MovePlan, MoveProgress, MoveStage, PlannedMove, WorkflowProblem, WorkflowProgress,
    WorkflowRecord,
};
use gantry_placement::tags::STANDBY_AUTO;

use super::action::{Action, Answer, BOOT_TIMEOUT, POLL_INTERVAL, StepInput, StepRequest};
use super::in_flight::wait_for_in_flight_jobs;
use super::reporting::{add_cleanup_hints, find_job_failure, report_nodes, switched_nodes};
use crate::steps::guest;
use crate::{node, wrong_input, wrong_state};

const REPLAN_HINT: &str = "the other moves were not started; run the tool again for a new plan";

pub(super) fn check(plan: &MovePlan, state: &ClusterState) -> Result<(), Fault> {
    for op in plan.sets.iter().flatten().flat_map(|planned| &planned.ops) {
        // Other opcodes may have secret parameters, which would be stored unsealed.
        if !matches!(op, OpCode::InstanceMigrate(_) | OpCode::InstanceReplaceDisks(_)) {
            return Err(wrong_input(format!("{} cannot be part of a move", op.op_id())));
        }
        crate::check_arguments(op)?;
    }
    for name in plan.power_on.iter().chain(&plan.power_off) {
        if !state.has_power_control(node::find(state, name)?) {
            return Err(wrong_state(format!("node {name} has no oob_program to switch its power")));
        }
    }
    Ok(())
}

pub(super) fn step(
    record: &WorkflowRecord,
    plan: &MovePlan,
    progress: &MoveProgress,
    input: &StepInput,
) -> Action {
    let moves = Moves { record, plan, progress, input };
    if let Some(wait) = Action::wait_for_jobs_unless_forced(record) {
        return wait;
    }
    if record.abort.is_some() {
        return moves.abort();
    }
    if let Some(problem) = find_job_failure(record) {
        let problem = add_cleanup_hints(problem, record, &input.state);
        return moves.fail(problem.hint(REPLAN_HINT));
    }
    match progress.stage {
        MoveStage::New if !plan.power_on.is_empty() => moves.power_on(),
        MoveStage::PoweringOn => moves.check_switched(&plan.power_on).unwrap_or_else(|| {
            let mut step = moves.enter(MoveStage::Booting { since: input.now });
            step.info(format!("Waiting for {} ...", join_names(&plan.power_on)));
            Action::commit(step)
        }),
        MoveStage::Booting { since } => moves.mark_online(since),
        MoveStage::New | MoveStage::Moving => match plan.sets.get(progress.n_started) {
            Some(set) => moves.start_set(set),
            None if plan.power_off.is_empty() => succeed(),
            None => moves.power_off(),
        },
        MoveStage::PoweringOff => moves.check_switched(&plan.power_off).unwrap_or_else(succeed),
    }
}

/// An instance may start between the check of its move and the job.
fn forbid_restart(mut op: OpCode) -> OpCode {
    if let OpCode::InstanceMigrate(migrate) = &mut op {
        migrate.never_restart = true;
    }
    op
}

fn succeed() -> Action {
    Action::stop(WorkflowStep::default(), WorkflowStop::Succeeded)
}

struct Moves<'a> {
    record: &'a WorkflowRecord,
    plan: &'a MovePlan,
    progress: &'a MoveProgress,
    input: &'a StepInput,
}

impl Moves<'_> {
    fn enter(&self, stage: MoveStage) -> WorkflowStep {
        let progress = MoveProgress { stage, ..self.progress.clone() };
        WorkflowStep { progress: Some(WorkflowProgress::Moves(progress)), ..Default::default() }
    }

    fn power_on(&self) -> Action {
        let mut step = self.enter(MoveStage::PoweringOn);
        let op = OobCommand::new(OobAction::PowerOn, self.plan.power_on.clone());
        step.submit(join_names(&self.plan.power_on), vec![op.into()]);
        Action::commit(step)
    }

    /// Fails the workflow unless the last jobs have switched all `nodes`.
    fn check_switched(&self, nodes: &[NodeName]) -> Option<Action> {
        let switched: Vec<NodeName> = self.record.jobs.iter().flat_map(switched_nodes).collect();
        let names = crate::format_names(nodes.iter().filter(|node| !switched.contains(node)))?;
        let problem = WorkflowProblem::new(format!("the oob_program has failed for {names}"));
        Some(self.fail(problem.hint("try `gnt-node power status` with these nodes")))
    }

    fn mark_online(&self, since: Timestamp) -> Action {
        let state = &self.input.state;
        let nodes = self.plan.power_on.iter().filter_map(|name| state.node_by_name(name));
        let Some(Answer::Ping(answered)) = &self.input.answer else {
            return Action::Ask(StepRequest::Ping(nodes.map(|node| node.uuid).collect()));
        };
        let silent = nodes.filter(|node| !answered.contains(&node.uuid));
        if let Some(names) = crate::format_names(silent.map(|node| &node.name)) {
            if !self.input.is_late(self.record, since, BOOT_TIMEOUT) {
                return Action::Wait(POLL_INTERVAL);
            }
            let problem = WorkflowProblem::new(format!("no answer from {names}"));
            return self
                .fail(problem.hint("once a node is up, run `gnt-node modify --offline no`"));
        }
        let mut step = self.enter(MoveStage::Moving);
        for name in &self.plan.power_on {
            let op = NodeSetParams { offline: Some(false), ..NodeSetParams::new(name.clone()) };
            step.submit(name.as_str(), vec![op.into()]);
        }
        Action::commit(step)
    }

    fn start_set(&self, set: &[PlannedMove]) -> Action {
        // A migration to the secondary node would undo the move of an instance that is there.
        if let Some(planned) = set.iter().find(|planned| !self.is_in_place(planned)) {
            let text = format!("instance {} is no longer where it was planned", planned.instance);
            return self.fail(WorkflowProblem::new(text).hint(REPLAN_HINT));
        }
        if let Some(planned) = set.iter().find(|planned| self.would_restart(planned)) {
            let text = format!(
                "instance {} is running now, and its move could restart it",
                planned.instance
            );
            return self.fail(WorkflowProblem::new(text).hint(REPLAN_HINT));
        }
        let n_sets = self.plan.sets.len();
        let n_started = self.progress.n_started + 1;
        let progress = MoveProgress { stage: MoveStage::Moving, n_started, n_sets };
        let progress = Some(WorkflowProgress::Moves(progress));
        let mut step = WorkflowStep { progress, ..WorkflowStep::default() };
        step.info(format!("Executing jobset {n_started} of {n_sets}, {} jobs", set.len()));
        for planned in set {
            let [from, to] = [&planned.from, &planned.to].map(join_names);
            step.info(format!("Moving {} from {from} to {to}", planned.instance));
            let ops =
                planned.ops.iter().cloned().map(forbid_restart).map(OpRequest::from).collect();
            step.submit(planned.instance.as_str(), ops);
        }
        Action::commit(step)
    }

    fn is_in_place(&self, planned: &PlannedMove) -> bool {
        let state = &self.input.state;
        let Some(instance) = state.instance_by_name(&planned.instance) else { return false };
        let actual = instance.nodes().map(|node| state.name_of_node(node));
        actual.eq(planned.from.iter().map(NodeName::to_string))
    }

    /// A plan only lets guests fail over that were not running when it was made.
    fn would_restart(&self, planned: &PlannedMove) -> bool {
        let state = &self.input.state;
        let Some(instance) = state.instance_by_name(&planned.instance) else { return false };
        let is_running = state.should_run(instance)
            && guest::primary(state, instance).is_ok()
            && state.last_transition(instance.uuid).is_some_and(|last| last.state.is_some());
        let always_fails_over = guest::cluster(state)
            .is_ok_and(|cluster| instance.beparams.apply_to(&cluster.beparams).always_failover);
        let may_fail_over = |op: &OpCode| match op {
            OpCode::InstanceMigrate(op) => op.allow_failover || always_fails_over,
            _ => false,
        };
        is_running && planned.ops.iter().any(may_fail_over)
    }

    fn power_off(&self) -> Action {
        let mut nodes: Vec<&Node> = Vec::new();
        for name in &self.plan.power_off {
            if let Some(node) = self.input.state.node_by_name(name) {
                nodes.push(node);
            }
        }
        if let Some(wait) = wait_for_in_flight_jobs(self.record, self.input, &nodes) {
            return wait;
        }
        let mut step = self.enter(MoveStage::PoweringOff);
        for name in &self.plan.power_off {
            // This fails, and so keeps the node on, if a guest has been started there meanwhile.
            let offline = NodeSetParams {
                offline: Some(true),
                auto_promote: true,
                ..NodeSetParams::new(name.clone())
            };
            let object = TagObject::Node(name.clone());
            let tag = TagsSet { object, tags: vec![STANDBY_AUTO.to_owned()] };
            let power = OobCommand::new(OobAction::PowerOff, vec![name.clone()]);
            step.submit(name.as_str(), vec![offline.into(), tag.into(), power.into()]);
        }
        Action::commit(step)
    }

    fn fail(&self, problem: WorkflowProblem) -> Action {
        let mut step = WorkflowStep::default();
        let switched = self.plan.power_on.iter().chain(&self.plan.power_off);
        report_nodes(&mut step, &self.input.state, switched);
        Action::stop(step, WorkflowStop::Failed(problem))
    }

    fn abort(&self) -> Action {
        let mut step = WorkflowStep::default();
        let n_left = self.plan.sets.len() - self.progress.n_started;
        step.info(format!("Aborted: {n_left} sets of jobs were not carried out."));
        step.info("Instances that have moved stay where they are now.");
        report_nodes(&mut step, &self.input.state, self.plan.nodes());
        Action::stop(step, WorkflowStop::Aborted)
    }
}
