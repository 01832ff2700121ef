//! OP_INSTANCE_GROW_DISK: grows one disk of an instance.
//!
//! The new size is recorded first, so the configured size is never smaller than the real one. If
//! the first replica cannot grow, the record is rolled back. Once a replica may have grown, the
//! record stays and is marked as unfinished. Repeating the command or starting the instance (see
//! `steps::growth`) finishes the growth.
//!
//! If the cluster wipes new disks, the added space is wiped before the guest sees it, unless the
//! storage reports that it reads as zeros.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{DISKS_MAX, Defaults, Disk, Growth, Instance};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::InstanceGrowDisk;
use gantry_model::rpc::calls::{DiskGrow, InstanceResizeDisk};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use crate::instance::create::DISK_SIZE_MAX;
use crate::steps::disk_sizes::{allocated_disk, reads_as_zeros};
use crate::steps::mirror::Replicas;
use crate::steps::policy::check_change;
use crate::steps::wipe::wipe_chunks_steps;
use crate::steps::{growth, guest};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, require_answer};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the change.
    instance: Instance,
    /// The disk with its new size, and with a `Growth` unless there is nothing to add.
    disk: Disk,
    /// The disk as currently configured.
    old_disk: Disk,
    /// The nodes that store the disk, primary first.
    nodes: Vec<(NodeUuid, NodeName)>,
    /// The offset from which no guest has used the disk.
    unused_from: MiB,
    /// Whether the cluster wipes new disks.
    wipes: bool,
    /// Whether the guest is running and must be notified.
    is_running: bool,
    /// The instance policy violation, if the policy is ignored.
    warning: Option<String>,
}

/// The disk's size and the free storage space on one node.
struct VolumeSpace<'a> {
    node: &'a NodeName,
    size: MiB,
    free: MiB,
}

impl LogicalUnit for InstanceGrowDisk {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text| Err(Fault::new(FaultCode::WrongInput, text));
        if self.disk >= DISKS_MAX {
            return refuse(format!("disk {} must be 0 to {}", self.disk, DISKS_MAX - 1));
        }
        if self.amount.0 == 0 || self.amount > DISK_SIZE_MAX {
            return refuse(format!("amount {} must be 1 to {DISK_SIZE_MAX}", self.amount));
        }
        Ok(())
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_then_node_locks(stage, state, &self.instance_name, true)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let template = guest::find(state, &self.instance_name)?.disk_template;
        if !template.is_allocated() {
            return Err(crate::wrong_input(format!("disks of template {template} cannot grow")));
        }
        let instance = guest::find(state, &self.instance_name)?;
        let disk = find_disk(self, instance)?;
        let primary = guest::primary(state, instance)?.uuid;
        // Fails if the secondary node is offline, because its replica would not grow.
        guest::secondary(state, instance)?;
        let space_queries = instance
            .nodes()
            .map(|node| (node, TypedQuery::disk_capacity(instance.volume(disk, node)).into()));
        Ok(space_queries.chain([(primary, guest::guest_query(instance))]).collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let disk = find_disk(self, instance)?;
        if let Some(kind) = disk.firmware() {
            let text = format!("disk {} has {}, whose size is fixed", disk.index, kind.content());
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let primary = guest::primary(state, instance)?;
        let secondary = guest::secondary(state, instance)?;
        let mut volumes = Vec::new();
        for node in [primary].into_iter().chain(secondary) {
            let space = require_answer(
                facts,
                node,
                &TypedQuery::disk_capacity(instance.volume(disk, node.uuid)),
            )?;
            let Some(size) = space.size_rounded_up() else {
                let text = format!(
                    "disk {} does not exist: there is no {} on node {}",
                    disk.index, disk.location, node.name
                );
                return Err(Fault::new(FaultCode::WrongState, text));
            };
            volumes.push(VolumeSpace { node: &node.name, size, free: space.free });
        }
        let size = compute_new_size(self, disk, &volumes)?;
        check_free_space(disk, size, &volumes)?;
        let cluster = guest::cluster(state)?;
        let warning =
            check_policy(self, guest::defaults(state, instance.primary)?, instance, size)?;
        let present = volumes.first().map_or(disk.size, |volume| volume.size);
        let present = growth::unused_from(instance, disk).unwrap_or(present);
        let new_growth = Growth {
            from: present.min(disk.size),
            unused_from: present,
            epoch: instance.last_epoch(),
        };
        let growth = disk.growth.or((size > disk.size).then_some(new_growth));
        let nodes = [primary].into_iter().chain(secondary);
        Ok(Plan {
            instance: instance.as_ref().clone(),
            disk: Disk { size, growth, ..disk.clone() },
            old_disk: disk.clone(),
            nodes: nodes.map(|node| (node.uuid, node.name.clone())).collect(),
            unused_from: present,
            wipes: cluster.settings.prealloc_wipe_disks,
            is_running: guest::reported_guest(facts, instance, primary)?.is_some(),
            warning,
        })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("disk-grow", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states
            .instance(&self.instance_name)
            .set("DISK", self.disk)
            .set("AMOUNT", self.amount.0)
            .set_flag("ABSOLUTE", self.absolute)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { disk, instance, .. } = plan;
        let mut steps: Vec<Step> = record_size_step(plan).into_iter().collect();
        // The primary replica comes last, because it announces the new size to the replication.
        steps.extend(plan.nodes.iter().rev().map(|(node, name)| {
            let grow = StepAction::call(
                *node,
                DiskGrow { disk: growth::grown_volume(instance, disk, *node) },
            );
            Step::new(format!("grow disk {} on node {name}", disk.index), grow).settles()
        }));
        let disk = &allocated_disk(disk, done);
        let on_primary = growth::grown_volume(instance, disk, instance.primary);
        if plan.wipes && !reads_as_zeros(disk, done) {
            steps.extend(wipe_chunks_steps(&on_primary, plan.unused_from, instance.primary));
        }
        steps.extend(disk.growth.map(|_| growth::finish_step(disk)));
        // From here on the disk has grown, so a failure is only a warning. If the job failed and
        // the user repeated the command, it would add the amount again.
        // This step also tells the node that starting without the master is safe again.
        if plan.is_running || !disk.template().is_file_based() {
            let notify = InstanceResizeDisk { hypervisor: instance.hypervisor(), disk: on_primary };
            let name = format!("notify the guest of the new size of disk {}", disk.index);
            steps.push(Step::new(name, StepAction::call(instance.primary, notify)).may_fail());
        }
        if let Some(secondary) = instance.secondary.filter(|_| self.wait_for_sync) {
            let replica = growth::grown_volume(instance, disk, secondary);
            let sync = Replicas::from_volumes(vec![replica], secondary).await_sync_steps();
            steps.extend(
                sync.into_iter().map(|step| step.may_fail().keep_locks(kept_locks(instance))),
            );
        }
        if let Some(first) = steps.first_mut() {
            first.log_message = Some(opening_lines(plan));
        }
        guest::release_nodes_of_shared_disks(instance, &mut steps);
        steps
    }
}

fn find_disk<'a>(op: &InstanceGrowDisk, instance: &'a Instance) -> Result<&'a Disk, Fault> {
    instance.disks.iter().find(|disk| disk.index == op.disk).ok_or_else(|| {
        let name = &instance.name;
        let n_disks = instance.disks.len();
        let text = format!("instance {name} has no disk {}; number of disks: {n_disks}", op.disk);
        Fault::new(FaultCode::WrongInput, text)
    })
}

