//! OP_BACKUP_RESTORE_DISKS: restores the disks of an existing instance from a backup.
//!
//! The backup is verified first, because the disks are overwritten.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::description::{DiskDescription, FoundBackup, InstanceDescription};
use gantry_model::config::machine::Identity;
use gantry_model::config::{AdminState, Disk, DiskDamage, FirmwareDisk, Instance, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::BackupRestoreDisks;
use gantry_model::rpc::calls::BackupAction;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use super::export::check_writable;
use crate::repository::{
    RepositoryTask, check_project_of_latest, find, locks_with_instance, parse_backup_id,
    read_description,
};
use crate::steps::machine::{next_generation, with_identity};
use crate::steps::mirror::Replicas;
use crate::steps::{disk_damage, guest};
use crate::{LogicalUnit, require_answer, wrong_input, wrong_state};

fn backup_query(
    op: &BackupRestoreDisks,
    state: &ClusterState,
) -> Result<TypedQuery<FoundBackup>, Fault> {
    let source = op.source.as_ref().unwrap_or(&op.instance_name).clone();
    let repository = find(state, op.repository.as_ref())?;
    Ok(TypedQuery::backup(repository, source, parse_backup_id(op.backup.as_ref())?))
}

/// Returns the disks to restore, each with the name of its dump in the backup.
fn match_disks(
    op: &BackupRestoreDisks,
    instance: &Instance,
    backup: &InstanceDescription,
) -> Result<Vec<(Volume, String)>, Fault> {
    if let Some(source) = &op.source
        && op.backup.is_none()
    {
        check_project_of_latest(
            &backup.settings,
            source.as_str(),
            instance.settings.project.as_ref(),
        )?;
    }
    let n_disks = instance.disks.len();
    let n_stored = backup.disks.len();
    if op.disks.is_empty() && n_disks != n_stored {
        let text = format!("the instance has {n_disks} disk(s), and the backup {n_stored}");
        return Err(wrong_input(text + "; choose some with --disks"));
    } else if let Some(index) =
        op.disks.iter().find(|index| **index as usize >= n_disks.min(n_stored))
    {
        return Err(wrong_input(format!("disks: the instance or the backup has no disk {index}")));
    }
    let is_stored =
        |disk: &Disk| backup.disks.iter().any(|old| old.stable_id == Some(disk.stable_id()));
    if op.source.is_none() && !instance.disks.iter().any(is_stored) {
        return Err(wrong_input(format!(
            "the backup was made of other disks, perhaps those of an earlier instance with this \
             name; --from {} restores it anyway",
            instance.name
        )));
    }
    let selected = (0..)
        .zip(instance.disks.iter().zip(&backup.disks))
        .filter(|(index, _)| op.disks.is_empty() || op.disks.contains(index));
    let pair = |(index, (disk, old)): (u32, (&Disk, &DiskDescription))| {
        let old_name = old.request.name.as_deref();
        // After disks were removed, an index may belong to another disk.
        let is_other =
            |other: &&Disk| other.uuid != disk.uuid && old.stable_id == Some(other.stable_id());
        if let Some(other) = instance.disks.iter().find(is_other) {
            return Err(wrong_input(format!(
                "disk {index} of the backup is now disk {}; restore it into a new instance",
                other.index
            )));
        }
        let is_same = old.stable_id == Some(disk.stable_id());
        if !is_same && is_stored(disk) {
            return Err(wrong_input(format!(
                "disk {index} had another index in the backup; restore it into a new instance"
            )));
        }
        // A disk never shrinks, but its storage may have rounded it up.
        if old.dump != disk.uuid.to_string() && old.request.size > disk.size {
            let text = format!("disk {index} has {} MiB in the backup", old.request.size.0);
            return Err(wrong_input(text + "; grow it first"));
        }
        if FirmwareDisk::from_name(old_name) != disk.firmware() {
            return Err(wrong_input(format!("disk {index} has another purpose in the backup")));
        }
        if !is_same && old_name != disk.name.as_deref() {
            let [stored, current] =
                [old_name, disk.name.as_deref()].map(|name| name.unwrap_or("none"));
            return Err(wrong_input(format!(
                "disk {index} has the name {current}, but the name {stored} in the backup; if it \
                 is the right one, rename it with `gnt-instance modify --disk \
                 {index}:modify,name={stored}`"
            )));
        }
        Ok((instance.volume(disk, instance.primary), old.dump.clone()))
    };
    selected.map(pair).collect()
}

/// Returns the identity after the restore. The machine's own system disk brings back its cloud-init
/// id, which a reinstallation may have changed since. That of another machine is a copy.
fn restored_identity(
    op: &BackupRestoreDisks,
    instance: &Instance,
    backup: &InstanceDescription,
    facts: &Facts,
) -> Identity {
    let mut identity = next_generation(instance, facts);
    if let Some(stored) = backup.identity
        && stored.uuid == Some(identity.effective_uuid(instance.uuid))
        && (op.disks.is_empty() || op.disks.contains(&0))
    {
        identity.cloud_init_id = stored.cloud_init_id;
    }
    identity
}

/// Everything that the steps of a restore need.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    node: NodeUuid,
    verify: RepositoryTask,
    /// The restore of each disk.
    disks: Vec<(Volume, RepositoryTask)>,
    identity: Identity,
}

