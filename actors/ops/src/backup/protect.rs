//! OP_BACKUP_PROTECT: keeps a backup from being removed, or ends that.
//!
//! The mark is in the repository, so it also holds against the rules of another cluster.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::{BackupId, Repository};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::BackupProtect;
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::Facts;

use crate::repository::{RepositoryTask, find};
use crate::steps::guest;
use crate::{LogicalUnit, master, one_stage, wrong_input};

fn parse_id(op: &BackupProtect) -> Result<BackupId, Fault> {
    op.backup.parse().map_err(|reason| wrong_input(format!("backup: {reason}")))
}

/// The task that sets or ends the protection of backup `id`.
pub(super) fn protection_task(
    facts: &Facts,
    node: NodeUuid,
    repository: &Repository,
    id: BackupId,
    is_protected: bool,
) -> RepositoryTask {
    let (name, message) = if is_protected {
        ("protect the backup", format!("Protecting backup {id}"))
    } else {
        ("end the protection of the backup", format!("Ending the protection of backup {id}"))
    };
    let task_id = guest::derive_uuid(facts, "protection", 0);
    let action = BackupAction::Protect { id, is_protected };
    RepositoryTask::new(node, task_id, repository, action, name.to_owned(), message)
}

impl LogicalUnit for BackupProtect {
    type Plan = RepositoryTask;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        parse_id(self).map(drop)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let name = &find(state, self.repository.as_ref())?.name;
        Ok(one_stage([(LockName::repository(name), LockMode::Shared)]))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<RepositoryTask, Fault> {
        let repository = find(state, self.repository.as_ref())?;
        Ok(protection_task(facts, master(state)?.uuid, repository, parse_id(self)?, self.protected))
    }

    fn steps(&self, task: &RepositoryTask, done: &[StepRecord]) -> Vec<Step> {
        task.steps(done)
    }
}
