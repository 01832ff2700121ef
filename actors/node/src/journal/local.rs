//! Journal records for local overrides: each guest's last start, and the actions that were taken
//! on this node without the master.
//!
//! `actors/local` uses them. Like an intent, an action is on disk before it is executed. The master
//! learns about it once there is a master again.

use std::sync::Arc;

use gantry_model::config::GuestSpec;
use gantry_model::ids::{DiskUuid, InstanceUuid, MasterTerm, RunEpoch};
use gantry_model::messages::{LOCAL_ACTIONS_MAX, LocalAction, LocalActionKind, LocalActionOutcome};
use gantry_model::params::HvParams;
use gantry_model::rpc::calls::{
    BackupAction, CopyStage, Hotplug, InstanceCopyDisks, LiveStage, NodeBackup, NodeCall,
    NodeFirewall, SnapshotAction,
};
use gantry_model::units::Timestamp;
use gantry_wire::Stored;
use redb::{ReadableTable, ReadableTableMetadata};
use serde::{Deserialize, Serialize};

use super::error::RuleError;
use super::tables::{META_TERM, Tables, encode};
use super::{Journal, JournalError};

/// The last start of an instance on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastStart {
    pub spec: GuestSpec,
    /// When the start began.
    pub at: Timestamp,
    /// Whether a disk has new space that the master may still wipe. A new guest would see it.
    pub is_growing: bool,
    /// Whether the configuration may already name copies of the guest's disks.
    pub is_switching: bool,
    /// Disks that the guest was asked to release. They stay in `spec` until they are removed.
    pub unplugged: Vec<DiskUuid>,
}

gantry_wire::stored!(LastStart);

impl Journal {
    /// The last start of each instance that has not left this node.
    ///
    /// # Errors
    /// `LocalDamaged` if a record cannot be decoded, or `Disk`.
    pub fn last_starts(&self) -> Result<Vec<LastStart>, JournalError> {
        self.disk.submit(last_starts)
    }

    /// The last start of one instance.
    ///
    /// # Errors
    /// `LocalDamaged` if the record cannot be decoded, or `Disk`.
    pub fn last_start(&self, instance: InstanceUuid) -> Result<Option<LastStart>, JournalError> {
        self.disk.submit(move |tables| {
            let found = tables.starts.get(instance.0.as_u128())?;
            let read = |bytes: redb::AccessGuard<'_, &[u8]>| decode_start(instance, bytes.value());
            found.map(read).transpose()
        })
    }

    /// Forgets the starts of instances that, according to the master of `term`, now belong to
    /// another node. A start with a different epoch is kept.
    ///
    /// # Errors
    /// [`JournalError::StaleTerm`] if a higher term was seen, because that master may not know
    /// which instances belong here; or `Disk`.
    pub fn forget_starts(
        &self,
        term: MasterTerm,
        moved_away: Vec<(InstanceUuid, RunEpoch)>,
    ) -> Result<(), JournalError> {
        self.disk.submit(move |tables| {
            let seen = MasterTerm(tables.meta(META_TERM)?);
            if term < seen {
                return Err(JournalError::StaleTerm { given: term, seen }.into());
            }
            for (instance, epoch) in &moved_away {
                let key = instance.0.as_u128();
                let known =
                    tables.starts.get(key)?.map(|bytes| decode_start(*instance, bytes.value()));
                if known.transpose()?.is_some_and(|start| start.spec.epoch == *epoch) {
                    tables.starts.remove(key)?;
                    tables.changed = true;
                }
            }
            Ok(())
        })
    }

    /// Records a local action before it is executed, and returns its number.
    ///
    /// # Errors
    /// `Disk`, in which case the action must not be executed.
    pub fn begin_local(&self, action: &LocalAction) -> Result<u64, JournalError> {
        let action = action.clone();
        self.disk.submit(move |tables| {
            let last = tables.local_actions.last()?.map(|(number, _)| number.value());
            let number = last.map_or(0, |last| last + 1);
            if action.kind == LocalActionKind::Start {
                record_restart(tables, action.instance, action.at)?;
            }
            put_action(tables, &LocalAction { number, ..action })?;
            while tables.local_actions.len()? > LOCAL_ACTIONS_MAX {
                tables.local_actions.pop_first()?;
            }
            Ok(number)
        })
    }

