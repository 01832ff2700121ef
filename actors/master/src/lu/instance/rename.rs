//! OP_INSTANCE_RENAME (rows O35, X127). Disk files move to a directory of the new name, and volumes
//! get a tag with it. The host name inside the guest does not change.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::deltas::InstanceChange;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::facts::{FactQuery, Facts};
use gantry_model::ids::NodeUuid;
use gantry_model::locks::{LockMode, LockName};
use gantry_model::names::InstanceName;
use gantry_model::node_calls::DiskRename;
use gantry_model::objects::{Disk, Instance, Volume};
use gantry_model::opcodes::InstanceRename;
use gantry_model::steps::{Act, Step, StepRecord};
use serde_json::{Value, json};

use super::name_check::NameCheck;
use crate::lu::{Hook, HookEnv, HookStates, LogicalUnit, guest, one_stage};

fn name_check(op: &InstanceRename) -> NameCheck<'_> {
    NameCheck { name: &op.new_name, name_check: op.name_check, ip_check: op.ip_check }
}

/// Gives a disk of `instance` the location that goes with another name of its owner. Returns the
/// step that moves it there, if its storage records that name.
pub(super) fn give_to(
    instance: &Instance,
    disk: &mut Disk,
    (old_owner, new_owner): (&InstanceName, &InstanceName),
) -> Option<Step> {
    let location = disk.location.for_owner(new_owner).filter(|_| old_owner != new_owner)?;
    let old = instance.volume(disk, instance.primary);
    disk.location = location;
    let new = instance.volume(disk, instance.primary);
    let rename = |from: &Volume, to: &Volume, owner: &InstanceName| {
        let (from, owner) = (from.location.clone(), Some(owner.clone()));
        Act::call(instance.primary, DiskRename { disk: to.clone(), from, owner })
    };
    let step = Step::new(format!("rename disk {}", disk.index), rename(&old, &new, new_owner));
    Some(step.undone_by(rename(&new, &old, old_owner)))
}

impl LogicalUnit for InstanceRename {
    /// The instance as it was.
    type Plan = Instance;

    fn arguments(&self) -> Result<(), Fault> {
        name_check(self).arguments()
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::find(state, &self.instance_name)?;
        let names = [&self.instance_name, &self.new_name];
        Ok(one_stage(names.map(|name| (LockName::instance(name), LockMode::Exclusive))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_queries(state, instance)?;
        queries.extend(name_check(self).query(state));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Instance, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if state.instance_by_name(&self.new_name).is_some() {
            let text = format!("Instance '{}' is already in the cluster", self.new_name);
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        NameCheck::check(state, facts)?;
        guest::check_stopped(state, facts, instance, "rename")?;
        Ok(instance.as_ref().clone())
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Instance>) -> Option<Hook> {
        Hook::of_instance("instance-rename", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Instance) -> HookEnv {
        states.instance(&self.instance_name).set("INSTANCE_NEW_NAME", &self.new_name)
    }

    fn steps(&self, instance: &Instance, _done: &[StepRecord]) -> Vec<Step> {
        let (mut steps, mut disks) = (Vec::new(), instance.disks.clone());
        for disk in &mut disks {
            steps.extend(give_to(instance, disk, (&instance.name, &self.new_name)));
        }
        let change = InstanceChange::Rename { name: self.new_name.clone(), disks };
        let name = format!("rename instance {} to {}", instance.name, self.new_name);
        steps
            .push(Step::new(name, guest::change(instance.uuid, instance.serial, change)).settles());
        steps
    }

    fn result(&self, _plan: &Instance, _done: &[StepRecord]) -> Result<Value, Fault> {
        Ok(json!(self.new_name))
    }
}
