//! Records the outcomes of background tasks, in the entry that ends their job.
//!
//! A user's own backup, drill or prune counts if it succeeds, so repeating a task by hand ends its
//! finding. If it fails, the user has seen that, and nothing is recorded except damage.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::backups::BackupId;
use gantry_model::errors::{Fault, FaultDetail};
use gantry_model::ids::{InstanceUuid, JobId};
use gantry_model::jobs::OpRecord;
use gantry_model::jobs::Origin;
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::opcodes::{BackupPrune, BackupVerify, JobStatus, OpCode, OpRequest};
use gantry_model::tasks::{
    DAMAGED_BACKUPS_MAX, DamagedBackup, InstanceTask, RepositoryTasks, TaskFailure, TaskKind,
    TaskRecord, TaskSuccess,
};
use gantry_model::units::Timestamp;

use crate::state::ClusterState;

/// Maximum length of a recorded reason. Every instance may have several; the job has the full text.
const REASON_CHARS_MAX: usize = 300;

fn is_automatic(op: &OpRequest) -> bool {
    matches!(
        op.common.origin,
        Origin::BackupSchedule { .. }
            | Origin::SnapshotSchedule
            | Origin::Replication
            | Origin::Watcher { .. }
            | Origin::Repair { .. }
    )
}

/// The task that an opcode performs for an instance, if any.
fn instance_task_of(request: &OpRequest) -> Option<(&InstanceName, TaskKind)> {
    let is_watcher = matches!(request.common.origin, Origin::Watcher { .. });
    let is_repair = matches!(request.common.origin, Origin::Repair { .. });
    Some(match &request.op {
        OpCode::BackupCreate(op) => (&op.instance_name, TaskKind::Backup),
        OpCode::BackupDrill(op) => (&op.instance_name, TaskKind::Drill),
        OpCode::InstanceTakeSnapshot(op) if op.scheduled => (&op.instance_name, TaskKind::Snapshot),
        OpCode::InstanceRemoveSnapshot(op) => (&op.instance_name, TaskKind::SnapshotRemoval),
        OpCode::InstanceReplicate(op) => (&op.instance_name, TaskKind::Replication),
        OpCode::InstanceStartup(op) if is_watcher => (&op.instance_name, TaskKind::Restart),
        OpCode::InstanceActivateDisks(op) if is_watcher => (&op.instance_name, TaskKind::Reconnect),
        OpCode::InstanceReplaceDisks(op) if is_repair => (&op.instance_name, TaskKind::Repair),
        OpCode::InstanceMigrate(op) if is_repair => (&op.instance_name, TaskKind::Repair),
        OpCode::InstanceFailover(op) if is_repair => (&op.instance_name, TaskKind::Repair),
        OpCode::InstanceReinstall(op) if is_repair => (&op.instance_name, TaskKind::Repair),
        _ => return None,
    })
}

fn start_of_backup(id: &str) -> Option<Timestamp> {
    id.parse::<BackupId>().ok().map(|id| Timestamp(id.0))
}

/// An opcode of a job that has just ended.
struct EndedOp<'a> {
    job: JobId,
    op: &'a OpRecord,
    at: Timestamp,
}

impl EndedOp<'_> {
    fn has_succeeded(&self) -> bool {
        self.op.status == JobStatus::Success
    }

    fn found_damage(&self) -> &[DamagedBackup] {
        match self.op.fault.as_ref().and_then(|fault| fault.detail.as_deref()) {
            Some(FaultDetail::DamagedBackups(backups)) => backups,
            _ => &[],
        }
    }

    fn update(&self, record: &mut TaskRecord) {
        if self.has_succeeded() {
            let id = self
                .op
                .result
                .as_ref()
                .filter(|_| matches!(self.op.input.op, OpCode::BackupCreate(_)));
            let started = id.and_then(|id| start_of_backup(id.as_str()?));
            *record = TaskRecord { last_success: started.or(Some(self.at)), failure: None };
        } else if is_automatic(&self.op.input) {
            let fault = self.op.fault.as_ref();
            let reason = fault.map_or_else(|| self.op.status.to_string(), Fault::one_line);
            let reason = reason.replace(char::is_control, " ");
            let failure = record.failure.get_or_insert_with(|| TaskFailure {
                first_job: self.job,
                first_at: self.at,
                first_reason: reason.chars().take(REASON_CHARS_MAX).collect(),
                last_at: self.at,
                n_attempts: 0,
                was_canceled: false,
            });
            failure.last_at = self.at;
            failure.n_attempts = failure.n_attempts.saturating_add(1);
            failure.was_canceled = self.op.status == JobStatus::Canceled
                && !fault.is_some_and(Fault::is_canceled_by_cluster);
        }
    }
}

