//! Takes all guests over from Ganeti, or gives them back: one at a time on each node.
//!
//! The guests do not depend on each other, so a failure ends the workflow only after all others.

use std::collections::BTreeSet;

use gantry_engine::state::{WorkflowStep, WorkflowStop};
use gantry_model::config::adoption::GuestOwner;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceHandOver, Operation};
use gantry_model::workflows::{
    HandoverProgress, WorkflowJob, WorkflowProblem, WorkflowProgress, WorkflowRecord,
};

use super::action::{Action, POLL_INTERVAL, StepInput};
use crate::format_names;

pub(super) fn step(
    record: &WorkflowRecord,
    owner: GuestOwner,
    progress: &HandoverProgress,
    input: &StepInput,
) -> Action {
    if let Some(wait) = Action::wait_for_jobs_unless_forced(record) {
        return wait;
    }
    let mut step = WorkflowStep::default();
    let mut progress = progress.clone();
    for job in &record.jobs {
        note_outcome(job, owner, &mut progress, &mut step);
    }
    step.progress = Some(WorkflowProgress::Handover(progress.clone()));
    if record.abort.is_some() {
        step.info("Aborted: all guests keep running, and Gantry is in charge of the cluster.");
        return Action::stop(step, WorkflowStop::Aborted);
    }
    if input.awaits_reports() {
        return Action::Wait(POLL_INTERVAL);
    }

    let mut busy_nodes = BTreeSet::new();
    for name in input.state.instances_not_with(owner) {
        let Some(instance) = input.state.instance_by_name(&name) else { continue };
        let was_tried = progress.need_restart.contains(&name) || progress.failed.contains(&name);
        if !was_tried && busy_nodes.insert(instance.primary) {
            let op =
                InstanceHandOver { instance_name: name, to_ganeti: owner == GuestOwner::Ganeti };
            step.submit(instance.name.as_str(), vec![op.into()]);
        }
    }
    if !busy_nodes.is_empty() {
        return Action::commit(step);
    }
    let Some(names) = format_names(&progress.failed) else {
        return Action::stop(step, WorkflowStop::Succeeded);
    };
    let problem = WorkflowProblem::new(format!("{owner} did not get these instances: {names}"));
    Action::stop(step, WorkflowStop::Failed(problem))
}

fn note_outcome(
    job: &WorkflowJob,
    owner: GuestOwner,
    progress: &mut HandoverProgress,
    step: &mut WorkflowStep,
) {
    let (Some(outcome), Ok(name)) = (&job.outcome, InstanceName::new(&job.subject)) else { return };
    if outcome.error.is_some() {
        step.warn(format!("{name} has not moved; see `gantry job info {}`", job.id));
        progress.failed.insert(name);
    } else if let Ok(Some(Some(reason))) = InstanceHandOver::decode_result(&outcome.result) {
        step.warn(format!("{name} needs a restart: {reason}"));
        progress.need_restart.insert(name);
    } else {
        step.info(format!("{name} is with {owner}"));
        progress.n_done += 1;
    }
}
