//! The emergency power-off, and the power-on that ends it.
//!
//! A power-off switches no machine while a guest may run. A power-on continues after errors, so
//! that one machine that fails to boot does not keep other guests down.

use gantry_engine::state::{ClusterState, WorkflowStep, WorkflowStop};
use gantry_model::config::{AdminState, Instance, Node, StartOrder};
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{NodeName, join_names};
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterSetParams, InstanceShutdown, InstanceStartup, OobCommand, OpCode, OpRequest,
};
use gantry_model::query::nice_key;
use gantry_model::units::{Millis, Timestamp};
use gantry_model::workflows::{
    PowerDirection, PowerPreview, PowerProgress, PowerSpec, PowerStage, WorkflowProblem,
    WorkflowProgress, WorkflowRecord, WorkflowStatus,
};

use super::action::{Action, Answer, BOOT_TIMEOUT, POLL_INTERVAL, StepInput, StepRequest};
use super::in_flight::{REPORT_LAG_MAX, wait_for_in_flight_jobs};
use super::reporting::{find_job_failure, report_nodes, switched_nodes};
use crate::{format_names, node};

/// How long the watcher is paused, so that it does not restart the stopped instances. This is
/// longer than any outage. Users cannot enter this exact duration, so it also identifies a pause
/// that a power-off has set.
const WATCHER_PAUSE: Millis = Millis(7 * 24 * 3600 * 1000 + 1);

/// Maximum number of guests that one step stops or starts. With a lower limit, one slow guest would
/// hold up more others; with a higher one, the jobs might not fit into the queue.
const GUESTS_PER_STEP_MAX: usize = 500;

/// Maximum number of machines that one job switches. An opcode has too few steps for many more.
const MACHINES_PER_JOB_MAX: usize = 300;

pub(super) fn check(spec: &PowerSpec, state: &ClusterState) -> Result<(), Fault> {
    for name in &spec.nodes {
        node::find(state, name)?;
    }
    crate::check_arguments(&OpCode::from(switch_op(spec, &spec.nodes)))
}

pub(super) fn preview(spec: &PowerSpec, input: &StepInput) -> PowerPreview {
    PowerPreview { machines: machines_to_switch(spec, input) }
}

pub(super) fn step(
    record: &WorkflowRecord,
    spec: &PowerSpec,
    progress: &PowerProgress,
    input: &StepInput,
) -> Action {
    if let Some(wait) = Action::wait_for_jobs_unless_forced(record) {
        return wait;
    }
    let progress = progress.clone();
    let mut power = Power { record, spec, input, progress, step: WorkflowStep::default() };
    power.record_outcomes();
    if record.abort.is_some() {
        return power.abort();
    }
    let is_off = spec.direction == PowerDirection::Off;
    match power.progress.stage {
        PowerStage::New if is_off => power.prepare(),
        PowerStage::New => power.switch_machines(),
        PowerStage::Preparing => power.check_preparation(),
        PowerStage::Stopping => power.stop_guests(),
        PowerStage::Switching if is_off => power.finish(),
        PowerStage::Switching => power.await_boot(),
        PowerStage::Starting { since } => power.start_guests(since),
    }
}

/// The nodes with these names that are not marked offline.
fn online_nodes<'a>(state: &'a ClusterState, names: &[NodeName]) -> Vec<&'a Node> {
    let mut nodes: Vec<&Node> = Vec::new();
    for node in names.iter().filter_map(|name| state.node_by_name(name)) {
        if !node.offline {
            nodes.push(node);
        }
    }
    nodes
}

fn names_of(nodes: &[&Node]) -> Vec<NodeName> {
    nodes.iter().map(|node| node.name.clone()).collect()
}

/// Voters stay on, because the cluster needs them to switch the others on again.
fn machines_to_switch(spec: &PowerSpec, input: &StepInput) -> Vec<NodeName> {
    let state = &input.state;
    let mut nodes = online_nodes(state, &spec.nodes);
    nodes.retain(|node| {
        let is_voter = input.members.voters.iter().any(|voter| voter == node.name.as_str());
        let is_due = match spec.direction {
            PowerDirection::Off => !is_voter && state.master != Some(node.uuid),
            PowerDirection::On => !node.powered,
        };
        is_due && state.has_power_control(node)
    });
    nodes.sort_by_cached_key(|node| nice_key(node.name.as_str()));
    names_of(&nodes)
}

