//! Answers queries about backup repositories.

use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::backups::Repository;
use gantry_model::errors::Fault;
use gantry_model::messages::{QueryBackupResults, QueryRepositories};
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::tasks::{RepositoryTasks, TaskKind, TaskRecord};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;

impl Handler<QueryRepositories> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryRepositories,
        reply: Reply<Result<Vec<(Repository, RepositoryTasks)>, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(self.context.verified_state().map(|state| repositories(&state)));
    }
}

fn repositories(state: &ClusterState) -> Vec<(Repository, RepositoryTasks)> {
    let rows = state.repositories.iter().map(|(name, repository)| {
        let tasks = state.repository_tasks.get(name).map(|tasks| RepositoryTasks::clone(tasks));
        (repository.redacted(), tasks.unwrap_or_default())
    });
    rows.collect()
}

impl Handler<QueryBackupResults> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryBackupResults,
        reply: Reply<Result<Vec<(InstanceName, TaskRecord)>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let state = self.context.verified_state();
        let delivery = ctx.delivery().clone();
        let reading = async move { state.map(|state| ClusterState::clone(&state)) };
        let answer = move |state| backup_results(&state, &message.repository);
        self.answer_on_pool("list backup results", reading, answer, reply, &delivery, ctx);
    }
}

fn backup_results(
    state: &ClusterState,
    repository: &RepositoryName,
) -> Result<Vec<(InstanceName, TaskRecord)>, Fault> {
    if !state.repositories.contains_key(repository) {
        return Err(not_known_fault("Repository", repository.as_str()));
    }
    let results = state.instance_names.iter().filter_map(|(name, uuid)| {
        let mut tasks = state.instance_tasks.get(uuid)?.iter();
        let backup = tasks.find(|task| {
            task.kind == TaskKind::Backup && task.repository.as_ref() == Some(repository)
        })?;
        Some((name.clone(), backup.record.clone()))
    });
    Ok(results.collect())
}
