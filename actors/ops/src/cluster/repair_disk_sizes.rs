//! OP_CLUSTER_REPAIR_DISK_SIZES: records the actual sizes of disks in the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::Lookup;
use gantry_model::config::{Disk, Instance, Volume};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{ClusterRepairDiskSizes, ResizedDisk};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::MiB;
use gantry_model::verify::{DiskDefect, HealthCheck};
use serde::{Deserialize, Serialize};

use crate::steps::guest;
use crate::verify::{CheckDepth, Evidence};
use crate::{LogicalUnit, log_entry, one_stage, verify};

/// The size corrections, and the lines that report them in the job log.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    changes: Vec<ConfigDelta>,
    lines: Vec<String>,
    /// The opcode's result.
    rows: Vec<ResizedDisk>,
}

fn selected_instances<'a>(
    op: &ClusterRepairDiskSizes,
    state: &'a ClusterState,
) -> Result<Vec<&'a Arc<Instance>>, Fault> {
    for name in &op.instances {
        guest::find(state, name)?;
    }
    let is_selected = |instance: &&Arc<Instance>| {
        op.instances.is_empty() || op.instances.contains(&instance.name)
    };
    Ok(state.instances.values().filter(is_selected).collect())
}

/// Why the recorded size of a disk is left as it is.
#[derive(Debug, thiserror::Error)]
enum SkipReason {
    #[error("it has not finished growing")]
    Growing,
    #[error("node {node}: it is offline")]
    NodeOffline { node: String },
    /// `reason` is the error from the node or from the connection to it.
    #[error("node {node}: {reason}")]
    NotExamined { node: String, reason: String },
    #[error("node {node}: the disk is empty")]
    Empty { node: String },
    #[error("node {node}: the disk is missing")]
    Missing { node: String },
    #[error("its replicas differ; replace the smaller one with `gnt-instance replace-disks`")]
    ReplicasDiffer,
    #[error("it is too small and may have lost data; name the instance to accept that")]
    TooSmall,
}

/// Returns the size to record for `disk`, or the reason to skip it.
fn determine_real_size(
    state: &ClusterState,
    evidence: &Evidence,
    instance: &Instance,
    disk: &Disk,
) -> Result<MiB, SkipReason> {
    if disk.growth.is_some() {
        return Err(SkipReason::Growing);
    }
    let mut sizes = Vec::new();
    for uuid in instance.nodes() {
        let node = state.name_of_node(uuid);
        let Some(examined) = evidence.health_checks.get(&uuid) else {
            return Err(SkipReason::NodeOffline { node });
        };
        if let Some(reason) = examined.failure() {
            return Err(SkipReason::NotExamined { node, reason: reason.to_owned() });
        }
        sizes.push(match examined.disks.get(&disk.uuid) {
            None => disk.size,
            Some(DiskDefect::Size(MiB(0))) => return Err(SkipReason::Empty { node }),
            Some(DiskDefect::Size(size)) => *size,
            Some(DiskDefect::Missing) => return Err(SkipReason::Missing { node }),
            Some(DiskDefect::Unknown(reason)) => {
                return Err(SkipReason::NotExamined { node, reason: reason.clone() });
            }
        });
    }
    let smallest = sizes.iter().copied().min().unwrap_or(disk.size);
    let is_mirrored = disk.template().is_mirrored();
    if is_mirrored && smallest >= disk.size {
        // A mirrored disk has the size it was set up with, even if its volumes are larger.
        Ok(disk.size)
    } else if is_mirrored && sizes.iter().any(|size| *size != smallest) {
        Err(SkipReason::ReplicasDiffer)
    } else {
        Ok(smallest)
    }
}

impl LogicalUnit for ClusterRepairDiskSizes {
    type Plan = Plan;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        selected_instances(self, state)?;
        let all_instances = self.instances.is_empty().then(|| LockName::set(LockLevel::Instance));
        let names = self.instances.iter().map(LockName::instance).chain(all_instances);
        Ok(one_stage(names.map(|name| (name, LockMode::Exclusive))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let mut checks = BTreeMap::<NodeUuid, HealthCheck>::new();
        let is_online = |node: &NodeUuid| state.nodes.get(node).is_some_and(|node| !node.offline);
        for instance in selected_instances(self, state)? {
            for node in instance.nodes().filter(is_online) {
                // Looking up a provider's disk attaches it, so do that only for named instances.
                let should_examine = |disk: &Volume| {
                    disk.template().features().lookup != Lookup::Attach
                        || !self.instances.is_empty()
                };
                let disks = instance.volumes(node).into_iter().filter(should_examine);
                checks.entry(node).or_default().disks.extend(disks);
            }
        }
        Ok(checks
            .into_iter()
            .map(|(node, check)| (node, FactQuery::HealthCheck(Box::new(check))))
            .collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let evidence = Evidence::from_facts(state, facts, CheckDepth::Live);
        let mut plan = Plan::default();
        for instance in selected_instances(self, state)? {
            for disk in &instance.disks {
                let subject = || format!("Disk {} of instance {}", disk.index, instance.name);
                let size = determine_real_size(state, &evidence, instance, disk).and_then(|size| {
                    if size < disk.size && self.instances.is_empty() {
                        Err(SkipReason::TooSmall)
                    } else {
                        Ok(size)
                    }
                });
                match size {
                    Ok(size) if size == disk.size => {}
                    Ok(size) => {
                        plan.lines.push(format!(
                            " - INFO: {} has mismatched size, correcting: recorded {}, actual {}",
                            subject(),
                            disk.size.0,
                            size.0
                        ));
                        plan.rows.push(ResizedDisk {
                            instance: instance.name.clone(),
                            index: disk.index,
                            attribute: "size".to_owned(),
                            size,
                        });
                        plan.changes.push(ConfigDelta::InstanceChange {
                            instance: instance.uuid,
                            expected: None,
                            change: InstanceChange::DiskSize {
                                disk: disk.uuid,
                                size,
                                growth: None,
                            },
                        });
                    }
                    Err(reason) => {
                        plan.lines.push(format!(" - WARNING: {} is skipped: {reason}", subject()));
                    }
                }
            }
        }
        Ok(plan)
    }

    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        if plan.changes.is_empty() {
            return Vec::from_iter(
                plan.lines.first().map(|_| verify::report_step("report", &plan.lines)),
            );
        }
        let step = Step::new("record the sizes", StepAction::Config(plan.changes.clone()));
        vec![step.with_optional_message(log_entry(&plan.lines)).settles()]
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.rows.clone())
    }
}