impl LogicalUnit for BackupRestoreDisks {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        parse_backup_id(self.backup.as_ref()).map(drop)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        locks_with_instance(state, self.repository.as_ref(), &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_guest_queries(state, instance)?;
        queries.push((instance.primary, backup_query(self, state)?.into()));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        let repository = find(state, self.repository.as_ref())?;
        let instance = guest::find(state, &self.instance_name)?;
        crate::instance::settings::check_unprotected(instance, "overwrite its disks")?;
        let node = guest::primary(state, instance)?;
        let name = &instance.name;
        // The watcher must not start a guest whose restore has failed halfway.
        if instance.admin_state == AdminState::Up
            || guest::reported_guest(facts, instance, node)?.is_some()
        {
            return Err(wrong_state(format!("instance {name} is not stopped; shut it down first")));
        }
        // Another cluster may be reading the disks, and the serial would not reveal the change.
        guest::check_not_offline(instance)?;
        check_writable(instance)?;
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let found = require_answer(facts, node, &backup_query(self, state)?)?;
        let id = found.id;
        let backup = &read_description(found)?;
        let source = self.source.as_ref().unwrap_or(name);
        let pairs = match_disks(self, instance, backup)?;
        let disks = pairs.iter().map(|(_, from)| from.clone()).collect();
        let verify = BackupAction::Verify { instance: Some(source.clone()), id: Some(id), disks };
        let task_id = guest::derive_uuid(facts, "verify", 0);
        let step_name = "verify the backup".to_owned();
        let message = format!("Verifying backup {id}");
        let verify =
            RepositoryTask::new(node.uuid, task_id, repository, verify, step_name, message);
        let restore = |(disk, from): (Volume, String)| {
            let instance = source.clone();
            let index = disk.index;
            let target = Box::new(disk.clone());
            let action =
                BackupAction::Restore { instance, id, from, disk: target, is_blank: false };
            let step_name = format!("restore disk {index}");
            let message = format!("Restoring disk {index}");
            let work = guest::derive_uuid(facts, "restore", index);
            (disk, RepositoryTask::new(node.uuid, work, repository, action, step_name, message))
        };
        let disks = pairs.into_iter().map(restore).collect();
        let identity = restored_identity(self, instance, backup, facts);
        Ok(Plan { node: node.uuid, verify, disks, identity })
    }

    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { node, verify, disks, identity } = plan;
        let replicas =
            Replicas::from_volumes(disks.iter().map(|(disk, _)| disk.clone()).collect(), *node);
        let record = |damage| {
            let uuids = disks.iter().map(|(disk, _)| disk.uuid).collect();
            disks.first().map(|(first, _)| disk_damage::record_step(first.instance, uuids, damage))
        };
        let writes = disks.iter().flat_map(|(_, task)| task.steps(done)).collect();
        let mut steps = verify.steps(done);
        if let Some((mark, (first, _))) =
            record(Some(DiskDamage::PartlyRestored)).zip(disks.first())
        {
            steps.push(with_identity(mark, first.instance, *identity));
        }
        steps.extend(replicas.wrap_in_promotion(writes));
        steps.extend(record(None));
        steps
    }
}
