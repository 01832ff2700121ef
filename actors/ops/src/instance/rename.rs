//! OP_INSTANCE_RENAME: renames an instance.
//!
//! Disk files move to a directory with the new name, and volumes are tagged with it. Then the OS's
//! `rename` script changes the host name inside the guest.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::os::OsScript;
use gantry_model::config::{Disk, Instance, Volume};
use gantry_model::deltas::InstanceChange;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceRename;
use gantry_model::params::SecretParams;
use gantry_model::rpc::calls::DiskRename;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::checks::name::NameCheck;
use crate::firewall::locks::{for_nics, for_unknown_nics};
use crate::os::{OsScripts, has_scripts};
use crate::steps::guest;
use crate::{Hook, HookEnv, HookStates, LogicalUnit, one_stage};

fn name_check(op: &InstanceRename) -> NameCheck<'_> {
    NameCheck { name: &op.new_name, name_check: op.name_check, ip_check: op.ip_check }
}

/// Updates a disk's location for a new owner name. Returns the step that renames the disk on the
/// node, if its storage records the owner's name.
pub(crate) fn change_disk_owner(
    instance: &Instance,
    disk: &mut Disk,
    old_owner: &InstanceName,
    new_owner: &InstanceName,
) -> Option<Step> {
    let location =
        disk.location.after_instance_rename(new_owner).filter(|_| old_owner != new_owner)?;
    let old = instance.volume(disk, instance.primary);
    disk.location = location;
    let new = instance.volume(disk, instance.primary);
    let rename = |from: &Volume, to: &Volume, owner: &InstanceName| {
        let from = from.location.clone();
        let owner = Some(owner.clone());
        StepAction::call(instance.primary, DiskRename { disk: to.clone(), from, owner })
    };
    let step = Step::new(format!("rename disk {}", disk.index), rename(&old, &new, new_owner));
    Some(step.undone_by(rename(&new, &old, old_owner)))
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the rename.
    instance: Instance,
    scripts: Option<OsScripts>,
    /// The warning to log if the OS's `rename` script cannot run.
    warning: Option<String>,
}

fn runs_script(instance: &Instance) -> bool {
    has_scripts(&instance.os, instance.disk_template, instance.disks.len())
}

/// Returns the instance with its new name, and the steps that rename its disks.
fn plan_rename(old: &Instance, name: &InstanceName) -> (Instance, Vec<Step>) {
    let mut new = Instance { name: name.clone(), ..old.clone() };
    let steps =
        new.disks.iter_mut().filter_map(|disk| change_disk_owner(old, disk, &old.name, name));
    let steps = steps.collect();
    (new, steps)
}

impl LogicalUnit for InstanceRename {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        name_check(self).check_arguments()
    }

    /// A change of firewall rules locks their users by name, so the new name counts as a new user.
    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::find(state, &self.instance_name)?;
        let names = [&self.instance_name, &self.new_name];
        let instances = names.map(|name| (LockName::instance(name), LockMode::Exclusive));
        Ok(one_stage(for_unknown_nics(state).into_iter().chain(instances)))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_guest_queries(state, instance)?;
        queries.extend(name_check(self).query(state));
        queries
            .extend(runs_script(instance).then_some((instance.primary, FactQuery::OsDefinitions)));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        // As in Ganeti, renaming an instance to its current name only reruns the script.
        if state.instance_by_name(&self.new_name).is_some_and(|other| other.uuid != instance.uuid) {
            let text = format!("Instance '{}' is already in the cluster", self.new_name);
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        NameCheck::check(state, facts)?;
        guest::check_stopped(state, facts, instance, "rename")?;
        let scripts = || {
            let new = plan_rename(instance, &self.new_name).0;
            let node = guest::primary(state, instance)?;
            let (scripts, _) = OsScripts::load(state, facts, &new, node, &SecretParams::default())?;
            Ok::<_, Fault>(scripts.with_env("OLD_INSTANCE_NAME", &instance.name))
        };
        let (scripts, warning) = match runs_script(instance).then(scripts).transpose() {
            Ok(scripts) => (scripts, None),
            Err(fault) => {
                let reason = fault.one_line();
                (None, Some(format!(" - WARNING: The guest keeps its host name: {reason}")))
            }
        };
        Ok(Plan { instance: instance.as_ref().clone(), scripts, warning })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-rename", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.instance(&self.instance_name).set("INSTANCE_NEW_NAME", &self.new_name)
    }

    /// As in Ganeti, the instance keeps its new name if the script fails.
    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let Plan { instance, scripts, warning } = plan;
        let (new, mut steps) = plan_rename(instance, &self.new_name);
        let name = format!("rename instance {} to {}", instance.name, new.name);
        let change = InstanceChange::Rename { name: new.name, disks: new.disks };
        let change = guest::change_action(instance.uuid, instance.serial, change);
        steps.push(Step::new(name, change).with_optional_message(warning.clone()).settles());
        let script =
            scripts.iter().flat_map(|scripts| scripts.run_steps(OsScript::Rename, |step| step));
        steps.extend(script.map(Step::may_fail));
        let mut kept = for_nics(&instance.nics);
        kept.insert((LockName::bgl(), LockMode::Shared));
        for name in [&instance.name, &self.new_name] {
            kept.insert((LockName::instance(name), LockMode::Exclusive));
        }
        steps[0].keeps = Some(Vec::from_iter(kept));
        steps
    }

    fn result(&self, _plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(self.new_name.clone())
    }
}
