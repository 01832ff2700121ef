//! OP_BACKUP_CREATE: backs up an instance to a repository.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::async_replica::CHECKPOINT_SERIES;
use gantry_model::config::backups::{BackupId, DISK_SIZE_MAX};
use gantry_model::config::description::StoredDescription;
use gantry_model::config::{Instance, Node, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::BackupCreate;
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::rpc::calls::{BackupAction, BackupSource, InstanceCapture, NewBackup};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::export::{check_readable, describe_stale_replicas, snapshot_pairs};
use crate::repository::{RepositoryTask, find_writable, lock_task, locks_with_instance};
use crate::steps::description::describe_with_defaults;
use crate::steps::guest;
use crate::steps::mirror::Replicas;
use crate::{LogicalUnit, wrong_state};

/// The backup to create, and how the disks are read.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    id: BackupId,
    instance: Instance,
    source: BackupSource,
    task: RepositoryTask,
    protection: Option<RepositoryTask>,
    lock: Option<RepositoryTask>,
}

/// Chooses how to read the disks of a running guest, and returns the volumes to read.
fn choose_live_source(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    node: &Node,
) -> Result<(BackupSource, Vec<Volume>), Fault> {
    let kind = instance.hypervisor();
    let name = &instance.name;
    let hvparams = guest::cluster(state)?.hvparams_of(instance);
    let is_passthrough = matches!(&hvparams, HvParams::Kvm(kvm) if kvm.disk_type.is_passthrough());
    if kind == HypervisorKind::Kvm && !is_passthrough {
        return Ok((BackupSource::Guest(kind), instance.volumes(node.uuid)));
    }
    if instance.disk_template.features().tracks_changes {
        return Ok((BackupSource::Checkpoints(kind), instance.volumes(node.uuid)));
    }
    let Some(pairs) = snapshot_pairs(instance) else {
        let kind = if is_passthrough { "SCSI passthrough".to_owned() } else { kind.to_string() };
        return Err(wrong_state(format!(
            "instance {name} is running, and {kind} can only be backed up while it runs with the \
             templates plain, thin, zfs, drbd, rbd and ext; shut it down first"
        )));
    };
    if let Some(reason) = describe_stale_replicas(facts, instance, node)?.into_iter().next() {
        return Err(wrong_state(reason));
    }
    Ok((BackupSource::Snapshots, pairs.into_iter().map(|(_, snapshot)| snapshot).collect()))
}

/// Hashes a repository name into an ID that fits into the name of a logical volume. Repositories
/// with the same hash remove each other's checkpoints, which only makes backups slower.
fn series_id(repository: &RepositoryName) -> u32 {
    let hash = Sha256::digest(repository.as_str());
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}

/// The series of the checkpoints of all repositories.
pub(crate) fn repository_series(state: &ClusterState) -> impl Iterator<Item = u32> {
    state.repositories.keys().map(series_id)
}

impl LogicalUnit for BackupCreate {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        locks_with_instance(state, self.repository.as_ref(), &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_guest_queries(state, instance)?;
        queries.extend(Replicas::for_node(instance, instance.primary).queries());
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let repository = find_writable(state, self.repository.as_ref())?;
        let instance = guest::find(state, &self.instance_name)?.as_ref();
        let node = guest::primary(state, instance)?;
        let id = BackupId(facts.now.0);
        check_readable(instance)?;
        if let Some(disk) = instance.disks.iter().find(|disk| disk.size > DISK_SIZE_MAX) {
            return Err(wrong_state(format!("disk {} is larger than 16 TiB", disk.index)));
        }
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let (source, sources) = match guest::reported_guest(facts, instance, node)? {
            Some(report) if !report.state.has_ended() => {
                choose_live_source(state, facts, instance, node)?
            }
            _ => (BackupSource::Disks, instance.volumes(node.uuid)),
        };
        let description = StoredDescription::new(describe_with_defaults(state, instance)?)
            .map_err(|error| {
                Fault::from_error(FaultCode::InternalError, "describe the instance", &error)
            })?;
        let new = NewBackup {
            id,
            instance: instance.uuid,
            name: instance.name.clone(),
            description,
            disks: instance.disks.iter().map(|disk| disk.uuid).zip(sources).collect(),
            reads: source,
            has_padding: source == BackupSource::Snapshots
                && instance.disk_template.features().network_replication,
            full: self.full,
            series: series_id(&repository.name),
            other_series: repository_series(state)
                .chain(instance.replica_node().map(|_| CHECKPOINT_SERIES))
                .filter(|other| *other != series_id(&repository.name))
                .collect(),
            write_marks: match source {
                BackupSource::Disks => state.write_marks(instance, id, false),
                BackupSource::Guest(_) => state.write_marks(instance, id, true),
                BackupSource::Snapshots | BackupSource::Checkpoints(_) => Default::default(),
            },
        };
        let message = format!("Backing up instance {} to repository {}", new.name, repository.name);
        let action = BackupAction::Create(Box::new(new));
        let task_id = guest::derive_uuid(facts, "work", 0);
        let task = RepositoryTask::new(
            node.uuid,
            task_id,
            repository,
            action,
            "back up the disks".into(),
            message,
        );
        let protect = || super::protect::protection_task(facts, node.uuid, repository, id, true);
        let protection = self.protect.then(protect);
        Ok(Plan {
            id,
            instance: instance.clone(),
            source,
            task,
            protection,
            lock: lock_task(facts, node.uuid, repository, false),
        })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { instance, source, task, protection, lock, .. } = plan;
        let capture = |take| {
            let hypervisor = instance.hypervisor();
            let disks = snapshot_pairs(instance).unwrap_or_default();
            let call = InstanceCapture { instance: instance.uuid, hypervisor, disks, take };
            StepAction::call(instance.primary, call)
        };
        let mut steps = match source {
            BackupSource::Guest(_) | BackupSource::Checkpoints(_) => task.steps(done),
            BackupSource::Disks => {
                Replicas::for_node(instance, instance.primary).wrap_in_promotion(task.steps(done))
            }
            BackupSource::Snapshots => {
                let take = Step::new("take snapshots", capture(true)).undone_by(capture(false));
                let remove = Step::new("remove the snapshots", capture(false)).may_fail();
                [vec![take], task.steps(done), vec![remove]].concat()
            }
        };
        steps.extend(protection.iter().chain(lock).flat_map(|task| task.steps(done)));
        steps
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.id.to_string())
    }
}
