//! OP_BACKUP_VERIFY: checks the integrity of backups in a repository.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::BackupVerify;
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::Facts;

use crate::repository::{RepositoryTask, find, parse_backup_id};
use crate::steps::guest;
use crate::{LogicalUnit, master, one_stage};

impl LogicalUnit for BackupVerify {
    type Plan = RepositoryTask;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        parse_backup_id(self.backup.as_ref()).map(drop)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let name = &find(state, self.repository.as_ref())?.name;
        Ok(one_stage([(LockName::repository(name), LockMode::Shared)]))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<RepositoryTask, Fault> {
        let repository = find(state, self.repository.as_ref())?;
        let id = parse_backup_id(self.backup.as_ref())?;
        let action =
            BackupAction::Verify { instance: self.instance_name.clone(), id, disks: vec![] };
        let node = master(state)?.uuid;
        let task_id = guest::derive_uuid(facts, "work", 0);
        let message = format!("Verifying backups in repository {}", repository.name);
        Ok(RepositoryTask::new(
            node,
            task_id,
            repository,
            action,
            "verify the backups".to_owned(),
            message,
        ))
    }

    fn steps(&self, task: &RepositoryTask, done: &[StepRecord]) -> Vec<Step> {
        task.steps(done)
    }
}
