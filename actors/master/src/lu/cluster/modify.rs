//! OP_CLUSTER_SET_PARAMS (rows O12, C26): the size of the candidate pool, the address of the
//! master, how many jobs run and who carries them out, who chooses nodes, whether instances leave
//! dead machines by themselves, defaults of parameters, and the policy of instances. The other
//! parameters of Ganeti's opcode are not there yet and refused where they are read.

mod automatic;
mod defaults;
mod usable;

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{FactQuery, Facts};
use gantry_model::ids::{NodeUuid, Serial};
use gantry_model::locks::{LockLevel, LockMode, LockName};
use gantry_model::objects::MasterIpSettings;
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::steps::{Act, Step, StepRecord};
use serde::{Deserialize, Serialize};

use self::defaults::Defaults;
use super::master_ip;
use crate::lu::allocator::check_name;
use crate::lu::node::Promoted;
use crate::lu::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage};

/// What was decided.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    serial: Serial,
    /// Nothing leaves the pool as it is.
    size: Option<u32>,
    promoted: Promoted,
    /// Nothing leaves the address of the master as it is.
    master_ip: Option<MasterIpSettings>,
    defaults: Defaults,
    /// For the job's log.
    lines: Vec<String>,
}

impl LogicalUnit for ClusterSetParams {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn arguments(&self) -> Result<(), Fault> {
        let refuse = |text: &str| Err(Fault::new(FaultCode::WrongInput, text));
        if *self == Self::default() {
            return refuse("Please pass at least one modification");
        }
        if self.candidate_pool_size == Some(0) {
            return refuse(
                "candidate_pool_size is 0, it must be at least 1 because the master is a candidate",
            );
        }
        let jobs = [
            ("max_running_jobs", self.max_running_jobs),
            ("max_tracked_jobs", self.max_tracked_jobs),
        ];
        if let Some((field, _)) = jobs.iter().find(|(_, jobs)| *jobs == Some(0)) {
            return refuse(&format!("{field} is 0, it must be at least 1"));
        }
        let named = self.default_iallocator.as_ref().filter(|name| !name.is_empty());
        check_name("default_iallocator", named)
    }

    /// The nodes exclusively, and not shared as in Ganeti: two that fill the pool at once would
    /// fill it twice. Nothing else needs them.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        let fills = self.candidate_pool_size.is_some();
        Ok(one_stage(fills.then(|| (LockName::set(LockLevel::Node), LockMode::Exclusive))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(usable::queries(self, state))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let cluster = master_ip::cluster(state)?;
        let serial = cluster.serial;
        let (master_ip, lines) = master_ip::modified(self, state)?.unzip();
        let mut lines = lines.unwrap_or_default();
        let (defaults, warnings) = Defaults::wanted(self, state, cluster)?;
        lines.extend(warnings);
        lines.extend(usable::check(self, state, facts)?);
        if self.auto_failover == Some(true) {
            lines.extend(automatic::check(state)?);
        }
        let mut promoted = Promoted::default();
        if let Some(size) = self.candidate_pool_size {
            promoted = Promoted::to_size(state, size, &BTreeSet::new());
            lines.extend(promoted.line());
            let now = state.pool_without(&BTreeSet::new()).now;
            if promoted.is_empty() && now > size as usize {
                lines.push(format!(
                    " - INFO: Note: more nodes are candidates ({now}) than desired ({size})"
                ));
            }
        }
        Ok(Plan { serial, size: self.candidate_pool_size, promoted, master_ip, defaults, lines })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let master = state.master.into_iter().collect();
        Some(Hook::on("cluster-modify", HookObject::Cluster, master))
    }

    /// There are no volume groups yet that could be changed.
    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.cluster().choice("NEW_VG_NAME", None)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let change = ClusterChange {
            candidate_pool_size: plan.size,
            max_running_jobs: self.max_running_jobs,
            max_tracked_jobs: self.max_tracked_jobs,
            auto_failover: self.auto_failover,
            job_placement: self.job_placement,
            default_iallocator: self.default_iallocator.clone(),
            default_iallocator_params: self.default_iallocator_params.clone(),
            master_ip: plan.master_ip.clone(),
            ..ClusterChange::default()
        };
        let change = plan.defaults.put_into(change);
        let mut deltas = vec![ConfigDelta::ClusterChange { expected: Some(plan.serial), change }];
        deltas.extend(plan.promoted.deltas());
        let lines = (!plan.lines.is_empty()).then(|| plan.lines.join("\n"));
        let modify = Step::new("modify the cluster", Act::Config(deltas)).says_if(lines).settles();
        let follow = plan.master_ip.is_some().then(master_ip::follow);
        std::iter::once(modify).chain(follow).chain(plan.promoted.steps()).collect()
    }
}

#[cfg(test)]
mod tests;
