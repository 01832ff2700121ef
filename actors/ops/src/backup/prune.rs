//! OP_BACKUP_PRUNE: removes backups from a repository.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::{PruneSelection, Repository};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{BackupPrune, OpCode};
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use crate::repository::{
    RepositoryTask, backup_not_found, find, find_writable, no_backup_of_instance, parse_backup_id,
};
use crate::steps::guest;
use crate::{LogicalUnit, format_names, master, one_stage, require_answer, wrong_input};

/// The maximum number of backup IDs in one opcode. Every step stores a copy of them.
const IDS_MAX: usize = 1_000;

fn parse_selection(op: &BackupPrune) -> Result<PruneSelection, Fault> {
    match (&op.instance_name, op.backups.len()) {
        (None, 0) => Ok(PruneSelection::Expired),
        (Some(name), 0) => Ok(PruneSelection::Instance(name.clone())),
        (None, ..=IDS_MAX) => {
            let ids = op.backups.iter().filter_map(|text| parse_backup_id(Some(text)).transpose());
            ids.collect::<Result<_, _>>().map(PruneSelection::Backups)
        }
        (None, _) => Err(wrong_input(format!("backups must be at most {IDS_MAX} ids"))),
        (Some(_), _) => Err(wrong_input("instance_name and backups cannot be used together")),
    }
}

/// Whether a job has yet to change the repository's schedule or retention rules. It may be waiting
/// behind the prune, which would then remove backups that the new rules keep.
fn has_pending_change(state: &ClusterState, repository: &Repository) -> bool {
    let jobs = state.unfinished.iter().filter_map(|id| state.jobs.get(id));
    jobs.flat_map(|job| &job.ops).filter(|op| !op.status.is_final()).any(|op| {
        let OpCode::RepositorySet(change) = &op.input.op else { return false };
        let rules = [change.keep_last, change.keep_daily, change.keep_weekly, change.keep_monthly];
        let changes_rules = rules.iter().any(Option::is_some) || change.time_zone.is_some();
        change.name == repository.name && (changes_rules || change.schedule.is_some())
    })
}

impl LogicalUnit for BackupPrune {
    /// `None` if a scheduled prune is no longer wanted.
    type Plan = Option<RepositoryTask>;
    const UPDATES_CONFIG: bool = false;

    fn check_arguments(&self) -> Result<(), Fault> {
        parse_selection(self).map(drop)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let name = &find_writable(state, self.repository.as_ref())?.name;
        Ok(one_stage([(LockName::repository(name), LockMode::Exclusive)]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let query = TypedQuery::prune_preview(
            find(state, self.repository.as_ref())?,
            parse_selection(self)?,
        );
        Ok(vec![(master(state)?.uuid, query.into())])
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let repository = find(state, self.repository.as_ref())?;
        if self.scheduled
            && (repository.schedule.is_none() || has_pending_change(state, repository))
        {
            return Ok(None);
        }
        let selection = parse_selection(self)?;
        let query = TypedQuery::prune_preview(repository, selection.clone());
        let found = require_answer(facts, master(state)?, &query)?;
        match &selection {
            PruneSelection::Instance(name) if found.is_empty() => {
                return Err(no_backup_of_instance(name));
            }
            PruneSelection::Backups(ids) => {
                if let Some(unknown) = format_names(ids.iter().filter(|id| !found.contains(id))) {
                    return Err(backup_not_found(&unknown));
                }
            }
            PruneSelection::Instance(_) | PruneSelection::Expired => {}
        }
        let node = master(state)?.uuid;
        let task_id = guest::derive_uuid(facts, "work", 0);
        let name = format_names(found).map_or("free unused space".to_owned(), |ids| {
            format!("remove {} backup(s): {ids}", found.len())
        });
        let message = format!("Pruning repository {}", repository.name);
        Ok(Some(RepositoryTask::new(
            node,
            task_id,
            repository,
            BackupAction::Prune(selection),
            name,
            message,
        )))
    }

    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step> {
        plan.as_ref().map(|task| task.steps(done)).unwrap_or_default()
    }
}
