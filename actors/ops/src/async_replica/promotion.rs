//! Starts an instance on its replica as that is, because its own disks cannot be read. They are
//! kept as [old disks](super::old_disks).

use gantry_engine::state::ClusterState;
use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::config::{Disk, Instance};
use gantry_model::deltas::InstanceChange;
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::rpc::calls::ReplicaStage;
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::old_disks::OldDisks;
use super::takeover::Takeover;
use super::{call, find, in_place_of, new_copy};
use crate::instance::create::create_disk_step;
use crate::steps::departures::describe_newest_backup;
use crate::steps::disk_sizes::reads_as_zeros;
use crate::steps::guest;
use crate::steps::relocation::StepBuilder;
use crate::steps::wipe::wipe_disks_steps;
use crate::wrong_state;

/// The plan of a promotion. No guest runs on the old disks when its steps begin.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Promotion {
    takeover: Takeover,
    point: RecoveryPoint,
    /// The disks that the instance has got since that point. They start empty.
    blank: Vec<DiskUuid>,
    wipes: bool,
    /// The instance's own disks, and the volumes of the replica that it does not take.
    old_disks: [OldDisks; 2],
    /// The replica afterwards, which has no volumes yet.
    replica: AsyncReplica,
    /// Whether the old node has stopped its guest.
    is_stopped: bool,
    warnings: Vec<String>,
}

impl Promotion {
    pub(crate) fn new(
        state: &ClusterState,
        facts: &Facts,
        old: &Instance,
        ignore_ipolicy: bool,
        is_stopped: bool,
    ) -> Result<Self, Fault> {
        let (replica, target) = find(state, old)?;
        let name = &old.name;
        let Some(point) = state.recovery_point(old) else {
            let backup = describe_newest_backup(state, old);
            return Err(wrong_state(format!(
                "the replica of instance {name} is incomplete; {backup}"
            )));
        };
        let loss = state.describe_replica_loss(old, facts.now).unwrap_or_default();
        let mut warnings = vec![format!(" - WARNING: Instance {name} fails over: {loss}")];
        let mut disks = Vec::new();
        let mut blank = Vec::new();
        for disk in &old.disks {
            if let Some(copy) = replica.copy_of(disk).filter(|_| state.is_replicated(old, disk)) {
                disks.push(in_place_of(disk, copy));
            } else {
                let empty = new_copy(facts, disk);
                warnings.push(format!(
                    " - WARNING: Disk {} is newer than the replica, and starts empty",
                    disk.index
                ));
                blank.push(empty.uuid);
                disks.push(empty);
            }
        }
        warnings.push(format!(
            " - INFO: The old disks{} stay on node {} until you run `gantry instance \
             drop-old-disks {name}`",
            if old.snapshots.is_empty() { "" } else { ", and with them all snapshots," },
            state.name_of_node(old.primary)
        ));
        let mut unused: Vec<Disk> = replica.disks.clone();
        unused.retain(|copy| disks.iter().all(|disk| disk.uuid != copy.uuid));
        Ok(Self {
            takeover: Takeover::new(state, facts, old, disks, ignore_ipolicy)?
                .with_start(state, facts)?,
            point: point.clone(),
            blank,
            wipes: guest::cluster(state)?.settings.prealloc_wipe_disks,
            old_disks: [(old.primary, &old.disks), (target.uuid, &unused)]
                .map(|(node, disks)| OldDisks::new(state, facts, old, node, disks)),
            replica: AsyncReplica { node: old.primary, disks: Vec::new(), ..replica.clone() },
            is_stopped,
            warnings,
        })
    }

    pub(crate) fn takeover(&self) -> &Takeover {
        &self.takeover
    }

    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        let takeover = &self.takeover;
        let Takeover { new, target, .. } = takeover;
        let (blank, held): (Vec<_>, Vec<_>) =
            new.disks.iter().cloned().partition(|disk| self.blank.contains(&disk.uuid));
        let mut script = StepBuilder::with_lines(self.warnings.clone());
        let recover =
            call(new, target.uuid, &held, ReplicaStage::Recover(Some(self.point.clone())));
        script.add(Step::new("complete the replica", recover));
        script.add_all(blank.iter().map(|disk| create_disk_step(new, target, disk)));
        let unwiped = blank.iter().filter(|disk| self.wipes && !reads_as_zeros(disk, done));
        script.add_all(wipe_disks_steps(unwiped.map(|disk| new.volume(disk, target.uuid)), target));
        let mut deltas = takeover.deltas(done, self.is_stopped, self.replica.clone(), None);
        deltas.push(takeover.change(InstanceChange::Snapshots(Vec::new())));
        deltas.extend(self.old_disks.iter().flat_map(OldDisks::deltas));
        script.add(takeover.assign_step(deltas));
        script.add_all(takeover.final_steps());
        script.steps
    }
}