fn switch_op(spec: &PowerSpec, machines: &[NodeName]) -> OobCommand {
    let action = match spec.direction {
        PowerDirection::Off => OobAction::PowerOff,
        PowerDirection::On => OobAction::PowerOn,
    };
    OobCommand {
        timeout: spec.oob_timeout.into(),
        ignore_status: true,
        if_idle: spec.direction == PowerDirection::Off && !machines.is_empty(),
        power_delay: spec.power_delay.into(),
        ..OobCommand::new(action, machines.to_vec())
    }
}

/// Whether the guest is running. `None` if its node has not reported that.
fn is_running(input: &StepInput, instance: &Instance) -> Option<bool> {
    let report = input.report_of(instance.primary)?;
    if report.unreadable.contains_key(&instance.uuid) {
        return None;
    }
    Some(report.guests.get(&instance.uuid).is_some_and(|guest| !guest.state.is_off()))
}

fn is_down(input: &StepInput, instance: &Instance) -> bool {
    instance.admin_state == AdminState::Up && is_running(input, instance) != Some(true)
}

/// One decision. `progress` and `step` collect what it will commit.
struct Power<'a> {
    record: &'a WorkflowRecord,
    spec: &'a PowerSpec,
    input: &'a StepInput,
    progress: PowerProgress,
    step: WorkflowStep,
}

