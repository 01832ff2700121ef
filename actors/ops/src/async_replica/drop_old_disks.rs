//! OP_INSTANCE_DROP_OLD_DISKS: deletes the [old disks](super::old_disks) of an instance.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::DetachedDisk;
use gantry_model::errors::Fault;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::InstanceDropOldDisks;
use gantry_model::rpc::facts::Facts;

use super::old_disks::removal_steps;
use crate::instance::settings::check_unprotected;
use crate::{LogicalUnit, one_stage, wrong_state};

impl LogicalUnit for InstanceDropOldDisks {
    type Plan = Vec<DetachedDisk>;

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        let names = [LockName::detached_disks(), LockName::instance(&self.instance_name)];
        Ok(one_stage(names.map(|name| (name, LockMode::Exclusive))))
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Plan, Fault> {
        let name = &self.instance_name;
        let instance = state.find_instance(name.as_str()).ok();
        if let Some(instance) = instance {
            check_unprotected(instance, "drop its old disks")?;
        }
        let disks = state.detached.values().filter(|old| {
            let is_own = instance.is_some_and(|instance| instance.uuid == old.disk.instance);
            let has_lost_owner = !state.instances.contains_key(&old.disk.instance);
            old.is_superseded && (is_own || (has_lost_owner && old.owner == *name))
        });
        let disks: Vec<DetachedDisk> = disks.map(|old| DetachedDisk::clone(old)).collect();
        if disks.is_empty() {
            return Err(wrong_state(format!("instance {name} has no old disks")));
        }
        let mut nodes =
            disks.iter().flat_map(|old| &old.nodes).filter_map(|node| state.nodes.get(node));
        if let Some(node) = nodes.find(|node| node.offline) {
            return Err(wrong_state(format!(
                "old disks of instance {name} are on node {0}, which is offline; if it will not \
                 return, `gnt-node remove {0}` forgets them",
                node.name
            )));
        }
        Ok(disks)
    }

    fn steps(&self, plan: &Self::Plan, _done: &[StepRecord]) -> Vec<Step> {
        let steps =
            plan.iter().flat_map(|old| old.nodes.first().map(|node| removal_steps(old, *node)));
        steps.flatten().collect()
    }
}
