//! The rules that hold for all workflows, and the choice of the step function.

use gantry_engine::state::{ClusterState, WorkflowStep, WorkflowStop};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::units::Millis;
use gantry_model::workflows::{
    WorkflowPreview, WorkflowProblem, WorkflowProgress, WorkflowRecord, WorkflowSpec,
    WorkflowStatus,
};

use super::action::{Action, IDLE_WAIT, POLL_INTERVAL, StepInput, StepRequest};
use super::{apply, handover, moves, node_maintenance, power, repair, rolling};

/// How long a client can still claim a workflow whose start was not answered. This is longer than a
/// client retries. With a higher value, a workflow that its user has given up on blocks others.
const UNANSWERED_TIMEOUT: Millis = Millis(120_000);

/// Checks that a workflow can start now.
///
/// # Errors
/// `WrongInput` or `UnknownEntity` if the specification is invalid, `QueueDrained`, and
/// `WrongState` if it conflicts with another workflow or does not fit the cluster.
pub fn check(spec: &WorkflowSpec, state: &ClusterState) -> Result<(), Fault> {
    if is_drained(state) {
        let text = "`gnt-cluster queue undrain` opens it again";
        return Err(Fault::new(FaultCode::QueueDrained, text));
    }
    state.check_workflow_conflicts(spec)?;
    match spec {
        WorkflowSpec::Moves(plan) => moves::check(plan, state),
        WorkflowSpec::Rolling(spec) => rolling::check(spec, state),
        WorkflowSpec::NodeMaintenance(spec) => node_maintenance::check(spec, state),
        WorkflowSpec::Repair(spec) => repair::check(spec),
        WorkflowSpec::Power(spec) => power::check(spec, state),
        WorkflowSpec::Handover(_) => crate::adoption::require_trial(state),
        WorkflowSpec::Apply(spec) => apply::check_apply(spec),
    }
}

/// The request whose answer [`preview`] needs, if any.
#[must_use]
pub fn preview_request(spec: &WorkflowSpec, state: &ClusterState) -> Option<StepRequest> {
    match spec {
        WorkflowSpec::Moves(_)
        | WorkflowSpec::NodeMaintenance(_)
        | WorkflowSpec::Power(_)
        | WorkflowSpec::Apply(_)
        | WorkflowSpec::Handover(_) => None,
        WorkflowSpec::Rolling(_) => Some(StepRequest::Health),
        WorkflowSpec::Repair(_) => repair::find_request(state),
    }
}

/// Returns what a workflow would do, regardless of other workflows.
///
/// # Errors
/// `WrongState` if it would stop at once, and `NotStarted` while the master is new.
pub fn preview(spec: &WorkflowSpec, input: &StepInput) -> Result<WorkflowPreview, Fault> {
    // The nodes of a power workflow may well be off, and an emergency cannot wait.
    if input.awaits_reports() && !matches!(spec, WorkflowSpec::Power(_)) {
        let text = "the master is new and has not heard from all nodes yet";
        return Err(Fault::new(FaultCode::NotStarted, text));
    }
    Ok(match spec {
        WorkflowSpec::Moves(_) => WorkflowPreview::Moves,
        WorkflowSpec::Rolling(spec) => WorkflowPreview::Rolling(rolling::preview(spec, input)?),
        WorkflowSpec::NodeMaintenance(spec) => {
            node_maintenance::check(spec, &input.state)?;
            WorkflowPreview::NodeMaintenance(node_maintenance::preview(spec, input)?)
        }
        WorkflowSpec::Repair(spec) => WorkflowPreview::Repair(repair::preview(spec, input)),
        WorkflowSpec::Power(spec) => WorkflowPreview::Power(power::preview(spec, input)),
        WorkflowSpec::Apply(_) => {
            return Err(crate::wrong_input("the plan of a manifest has a request of its own"));
        }
        WorkflowSpec::Handover(owner) => {
            WorkflowPreview::Handover(input.state.instances_not_with(*owner))
        }
    })
}

/// Decides what to do next for a workflow that is neither paused nor finished.
#[must_use]
pub fn step(record: &WorkflowRecord, input: &StepInput) -> Action {
    if record.status == WorkflowStatus::Starting {
        return wait_for_acknowledgement(record, input);
    }
    let action = match (record.spec.as_ref(), &record.progress) {
        (WorkflowSpec::Moves(plan), WorkflowProgress::Moves(progress)) => {
            moves::step(record, plan, progress, input)
        }
        (WorkflowSpec::Rolling(spec), WorkflowProgress::Rolling(progress)) => {
            rolling::step(record, spec, progress, input)
        }
        (WorkflowSpec::NodeMaintenance(spec), WorkflowProgress::NodeMaintenance(progress)) => {
            node_maintenance::step(record, spec, *progress, input)
        }
        (WorkflowSpec::Repair(spec), WorkflowProgress::Repair(progress)) => {
            repair::step(record, spec, progress, input)
        }
        (WorkflowSpec::Power(spec), WorkflowProgress::Power(progress)) => {
            power::step(record, spec, progress, input)
        }
        (WorkflowSpec::Handover(owner), WorkflowProgress::Handover(progress)) => {
            handover::step(record, *owner, progress, input)
        }
        (WorkflowSpec::Apply(spec), WorkflowProgress::Apply(progress)) => {
            apply::step(record, spec, *progress, input)
        }
        _ => {
            let problem = WorkflowProblem::new("its progress belongs to another kind of workflow")
                .hint("this is a bug in Gantry: please report it");
            Action::stop(WorkflowStep::default(), WorkflowStop::Failed(problem))
        }
    };
    if is_drained(&input.state) && matches!(&action, Action::Commit(step) if !step.jobs.is_empty())
    {
        let text = "Waiting for `gnt-cluster queue undrain`".to_owned();
        return Action::announce(record, text, Action::Wait(POLL_INTERVAL));
    }
    action
}

/// A master that has lost its majority may commit a start long after the client has given up. Such
/// a workflow must not run.
fn wait_for_acknowledgement(record: &WorkflowRecord, input: &StepInput) -> Action {
    if !record.started.has_passed(UNANSWERED_TIMEOUT, input.now) {
        return Action::Wait(IDLE_WAIT);
    }
    let problem = WorkflowProblem::new("it did not start: its client never got its number");
    Action::stop(WorkflowStep::default(), WorkflowStop::Failed(problem))
}

fn is_drained(state: &ClusterState) -> bool {
    state.cluster.as_ref().is_some_and(|cluster| cluster.settings.queue_drained)
}
