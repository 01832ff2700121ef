//! Carries out the changes of a manifest, stage by stage.
//!
//! Later stages rely on earlier ones, so a failure ends the workflow. Applying the manifest again
//! plans what is left.

use gantry_engine::state::{ClusterState, WorkflowStep, WorkflowStop};
use gantry_model::accounts::AccountChange;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::OpCode;
use gantry_model::workflows::{
    APPLY_CHANGES_MAX, ApplyProgress, ApplySpec, ChangeAction, ObjectChange, Work, WorkflowProblem,
    WorkflowProgress, WorkflowRecord,
};

use super::action::{Action, POLL_INTERVAL, StepInput};
use super::reporting::find_job_failure;
use crate::projection::apply_action;
use crate::wrong_input;

/// Maximum number of jobs in one step. The next step waits for all of them, so a lower value leaves
/// nodes idle; a higher one takes the places in the queue that other users need.
const STEP_JOBS_MAX: usize = 500;

const CONTINUE_HINT: &str = "the changes before it stay; apply the file again to make the others";

/// Checks the changes of a manifest as far as that is possible without the cluster.
///
/// # Errors
/// `WrongInput` if there are too many, or one is invalid or of a kind that no manifest leads to.
pub fn check_apply(spec: &ApplySpec) -> Result<(), Fault> {
    if spec.changes.len() > APPLY_CHANGES_MAX {
        return Err(wrong_input(format!(
            "the file needs {} changes, and at most {APPLY_CHANGES_MAX} can be made at once; add \
             its objects in several parts",
            spec.changes.len()
        )));
    }
    for change in &spec.changes {
        let Work::Job(requests) = &change.work else { continue };
        if requests.is_empty() {
            return Err(wrong_input(format!("the job for {} has no opcode", change.object)));
        }
        for request in requests {
            if has_secrets(&request.op) || !is_for_manifests(&request.op) {
                let id = request.op.op_id();
                return Err(wrong_input(format!("this {id} cannot be part of a manifest")));
            }
        }
    }
    Ok(())
}

/// A workflow would store them unsealed.
fn has_secrets(op: &OpCode) -> bool {
    let mut op = op.clone();
    op.private_mut().iter().any(|private| !private.is_empty())
        || op.secret().is_some()
        || op.secret_mut().is_some_and(|secret| secret.names().next().is_some())
}

fn is_for_manifests(op: &OpCode) -> bool {
    matches!(
        op,
        OpCode::FirewallAdd(_)
            | OpCode::FirewallSetParams(_)
            | OpCode::FirewallRemove(_)
            | OpCode::ImageAdd(_)
            | OpCode::ImageRemove(_)
            | OpCode::NetworkAdd(_)
            | OpCode::NetworkCreate(_)
            | OpCode::NetworkSetParams(_)
            | OpCode::NetworkSetFirewall(_)
            | OpCode::NetworkConnect(_)
            | OpCode::NetworkDisconnect(_)
            | OpCode::NetworkRemove(_)
            | OpCode::RepositorySet(_)
            | OpCode::InstanceCreate(_)
            | OpCode::InstanceSetParams(_)
            | OpCode::InstanceGrowDisk(_)
            | OpCode::InstanceStartup(_)
            | OpCode::InstanceShutdown(_)
            | OpCode::InstanceRemove(_)
            | OpCode::TagsSet(_)
            | OpCode::TagsDel(_)
    )
}

/// Makes changes of accounts in a copy of the state, and returns their deltas.
///
/// # Errors
/// The fault with which the log would refuse them.
pub fn project_accounts(
    state: &mut ClusterState,
    changes: &[AccountChange],
    now: gantry_model::units::Timestamp,
) -> Result<Vec<ConfigDelta>, Fault> {
    let deltas = Vec::from_iter(changes.iter().cloned().map(Box::new).map(ConfigDelta::Account));
    apply_action(state, &StepAction::Config(deltas.clone()), now)?;
    Ok(deltas)
}

pub(super) fn step(
    record: &WorkflowRecord,
    spec: &ApplySpec,
    progress: ApplyProgress,
    input: &StepInput,
) -> Action {
    if let Some(wait) = Action::wait_for_jobs_unless_forced(record) {
        return wait;
    }
    let pending = &spec.changes[progress.n_started..];
    let mut step = WorkflowStep::default();
    if record.abort.is_some() {
        step.info(format!("Aborted: {} changes were not made.", pending.len()));
        return Action::stop(step, WorkflowStop::Aborted);
    }
    if let Some(problem) = find_job_failure(record) {
        return fail(problem);
    }
    let Some(next) = pending.first() else { return Action::stop(step, WorkflowStop::Succeeded) };
    let in_stage = pending.iter().take_while(|change| change.stage == next.stage);
    let batch = Vec::from_iter(in_stage.take(free_places(record, &input.state)));
    if batch.is_empty() {
        return Action::Wait(POLL_INTERVAL);
    }
    let mut state = input.state.clone();
    for change in &batch {
        if let Err(fault) = add_change(&mut step, spec, change, &mut state, input) {
            return fail(WorkflowProblem::new(format!("{}: {}", change.object, fault.one_line())));
        }
    }
    let n_started = progress.n_started + batch.len();
    step.progress = Some(WorkflowProgress::Apply(ApplyProgress { n_started, ..progress }));
    Action::commit(step)
}

/// A member has only a share of the queue, also for the jobs of a workflow.
fn free_places(record: &WorkflowRecord, state: &ClusterState) -> usize {
    state.free_places_in_queue(&record.job_defaults.origin).min(STEP_JOBS_MAX)
}

fn add_change(
    step: &mut WorkflowStep,
    spec: &ApplySpec,
    change: &ObjectChange,
    state: &mut ClusterState,
    input: &StepInput,
) -> Result<(), Fault> {
    // Hours may have passed, in which somebody has given its name to another object.
    let provenance = state.provenance.get(&change.object);
    if change.action == ChangeAction::Delete
        && !provenance.is_some_and(|known| known.is_whole && known.manifest == spec.manifest)
    {
        return Err(crate::wrong_state("it is no longer the one that this file has created"));
    }
    match &change.work {
        Work::Accounts(changes) => {
            step.deltas.extend(project_accounts(state, changes, input.now)?);
            step.info(format!("Applied to {}", change.object));
        }
        Work::Job(requests) => {
            let mut requests = requests.clone();
            for request in &mut requests {
                crate::add_firmware_disks(&mut request.op, state);
                crate::check_arguments(&request.op)?;
            }
            // The engine reads the subject to record what the job has created.
            step.submit(change.object.to_string(), requests);
        }
    }
    Ok(())
}

fn fail(problem: WorkflowProblem) -> Action {
    Action::stop(WorkflowStep::default(), WorkflowStop::Failed(problem.hint(CONTINUE_HINT)))
}
