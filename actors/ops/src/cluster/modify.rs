//! OP_CLUSTER_SET_PARAMS: changes cluster settings.
//!
//! It computes the new cluster configuration and stores it as a whole, so a new setting needs only
//! one line in [`settings`].

mod auto_failover;
mod defaults;
mod guests;
mod node_checks;
mod settings;
mod storage;
mod storage_clusters;

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Cluster;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{ClusterSetParams, SubmittedJobs};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::master_ip;
use crate::node::Promotions;
use crate::steps::allocator::check_name;
use crate::steps::pending::affected_guests_note;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage};

/// The new configuration and the changes that follow from it.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The new configuration, still with the old serial.
    cluster: Box<Cluster>,
    promoted: Promotions,
    changes_master_ip: bool,
    /// The nodes whose replicas get another fencing policy.
    replica_nodes: BTreeSet<NodeUuid>,
    /// Changes outside of the cluster's own settings.
    other_deltas: Vec<ConfigDelta>,
    /// Lines for the job log.
    lines: Vec<String>,
}

impl LogicalUnit for ClusterSetParams {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn check_arguments(&self) -> Result<(), Fault> {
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
            ("max_jobs_per_user", self.max_jobs_per_user),
            ("max_tracked_jobs", self.max_tracked_jobs),
        ];
        if let Some((field, _)) = jobs.iter().find(|(_, jobs)| *jobs == Some(0)) {
            return refuse(&format!("{field} is 0, it must be at least 1"));
        }
        settings::check_images(self)?;
        let allocator = self.default_iallocator.as_ref().filter(|name| !name.is_empty());
        check_name("default_iallocator", allocator)
    }

    /// Only a change of the candidate pool size locks the nodes. Unlike in Ganeti, that lock is
    /// exclusive, because two concurrent jobs would both fill the pool.
    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        let resizes_pool = self.candidate_pool_size.is_some();
        let nodes = resizes_pool.then(|| (LockName::set(LockLevel::Node), LockMode::Exclusive));
        // No job may be creating an instance that uses what is being disabled.
        let disables = self.enabled_hypervisors.is_some() || self.enabled_disk_templates.is_some();
        let instances = disables.then(|| (LockName::set(LockLevel::Instance), LockMode::Shared));
        let settings = (LockName::settings(), LockMode::Exclusive);
        Ok(one_stage([settings].into_iter().chain(instances).chain(nodes)))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let cluster = master_ip::cluster(state)?;
        let mut queries = node_checks::queries(self, state);
        let new = settings::apply(self, cluster)?;
        queries.extend(storage::queries(state, cluster, &new));
        queries.extend(storage_clusters::queries(self, state, cluster, &new));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let cluster = master_ip::cluster(state)?;
        let mut new = settings::apply(self, cluster)?;
        if cluster.settings.bin.time.0 > 0 && new.settings.bin.time.0 == 0 {
            crate::recycle_bin::check_not_needed(state)?;
        }
        let (master_ip, lines) = master_ip::plan_change(self, state)?.unzip();
        let mut lines = lines.unwrap_or_default();
        if let Some(master_ip) = &master_ip {
            new.settings.set_master_ip(master_ip);
        }
        lines.extend(storage::check(state, facts, cluster, &new)?);
        lines.extend(storage_clusters::check(self, state, facts, cluster, &new)?);
        lines.extend(defaults::apply(self, state, cluster, &mut new)?);
        lines.extend(node_checks::check(self, state, facts)?);
        if self.auto_failover == Some(true) {
            // The same opcode may set the method of fencing.
            let mut after = state.clone();
            after.cluster = Some(new.clone().into());
            lines.extend(auto_failover::check(&after)?);
        }
        let mut promoted = Promotions::default();
        if let Some(size) = self.candidate_pool_size {
            promoted = Promotions::fill_pool_to(state, size, &BTreeSet::new());
            lines.extend(promoted.log_line());
            let current = state.pool_status_without(&BTreeSet::new()).current;
            if promoted.is_empty() && current > size as usize {
                lines.push(format!(
                    " - INFO: Note: more nodes are candidates ({current}) than desired ({size})"
                ));
            }
        }
        let mut other_deltas = guests::change_private_defaults(self, state, &new)?;
        other_deltas.extend(guests::change_communication_network(self, state, &mut new)?);
        lines.extend(affected_guests_note(state, |after| after.cluster = Some(new.clone().into())));
        let changes_master_ip = master_ip.is_some();
        let replica_nodes = if self.auto_failover.is_some() {
            auto_failover::writer_nodes(state)
        } else {
            BTreeSet::new()
        };
        Ok(Plan {
            cluster: Box::new(new),
            replica_nodes,
            promoted,
            changes_master_ip,
            other_deltas,
            lines,
        })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let master = state.master.into_iter().collect();
        Some(Hook::for_nodes("cluster-modify", HookObject::Cluster, master))
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.cluster().set("NEW_VG_NAME", self.vg_name.as_deref().unwrap_or("None"))
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let expected = plan.cluster.serial;
        let cluster = plan.cluster.clone();
        let mut deltas = vec![ConfigDelta::ClusterSet { expected, cluster }];
        deltas.extend(plan.promoted.deltas());
        deltas.extend(plan.other_deltas.iter().cloned());
        let lines = (!plan.lines.is_empty()).then(|| plan.lines.join("\n"));
        let modify = Step::new("modify the cluster", StepAction::Config(deltas))
            .with_optional_message(lines)
            .settles();
        let follow = plan.changes_master_ip.then(master_ip::await_step);
        let reports = plan.replica_nodes.iter().copied().map(crate::steps::mirror::report_step);
        std::iter::once(modify).chain(follow).chain(reports).chain(plan.promoted.steps()).collect()
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let submits =
            plan.other_deltas.iter().any(|delta| matches!(delta, ConfigDelta::JobsSubmit(_)));
        Ok(submits.then(SubmittedJobs::default))
    }
}

#[cfg(test)]
mod tests;