impl Power<'_> {
    /// Adds the outcomes of the last jobs to the progress. Committing it forgets those jobs.
    fn record_outcomes(&mut self) {
        let jobs = &self.record.jobs;
        match self.progress.stage {
            PowerStage::Stopping | PowerStage::Starting { .. } => {
                let n_failed = jobs.iter().filter(|job| job.error().is_some()).count();
                self.progress.n_failed_guests += n_failed;
            }
            PowerStage::Switching => {
                let switched: Vec<NodeName> = jobs.iter().flat_map(switched_nodes).collect();
                self.progress.not_switched.retain(|name| !switched.contains(name));
                self.progress.switched = switched;
            }
            PowerStage::New | PowerStage::Preparing => {}
        }
    }

    /// Keeps the watcher and automatic failover from undoing the power-off.
    fn prepare(mut self) -> Action {
        let input = self.input;
        self.list_paused_workflows();
        if let Some(cluster) = &input.state.cluster {
            if cluster.settings.watcher_pause.is_none_or(|pause| pause.time <= WATCHER_PAUSE) {
                self.pause_watcher(WATCHER_PAUSE);
                self.step
                    .info("The watcher is now paused for a week, or until `gnt-cluster epo --on`.");
            }
            if cluster.settings.auto_failover {
                let op = ClusterSetParams { auto_failover: Some(false), ..Default::default() };
                self.step.submit("the cluster", vec![op.into()]);
            }
        }
        self.enter(PowerStage::Preparing)
    }

    fn check_preparation(mut self) -> Action {
        if let Some(problem) = find_job_failure(self.record) {
            return self.end(WorkflowStop::Failed(problem.hint("no guest was stopped")));
        }
        if !self.record.jobs.is_empty() {
            self.step.info(
                "Automatic failover is now off; switch it on again with `gnt-cluster modify`.",
            );
        }
        self.progress.current.clone_from(&self.spec.nodes);
        self.stop_guests()
    }

    fn stop_guests(mut self) -> Action {
        let input = self.input;
        let timeout = self.spec.shutdown_timeout;
        let shutdown = |instance: &Instance| {
            OpRequest::from(InstanceShutdown {
                instance_name: instance.name.clone(),
                timeout: timeout.into(),
                no_remember: true,
                force: true,
                ignore_offline_nodes: false,
                discard_memory: false,
            })
        };
        let has_submitted = self.submit_for_guests(|instance| {
            (is_running(input, instance) != Some(false)).then(|| shutdown(instance))
        });
        if has_submitted {
            return self.enter(PowerStage::Stopping);
        }
        let n_failed = self.progress.n_failed_guests;
        if n_failed > 0 {
            let problem = WorkflowProblem::new(format!("{n_failed} guest(s) did not stop"))
                .hint("no machine was switched off, because guests may run");
            return self.end(WorkflowStop::Failed(problem));
        }
        let nodes = online_nodes(&input.state, &self.spec.nodes);
        if let Some(wait) = wait_for_in_flight_jobs(self.record, input, &nodes) {
            return wait;
        }
        // Other jobs may have started guests since their turn, so all of them get another one.
        self.progress.last_guest = None;
        let has_found_more = self.submit_for_guests(|instance| {
            (is_running(input, instance) == Some(true)).then(|| shutdown(instance))
        });
        if has_found_more {
            // The reports may not show yet what the last shutdowns have done.
            let mut outcomes = self.record.jobs.iter().filter_map(|job| job.outcome.as_ref());
            if outcomes.any(|outcome| !outcome.at.has_passed(REPORT_LAG_MAX, input.now)) {
                return Action::Wait(POLL_INTERVAL);
            }
            return self.enter(PowerStage::Stopping);
        }
        let machines = machines_to_switch(self.spec, input);
        let nodes = names_of(&nodes);
        if let Some(names) = format_names(nodes.iter().filter(|name| !machines.contains(name))) {
            self.step
                .info(format!("These nodes vote or have no oob_program, and stay on: {names}"));
        }
        self.switch_machines()
    }

    /// Submits the jobs of the next guests on the current nodes. `op_for` returns `None` for a
    /// guest that needs none. Returns whether there was any.
    fn submit_for_guests(&mut self, op_for: impl Fn(&Instance) -> Option<OpRequest>) -> bool {
        let input = self.input;
        let nodes = online_nodes(&input.state, &self.progress.current);
        let is_off = self.spec.direction == PowerDirection::Off;
        let turn = |start: StartOrder| if is_off { u32::MAX - start.rank() } else { start.rank() };
        let last_turn = turn(self.progress.last_start);
        let mut guests: Vec<&Instance> = Vec::new();
        for instance in input.state.instances.values() {
            let place = (turn(instance.settings.start), &instance.name);
            let is_next =
                self.progress.last_guest.as_ref().is_none_or(|last| place > (last_turn, last));
            if is_next && nodes.iter().any(|node| node.uuid == instance.primary) {
                guests.push(instance);
            }
        }
        guests.sort_by_cached_key(|guest| (turn(guest.settings.start), guest.name.clone()));
        let jobs = guests.into_iter().filter_map(|guest| Some((guest, op_for(guest)?)));
        for (guest, op) in jobs.take(GUESTS_PER_STEP_MAX) {
            let mut start = guest.settings.start;
            let last = self.progress.last_start;
            if self.progress.last_guest.is_some() && last.order == start.order {
                start.delay_s = start.delay_s.max(last.delay_s);
            } else if !self.step.jobs.is_empty() {
                // The next rank waits until these jobs have ended.
                break;
            }
            self.step.submit(guest.name.as_str(), vec![op]);
            self.progress.last_guest = Some(guest.name.clone());
            self.progress.last_start = start;
        }
        !self.step.jobs.is_empty()
    }

    fn switch_machines(mut self) -> Action {
        let machines = machines_to_switch(self.spec, self.input);
        for machines in machines.chunks(MACHINES_PER_JOB_MAX) {
            self.step.submit(join_names(machines), vec![switch_op(self.spec, machines).into()]);
        }
        self.progress.not_switched = machines;
        self.enter(PowerStage::Switching)
    }

    fn await_boot(mut self) -> Action {
        let since = self.input.now;
        self.progress.silent.clone_from(&self.spec.nodes);
        self.enter(PowerStage::Starting { since })
    }

    /// Starts the guests of each node as soon as it has booted. If they have a start order, which
    /// spans the nodes, it first waits for all nodes.
    fn start_guests(mut self, since: Timestamp) -> Action {
        let input = self.input;
        let delay = self.progress.last_start.delay();
        let mut outcomes = self.record.jobs.iter().filter_map(|job| job.outcome.as_ref());
        if delay.0 > 0 && outcomes.any(|outcome| !outcome.at.has_passed(delay, input.now)) {
            return Action::Wait(POLL_INTERVAL);
        }
        let has_submitted = self.submit_for_guests(|instance| {
            let op = InstanceStartup::new(instance.name.clone());
            is_down(input, instance).then(|| InstanceStartup { if_wanted: true, ..op }.into())
        });
        if has_submitted {
            return self.enter(PowerStage::Starting { since });
        }
        let awaited = online_nodes(&input.state, &self.progress.silent);
        self.progress.silent = names_of(&awaited);
        if awaited.is_empty() {
            return self.finish();
        }
        // A report alone is not enough, because it may be from before the machine went down.
        let Some(Answer::Ping(answered)) = &input.answer else {
            return Action::Ask(StepRequest::Ping(awaited.iter().map(|node| node.uuid).collect()));
        };
        let (booted, silent): (Vec<&Node>, Vec<&Node>) = awaited.into_iter().partition(|node| {
            let has_no_guests = node.witness || !node.vm_capable;
            answered.contains(&node.uuid) && (has_no_guests || input.report_of(node.uuid).is_some())
        });
        let has_order = input.state.instances.values().any(|guest| {
            guest.settings.start.order.is_some()
                && booted.iter().chain(&silent).any(|node| node.uuid == guest.primary)
        });
        let is_late = input.is_late(self.record, since, BOOT_TIMEOUT);
        if !booted.is_empty() && (silent.is_empty() || !has_order || is_late) {
            self.progress.silent = names_of(&silent);
            self.progress.current = names_of(&booted);
            self.progress.last_guest = None;
            return self.enter(PowerStage::Starting { since });
        }
        if is_late {
            return self.finish();
        }
        let text = format!("Waiting for {} ...", join_names(&self.progress.silent));
        Action::announce(self.record, text, Action::Wait(POLL_INTERVAL))
    }

    fn finish(mut self) -> Action {
        if self.spec.direction == PowerDirection::On {
            self.end_watcher_pause();
            self.list_paused_workflows();
        }
        let mut failures = Vec::new();
        if let Some(names) = format_names(&self.progress.not_switched) {
            failures.push(format!("the power of {names} was not switched"));
        }
        if self.progress.n_failed_guests > 0 {
            failures.push(format!("{} guest(s) did not start", self.progress.n_failed_guests));
        }
        if let Some(names) = format_names(&self.progress.silent) {
            failures.push(format!("no answer from {names}"));
        }
        if failures.is_empty() {
            return self.end(WorkflowStop::Succeeded);
        }
        let problem = WorkflowProblem::new(failures.join("; "))
            .hint("remove the cause and run the command again; it does only what is left");
        self.end(WorkflowStop::Failed(problem))
    }

    /// Ends the pause if a power-off has set it and the watcher would start no other guests.
    fn end_watcher_pause(&mut self) {
        let input = self.input;
        let state = &input.state;
        let pause = state.cluster.as_ref().and_then(|cluster| cluster.settings.watcher_pause);
        let Some(pause) = pause.filter(|pause| pause.in_force_until(input.now).is_some()) else {
            return;
        };
        let own: Vec<NodeUuid> =
            online_nodes(state, &self.spec.nodes).iter().map(|node| node.uuid).collect();
        let mut others = state.instances.values().filter(|guest| !own.contains(&guest.primary));
        if pause.time != WATCHER_PAUSE || others.any(|guest| is_down(input, guest)) {
            self.step.info("The watcher stays paused; `gnt-cluster watcher continue` ends that.");
        } else {
            self.pause_watcher(Millis(0));
            self.step.info("The watcher is no longer paused.");
        }
    }

    fn pause_watcher(&mut self, time: Millis) {
        let change = ClusterChange { watcher_pause: Some(time), ..ClusterChange::default() };
        self.step.deltas.push(ConfigDelta::ClusterChange { expected: None, change });
    }

    fn list_paused_workflows(&mut self) {
        let workflows = self.input.state.workflows.values();
        let paused = workflows.filter(|record| record.status == WorkflowStatus::Paused);
        if let Some(ids) = format_names(paused.map(|record| record.id)) {
            self.step.info(format!("These workflows are paused until you resume them: {ids}"));
        }
    }

    fn abort(mut self) -> Action {
        let input = self.input;
        self.step
            .info("Aborted. Guests that are down stay down; `gnt-cluster epo --on` starts them.");
        if input.state.watcher_pause(input.now).is_some() {
            self.step.info("The watcher stays paused; `gnt-cluster watcher continue` ends that.");
        }
        report_nodes(&mut self.step, &input.state, &self.spec.nodes);
        self.end(WorkflowStop::Aborted)
    }

    fn into_step(self) -> WorkflowStep {
        WorkflowStep { progress: Some(WorkflowProgress::Power(self.progress)), ..self.step }
    }

    fn enter(mut self, stage: PowerStage) -> Action {
        self.progress.stage = stage;
        Action::commit(self.into_step())
    }

    fn end(self, stop: WorkflowStop) -> Action {
        Action::stop(self.into_step(), stop)
    }
}
