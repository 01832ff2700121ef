//! Opcodes and shared helpers for backup repositories, which Ganeti does not have.
//!
//! Backups, verifications and restores share the repository's lock; a prune holds it exclusively.
//! Tasks that need no disk run on the master node.

mod add;
pub(crate) mod drill_policy;
mod list;
mod protection;
mod remove;
#[cfg(test)]
mod tests;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::InstanceSettings;
use gantry_model::config::backups::{BackupId, Repository};
use gantry_model::config::description::{FoundBackup, InstanceDescription};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::{InstanceName, ProjectName, RepositoryName};
use gantry_model::rpc::calls::{BackupAction, NodeBackup, NodeCall};
use gantry_model::rpc::facts::Facts;
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{format_names, one_stage, wrong_input};
use crate::steps::guest;
use crate::steps::progress::next_report_delay;

/// Looks up a repository by name. Without a name, the cluster must have a default one.
pub(super) fn find<'a>(
    state: &'a ClusterState,
    name: Option<&RepositoryName>,
) -> Result<&'a Repository, Fault> {
    let repositories = &state.repositories;
    let by_name = |name| repositories.get(name).map(AsRef::as_ref);
    if let Some(found) = name.map_or_else(|| state.default_repository(), by_name) {
        return Ok(found);
    }
    let text = match (name, format_names(repositories.keys())) {
        (_, None) => "the cluster has no repository; `gantry repository add` adds one".to_owned(),
        (Some(name), Some(known)) => format!("repository {name} does not exist; there are {known}"),
        (None, Some(known)) => format!("choose one of the repositories with --repository: {known}"),
    };
    Err(Fault::new(FaultCode::UnknownEntity, text))
}

/// Like [`find`], but refuses a view of an earlier time.
pub(super) fn find_writable<'a>(
    state: &'a ClusterState,
    name: Option<&RepositoryName>,
) -> Result<&'a Repository, Fault> {
    let repository = find(state, name)?;
    let Some(at) = repository.as_of else { return Ok(repository) };
    Err(wrong_input(format!(
        "repository {} is a read-only view as of {}",
        repository.name,
        at.to_utc_text()
    )))
}

/// The task that extends the object locks of a repository, if it has any.
pub(super) fn lock_task(
    facts: &Facts,
    node: NodeUuid,
    repository: &Repository,
    is_forced: bool,
) -> Option<RepositoryTask> {
    let task_id = guest::derive_uuid(facts, "object lock", 0);
    let action = BackupAction::Lock { is_forced };
    let name = "extend the object locks".to_owned();
    let message = format!("Checking the object locks of repository {}", repository.name);
    (repository.lock_days > 0)
        .then(|| RepositoryTask::new(node, task_id, repository, action, name, message))
}

/// Describes each schedule of the repository that does nothing, because of the tag that it names.
/// The second text is the option that changes the tag.
pub(crate) fn find_idle_schedules(
    state: &ClusterState,
    repository: &Repository,
) -> Vec<(String, &'static str)> {
    let mut idle = Vec::new();
    if let Some(tag) = &repository.tag
        && repository.schedule.is_some()
        && state.count_covered(repository) == 0
    {
        idle.push((format!("backs up nothing, because no instance has the tag {tag}"), "--tag"));
    }
    if let Some(tag) = &repository.drills.tag
        && repository.drills.schedule.is_some()
        && !state.instances.values().any(|instance| instance.tags.contains(tag))
    {
        idle.push((
            format!("drills nothing, because no instance has the tag {tag}"),
            "--drill-tag",
        ));
    }
    idle
}

/// Returns the description of a backup's instance, with the sizes that its disks really had.
pub(crate) fn read_description(backup: &FoundBackup) -> Result<InstanceDescription, Fault> {
    let mut description = backup.description.read().map_err(|error| {
        Fault::from_error(
            FaultCode::WrongState,
            format!("cannot read backup {}", backup.id),
            &error,
        )
    })?;
    for (disk, size) in description.disks.iter_mut().zip(&backup.disk_sizes) {
        disk.request.size = disk.request.size.max(*size);
    }
    Ok(description)
}

/// Checks that the latest backup of `name` is from the project into which it is restored. A member
/// of another one may have reused the name.
pub(crate) fn check_project_of_latest(
    stored: &InstanceSettings,
    name: &str,
    project: Option<&ProjectName>,
) -> Result<(), Fault> {
    match project {
        Some(project) if stored.project.as_ref() != Some(project) => Err(wrong_input(format!(
            "the latest backup of {name} was not made in project {project}; choose one with \
                 --backup from `gantry backup catalog -o +project {name}`"
        ))),
        _ => Ok(()),
    }
}

pub(super) fn parse_backup_id(text: Option<&String>) -> Result<Option<BackupId>, Fault> {
    text.map(|text| text.parse().map_err(|reason| wrong_input(format!("backup: {reason}"))))
        .transpose()
}

/// The error for a missing backup. `what` follows the word "backup" in the message.
pub(super) fn backup_not_found(what: &str) -> Fault {
    wrong_input(format!("the repository has no backup {what}; `gantry backup catalog` lists them"))
}

pub(super) fn no_backup_of_instance(instance: &InstanceName) -> Fault {
    backup_not_found(&format!("of an instance with the full name {instance}"))
}

pub(super) fn locks_with_instance(
    state: &ClusterState,
    repository: Option<&RepositoryName>,
    instance: &InstanceName,
) -> Result<LockStage, Fault> {
    guest::find(state, instance)?;
    let shared = (LockName::repository(&find(state, repository)?.name), LockMode::Shared);
    Ok(one_stage([shared, (LockName::instance(instance), LockMode::Exclusive)]))
}

/// A long-running repository operation on a node. Each progress report starts another step.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepositoryTask {
    node: NodeUuid,
    name: String,
    message: String,
    call: NodeBackup,
}

impl RepositoryTask {
    /// `task_id` must be unique across jobs, or this task would resume another job's operation.
    /// `name` names the steps, and `message` is written to the job log.
    pub(super) fn new(
        node: NodeUuid,
        task_id: Uuid,
        repository: &Repository,
        action: BackupAction,
        name: String,
        message: String,
    ) -> Self {
        let repository = Box::new(repository.clone());
        let call = NodeBackup { task_id, repository, action, report_after: None };
        Self { node, name, message, call }
    }

    pub(super) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let step = |n_reports| {
            // The interval grows so that the steps can cover more than a week. A canceled job
            // ends at its next report.
            let usual = Millis(match n_reports {
                0..12 => 5_000,
                12..120 => 30_000,
                _ => 900_000,
            });
            let report_after = Some(next_report_delay(n_reports, usual));
            let call = NodeBackup { report_after, ..self.call.clone() };
            Step::new(&self.name, StepAction::call(self.node, call))
        };
        let is_own = |record: &&StepRecord| {
            matches!(&record.step.action, StepAction::Call { call, .. }
                if matches!(&**call, NodeCall::NodeBackup(backup)
                    if backup.task_id == self.call.task_id))
        };
        let reports = done.iter().filter(is_own).filter_map(StepRecord::answer::<NodeBackup>);
        let first = step(0)
            .with_message(&self.message)
            .undone_by(StepAction::call(self.node, self.call.clone()));
        std::iter::once(first).chain((1..=reports.count()).map(step)).collect()
    }
}
