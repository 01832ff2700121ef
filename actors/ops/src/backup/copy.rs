//! OP_BACKUP_COPY: copies backups from one repository to another.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::Repository;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::BackupCopy;
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::Facts;

use crate::repository::{RepositoryTask, find, find_writable, lock_task};
use crate::steps::guest;
use crate::{LogicalUnit, master, one_stage, wrong_input};

/// Returns the source and the target.
fn find_both<'a>(op: &BackupCopy, state: &'a ClusterState) -> Result<[&'a Repository; 2], Fault> {
    let target = find_writable(state, Some(&op.repository))?;
    let Some(source) = op.source.as_ref().or(target.copy_of.as_ref()) else {
        return Err(wrong_input(format!(
            "source: repository {} is not the copy of another one, so name the source with --from",
            target.name
        )));
    };
    let source = find(state, Some(source))?;
    if source.place.trim_end_matches('/') == target.place.trim_end_matches('/') {
        return Err(wrong_input("source: a repository cannot be copied to itself"));
    }
    Ok([source, target])
}

impl LogicalUnit for BackupCopy {
    type Plan = Vec<RepositoryTask>;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let both = find_both(self, state)?;
        Ok(one_stage(
            both.map(|repository| (LockName::repository(&repository.name), LockMode::Shared)),
        ))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let [source, target] = find_both(self, state)?;
        let node = master(state)?.uuid;
        let copy = RepositoryTask::new(
            node,
            guest::derive_uuid(facts, "work", 0),
            target,
            BackupAction::Copy { from: Box::new(source.clone()) },
            "copy the backups".to_owned(),
            format!("Copying backups from repository {} to {}", source.name, target.name),
        );
        // The locks come first, because one damaged backup makes every copy fail.
        Ok(lock_task(facts, node, target, false).into_iter().chain([copy]).collect())
    }

    fn steps(&self, tasks: &Self::Plan, done: &[StepRecord]) -> Vec<Step> {
        tasks.iter().flat_map(|task| task.steps(done)).collect()
    }
}
