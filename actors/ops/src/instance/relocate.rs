//! OP_INSTANCE_RELOCATE: moves a mirrored instance to a given pair of nodes.
//!
//! Ganeti has no such opcode. Its guide lists three commands to run by hand instead.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{InstanceRelocate, SubmittedJobs};
use gantry_model::rpc::facts::Facts;

use crate::steps::follow_ups::FollowUps;
use crate::steps::mirror::check_usable;
use crate::steps::{evacuation, guest};
use crate::{LogicalUnit, node, wrong_input, wrong_state};

impl LogicalUnit for InstanceRelocate {
    type Plan = FollowUps;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<FollowUps, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let primary = node::find(state, &self.pnode)?;
        let secondary = node::find(state, &self.snode)?;
        if !instance.disk_template.is_mirrored() {
            let template = instance.disk_template;
            return Err(wrong_state(format!(
                "disks of template {template} have no secondary node"
            )));
        } else if primary.uuid == secondary.uuid {
            return Err(wrong_input("The secondary node cannot be the primary node"));
        }
        check_usable(primary)?;
        check_usable(secondary)?;
        let mut plan = FollowUps::default();
        let nodes = [primary, secondary].map(|node| node.name.clone());
        evacuation::add_job(&mut plan, state, instance, &nodes, false);
        if plan.jobs.is_empty() {
            return Err(wrong_state(format!(
                "Instance {} is already on these nodes",
                instance.name
            )));
        }
        Ok(plan)
    }

    fn steps(&self, plan: &FollowUps, _done: &[StepRecord]) -> Vec<Step> {
        plan.steps()
    }

    fn result(&self, _plan: &FollowUps, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(SubmittedJobs::default())
    }
}
