//! Finishes a disk growth that was interrupted, usually because the node died.
//!
//! The next start finishes the growth, so that the guest never sees space that is not wiped. If the
//! disk cannot grow any more, the guest starts with the old size. Replicated disks are left to
//! `grow-disk`, which needs both nodes.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Disk, Instance, Volume};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::rpc::calls::DiskGrow;
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use crate::steps::disk_sizes::{allocated_disk, reads_as_zeros};
use crate::steps::wipe::wipe_chunks_steps;
use crate::wrong_state;

/// The unfinished growths of an instance.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct PendingGrowths(Vec<PendingGrowth>);

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct PendingGrowth {
    disk: Disk,
    node: NodeUuid,
    /// The disk's volume, with the new size.
    volume: Volume,
    wipe_from: Option<MiB>,
}

impl PendingGrowths {
    /// Collects the growths to finish before a start on `node`.
    pub(crate) fn new(state: &ClusterState, instance: &Instance, node: NodeUuid) -> Self {
        let wipes =
            state.cluster.as_ref().is_some_and(|cluster| cluster.settings.prealloc_wipe_disks);
        let pending = |disk: &Disk| PendingGrowth {
            disk: disk.clone(),
            node,
            volume: grown_volume(instance, disk, node),
            wipe_from: unused_from(instance, disk).filter(|_| wipes),
        };
        let disks = instance.disks.iter().filter(|disk| !disk.template().is_mirrored());
        Self(disks.filter(|disk| disk.growth.is_some()).map(pending).collect())
    }

    /// The steps to run just before the guest starts.
    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = Vec::new();
        for PendingGrowth { disk, node, volume, wipe_from } in &self.0 {
            let grow = StepAction::call(*node, DiskGrow { disk: volume.clone() });
            let has_failed =
                done.iter().any(|record| record.step.action == grow && had_no_effect(record));
            let message =
                format!(" - INFO: Finishing the interrupted growth of disk {}", disk.index);
            steps.push(
                Step::new(format!("grow disk {}", disk.index), grow)
                    .may_fail()
                    .with_message(message),
            );
            if has_failed {
                continue;
            }
            let disk = &allocated_disk(disk, done);
            let volume = &Volume { size: disk.size, ..volume.clone() };
            if let Some(start) = wipe_from.filter(|_| !reads_as_zeros(disk, done)) {
                steps.extend(wipe_chunks_steps(volume, start, *node));
            }
            steps.push(finish_step(disk));
        }
        steps
    }
}

fn had_no_effect(record: &StepRecord) -> bool {
    let Some(StepResult::Failed(fault)) = &record.result else { return false };
    fault.code != FaultCode::OutcomeUnknown
}

/// The volume of a disk with its target size.
pub(crate) fn grown_volume(instance: &Instance, disk: &Disk, node: NodeUuid) -> Volume {
    Volume { size: disk.size, ..instance.volume(disk, node) }
}

/// The offset of the space that an unfinished growth added, if no guest can have written to it.
pub(crate) fn unused_from(instance: &Instance, disk: &Disk) -> Option<MiB> {
    disk.growth
        .filter(|growth| growth.epoch == instance.last_epoch())
        .map(|growth| growth.unused_from)
}

/// The step that records the end of a growth.
pub(crate) fn finish_step(disk: &Disk) -> Step {
    let change = InstanceChange::DiskSize { disk: disk.uuid, size: disk.size, growth: None };
    let delta = ConfigDelta::InstanceChange { instance: disk.instance, expected: None, change };
    Step::new(format!("record that disk {} has grown", disk.index), StepAction::change(delta))
}

/// Rejects an unfinished growth, for operations that would use the new space without a start.
pub(crate) fn check_finished(instance: &Instance) -> Result<(), Fault> {
    let Some(disk) = instance.disks.iter().find(|disk| disk.growth.is_some()) else {
        return Ok(());
    };
    let name = &instance.name;
    let index = disk.index;
    let size = disk.size.0;
    Err(wrong_state(format!(
        "disk {index} of instance {name} did not finish growing; first run `gnt-instance grow-disk \
         --absolute {name} {index} {size}m`"
    )))
}
