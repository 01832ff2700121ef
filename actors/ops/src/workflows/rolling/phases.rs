//! The phases of a round: choose nodes, empty them, run the steps, verify, and bring guests back.
//!
//! Every failure pauses the workflow in the phase that has to be repeated, with the nodes of the
//! round still out of service. An abort skips ahead to the phases that end the round.

use std::collections::BTreeSet;

use gantry_engine::state::{WorkflowStep, WorkflowStop};
use gantry_model::config::{Node, NodeChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{NodeName, SecretName, join_names};
use gantry_model::opcodes::{ClusterVerifyGroup, InstanceActivateDisks, Operation as _};
use gantry_model::units::Millis;
use gantry_model::verify::Code;
use gantry_model::workflows::{
    AbortMode, Departure, DepartureRules, MoveMethod, RollingPhase, RollingProgress, RollingSpec,
    RoundNode, WorkflowEvent, WorkflowJob, WorkflowProblem, WorkflowProgress, WorkflowRecord,
};

use super::checks::find_health_problem;
use super::commands::{StepStatus, has_output, judge};
use super::rounds::{n_spare_voters, with_round_rules};
use crate::format_names;
use crate::workflows::action::POLL_INTERVAL;
use crate::workflows::emptying::{
    Departures, Outcome, check_departures, choose_next_master, find_obstacles, guests_on, is_up,
    plan_departures, plan_returns, report_absent, submit_departures, submit_returns,
};
use crate::workflows::in_flight::{find_in_flight_jobs, wait_for_in_flight_jobs};
use crate::workflows::reporting::{
    add_cleanup_hints, find_job_failure, find_open_migration, last_job_end, report_nodes,
};
use crate::workflows::{Action, Answer, NodeRun, RunAnswer, StepInput, StepRequest};

/// How long a returned node may take to become healthy. A lower value would fail on services that
/// start late, and a higher one would report real problems later.
const RECOVERY_TIMEOUT: Millis = Millis(120_000);

/// The delay between two verifications, each of which runs a job.
const VERIFY_INTERVAL: Millis = Millis(3_000);

/// Extra waiting time after a step's timeout: a timed-out command has ten seconds to exit, and the
/// reply takes time too.
const GRACE_PERIOD: Millis = Millis(20_000);

pub(in crate::workflows) fn step(
    record: &WorkflowRecord,
    spec: &RollingSpec,
    progress: &RollingProgress,
    input: &StepInput,
) -> Action {
    if let Some(wait) = Action::wait_for_jobs(record) {
        return wait;
    }
    if input.awaits_reports() {
        return Action::Wait(POLL_INTERVAL);
    }
    let exists = |name: &NodeName| input.state.node_by_name(name).is_some();
    let mut progress = progress.clone();
    progress.pending.retain(exists);
    progress.round.retain(|node| exists(&node.name));
    Round { record, spec, input, progress, step: WorkflowStep::default() }.decide()
}

/// One decision. `progress` and `step` collect what it will commit.
struct Round<'a> {
    record: &'a WorkflowRecord,
    spec: &'a RollingSpec,
    input: &'a StepInput,
    progress: RollingProgress,
    step: WorkflowStep,
}

impl<'a> Round<'a> {
    fn decide(self) -> Action {
        use RollingPhase::{
            Evacuating, Prepare, Return, Returning, Run, Select, Syncing, Verify, Verifying,
        };
        let is_aborting = self.record.abort.is_some();
        if !is_aborting && let Some(problem) = self.find_offline_node() {
            return Action::stop(WorkflowStep::default(), WorkflowStop::Paused(problem));
        }
        match self.progress.phase {
            Select | Prepare | Evacuating | Run if is_aborting => self.wait_until_idle(),
            Verify | Verifying if is_aborting => self.return_guests(),
            Select => self.select(),
            Prepare => self.prepare(),
            Evacuating => self.check_evacuation(),
            Run => self.poll_commands(),
            RollingPhase::Sync => self.sync(),
            Syncing => self.check_sync(),
            Verify => self.begin_verification(),
            Verifying => self.check_verification(),
            Return => self.return_guests(),
            Returning => self.check_return(),
        }
    }

    fn find_offline_node(&self) -> Option<WorkflowProblem> {
        let needed = if self.progress.round.is_empty() {
            self.find_nodes(&self.progress.pending)
        } else {
            self.round_nodes()
        };
        let name = &needed.into_iter().find(|node| node.offline)?.name;
        let problem = WorkflowProblem::new(format!("{name} is marked offline"));
        Some(problem.hint(format!("first run `gnt-node modify --offline no {name}`")))
    }

