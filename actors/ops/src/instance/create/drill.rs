//! OP_BACKUP_DRILL: boots a backup in a temporary instance. Ganeti has no such opcode.
//!
//! A drill is a restore in which no step settles, followed by a wait and a removal. However it
//! ends, either its steps or their rollback remove the copy, and a new master continues both from
//! the journal. They name only the UUIDs that this job has generated. No instance hooks run,
//! because they would announce the copy to other systems.

#[cfg(test)]
mod tests;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::drills::{BootSign, DrillPolicy, drill_copy_name};
use gantry_model::config::{DiskTemplate, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{BackupDrill, InstanceCreate};
use gantry_model::params::HvParams;
use gantry_model::rpc::calls::{DiskRemove, InstanceAwaitBoot};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use super::source::Source;
use super::source::backup::Backup;
use super::{Creation, inheritance};
use crate::repository::{self, drill_policy};
use crate::steps::guest;
use crate::{LogicalUnit, wrong_input, wrong_state};

/// Everything that the steps of a drill need.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    creation: super::Plan,
    boot: InstanceAwaitBoot,
}

fn find_policy(op: &BackupDrill, state: &ClusterState) -> Result<DrillPolicy, Fault> {
    drill_policy::with_overrides(
        repository::find(state, op.repository.as_ref())?.drills.clone(),
        op,
    )
}

/// Describes the copy as a restore. Its locks do not depend on the original, which is not locked.
fn restore(op: &BackupDrill, state: &ClusterState) -> Result<Creation, Fault> {
    let policy = find_policy(op, state)?;
    let original = guest::find(state, &op.instance_name)?;
    let name = drill_copy_name(&original.name)
        .ok_or_else(|| wrong_input("instance_name: it is too long to name a copy after it"))?;
    let template =
        policy.disk_template.filter(|_| original.disk_template != DiskTemplate::Diskless);
    let group = state.group_of(original.primary).and_then(|group| state.groups.get(&group));
    let request = InstanceCreate {
        group_name: group.map(|group| group.name.clone()),
        ignore_ipolicy: true,
        wait_for_sync: false,
        start: true,
        ..InstanceCreate::new(name, template.unwrap_or(original.disk_template))
    };
    let repository = op.repository.clone();
    let backup = Backup { repository, instance: original.name.clone(), id: None, is_live: false };
    let request = inheritance::for_drill(request, original.hypervisor())?;
    Ok(Creation::new(request, Source::Backup(backup)))
}

/// Refuses to restore a guest that cannot give the sign.
fn check_sign(sign: &BootSign, hvparams: &HvParams) -> Result<(), Fault> {
    match (sign, hvparams) {
        (BootSign::Agent, HvParams::Kvm(kvm)) if kvm.use_guest_agent => Ok(()),
        (BootSign::Agent, _) => Err(wrong_state(
            "the backup was made without use_guest_agent, so the drill needs a pattern for the \
             console; set one with `gantry repository modify --drill-pattern`",
        )),
        (BootSign::Console(_), HvParams::Kvm(kvm)) if !kvm.serial_console => {
            Err(wrong_state("the backup was made without serial_console, so no pattern can match"))
        }
        (BootSign::Console(_), _) => Ok(()),
    }
}

fn adds_instance(step: &Step) -> bool {
    let StepAction::Config(deltas) = &step.action else { return false };
    deltas.iter().any(|delta| matches!(delta, ConfigDelta::InstanceAdd(_)))
}

fn remove_action(copy: &Instance) -> StepAction {
    StepAction::change(ConfigDelta::InstanceRemove { instance: copy.uuid })
}

fn removal_steps(copy: &Instance) -> Vec<Step> {
    let message = format!("Removing instance {}", copy.name);
    let mut steps = vec![guest::stop_step(copy, Millis(0), false).with_message(message)];
    for node in copy.nodes() {
        for disk in copy.volumes(node) {
            let name = format!("remove disk {}", disk.index);
            steps.push(Step::new(
                name,
                StepAction::call(node, DiskRemove { disk, undoes_creation: false }),
            ));
        }
    }
    steps.push(Step::new(format!("remove instance {}", copy.name), remove_action(copy)).settles());
    steps
}

impl LogicalUnit for BackupDrill {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        drill_policy::with_overrides(DrillPolicy::default(), self).map(drop)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        restore(self, state)?.locks(stage, state)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        restore(self, state)?.facts(state)
    }

    /// As for any import.
    fn more_rounds(&self) -> u32 {
        2
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        restore(self, state)
            .and_then(|restore| restore.more_facts(state, facts))
            .unwrap_or_default()
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let request = restore(self, state)?;
        let name = &request.op.instance_name;
        if state.instance_by_name(name).is_some() {
            let text = format!("the drill needs the name of instance {name}; rename or remove it");
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        let creation = request.check(state, facts)?;
        let DrillPolicy { sign, timeout, .. } = find_policy(self, state)?;
        check_sign(&sign, &creation.spec.hvparams)?;
        let copy = &creation.instance;
        let boot =
            InstanceAwaitBoot { instance: copy.uuid, hypervisor: copy.hypervisor(), sign, timeout };
        Ok(Plan { creation, boot })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let copy = &plan.creation.instance;
        let mut steps = plan.creation.steps(done).0;
        for step in &mut steps {
            step.settles = false;
            if adds_instance(step) {
                step.undo = Some(remove_action(copy));
            }
        }
        // The repository is released, so that a slow guest delays neither prunes nor backups.
        let wait = Step::new(
            "wait for the guest to boot",
            StepAction::call(copy.primary, plan.boot.clone()),
        )
        .keep_locks(super::kept_locks(copy, false))
        .with_message("Waiting for the guest to boot");
        steps.push(wait);
        steps.extend(removal_steps(copy));
        steps
    }
}
