//! OP_BACKUP_CATALOG: lists the backups in a repository.

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::backups::{BackupId, BackupInfo};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::BackupCatalog;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use crate::repository::{find, no_backup_of_instance};
use crate::{LogicalUnit, master, one_stage, require_answer, wrong_input, wrong_state};

impl LogicalUnit for BackupCatalog {
    type Plan = Vec<BackupInfo>;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let repository = find(state, self.repository.as_ref())?;
        let query = TypedQuery::catalog(repository, self.instance_name.clone(), parse_id(self)?);
        Ok(vec![(master(state)?.uuid, query.into())])
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let repository = find(state, self.repository.as_ref())?;
        let query = TypedQuery::catalog(repository, self.instance_name.clone(), parse_id(self)?);
        let mut rows = require_answer(facts, master(state)?, &query)?.clone();
        // Without an instance only the latest backups are listed, and those never expire.
        // Whether one backup has expired depends on the others.
        let Some(name) = self.instance_name.as_ref().filter(|_| self.backup.is_none()) else {
            return Ok(rows);
        };
        let series: BTreeSet<_> = rows.iter().map(|row| row.series).collect();
        let mut kept = BTreeSet::new();
        for series in series {
            let backups = rows.iter().filter(|row| row.series == series).map(|row| row.id);
            let selected = repository.keep.select_kept(backups, &repository.time_zone);
            kept.extend(selected.map_err(wrong_state)?);
        }
        kept.extend(rows.iter().filter(|row| row.is_protected).map(|row| row.id));
        let spared: BTreeSet<_> = rows
            .iter()
            .filter(|row| row.is_damaged && kept.contains(&row.id))
            .map(|row| row.series)
            .collect();
        for row in &mut rows {
            row.is_expired = !kept.contains(&row.id) && !spared.contains(&row.series);
        }
        if rows.is_empty() {
            return Err(no_backup_of_instance(name));
        }
        Ok(rows)
    }

    fn steps(&self, _plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.clone())
    }
}

fn parse_id(op: &BackupCatalog) -> Result<Option<BackupId>, Fault> {
    op.backup.as_deref().map(str::parse).transpose().map_err(wrong_input)
}