    fn select(mut self) -> Action {
        let pending: Vec<&str> = self.progress.pending.iter().map(NodeName::as_str).collect();
        if pending.is_empty() {
            self.step.info("All nodes are done.");
            return self.end(WorkflowStop::Succeeded);
        }
        let n_left = pending.len();
        let is_first = self.progress.done.is_empty();
        let chosen = with_round_rules(self.spec, self.input, |rules| {
            rules.choose_next_round(&pending, is_first)
        });
        for name in &self.progress.pending {
            if has_name(&chosen, name) {
                let node = RoundNode { name: name.clone(), n_steps_done: 0, run: None };
                self.progress.round.push(node);
            }
        }
        self.mark_round(true);
        self.step.info(format!("{} ({n_left} left)", chosen.join(", ")));
        self.enter(RollingPhase::Prepare)
    }

    /// Hours may pass between two steps, so every step and every attempt repeats all checks.
    fn prepare(mut self) -> Action {
        let Some(step_idx) = self.current_step() else { return self.sync() };
        let due = self.progress.round.iter().filter(|node| node.n_steps_done == step_idx);
        let due = self.find_nodes(due.map(|node| &node.name));
        let uuids: Vec<NodeUuid> = due.iter().map(|node| node.uuid).collect();
        if self.has_guests(&uuids) {
            return self.evacuate(&uuids);
        }
        if let Some(wait) = wait_for_in_flight_jobs(self.record, self.input, &due) {
            if !self.is_late(self.command_timeout()) {
                return wait;
            }
            let ids = join_names(find_in_flight_jobs(self.input, &due));
            let problem = WorkflowProblem::new(format!("these jobs can still start guests: {ids}"))
                .hint("wait for them, or cancel them with `gnt-job cancel`");
            return self.pause(RollingPhase::Prepare, problem);
        }
        if self.spec.guests.is_some()
            && let Some(problem) = find_open_migration(&self.input.state, &uuids)
        {
            return self.pause(RollingPhase::Prepare, problem);
        }
        if !self.has_quorum_without(&due) {
            if !self.is_late(self.recovery_timeout()) {
                return Action::Wait(POLL_INTERVAL);
            }
            let names = join_names(due.iter().map(|node| &node.name));
            let problem =
                WorkflowProblem::new(format!("the cluster would have no master without {names}"))
                    .hint("`gnt-cluster info` shows which voting nodes do not answer");
            return self.pause(RollingPhase::Prepare, problem);
        }
        if self.input.state.master.is_some_and(|master| uuids.contains(&master)) {
            if let Some(next) = choose_next_master(self.input, &self.progress.pending) {
                let text = format!("  Making {} the master", next.name);
                let hand_over = Action::Ask(StepRequest::HandOver(next.uuid));
                return Action::announce(self.record, text, hand_over);
            }
            self.step.warn(
                "  Warning: there is no other master candidate; no job runs while this one is down",
            );
        }
        for node in &mut self.progress.round {
            if node.n_steps_done == step_idx && node.run.is_none() {
                node.run = Some(self.input.random);
            }
        }
        self.step.info(format!("  {}", self.spec.steps[step_idx].title()));
        self.enter(RollingPhase::Run)
    }

    fn rules(&self) -> DepartureRules {
        self.spec.guests.unwrap_or_default()
    }

    fn evacuate(mut self, nodes: &[NodeUuid]) -> Action {
        let input = self.input;
        let departures = match plan_departures(input, self.rules(), nodes, guests_on(input, nodes))
        {
            Ok(departures) => departures,
            Err(fault) => {
                return self.pause(RollingPhase::Prepare, WorkflowProblem::new(fault.message));
            }
        };
        if let Some(problem) = find_obstacles(input, &departures) {
            return self.pause(RollingPhase::Prepare, problem);
        }
        submit_departures(input, &departures, &mut self.progress.displaced, &mut self.step);
        self.enter(RollingPhase::Evacuating)
    }

