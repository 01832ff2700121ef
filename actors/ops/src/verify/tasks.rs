//! Checks of what Gantry does in the background.
//!
//! Unlike the other checks, these do not skip an instance while a job works on it. Otherwise each
//! retry would look like the end of the problem.

use gantry_engine::automation::{TaskProblem, TaskSubject};
use gantry_engine::state::ClusterState;
use gantry_link::identity::LEAF_LIFETIME_DAYS;
use gantry_model::config::backups::BackupId;
use gantry_model::tasks::{MasterTask, TaskKind, TaskSuccess};
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, Problem, VerifyReportPart};
use gantry_model::workflows::WorkflowStatus;

use super::config::DAY_S;
use super::{Findings, Scope};
use crate::workflows::find_repair_problem;

/// The errors of background tasks. They do not stop a rolling maintenance: they say nothing about
/// whether a node can be spared, and the maintenance itself can make a backup fail.
pub(crate) const TASK_CODES: [Code; 9] = [
    Code::ClusterAcme,
    Code::InstanceBackup,
    Code::InstanceDrill,
    Code::InstanceSnapshot,
    Code::InstanceReplica,
    Code::InstanceRepair,
    Code::RepositoryPrune,
    Code::RepositoryCopy,
    Code::RepositoryDamage,
];

/// Nodes renew their certificates when a third of the lifetime is left. A week later, the renewal
/// is overdue. With a higher value, a node that was switched off for a few days would be reported.
const RENEWAL_OVERDUE_DAYS_LEFT: u64 = LEAF_LIFETIME_DAYS / 3 - 7;

pub(super) fn check(state: &ClusterState, now: Timestamp, findings: &mut Findings) {
    for problem in state.task_problems(now) {
        add_task_problem(&problem, findings);
    }
    for (name, tasks) in &state.repository_tasks {
        let Some(newest) = tasks.damaged.first() else { continue };
        let owner = newest.instance.as_ref().map(|name| format!(" of instance {name}"));
        let text = format!(
            "it has damaged backups, of which the newest is {}{}",
            BackupId(newest.started.0),
            owner.unwrap_or_default()
        );
        let fix = format!(
            "make new backups or remove these with `gantry backup forget`, then run `gantry backup \
             verify -r {name}`"
        );
        findings.add_error(Code::RepositoryDamage, name.as_str(), text, fix);
    }
    for instance in state.instances.values() {
        if let Some(problem) = find_repair_problem(instance, now) {
            findings.add(instance.name.as_str(), problem);
        }
    }
    for record in state.workflows.values() {
        if record.status == WorkflowStatus::Paused && record.problem.is_some() {
            let id = record.id;
            let text = format!(
                "workflow {id} ({}) has paused after a failure",
                record.spec.kind().as_str()
            );
            let fix = format!("see `gantry workflow info {id}`, then resume or abort it");
            findings.add_warning(Code::ClusterWorkflow, "", text, fix);
        }
    }
}

/// Adds the findings and the last successes of the master's own tasks to `part`.
pub fn add_master_tasks(part: &mut VerifyReportPart, tasks: &[MasterTask]) {
    let mut findings = Findings::default();
    for MasterTask { kind, last_success, failure } in tasks {
        let success = |at| TaskSuccess { task: *kind, object: String::new(), at };
        part.successes.extend(last_success.map(success));
        if let Some(reason) = failure {
            let name = kind.as_str();
            let text = format!("the master's task {name} fails: {reason}");
            let fix = "remove the cause; the master keeps trying".to_owned();
            findings.add_error(Code::ClusterTask, name, text, fix);
        }
    }
    part.findings.extend(findings.0);
}

fn add_task_problem(problem: &TaskProblem<'_>, findings: &mut Findings) {
    let TaskProblem { subject, trouble } = problem;
    let repeat = |command: String| format!("remove the cause, then run `gantry backup {command}`");
    let snapshot_fix = |name| {
        format!("remove the cause, or run `gnt-instance modify --snapshot-schedule none {name}`")
    };
    match *subject {
        TaskSubject::Backup(name, repository) => {
            let text = format!("its backup to repository {repository} {trouble}");
            let fix = repeat(format!("create -r {repository} {name}"));
            findings.add_error(Code::InstanceBackup, name.as_str(), text, fix);
        }
        TaskSubject::Drill(name, repository) => {
            let text = format!("its restore drill from repository {repository} {trouble}");
            let fix = repeat(format!("drill -r {repository} {name}"));
            findings.add_error(Code::InstanceDrill, name.as_str(), text, fix);
        }
        TaskSubject::Copy(name) => {
            let text = format!("the copy of backups to it {trouble}");
            findings.add_error(
                Code::RepositoryCopy,
                name.as_str(),
                text,
                repeat(format!("copy {name}")),
            );
        }
        TaskSubject::Prune(name) => {
            let text = format!("its prune {trouble}");
            let fix = repeat(format!("prune -r {name}"));
            findings.add_error(Code::RepositoryPrune, name.as_str(), text, fix);
        }
        TaskSubject::Replica(name) => {
            let text = format!("the update of its replica {trouble}");
            let fix = format!("remove the cause, then run `gantry instance replicate {name}`");
            findings.add_error(Code::InstanceReplica, name.as_str(), text, fix);
        }
        TaskSubject::Snapshot(name) => {
            let text = format!("its scheduled snapshot {trouble}");
            findings.add_error(Code::InstanceSnapshot, name.as_str(), text, snapshot_fix(name));
        }
        TaskSubject::SnapshotRemoval(name) => {
            let text = format!("the removal of an expired snapshot {trouble}");
            findings.add_error(Code::InstanceSnapshot, name.as_str(), text, snapshot_fix(name));
        }
    }
}

/// Warns about a certificate that should have been renewed by now. `subject` names it.
pub(super) fn check_renewal(subject: &str, left_s: u64, fix: String) -> Option<Problem> {
    (left_s < RENEWAL_OVERDUE_DAYS_LEFT * DAY_S).then(|| {
        let text = format!("the renewal of {subject} is overdue");
        Problem::new(Code::ClusterClientCert, text, fix).error_if(false)
    })
}

pub(super) fn repository_successes(state: &ClusterState) -> Vec<TaskSuccess> {
    let mut successes = Vec::new();
    for (name, tasks) in &state.repository_tasks {
        let success = |task, at| TaskSuccess { task, object: name.to_string(), at };
        successes.extend(tasks.prune.last_success.map(|at| success(TaskKind::Prune, at)));
        successes.extend(tasks.copy.last_success.map(|at| success(TaskKind::Copy, at)));
        successes.extend(tasks.last_verified.map(|at| success(TaskKind::Verify, at)));
    }
    successes
}

/// When the oldest certificate of each node was issued. All have the same lifetime.
pub(super) fn renewal_successes(scope: &Scope<'_>) -> Vec<TaskSuccess> {
    let mut successes = Vec::new();
    for node in &scope.nodes {
        let report = scope.evidence.health_report(node);
        if let Some(expiry) = report.and_then(|(_, report)| report.certificate_expiry) {
            let at = Timestamp(expiry.0.saturating_sub(LEAF_LIFETIME_DAYS * DAY_S * 1_000_000));
            successes.push(TaskSuccess {
                task: TaskKind::Renewal,
                object: node.name.to_string(),
                at,
            });
        }
    }
    successes
}