    /// Records how a local action ended.
    ///
    /// # Errors
    /// `LocalDamaged` if its record cannot be decoded, or `Disk`.
    pub fn end_local(&self, number: u64, end: LocalActionOutcome) -> Result<(), JournalError> {
        self.disk.submit(move |tables| {
            let known =
                tables.local_actions.get(number)?.map(|bytes| decode_action(number, bytes.value()));
            match known.transpose()? {
                Some(action) => put_action(tables, &LocalAction { end, ..action }),
                // Newer actions have displaced the record.
                None => Ok(()),
            }
        })
    }

    /// The recorded local actions, oldest first.
    ///
    /// # Errors
    /// `LocalDamaged` if a record cannot be decoded, or `Disk`.
    pub fn local_actions(&self) -> Result<Vec<LocalAction>, JournalError> {
        self.disk.submit(|tables| {
            let mut actions = Vec::new();
            for record in tables.local_actions.iter()? {
                let (number, bytes) = record?;
                actions.push(decode_action(number.value(), bytes.value())?);
            }
            Ok(actions)
        })
    }
}

fn last_starts(tables: &mut Tables<'_>) -> Result<Vec<LastStart>, RuleError> {
    let mut starts = Vec::new();
    for record in tables.starts.iter()? {
        let (key, bytes) = record?;
        let instance = InstanceUuid(uuid::Uuid::from_u128(key.value()));
        starts.push(decode_start(instance, bytes.value())?);
    }
    Ok(starts)
}

/// Records a start whose epoch has just been claimed.
pub(super) fn record_start(
    tables: &mut Tables<'_>,
    spec: &GuestSpec,
    at: Timestamp,
) -> Result<(), RuleError> {
    put_start(
        tables,
        &LastStart {
            spec: spec.clone(),
            at,
            is_growing: false,
            is_switching: false,
            unplugged: Vec::new(),
        },
    )
}

fn put_start(tables: &mut Tables<'_>, start: &LastStart) -> Result<(), RuleError> {
    let bytes = encode("last start", start)?;
    tables.starts.insert(start.spec.instance.0.as_u128(), &bytes[..])?;
    tables.changed = true;
    Ok(())
}

/// Updates the time of the last start when that start is repeated.
fn record_restart(
    tables: &mut Tables<'_>,
    instance: InstanceUuid,
    at: Timestamp,
) -> Result<(), RuleError> {
    let known = tables.starts.get(instance.0.as_u128())?;
    let known = known.map(|bytes| decode_start(instance, bytes.value())).transpose()?;
    match known {
        Some(start) => put_start(tables, &LastStart { at, ..start }),
        None => Ok(()),
    }
}

/// Applies a call's device changes to the last start, in the same transaction as the intent.
pub(super) fn track_device_changes(
    tables: &mut Tables<'_>,
    call: &NodeCall,
) -> Result<(), RuleError> {
    let instance = match call {
        NodeCall::NodeFirewall(call) => return track_firewall(tables, call),
        NodeCall::DiskRemove(call) => call.disk.instance,
        NodeCall::DiskGrow(call) => call.disk.instance,
        NodeCall::InstanceResizeDisk(call) => call.disk.instance,
        NodeCall::InstanceHotplug(call) => call.instance,
        NodeCall::InstanceCopyDisks(call) => call.instance,
        NodeCall::InstanceSnapshot(call) => call.instance,
        NodeCall::NodeBackup(NodeBackup { action: BackupAction::Restore { disk, .. }, .. }) => {
            disk.instance
        }
        NodeCall::NodeBackup(NodeBackup { action: BackupAction::Live(live), .. }) => live.instance,
        _ => return Ok(()),
    };
    let key = instance.0.as_u128();
    // A damaged record cannot be used anyway, and must not fail the call.
    let known =
        tables.starts.get(key)?.and_then(|bytes| decode_start(instance, bytes.value()).ok());
    match known.and_then(|start| start.apply_call(call)) {
        Some(start) => put_start(tables, &start),
        None => {
            let existed = tables.starts.remove(key)?.is_some();
            tables.changed |= existed;
            Ok(())
        }
    }
}