impl ClusterState {
    /// The record of a task of an instance. It is empty if the task has never run.
    #[must_use]
    pub fn task_record(
        &self,
        instance: InstanceUuid,
        kind: TaskKind,
        repository: Option<&RepositoryName>,
    ) -> &TaskRecord {
        static EMPTY: TaskRecord = TaskRecord { last_success: None, failure: None };
        self.tasks_of(instance)
            .find(|task| task.kind == kind && task.repository.as_ref() == repository)
            .map_or(&EMPTY, |task| &task.record)
    }

    /// The last success of each task of an instance. A damaged backup is not a success.
    #[must_use]
    pub fn task_successes(&self, instance: InstanceUuid) -> Vec<TaskSuccess> {
        let mut successes = Vec::new();
        for InstanceTask { kind, repository, record } in self.tasks_of(instance) {
            let Some(at) = record.last_success else { continue };
            let known = repository.as_ref().and_then(|name| self.repository_tasks.get(name));
            let mut damaged = known.iter().flat_map(|known| &known.damaged);
            if *kind != TaskKind::Backup || damaged.all(|backup| backup.started != at) {
                let object = repository.as_ref().map(ToString::to_string).unwrap_or_default();
                successes.push(TaskSuccess { task: *kind, object, at });
            }
        }
        successes
    }

    /// The task that is running on each instance.
    #[must_use]
    pub fn running_tasks(&self) -> BTreeMap<&InstanceName, TaskKind> {
        let jobs = self.unfinished.iter().filter_map(|id| self.jobs.get(id));
        let running = jobs.flat_map(|job| &job.ops).filter(|op| op.status == JobStatus::Running);
        // A drill runs on a copy.
        running
            .filter_map(|op| instance_task_of(&op.input))
            .filter(|(_, kind)| *kind != TaskKind::Drill)
            .collect()
    }

    fn tasks_of(&self, instance: InstanceUuid) -> impl Iterator<Item = &InstanceTask> {
        self.instance_tasks.get(&instance).into_iter().flat_map(|tasks| tasks.iter())
    }

    pub(in crate::state) fn record_task_outcomes(&mut self, id: JobId, at: Timestamp) {
        let Some(job) = self.jobs.get(&id).cloned() else { return };
        for op in job.ops.iter().filter(|op| !op.input.common.dry_run) {
            let ended = EndedOp { job: id, op, at };
            let named = match &op.input.op {
                OpCode::BackupCreate(op) => &op.repository,
                OpCode::BackupDrill(op) => &op.repository,
                OpCode::BackupPrune(op) => &op.repository,
                OpCode::BackupVerify(op) => &op.repository,
                OpCode::BackupRestoreDisks(op) => &op.repository,
                OpCode::BackupCopy(op) => &Some(op.repository.clone()),
                _ => {
                    self.record_instance_task(&ended, None);
                    continue;
                }
            };
            let used = match named {
                Some(name) => self.repositories.get(name).map(AsRef::as_ref),
                None => self.default_repository(),
            };
            let Some(repository) = used.map(|used| used.name.clone()) else { continue };
            match &op.input.op {
                OpCode::BackupPrune(prune) => self.record_prune(&ended, &repository, prune),
                OpCode::BackupVerify(verify) => self.record_verify(&ended, &repository, verify),
                OpCode::BackupCopy(_) => {
                    ended.update(&mut self.repository_tasks_mut(&repository).copy);
                }
                OpCode::BackupRestoreDisks(_) => self.record_damage(&ended, &repository),
                _ => self.record_instance_task(&ended, Some(repository)),
            }
            // The later opcodes have a copy of this one's fault, which is not about them.
            if !ended.has_succeeded() {
                break;
            }
        }
    }