    /// A guest that has arrived meanwhile had no job. The next evacuation takes it away.
    fn check_evacuation(self) -> Action {
        let step_idx = self.current_step();
        let due = self.progress.round.iter().filter(|node| Some(node.n_steps_done) == step_idx);
        let due = self.find_nodes(due.map(|node| &node.name));
        let uuids: Vec<NodeUuid> = due.iter().map(|node| node.uuid).collect();
        match check_departures(self.record, self.input, &guests_on(self.input, &uuids)) {
            Outcome::Done => self.enter(RollingPhase::Prepare),
            Outcome::Pending(action) => action,
            Outcome::Failed(problem) => self.pause(RollingPhase::Prepare, problem),
        }
    }

    /// Starts the command where it has not started, and continues once it has ended everywhere.
    fn poll_commands(mut self) -> Action {
        let input = self.input;
        let Some(step_idx) = self.current_step() else { return self.sync() };
        let Some(Answer::Runs(answers)) = &input.answer else { return self.ask_runs(step_idx) };
        let is_late = self.is_late(self.command_timeout());
        let mut failures = Vec::new();
        for node in &mut self.progress.round {
            let Some(run) = node.run else { continue };
            let Some(config) = input.state.node_by_name(&node.name) else { continue };
            let answer = answers.get(&config.uuid);
            let name = node.name.clone();
            match judge(self.spec.steps[step_idx], answer) {
                StepStatus::Done => node.n_steps_done += 1,
                StepStatus::Failed(reason) => failures.push(format!("{name}: {reason}")),
                StepStatus::Waiting(reason) if is_late => {
                    failures.push(format!("{name}: {reason}"));
                    continue;
                }
                StepStatus::Waiting(reason) => {
                    let wait = Action::Wait(POLL_INTERVAL);
                    if matches!(answer, Some(RunAnswer::Refused(_))) {
                        return Action::announce(self.record, format!("  {name}: {reason}"), wait);
                    }
                    return wait;
                }
                // The command was held back, because a guest has arrived or is on its way.
                StepStatus::NotStarted => continue,
            }
            node.run = None;
            if has_output(answer) {
                self.step.events.push(WorkflowEvent::CommandEnded { node: config.uuid, name, run });
            }
        }
        if !failures.is_empty() {
            return self.pause(RollingPhase::Prepare, WorkflowProblem::new(failures.join("; ")));
        }
        self.enter(RollingPhase::Prepare)
    }

    fn ask_runs(&self, step: usize) -> Action {
        let mut runs = Vec::new();
        for node in &self.progress.round {
            let Some(run) = node.run else { continue };
            let Some(config) = self.input.state.node_by_name(&node.name) else { continue };
            let may_start = self.record.abort.is_none() && self.is_ready(config);
            if !config.offline {
                runs.push(NodeRun { node: config.uuid, run, may_start });
            }
        }
        let commands = SecretName::workflow_commands(self.record.request);
        Action::Ask(StepRequest::Runs { runs, commands, step, timeout: self.spec.timeout })
    }

    /// Begins an abort. No guest returns to a node that runs a command or is about to reboot.
    fn wait_until_idle(self) -> Action {
        let started = self.progress.round.iter().filter(|node| node.run.is_some());
        let mut busy = self.find_nodes(started.map(|node| &node.name));
        busy.retain(|node| !node.offline);
        let step_idx = self.current_step().filter(|_| !busy.is_empty() && !self.is_forced());
        let Some(step_idx) = step_idx else { return self.sync() };
        let input = self.input;
        let Some(Answer::Runs(answers)) = &input.answer else { return self.ask_runs(step_idx) };
        for node in busy {
            let status = judge(self.spec.steps[step_idx], answers.get(&node.uuid));
            let StepStatus::Waiting(reason) = status else { continue };
            let name = &node.name;
            if !self.is_late(self.command_timeout()) {
                let text = format!("Waiting for the command on {name}; --force does not wait");
                return Action::announce(self.record, text, Action::Wait(POLL_INTERVAL));
            }
            let problem =
                WorkflowProblem::new(format!("{name} cannot have its guests back: {reason}"))
                    .hint("wait for it, or mark it offline if it will not return")
                    .hint("an abort with --force brings the guests back anyway");
            return Action::stop(WorkflowStep::default(), WorkflowStop::Paused(problem));
        }
        self.sync()
    }