/// Updates the firewall settings of the last starts, so that a local start does not use old rules.
fn track_firewall(tables: &mut Tables<'_>, call: &NodeFirewall) -> Result<(), RuleError> {
    let mut changed = Vec::new();
    for record in tables.starts.iter()? {
        let (key, bytes) = record?;
        let instance = InstanceUuid(uuid::Uuid::from_u128(key.value()));
        // A damaged record cannot be used anyway, and must not fail the call.
        let Ok(mut start) = decode_start(instance, bytes.value()) else { continue };
        let mut is_changed = false;
        for nic in &mut start.spec.nics {
            is_changed |= call.apply_to(nic);
        }
        if is_changed {
            changed.push(start);
        }
    }
    changed.iter().try_for_each(|start| put_start(tables, start))
}

impl LastStart {
    /// Applies a call. Returns `None` if the guest can no longer be started as recorded, for
    /// example because it loses a disk that it has not released.
    fn apply_call(mut self, call: &NodeCall) -> Option<Self> {
        match call {
            // This removes an abandoned copy, or a disk that a copy has replaced.
            NodeCall::DiskRemove(call) if self.has_only_other_disks(call.disk.uuid) => {}
            NodeCall::InstanceCopyDisks(call) => self.apply_copy(call),
            NodeCall::NodeBackup(NodeBackup { action: BackupAction::Live(live), .. }) => {
                self.is_switching = live.stage != LiveStage::End;
            }
            // Only the master knows whether all disks were reverted.
            NodeCall::InstanceSnapshot(call)
                if matches!(call.action, SnapshotAction::Revert { .. }) =>
            {
                return None;
            }
            NodeCall::DiskRemove(call) => {
                let position = self.unplugged.iter().position(|id| *id == call.disk.uuid)?;
                self.unplugged.remove(position);
                self.spec.disks.retain(|disk| disk.uuid != call.disk.uuid);
            }
            // Only the Raft log records whether the restore has finished.
            NodeCall::NodeBackup(NodeBackup { action: BackupAction::Restore { .. }, .. }) => {
                return None;
            }
            // New space in a file reads as zeros, and is never wiped.
            NodeCall::DiskGrow(call) => self.is_growing |= !call.disk.template().is_file_based(),
            NodeCall::InstanceResizeDisk(_) => self.is_growing = false,
            NodeCall::InstanceHotplug(call) => self.apply_hotplug(&call.change),
            _ => {}
        }
        for (index, disk) in (0..).zip(&mut self.spec.disks) {
            disk.index = index;
        }
        // A freshly started guest boots from the first device in its list.
        let first_disk = self.spec.disks.first().map(|disk| disk.uuid);
        let first_nic = self.spec.nics.first().map(|nic| nic.uuid);
        self.spec.machine.devices.set_boot_devices(first_disk, first_nic);
        Some(self)
    }

    fn has_only_other_disks(&self, disk: DiskUuid) -> bool {
        !self.spec.disks.is_empty() && self.spec.disks.iter().all(|volume| volume.uuid != disk)
    }

    fn apply_copy(&mut self, call: &InstanceCopyDisks) {
        self.is_switching = call.stage == CopyStage::Hold;
        if call.stage != CopyStage::Switch {
            return;
        }
        for (from, to) in &call.disks {
            self.spec.machine.devices.replace_disk(*from, to.uuid);
            for disk in self.spec.disks.iter_mut().filter(|disk| disk.uuid == *from) {
                disk.clone_from(to);
            }
        }
    }

