//! Describes failed jobs and the state of nodes for the users of workflows.

use gantry_engine::state::{ClusterState, WorkflowStep};
use gantry_model::config::Instance;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{OobCommand, OobOutcome, Operation as _};
use gantry_model::units::Timestamp;
use gantry_model::workflows::{WorkflowJob, WorkflowProblem, WorkflowRecord};

use crate::{format_names, wrong_state};

/// Describes the first failed job of the last step. Returns `None` if no job has failed.
pub(super) fn find_job_failure(record: &WorkflowRecord) -> Option<WorkflowProblem> {
    describe_failure(&record.jobs)
}

/// Describes the first of these jobs that has failed.
pub(super) fn describe_failure<'a>(
    jobs: impl IntoIterator<Item = &'a WorkflowJob>,
) -> Option<WorkflowProblem> {
    let mut failed = jobs.into_iter().filter_map(|job| Some((job, job.error()?)));
    let (job, error) = failed.next()?;
    let mut text = format!("job {} for {} has failed: {error}", job.id, job.subject);
    let n_others = failed.count();
    if n_others > 0 {
        text.push_str(&format!("; {n_others} other job(s) have failed too"));
    }
    Some(WorkflowProblem::new(text).hint(format!("for details, run `gantry job info {}`", job.id)))
}

/// When the last job of the last step has ended.
pub(super) fn last_job_end(record: &WorkflowRecord) -> Timestamp {
    let outcomes = record.jobs.iter().filter_map(|job| job.outcome.as_ref());
    outcomes.map(|outcome| outcome.at).max().unwrap_or_default()
}

/// The refusal of a workflow that would stop at once.
pub(super) fn refusal(problem: &WorkflowProblem) -> Fault {
    wrong_state(format!("{}\n{}", problem.text, problem.hints.join("\n")))
}

/// After a failed migration, the guest may run on the target although that is not its primary.
pub(super) fn find_open_migration(
    state: &ClusterState,
    nodes: &[NodeUuid],
) -> Option<WorkflowProblem> {
    let instance = state.instances.values().find(|instance| {
        instance.unfinished_migration().is_some_and(|open| nodes.contains(&open.target))
    })?;
    let text = format!("instance {} may run on a node that is being emptied", instance.name);
    Some(WorkflowProblem::new(text).hint(cleanup_hint(instance)?))
}

/// Says how to finish the instance's migration. Returns `None` if it has no unfinished one.
pub(super) fn cleanup_hint(instance: &Instance) -> Option<String> {
    let name = &instance.name;
    let is_open = instance.unfinished_migration().is_some();
    is_open
        .then(|| format!("a migration did not finish; run `gnt-instance migrate --cleanup {name}`"))
}

/// Adds a hint for each instance of the last jobs whose migration is unfinished.
pub(super) fn add_cleanup_hints(
    mut problem: WorkflowProblem,
    record: &WorkflowRecord,
    state: &ClusterState,
) -> WorkflowProblem {
    for job in &record.jobs {
        let Ok(name) = InstanceName::new(&job.subject) else { continue };
        let Some(instance) = state.instance_by_name(&name) else { continue };
        if let Some(hint) = cleanup_hint(instance) {
            problem = problem.hint(hint);
        }
    }
    problem
}

/// The nodes whose power a job has switched. Its last opcode must be an [`OobCommand`], which
/// succeeds even if the out-of-band program fails.
pub(super) fn switched_nodes(job: &WorkflowJob) -> Vec<NodeName> {
    let Some(outcome) = &job.outcome else { return Vec::new() };
    let reports = OobCommand::decode_result(&outcome.result).ok().flatten().unwrap_or_default();
    let done = reports.into_iter().filter(|report| matches!(report.outcome, OobOutcome::Done(_)));
    done.map(|report| report.node).collect()
}

/// Logs in which state a workflow leaves these nodes.
pub(super) fn report_nodes<'a>(
    step: &mut WorkflowStep,
    state: &ClusterState,
    names: impl IntoIterator<Item = &'a NodeName>,
) {
    let mut in_service = Vec::new();
    let mut offline = Vec::new();
    let mut switched_off = Vec::new();
    for node in names.into_iter().filter_map(|name| state.node_by_name(name)) {
        if !node.powered {
            switched_off.push(&node.name);
        } else if node.offline {
            offline.push(&node.name);
        } else {
            in_service.push(&node.name);
        }
    }
    let groups =
        [("in service", in_service), ("marked offline", offline), ("switched off", switched_off)];
    for (condition, names) in groups {
        if let Some(names) = format_names(names) {
            step.info(format!("These nodes are {condition}: {names}"));
        }
    }
}