    fn sync(mut self) -> Action {
        let input = self.input;
        let mut online = self.round_nodes();
        online.retain(|node| !node.offline && self.spec.guests.is_some());
        let mut names = Vec::new();
        for instance in input.state.instances.values() {
            let has_replica = online.iter().any(|node| instance.secondary == Some(node.uuid));
            if has_replica && is_up(input, instance) {
                let op = InstanceActivateDisks {
                    instance_name: instance.name.clone(),
                    wait_for_sync: true,
                    ignore_consistency: false,
                };
                self.step.submit(instance.name.as_str(), vec![op.into()]);
                names.push(&instance.name);
            }
        }
        let Some(names) = format_names(names) else { return self.finish_sync() };
        self.step.info(format!("  Synchronizing the disks of {names}"));
        self.enter(RollingPhase::Syncing)
    }

    fn check_sync(self) -> Action {
        match find_job_failure(self.record) {
            Some(problem) if !self.is_forced() => self.pause(RollingPhase::Sync, problem),
            _ => self.finish_sync(),
        }
    }

    fn finish_sync(self) -> Action {
        if self.record.abort.is_some() { self.return_guests() } else { self.begin_verification() }
    }

    fn begin_verification(mut self) -> Action {
        self.step.info("  Verifying");
        self.submit_verification();
        self.enter(RollingPhase::Verifying)
    }

    fn submit_verification(&mut self) {
        let input = self.input;
        let groups: BTreeSet<_> = self.round_nodes().iter().map(|node| node.group).collect();
        for group in groups.iter().filter_map(|group| input.state.groups.get(group)) {
            let op = ClusterVerifyGroup {
                group_name: group.name.clone(),
                debug_simulate_errors: false,
                error_codes: false,
                ignore_errors: self.ignored_errors(),
                verbose: false,
                skip_checks: Vec::new(),
            };
            self.step.submit(group.name.as_str(), vec![op.into()]);
        }
    }

    /// Verifies again and again until the cluster is healthy or the time is up.
    fn check_verification(mut self) -> Action {
        let input = self.input;
        let Some(Answer::Health(report)) = &input.answer else {
            return Action::Ask(StepRequest::Health);
        };
        let problem = find_health_problem(report, &self.ignored_errors())
            .or_else(|| find_job_failure(self.record))
            .or_else(|| self.record.jobs.iter().find_map(find_hook_failure));
        let Some(problem) = problem else { return self.return_guests() };
        if self.is_late(self.recovery_timeout()) {
            return self.pause(RollingPhase::Verify, problem);
        }
        if !last_job_end(self.record).has_passed(VERIFY_INTERVAL, input.now) {
            return Action::Wait(VERIFY_INTERVAL);
        }
        self.submit_verification();
        Action::commit(self.into_step())
    }

