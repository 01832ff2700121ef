//! Records who opens the disks of an instance for writing, so that its changed blocks can be
//! trusted. [`gantry_model::config::change_tracking`] explains the idea.

use std::collections::BTreeMap;

use gantry_model::config::backups::BackupId;
use gantry_model::config::change_tracking::{DiskWriters, GuestRuns, WriteLog, WriteMark};
use gantry_model::config::{GuestSpec, Instance, Volume};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::messages::{LocalAction, LocalActionKind};
use gantry_model::rpc::calls::{BackupAction, NodeCall, ReplicaStage};

use crate::state::ClusterState;

/// How far the clock of a node may lag behind the master's, in microseconds.
const CLOCK_LAG_MAX_US: u64 = 600_000_000;

impl ClusterState {
    /// The marks that the disks of an instance have when this backup begins, by their UUIDs.
    ///
    /// An activated disk of a stopped instance has none, because anything may write to it later.
    /// The watcher also activates the disks of running guests, and nothing may write to those.
    #[must_use]
    pub fn write_marks(
        &self,
        instance: &Instance,
        backup: BackupId,
        is_running: bool,
    ) -> BTreeMap<DiskUuid, WriteMark> {
        let log = self.write_logs.get(&instance.uuid);
        let runs = log.map_or(GuestRuns::after(instance.run_epoch), |log| log.runs);
        let mut marks = BTreeMap::new();
        for disk in instance.disks.iter().filter(|disk| !disk.is_firmware()) {
            let since = match log.and_then(|log| log.disks.get(&disk.stable_id())) {
                Some(DiskWriters::OnlyGuestSince(since)) => *since,
                Some(DiskWriters::Activated) if !is_running => continue,
                Some(DiskWriters::Activated) | None => backup,
            };
            marks.insert(disk.uuid, WriteMark { since, runs });
        }
        marks
    }

    /// Whether the primary node of an instance may have changed blocks that a backup could use.
    #[must_use]
    pub fn tracks_changes(&self, instance: InstanceUuid) -> bool {
        let mut writers = self.write_logs.get(&instance).into_iter().flat_map(|log| &log.disks);
        writers.any(|(_, writers)| *writers != DiskWriters::Activated)
    }

    /// Whether a guest that was started without the master may have written to a disk since the
    /// backup that its mark names.
    #[must_use]
    pub fn misses_local_start(&self, action: &LocalAction) -> bool {
        let started_us = action.at.0.saturating_add(CLOCK_LAG_MAX_US);
        let log = self.write_logs.get(&action.instance);
        let mut writers = log.into_iter().flat_map(|log| log.disks.values());
        action.kind == LocalActionKind::Start
            && writers.any(|writers| {
                matches!(writers, DiskWriters::OnlyGuestSince(since) if since.0 < started_us)
            })
    }

    pub(in crate::state) fn forget_writers(&mut self, instances: &[InstanceUuid]) {
        for instance in instances {
            self.change_write_log(*instance, |log| {
                log.disks.retain(|_, writers| *writers == DiskWriters::Activated);
            });
        }
    }

    /// Records what a call may write, whatever its outcome.
    pub fn record_writers(&mut self, call: &NodeCall) {
        self.forget_memory_outdated_by(call);
        match call {
            NodeCall::InstanceStart(start) => self.record_run(&start.spec),
            NodeCall::InstanceAccept(accept) => self.record_run(&accept.spec),
            NodeCall::InstanceLoad(load) => self.record_run(&load.spec),
            NodeCall::InstanceStop(stop) => {
                stop.disks.iter().for_each(|disk| self.deactivate(disk));
            }
            NodeCall::DiskActivate(call) if call.active => {
                return self.set_writers(&call.disk, |_| Some(DiskWriters::Activated));
            }
            NodeCall::DiskActivate(call) => self.deactivate(&call.disk),
            NodeCall::NodeBackup(call) => {
                if let BackupAction::Create(new) = &call.action {
                    self.record_marks(new.disks.iter().map(|(_, disk)| disk), &new.write_marks);
                }
            }
            NodeCall::InstanceReplica(call) => {
                if let ReplicaStage::Send(round) = &call.stage {
                    self.record_marks(&call.disks, &round.write_marks);
                }
            }
            _ => {}
        }
        for disk in call.written_disks() {
            self.set_writers(disk, |old| old.filter(|old| *old == DiskWriters::Activated));
        }
    }

    /// Forgets the disks that have left an instance, and all of them if a node was given up.
    pub(in crate::state) fn track_writers(&mut self, delta: &ConfigDelta) {
        match delta {
            ConfigDelta::InstanceRemove { instance }
            | ConfigDelta::InstanceChange {
                instance,
                change: InstanceChange::Move { stopped: false, .. },
                ..
            } => drop(self.write_logs.remove(instance)),
            ConfigDelta::InstanceChange { instance: uuid, .. } => {
                let Some(instance) = self.instances.get(uuid).cloned() else { return };
                let is_attached = |id| instance.disks.iter().any(|disk| disk.stable_id() == id);
                self.change_write_log(*uuid, |log| log.disks.retain(|id, _| is_attached(*id)));
            }
            _ => {}
        }
    }

    fn record_run(&mut self, spec: &GuestSpec) {
        self.change_write_log(spec.instance, |log| log.runs.add(spec.epoch));
    }

    fn deactivate(&mut self, disk: &Volume) {
        self.set_writers(disk, |old| old.filter(|old| *old != DiskWriters::Activated));
    }

    fn record_marks<'a>(
        &mut self,
        disks: impl IntoIterator<Item = &'a Volume>,
        marks: &BTreeMap<DiskUuid, WriteMark>,
    ) {
        for disk in disks {
            if let Some(mark) = marks.get(&disk.uuid) {
                self.set_writers(disk, |_| Some(DiskWriters::OnlyGuestSince(mark.since)));
            }
        }
    }

    /// Does nothing for a volume that the instance does not have, such as the copy of a move.
    fn set_writers(
        &mut self,
        volume: &Volume,
        change: impl FnOnce(Option<DiskWriters>) -> Option<DiskWriters>,
    ) {
        let Some(instance) = self.instances.get(&volume.instance) else { return };
        let Some(disk) = instance.disks.iter().find(|disk| disk.uuid == volume.uuid) else {
            return;
        };
        let id = disk.stable_id();
        self.change_write_log(volume.instance, |log| {
            let writers = change(log.disks.remove(&id));
            log.disks.extend(writers.map(|writers| (id, writers)));
        });
    }

    /// Only instances with an entry for a disk have a log, so all others cost nothing.
    fn change_write_log(&mut self, uuid: InstanceUuid, change: impl FnOnce(&mut WriteLog)) {
        let Some(instance) = self.instances.get(&uuid) else { return };
        let old = self.write_logs.get(&uuid);
        let runs = GuestRuns::after(instance.run_epoch);
        let mut log = old.cloned().unwrap_or(WriteLog { runs, disks: BTreeMap::new() });
        change(&mut log);
        if !log.disks.is_empty() {
            self.write_logs.insert(uuid, log);
        } else if old.is_some() {
            self.write_logs.remove(&uuid);
        }
    }
}
