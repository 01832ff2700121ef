//! The checks before a rolling workflow starts or continues, and after each of its rounds.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::names::NodeName;
use gantry_model::verify::{Code, VerifyReport};
use gantry_model::workflows::{
    RollingPreview, RollingSpec, WorkflowProblem, WorkflowProgress, WorkflowRecord, WorkflowSpec,
};

use super::rounds::with_round_rules;
use crate::verify::TASK_CODES;
use crate::workflows::emptying::{describe, find_obstacles, guests_on, plan_departures};
use crate::workflows::reporting::refusal;
use crate::workflows::{Answer, StepInput};
use crate::{format_names, node, wrong_input, wrong_state};

/// A message lists at most this many findings.
const SHOWN_MAX: usize = 5;

pub(in crate::workflows) fn check(spec: &RollingSpec, state: &ClusterState) -> Result<(), Fault> {
    if spec.nodes.is_empty() || spec.steps.is_empty() || spec.n_parallel == 0 {
        return Err(wrong_input("a rolling workflow needs nodes, steps and a size of its rounds"));
    }
    for (index, name) in spec.nodes.iter().enumerate() {
        node::find(state, name)?;
        if spec.nodes[..index].contains(name) {
            return Err(wrong_input(format!("node {name} is named twice")));
        }
    }
    Ok(())
}

/// Checks that `spec` describes the same work as an unfinished workflow, apart from its options.
/// The caller must compare the command lines.
///
/// # Errors
/// `WrongState` if the workflow has ended, is being aborted or does something else, and
/// `WrongInput` if `spec` is invalid.
pub fn check_continuation(
    record: &WorkflowRecord,
    spec: &RollingSpec,
    state: &ClusterState,
) -> Result<(), Fault> {
    check(spec, state)?;
    let id = record.id;
    if record.status.is_final() {
        return Err(wrong_state(format!("workflow {id} has ended: {}", record.status.as_str())));
    }
    if record.abort.is_some() {
        return Err(wrong_state(format!(
            "workflow {id} is being aborted; finish that with `gantry workflow abort {id}`"
        )));
    }
    let is_same = matches!(
        record.spec.as_ref(),
        WorkflowSpec::Rolling(old) if old.steps == spec.steps
    );
    let is_online = |name: &&NodeName| state.node_by_name(name).is_some_and(|node| !node.offline);
    if is_same
        && pending_nodes(record).iter().filter(is_online).all(|name| spec.nodes.contains(name))
    {
        return Ok(());
    }
    Err(other_commands_fault(record))
}

/// The fault for a request to continue a workflow that does something else.
#[must_use]
pub fn other_commands_fault(record: &WorkflowRecord) -> Fault {
    let id = record.id;
    wrong_state(format!(
        "another maintenance or upgrade is unfinished on {}; continue it with `gantry workflow \
         resume {id}`, or end it with `gantry workflow abort {id}`",
        format_names(pending_nodes(record)).unwrap_or_default()
    ))
}

fn pending_nodes(record: &WorkflowRecord) -> &[NodeName] {
    let WorkflowProgress::Rolling(progress) = &record.progress else { return &[] };
    &progress.pending
}

/// Plans the rounds. Fails if the cluster is not healthy, or if a guest cannot leave its node.
pub(in crate::workflows) fn preview(
    spec: &RollingSpec,
    input: &StepInput,
) -> Result<RollingPreview, Fault> {
    if let Some(Answer::Health(report)) = &input.answer
        && let Some(problem) = find_health_problem(report, &spec.ignored_errors)
    {
        return Err(refusal(&problem));
    }
    let mut departures = Vec::new();
    for name in &spec.nodes {
        let Some(rules) = spec.guests else { break };
        let leaving = [node::find(&input.state, name)?.uuid];
        departures.extend(plan_departures(input, rules, &leaving, guests_on(input, &leaving))?);
    }
    if let Some(problem) = find_obstacles(input, &departures) {
        return Err(refusal(&problem));
    }
    let pending: Vec<&str> = spec.nodes.iter().map(NodeName::as_str).collect();
    let rounds = with_round_rules(spec, input, |rules| rules.plan_all_rounds(pending));
    Ok(RollingPreview { rounds, departures: describe(input, departures) })
}

/// Describes the errors of `gnt-cluster verify` whose codes are not in `ignored`, if there are any.
pub(super) fn find_health_problem(
    report: &VerifyReport,
    ignored: &[Code],
) -> Option<WorkflowProblem> {
    let findings = report.parts.iter().flat_map(|part| &part.findings);
    // A dead receiver endangers no guest, and may well run on the node that is being rebooted.
    let findings = findings.filter(|finding| finding.problem.code != Code::ClusterNotify);
    let errors = findings
        .filter(|finding| !TASK_CODES.contains(&finding.problem.code))
        .filter(|finding| finding.problem.is_error && !ignored.contains(&finding.problem.code));
    let mut lines = String::new();
    for finding in errors.take(SHOWN_MAX) {
        let code = finding.problem.code.as_str();
        lines.push_str(&format!("\n  {code} {}: {}", finding.object, finding.problem.text));
    }
    (!lines.is_empty()).then(|| {
        WorkflowProblem::new(format!("the cluster is not healthy:{lines}"))
            .hint("`gnt-cluster verify` says what to do; --ignore-errors CODE accepts a finding")
    })
}