    fn record_instance_task(&mut self, ended: &EndedOp<'_>, repository: Option<RepositoryName>) {
        let Some((name, kind)) = instance_task_of(&ended.op.input) else { return };
        let Some(&instance) = self.instance_names.get(name) else { return };
        let backups = self.task_record(instance, TaskKind::Backup, repository.as_ref());
        if kind == TaskKind::Drill && backups.last_success.is_none() {
            // The drill may have found a backup of an earlier instance with this name.
            return;
        }
        let mut record = self.task_record(instance, kind, repository.as_ref()).clone();
        ended.update(&mut record);
        let tasks = Arc::make_mut(self.instance_tasks.entry(instance).or_default());
        tasks.retain(|task| task.kind != kind || task.repository != repository);
        tasks.push(InstanceTask { kind, repository, record });
    }

    fn repository_tasks_mut(&mut self, repository: &RepositoryName) -> &mut RepositoryTasks {
        Arc::make_mut(self.repository_tasks.entry(repository.clone()).or_default())
    }

    fn record_prune(&mut self, ended: &EndedOp<'_>, repository: &RepositoryName, op: &BackupPrune) {
        if op.instance_name.is_none() && op.backups.is_empty() {
            return ended.update(&mut self.repository_tasks_mut(repository).prune);
        }
        if !ended.has_succeeded() {
            return;
        }
        let removed: Vec<_> = op.backups.iter().filter_map(|id| start_of_backup(id)).collect();
        self.repository_tasks_mut(repository).damaged.retain(|backup| {
            let is_named = op.instance_name.is_some() && backup.instance == op.instance_name;
            !is_named && !removed.contains(&backup.started)
        });
        let named =
            op.instance_name.as_ref().and_then(|name| self.instance_names.get(name)).copied();
        for (instance, tasks) in self.instance_tasks.clone() {
            let is_removed = |task: &InstanceTask| {
                task.kind == TaskKind::Backup
                    && task.repository.as_ref() == Some(repository)
                    && task
                        .record
                        .last_success
                        .is_some_and(|at| named == Some(instance) || removed.contains(&at))
            };
            if let Some(index) = tasks.iter().position(is_removed) {
                let mut tasks = Arc::unwrap_or_clone(tasks);
                tasks[index].record.last_success = None;
                self.instance_tasks.insert(instance, Arc::new(tasks));
            }
        }
    }

    /// A verification that ran to its end replaces what was known about the backups that it read.
    fn record_verify(
        &mut self,
        ended: &EndedOp<'_>,
        repository: &RepositoryName,
        op: &BackupVerify,
    ) {
        if !ended.has_succeeded() && ended.found_damage().is_empty() {
            return;
        }
        let only = op.backup.as_deref().and_then(start_of_backup);
        let was_read = |backup: &DamagedBackup| match only {
            Some(started) => started == backup.started,
            None => op.instance_name.is_none() || op.instance_name == backup.instance,
        };
        let tasks = self.repository_tasks_mut(repository);
        tasks.damaged.retain(|backup| !was_read(backup));
        if ended.has_succeeded() && only.is_none() && op.instance_name.is_none() {
            tasks.last_verified = Some(ended.at);
        }
        self.record_damage(ended, repository);
    }

    fn record_damage(&mut self, ended: &EndedOp<'_>, repository: &RepositoryName) {
        let damaged = &mut self.repository_tasks_mut(repository).damaged;
        damaged.extend_from_slice(ended.found_damage());
        damaged.sort_by_key(|backup| Reverse(backup.started));
        damaged.dedup();
        damaged.truncate(DAMAGED_BACKUPS_MAX);
    }

    pub(in crate::state) fn forget_repository_tasks(&mut self, repository: &RepositoryName) {
        self.repository_tasks.remove(repository);
        for (instance, mut tasks) in self.instance_tasks.clone() {
            Arc::make_mut(&mut tasks).retain(|task| task.repository.as_ref() != Some(repository));
            self.instance_tasks.insert(instance, tasks);
        }
    }
}
