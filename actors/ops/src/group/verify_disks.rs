//! OP_GROUP_VERIFY_DISKS: reports the disks of a group that are missing or need activating.

use std::collections::BTreeMap;

use gantry_engine::jobs::LockStage;
use gantry_engine::query::disconnected_instances;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{DiskCheck, GroupVerifyDisks, MissingVolume};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::verify::DiskDefect;

use crate::verify::{CheckDepth, Evidence};
use crate::{LogicalUnit, one_stage, verify};

impl LogicalUnit for GroupVerifyDisks {
    /// The opcode's result.
    type Plan = DiskCheck;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let group = state.find_group(&self.group_name)?.uuid;
        Ok(if self.is_strict { verify::locks(state, group) } else { one_stage([]) })
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let nodes = verify::involved_nodes(state, state.find_group(&self.group_name)?.uuid);
        Ok(Evidence::queries(state, CheckDepth::Live, &nodes))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<DiskCheck, Fault> {
        let group = state.find_group(&self.group_name)?.uuid;
        let evidence = Evidence::from_facts(state, facts, CheckDepth::Live);
        let mut node_errors = BTreeMap::new();
        let mut inactive = Vec::new();
        let mut missing = BTreeMap::new();
        for (node, examined) in &evidence.health_checks {
            if let Some(reason) = examined.failure() {
                node_errors.insert(state.name_of_node(*node), reason.to_owned());
            }
        }
        let cut_off = disconnected_instances(state, &evidence.observed);
        for instance in state.instances_in(group) {
            if evidence.active_changes.instances.contains(&instance.name) {
                continue;
            }
            let mut lost = Vec::new();
            for node in instance.nodes() {
                let Some(examined) = evidence.health_checks.get(&node) else { continue };
                for disk in &instance.disks {
                    match examined.disks.get(&disk.uuid) {
                        Some(DiskDefect::Missing) => {
                            lost.push(MissingVolume {
                                node: state.name_of_node(node),
                                volume: disk.location.to_string(),
                            });
                        }
                        Some(DiskDefect::Unknown(reason)) => {
                            node_errors.entry(state.name_of_node(node)).or_insert(reason.clone());
                        }
                        Some(DiskDefect::Size(_)) | None => {}
                    }
                }
            }
            if cut_off.contains(&instance.uuid) {
                inactive.push(instance.name.clone());
            }
            if !lost.is_empty() {
                missing.insert(instance.name.clone(), lost);
            }
        }
        Ok(DiskCheck { node_errors, inactive, missing })
    }

    fn steps(&self, _plan: &DiskCheck, _done: &[StepRecord]) -> Vec<Step> {
        Vec::new()
    }

    fn result(&self, plan: &DiskCheck, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.clone())
    }
}
