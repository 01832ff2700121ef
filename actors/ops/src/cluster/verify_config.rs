//! OP_CLUSTER_VERIFY_CONFIG: verifies the configuration.
//!
//! Unlike in Ganeti, it locks no objects, because it reads a single snapshot of the state.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::ClusterVerifyConfig;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::verify::ReportOptions;

use crate::verify::ActiveChanges;
use crate::{LogicalUnit, one_stage, verify};

impl LogicalUnit for ClusterVerifyConfig {
    /// The report's lines, and whether the report is free of errors.
    type Plan = (Vec<String>, bool);
    const ON_MASTER_ONLY: bool = true;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(Vec::from_iter(state.master.map(|master| (master, FactQuery::MasterTasks))))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let wording = ReportOptions {
            error_codes: self.error_codes,
            ignored: &self.ignore_errors,
            skipped: &[],
            verbose: self.verbose,
            simulate_errors: self.debug_simulate_errors,
        };
        let mut part = verify::check_config(
            state,
            &ActiveChanges::default().with_running_jobs(state),
            facts.now,
        )?;
        if let Some(master) = state.master
            && let Some(Fact::MasterTasks(tasks)) = facts.get(master, &FactQuery::MasterTasks)
        {
            verify::add_master_tasks(&mut part, tasks);
        }
        verify::truncate_findings(&mut part);
        wording.apply(&mut part);
        Ok((wording.format_part(&part, facts.now), part.is_healthy()))
    }

    fn steps(&self, (lines, _): &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        vec![verify::report_step("report the findings", lines)]
    }

    fn result(
        &self,
        (_, is_good): &Self::Plan,
        _done: &[StepRecord],
    ) -> Result<Self::Output, Fault> {
        Ok(*is_good)
    }
}