    /// A guest that has been shut down since it moved stays where it is.
    fn plan_returns(&self) -> Result<Departures<'a>, Fault> {
        let mut returns = plan_returns(self.input, self.rules(), &self.progress.displaced)?;
        returns.retain(|(_, departure)| {
            matches!(departure, Departure::Moves(planned) if planned.method != MoveMethod::Stopped)
        });
        Ok(returns)
    }

    fn return_guests(mut self) -> Action {
        match self.plan_returns() {
            Ok(returns) if submit_returns(self.input, &returns, &mut self.step) => {
                self.enter(RollingPhase::Returning)
            }
            Err(fault) if !self.is_forced() => {
                self.pause(RollingPhase::Return, WorkflowProblem::new(fault.message))
            }
            Ok(_) | Err(_) => self.finish_round(),
        }
    }

    fn check_return(self) -> Action {
        let is_done = self.plan_returns().is_ok_and(|returns| returns.is_empty());
        match find_job_failure(self.record) {
            Some(problem) if !is_done && !self.is_forced() => {
                let problem = add_cleanup_hints(problem, self.record, &self.input.state);
                self.pause(RollingPhase::Return, problem)
            }
            _ => self.finish_round(),
        }
    }

    fn finish_round(mut self) -> Action {
        let input = self.input;
        self.mark_round(false);
        report_absent(input, &std::mem::take(&mut self.progress.displaced), &mut self.step);
        for node in std::mem::take(&mut self.progress.round) {
            if node.n_steps_done >= self.spec.steps.len() {
                self.progress.pending.retain(|name| *name != node.name);
                self.progress.done.push(node.name);
            }
        }
        if self.record.abort.is_none() {
            return self.enter(RollingPhase::Select);
        }
        self.step.info(match format_names(&self.progress.pending) {
            Some(names) => format!("The maintenance was aborted; it is not complete on {names}."),
            None => "The maintenance was aborted after its last command.".to_owned(),
        });
        let nodes = self.progress.done.iter().chain(&self.progress.pending);
        report_nodes(&mut self.step, &input.state, nodes);
        self.end(WorkflowStop::Aborted)
    }

    /// Whether the voters outside `leaving` are a majority. A voter that has just restarted needs
    /// some time to respond again.
    fn has_quorum_without(&self, leaving: &[&Node]) -> bool {
        let is_leaving = |name: &String| leaving.iter().any(|node| node.name.as_str() == name);
        let mut members = self.input.members.clone();
        members.silent.retain(|name| !is_leaving(name));
        let n_leaving = members.voters.iter().filter(|name| is_leaving(name)).count();
        // A single voter has no quorum to lose: it hands over, or the cluster waits for its return.
        n_leaving <= n_spare_voters(&members) || members.voters.len() == 1
    }

    /// The first step that has not succeeded on all nodes of the round.
    fn current_step(&self) -> Option<usize> {
        let n_done = self.progress.round.iter().map(|node| node.n_steps_done).min()?;
        (n_done < self.spec.steps.len()).then_some(n_done)
    }

    /// Whether a command may start: no guest has to leave the node, and no job can bring one.
    fn is_ready(&self, node: &Node) -> bool {
        !self.has_guests(&[node.uuid]) && find_in_flight_jobs(self.input, &[node]).is_empty()
    }

    fn has_guests(&self, nodes: &[NodeUuid]) -> bool {
        self.spec.guests.is_some() && !guests_on(self.input, nodes).is_empty()
    }

    fn find_nodes<'n>(&self, names: impl IntoIterator<Item = &'n NodeName>) -> Vec<&'a Node> {
        let input = self.input;
        let mut nodes: Vec<&'a Node> = Vec::new();
        for name in names {
            if let Some(node) = input.state.node_by_name(name) {
                nodes.push(node);
            }
        }
        nodes
    }

    fn round_nodes(&self) -> Vec<&'a Node> {
        self.find_nodes(self.progress.round.iter().map(|node| &node.name))
    }

    /// Takes the nodes of the round out of service, or puts them back.
    fn mark_round(&mut self, in_maintenance: bool) {
        for node in self.round_nodes() {
            let change = Box::new(NodeChange::from_maintenance(in_maintenance));
            self.step.deltas.push(ConfigDelta::NodeChange {
                node: node.uuid,
                expected: None,
                change,
            });
        }
    }

    /// The nodes still count as out of service, so the N+1 check would require an extra spare node.
    fn ignored_errors(&self) -> Vec<Code> {
        let mut codes = self.spec.ignored_errors.clone();
        codes.push(Code::NodeN1);
        codes
    }

    fn is_forced(&self) -> bool {
        self.record.abort == Some(AbortMode::Forced)
    }

    fn recovery_timeout(&self) -> Millis {
        RECOVERY_TIMEOUT.min(self.spec.timeout)
    }

    fn command_timeout(&self) -> Millis {
        Millis(self.spec.timeout.0.saturating_add(GRACE_PERIOD.0))
    }

    fn is_late(&self, timeout: Millis) -> bool {
        self.input.is_late(self.record, self.progress.since, timeout)
    }

    fn into_step(self) -> WorkflowStep {
        WorkflowStep { progress: Some(WorkflowProgress::Rolling(self.progress)), ..self.step }
    }

    fn enter(mut self, phase: RollingPhase) -> Action {
        self.progress.phase = phase;
        self.progress.since = self.input.now;
        Action::commit(self.into_step())
    }

    /// Pauses the workflow. It resumes in `phase`.
    fn pause(mut self, phase: RollingPhase, problem: WorkflowProblem) -> Action {
        self.progress.phase = phase;
        self.end(WorkflowStop::Paused(problem))
    }

    fn end(self, stop: WorkflowStop) -> Action {
        Action::stop(self.into_step(), stop)
    }
}

fn has_name(names: &[String], name: &NodeName) -> bool {
    names.iter().any(|other| other == name.as_str())
}

/// Failures of hooks appear only in the result of the job that has verified a group.
fn find_hook_failure(job: &WorkflowJob) -> Option<WorkflowProblem> {
    let is_healthy = ClusterVerifyGroup::decode_result(&job.outcome.as_ref()?.result).ok()??;
    (!is_healthy).then(|| {
        WorkflowProblem::new("the verification has found an error")
            .hint(format!("for details, run `gantry job info {}`", job.id))
    })
}