    fn apply_hotplug(&mut self, change: &Hotplug) {
        let GuestSpec { disks, nics, networks, vcpus, memory, balloon, machine, .. } =
            &mut self.spec;
        match change {
            Hotplug::AddDisk(new, stored) => {
                machine.devices.disks.extend(stored.clone().map(|device| (new.uuid, device)));
                self.unplugged.retain(|id| *id != new.uuid);
                if disks.iter().all(|disk| disk.uuid != new.uuid) {
                    disks.insert(disks.len().min(new.index as usize), new.clone());
                }
            }
            Hotplug::RemoveDisk(old) if self.unplugged.contains(&old.uuid) => {}
            Hotplug::RemoveDisk(old) => self.unplugged.push(old.uuid),
            Hotplug::AddNic { nic, index, variables, stored } => {
                machine.devices.nics.extend(stored.map(|device| (nic.uuid, device)));
                nics.retain(|known| known.uuid != nic.uuid);
                nics.insert(nics.len().min(*index), nic.clone());
                networks.extend(nic.network.map(|network| (network, variables.clone())));
            }
            Hotplug::RemoveNic(old) => nics.retain(|nic| nic.uuid != *old),
            Hotplug::Limits(new) => self.spec.limits = *new,
            Hotplug::Medium { drive, medium } => {
                if let HvParams::Kvm(params) = &mut self.spec.hvparams
                    && let Some(value) = params.cdroms_mut().into_iter().nth(*drive)
                {
                    value.clone_from(medium);
                }
            }
            Hotplug::Vcpus(new) => *vcpus = *new,
            Hotplug::Memory(new) => *memory = *new,
            Hotplug::Balloon(new) => *balloon = Some(*new),
        }
    }
}

fn put_action(tables: &mut Tables<'_>, action: &LocalAction) -> Result<(), RuleError> {
    let bytes = encode("local action", action)?;
    tables.local_actions.insert(action.number, &bytes[..])?;
    tables.changed = true;
    Ok(())
}

fn decode_start(instance: InstanceUuid, bytes: &[u8]) -> Result<LastStart, RuleError> {
    read(bytes, || format!("the last start of instance {instance}"))
}

fn decode_action(number: u64, bytes: &[u8]) -> Result<LocalAction, RuleError> {
    read(bytes, || format!("local action {number}"))
}

pub(super) fn read<T: Stored>(bytes: &[u8], what: impl Fn() -> String) -> Result<T, RuleError> {
    let decoded = T::from_stored(bytes);
    decoded.map_err(|source| {
        RuleError::Refused(JournalError::LocalDamaged { what: what(), source: Arc::new(source) })
    })
}

#[cfg(test)]
mod tests {
    use gantry_model::config::{DiskLocation, DiskMode, Volume};
    use gantry_model::ids::RunEpoch;
    use gantry_model::params::{FakeParams, HypervisorKind};
    use gantry_model::rpc::calls::{DiskGrow, InstanceResizeDisk};
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_disk_is_growing_until_the_guest_is_told_its_size() {
        let uuid = DiskUuid(Uuid::nil());
        let instance = InstanceUuid(Uuid::nil());
        let size = MiB(8);
        let mode = DiskMode::Rw;
        let location = DiskLocation::Fake;
        let disk = Volume {
            uuid,
            instance,
            index: 0,
            size,
            mode,
            replica: None,
            firmware: None,
            location,
        };
        let spec = GuestSpec {
            instance,
            name: "web1".parse().expect("a name"),
            hvparams: FakeParams::default().into(),
            memory: MiB(16),
            vcpus: 1,
            disks: vec![disk.clone()],
            nics: Vec::new(),
            epoch: RunEpoch(1),
            network_port: None,
            tags: Vec::new(),
            uid_pool: Vec::new(),
            limits: Default::default(),
            networks: Default::default(),
            machine: Default::default(),
            dimms: Vec::new(),
            balloon: None,
            cpu_level: 0,
            cloud_init: None,
            host_key_seed: Default::default(),
            pci_devices: Vec::new(),
            pci_pools: Default::default(),
            metadata: None,
        };
        let start = LastStart {
            spec,
            at: Timestamp(1),
            is_growing: false,
            is_switching: false,
            unplugged: Vec::new(),
        };
        let growing =
            start.clone().apply_call(&DiskGrow { disk: disk.clone() }.into()).expect("kept");
        assert!(growing.is_growing);
        let resize = InstanceResizeDisk { hypervisor: HypervisorKind::Fake, disk };
        assert_eq!(growing.apply_call(&resize.into()), Some(start));
    }
}
