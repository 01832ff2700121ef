//! OP_REPAIR_NODE_STORAGE: removes missing devices from a volume group.
//!
//! If logical volumes have data on a missing device, LVM removes them too. Ganeti lets that happen
//! without asking. Gantry fails and names the volumes and their instances, unless
//! `ignore_consistency` is set.

use std::collections::BTreeMap;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::check_volume_name;
use gantry_model::config::{DiskDamage, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::RepairNodeStorage;
use gantry_model::rpc::calls::{ReplicaChange, StorageRepair};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::storage_units::StorageKind;
use serde::{Deserialize, Serialize};

use super::listing::find_online;
use super::volumes::owning_instance;
use crate::steps::disk_damage;
use crate::steps::mirror::Replicas;
use crate::{LogicalUnit, one_stage, require_answer};

/// The node to repair, and the data that the repair removes.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    node: NodeUuid,
    /// The display names of the logical volumes that are removed.
    lost_volumes: Vec<String>,
    /// The disks that they belong to.
    disks: Vec<Volume>,
}

impl LogicalUnit for RepairNodeStorage {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text: String| Err(Fault::new(FaultCode::WrongInput, text));
        if self.storage_type != StorageKind::LvmVg {
            return refuse(format!(
                "storage units of type '{}' cannot be repaired, only those of type 'lvm-vg'",
                self.storage_type
            ));
        }
        check_volume_name(&self.name)
            .or_else(|reason| refuse(format!("name: {:?} {reason}", self.name)))
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let node = find_online(state, &self.node_name)?.uuid;
        Ok(one_stage([(LockName::node(node), LockMode::Exclusive)]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(vec![(find_online(state, &self.node_name)?.uuid, FactQuery::Volumes)])
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let node = find_online(state, &self.node_name)?;
        let volumes = require_answer(facts, node, &TypedQuery::volumes())?;
        let lost = volumes.iter().filter(|volume| volume.partial && volume.group == self.name);
        let lost: BTreeMap<&str, String> = lost
            .map(|volume| {
                let owner = owning_instance(state, node.uuid, volume);
                let owner = owner.map_or(String::new(), |name| format!(" (instance {name})"));
                (volume.name.as_str(), format!("{}/{}{owner}", volume.group, volume.name))
            })
            .collect();
        let disks = find_matching_disks(state, node.uuid, |(group, name)| {
            group == self.name && lost.contains_key(name)
        });
        let lost_volumes: Vec<String> = lost.into_values().collect();
        if !lost_volumes.is_empty() && !self.ignore_consistency {
            let text = format!(
                "these volumes have data on a missing device and would be removed: {}. Bring the \
                 device back, or repeat the command with --ignore-consistency{}",
                lost_volumes.join(", "),
                describe_data_loss(state, node.uuid, &disks)
            );
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        Ok(Plan { node: node.uuid, lost_volumes, disks })
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let remove_volumes = !plan.lost_volumes.is_empty();
        let call = StorageRepair { group: self.name.clone(), remove_volumes };
        let name = format!("remove missing devices from volume group {}", self.name);
        let step = Step::new(name, StepAction::call(plan.node, call));
        let warning = remove_volumes
            .then(|| format!(" - WARNING: Removing {}", plan.lost_volumes.join(", ")));

        // An idle replica has not noticed the loss, and keeps its volumes open.
        let replicas = Replicas::from_volumes(plan.disks.clone(), plan.node);
        let mut steps = replicas.change_steps(&ReplicaChange::DetachStorage);
        steps.push(step.with_optional_message(warning));
        steps.extend(replicas.report_step());
        for disk in plan.disks.iter().filter(|disk| disk.replica.is_none()) {
            steps.push(
                disk_damage::record_step(disk.instance, vec![disk.uuid], Some(DiskDamage::Lost))
                    .may_fail(),
            );
        }
        steps
    }
}

/// The instance disks on `node` that have a logical volume whose group and name match the filter.
fn find_matching_disks(
    state: &ClusterState,
    node: NodeUuid,
    is_selected: impl Fn((&str, &str)) -> bool,
) -> Vec<Volume> {
    let instances =
        state.instances.values().filter(|instance| instance.nodes().any(|used| used == node));
    let disks = instances.flat_map(|instance| instance.volumes(node));
    disks.filter(|disk| disk.location.logical_volumes().into_iter().any(&is_selected)).collect()
}

/// Returns one sentence for each disk whose peer replica is stale and so cannot replace this one.
fn describe_data_loss(state: &ClusterState, node: NodeUuid, disks: &[Volume]) -> String {
    let describe = |disk: &Volume| {
        let stale = state.replicas.get(&disk.uuid)?.stale.filter(|stale| stale.node != node)?;
        let name = &state.instances.get(&disk.instance)?.name;
        Some(format!(
            ". Disk {} of {name} would lose data: {}",
            disk.index,
            state.describe_stale(stale)
        ))
    };
    disks.iter().filter_map(describe).collect()
}