/// Computes the target size. If an earlier growth is unfinished, a relative amount counts from the
/// size before that growth, so repeating the command gives the same size. The result is never
/// smaller than any replica or the configured size.
fn compute_new_size(
    op: &InstanceGrowDisk,
    disk: &Disk,
    volumes: &[VolumeSpace<'_>],
) -> Result<MiB, Fault> {
    let sizes = || volumes.iter().map(|volume| volume.size);
    let smallest =
        disk.growth.map(|growth| growth.unused_from).or(sizes().min()).unwrap_or(disk.size);
    let largest = sizes().max().unwrap_or(disk.size).max(disk.size);
    if op.absolute && op.amount < largest {
        let text = format!("disk {} is {largest} and cannot shrink to {}", disk.index, op.amount);
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    let requested =
        if op.absolute { op.amount } else { MiB(smallest.0.saturating_add(op.amount.0)) };
    if requested > DISK_SIZE_MAX {
        let text =
            format!("disk {} would be {requested}; the maximum is {DISK_SIZE_MAX}", disk.index);
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    Ok(requested.max(largest))
}

fn check_free_space(disk: &Disk, size: MiB, volumes: &[VolumeSpace<'_>]) -> Result<(), Fault> {
    for VolumeSpace { node, size: current, free } in volumes {
        let needed = MiB(size.0.saturating_sub(current.0));
        if needed > *free {
            let text = format!(
                "not enough free space on node {node} for disk {}: needed {needed}, free {free}",
                disk.index
            );
            return Err(Fault::new(FaultCode::InsufficientResources, text));
        }
    }
    Ok(())
}

fn check_policy(
    op: &InstanceGrowDisk,
    defaults: Defaults<'_>,
    instance: &Instance,
    size: MiB,
) -> Result<Option<String>, Fault> {
    let mut grown = instance.clone();
    for disk in grown.disks.iter_mut().filter(|disk| disk.index == op.disk) {
        disk.size = size;
    }
    check_change(defaults, instance, &grown, op.ignore_ipolicy)
}

/// Returns the step that records the new size, unless an earlier growth already recorded it.
fn record_size_step(plan: &Plan) -> Option<Step> {
    let Plan { instance, disk, old_disk, .. } = plan;
    let size_change = |disk: &Disk| InstanceChange::DiskSize {
        disk: disk.uuid,
        size: disk.size,
        growth: disk.growth,
    };
    let uuid = instance.uuid;
    let undo = ConfigDelta::InstanceChange {
        instance: uuid,
        expected: None,
        change: size_change(old_disk),
    };
    (disk != old_disk).then(|| {
        let action = guest::change_action(uuid, instance.serial, size_change(disk));
        let name = format!("record the new size of disk {}", disk.index);
        Step::new(name, action).undone_by(StepAction::change(undo))
    })
}

/// Returns the locks to keep while the replicas synchronize. The node locks are released.
fn kept_locks(instance: &Instance) -> Vec<(LockName, LockMode)> {
    let mut kept = vec![
        (LockName::bgl(), LockMode::Shared),
        (LockName::instance(&instance.name), LockMode::Exclusive),
    ];
    kept.extend(instance.nodes().map(|node| (LockName::node_res(node), LockMode::Exclusive)));
    kept
}

fn opening_lines(plan: &Plan) -> String {
    let Plan { instance, disk, warning, .. } = plan;
    let message =
        format!("growing disk {} of instance {} to {}", disk.index, instance.name, disk.size);
    warning.iter().cloned().chain([message]).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests;
