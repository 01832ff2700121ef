//! Restores a backup from a repository.

pub(crate) mod live;

use gantry_engine::state::ClusterState;
use gantry_model::config::backups::{BackupId, Repository};
use gantry_model::config::description::FoundBackup;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::{Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use super::export::Dumps;
use crate::instance::create::inheritance::{Original, Relation};
use crate::instance::create::{Plan, kept_locks, requested_settings};
use crate::repository::{self, RepositoryTask};
use crate::steps::guest;
use crate::steps::mirror::Replicas;
use crate::{master, require_answer, wrong_input};

/// The backup that an opcode names.
pub(crate) struct Backup {
    /// `None` is the only one.
    pub(crate) repository: Option<RepositoryName>,
    /// The instance that was backed up.
    pub(crate) instance: InstanceName,
    /// `None` is the latest.
    pub(crate) id: Option<BackupId>,
    /// Whether the guest starts while its disks are still being restored.
    pub(crate) is_live: bool,
}

/// The restore of a backup that was found.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Restore {
    repository: Repository,
    instance: InstanceName,
    id: BackupId,
    pub(super) is_live: bool,
    pub(super) dumps: Dumps,
}

impl Backup {
    pub(super) fn parse(op: &InstanceCreate, id: Option<BackupId>) -> Result<Self, Fault> {
        let name = op.src_path.as_deref().unwrap_or(op.instance_name.as_str());
        let instance = name.parse().map_err(|error| wrong_input(format!("src_path: {error}")))?;
        Ok(Self { repository: op.repository.clone(), instance, id, is_live: op.live })
    }

    /// Keeps a prune from removing the backup. A repository that does not exist is refused later.
    pub(super) fn lock(&self, state: &ClusterState) -> Option<(LockName, LockMode)> {
        let repository = repository::find(state, self.repository.as_ref()).ok()?;
        Some((LockName::repository(&repository.name), LockMode::Shared))
    }

    /// The query for the master node.
    pub(super) fn query(&self, state: &ClusterState) -> Result<TypedQuery<FoundBackup>, Fault> {
        let repository = repository::find(state, self.repository.as_ref())?;
        Ok(TypedQuery::backup(repository, self.instance.clone(), self.id))
    }

    pub(super) fn original(
        &self,
        op: &InstanceCreate,
        state: &ClusterState,
        facts: &Facts,
    ) -> Result<Original, Fault> {
        check_name_is_free(&op.instance_name, state)?;
        let found = require_answer(facts, master(state)?, &self.query(state)?)?;
        let description = repository::read_description(found)?;
        if self.id.is_none() {
            let project = requested_settings(op)?.project;
            let name = self.instance.as_str();
            repository::check_project_of_latest(&description.settings, name, project.as_ref())?;
        }
        Ok(Original {
            is_trusted: found.is_signed,
            harmless_private: found.harmless_private.clone(),
            ..Original::trusted(Relation::Restore, description)
        })
    }

    pub(super) fn plan(
        &self,
        state: &ClusterState,
        facts: &Facts,
        files: Vec<Option<String>>,
    ) -> Result<Restore, Fault> {
        let node = master(state)?.as_ref().clone();
        let id = require_answer(facts, &node, &self.query(state)?)?.id;
        Ok(Restore {
            repository: repository::find(state, self.repository.as_ref())?.clone(),
            instance: self.instance.clone(),
            id,
            is_live: self.is_live,
            dumps: Dumps { node, path: id.to_string(), files, is_removed: false },
        })
    }
}

fn check_name_is_free(name: &InstanceName, state: &ClusterState) -> Result<(), Fault> {
    let Ok(existing) = guest::find(state, name) else { return Ok(()) };
    let name = &existing.name;
    let text = if guest::primary_even_if_offline(state, existing)?.offline {
        format!(
            "instance {name} exists on an offline node; if that is lost, first run `gnt-instance \
             remove --ignore-failures {name}`, or use another name with --from"
        )
    } else {
        format!(
            "instance {name} exists; use `gantry backup restore-disks`, or another name with --from"
        )
    };
    Err(Fault::new(FaultCode::AlreadyExists, text))
}

impl Restore {
    /// Returns the steps that restore the disks before the guest starts.
    pub(super) fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Self { repository, id, .. } = self;
        let volumes = plan.instance.volumes(plan.node.uuid);
        let mut steps = Vec::new();
        for ((disk, volume), from) in
            plan.instance.disks.iter().zip(&volumes).zip(&self.dumps.files)
        {
            let from = from.clone().filter(|_| !(self.is_live && live::is_restored_live(disk)));
            let Some(from) = from else { continue };
            let index = disk.index;
            let is_blank = plan.is_blank(disk, done);
            let instance = self.instance.clone();
            let target = Box::new(volume.clone());
            let action = BackupAction::Restore { instance, id: *id, from, disk: target, is_blank };
            let step_name = format!("restore disk {index}");
            let message = format!("Restoring disk {index} from backup {id}");
            let task = RepositoryTask::new(
                plan.node.uuid,
                disk.uuid.0,
                repository,
                action,
                step_name,
                message,
            );
            steps.extend(task.steps(done));
        }
        let mut steps = Replicas::from_volumes(volumes, plan.node.uuid).wrap_in_promotion(steps);
        if let Some(first) = steps.first_mut() {
            first.keeps = Some(kept_locks(&plan.instance, false));
        }
        steps
    }
}
