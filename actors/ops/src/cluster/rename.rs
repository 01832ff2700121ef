//! OP_CLUSTER_RENAME: renames the cluster. The name is not resolved, so the master IP stays.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Cluster;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::ClusterRename;
use gantry_model::rpc::facts::Facts;

use crate::steps::guest;
use crate::{Hook, HookEnv, HookObject, HookStates, LogicalUnit, one_stage, wrong_input};

impl LogicalUnit for ClusterRename {
    /// The cluster with its new name and its old serial.
    type Plan = Cluster;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([(LockName::settings(), LockMode::Exclusive)]))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Cluster, Fault> {
        let cluster = guest::cluster(state)?;
        if cluster.name == self.name {
            return Err(wrong_input(format!("name: the cluster is already called {}", self.name)));
        }
        Ok(Cluster { name: self.name.clone(), ..cluster.as_ref().clone() })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Cluster>) -> Option<Hook> {
        Some(Hook::for_master("cluster-rename", HookObject::Cluster, state))
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Cluster) -> HookEnv {
        states.cluster().set("NEW_NAME", &self.name)
    }

    fn steps(&self, new: &Cluster, _done: &[StepRecord]) -> Vec<Step> {
        let set = ConfigDelta::ClusterSet { expected: new.serial, cluster: Box::new(new.clone()) };
        vec![Step::new(format!("rename the cluster to {}", new.name), StepAction::change(set))]
    }

    fn result(&self, _plan: &Cluster, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(self.name.clone())
    }
}
