//! Instances, and the guest specifications that nodes run them from.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::config::async_replica::AsyncReplica;
use crate::config::machine::Machine;
use crate::config::running::Grants;
use crate::config::{Address, Disk, DiskTemplate, Nic, Replica, Snapshot, Volume};
use crate::config::{InstanceSettings, MemoryId, RateLimits, Suspension};
use crate::ids::{InstanceUuid, NetworkUuid, NodeUuid, RunEpoch, Serial};
use crate::names::{InstanceName, PciPoolName};
use crate::opcodes::DiskRequest;
use crate::params::{BackendOverrides, HvOverrides, HvParams, HypervisorKind, PrivateParams};
use crate::units::{MiB, Timestamp};

/// The state that the administrator has requested for an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AdminState {
    /// Should run.
    Up,
    /// Should not run.
    Down,
    /// Must not be started.
    Offline,
}

impl AdminState {
    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
            Self::Offline => "offline",
        }
    }
}

/// A migration that began and did not finish. The guest may have run on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenMigration {
    /// The epoch of the guest on the target. No other start may use it.
    pub epoch: RunEpoch,
    /// The target node of the migration.
    pub target: NodeUuid,
    /// Whether the guest was paused, so that a cleanup must not let it execute.
    #[serde(default)]
    pub paused: bool,
    /// Whether a rollback or a cleanup has kept the guest on the source. The epoch stays reserved.
    #[serde(default)]
    pub abandoned: bool,
}

/// An instance as configured.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Instance {
    /// Never changes.
    pub uuid: InstanceUuid,
    pub name: InstanceName,
    /// The node that the instance runs on.
    pub primary: NodeUuid,
    /// The node with the secondary replicas, if the disks are mirrored.
    pub secondary: Option<NodeUuid>,
    /// The hypervisor, and the parameters that differ from the cluster's defaults.
    pub hvparams: HvOverrides,
    /// The backend parameters that differ from the cluster's defaults.
    pub beparams: BackendOverrides,
    /// The name of the OS; empty if Gantry did not install one.
    pub os: String,
    /// The public OS parameters.
    pub osparams: BTreeMap<String, String>,
    /// The OS parameters whose values are never shown.
    pub osparams_private: PrivateParams,
    pub disk_template: DiskTemplate,
    /// The guest boots from the first one.
    pub disks: Vec<Disk>,
    /// The user snapshots of the disks, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<Snapshot>,
    /// A copy of local disks on another node, which is updated at intervals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub async_replica: Option<Box<AsyncReplica>>,
    /// Protection, notes, start order, snapshot schedule and rate limits.
    #[serde(default, skip_serializing_if = "InstanceSettings::is_default")]
    pub settings: InstanceSettings,
    /// In the order in which the guest sees them.
    pub nics: Vec<Nic>,
    /// Addresses that were taken from `nics` while the guest ran. It may still use them, so other
    /// instances do not get them until its next start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_addresses: Vec<(NetworkUuid, Address)>,
    pub admin_state: AdminState,
    /// Set while the next start continues the guest from its saved memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspension: Option<Suspension>,
    /// Increases whenever the instance is started or moved to another node. A guest with an older
    /// epoch must not run.
    pub run_epoch: RunEpoch,
    /// What the guest of the last start may use on a node, besides what is configured.
    #[serde(default, skip_serializing_if = "Grants::is_empty")]
    pub grants: Grants,
    /// The last migration, if it did not finish. Cleared when `run_epoch` reaches its epoch.
    pub open_migration: Option<OpenMigration>,
    /// Nodes that may still run a guest of this instance: former primary nodes that did not respond
    /// during a failover and, after a recovery, all other nodes, because the state may lack the
    /// latest moves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unstopped: BTreeSet<NodeUuid>,
    /// The creation time.
    pub ctime: Timestamp,
    /// The time of the last modification.
    pub mtime: Timestamp,
    pub serial: Serial,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// The TCP port of the display. It never changes.
    pub network_port: Option<u16>,
    /// The identity of the guest, and the addresses of its devices.
    #[serde(default)]
    pub machine: Machine,
    /// The profile that its hypervisor parameters were first chosen by.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<crate::params::GuestProfile>,
    /// Set while the instance is in the bin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<Box<crate::config::bin::Deleted>>,
    /// Set while the instance is only a reservation. It has no `disks` until it is committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forthcoming: Option<Box<Forthcoming>>,
}

/// What a forthcoming instance gets when it is committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Forthcoming {
    pub disks: Vec<DiskRequest>,
    /// The subdirectory for disk files.
    pub file_storage_dir: Option<String>,
}

impl Instance {
    /// The disks that a forthcoming instance will get.
    pub fn planned_disks(&self) -> impl Iterator<Item = &DiskRequest> + Clone {
        self.forthcoming.iter().flat_map(|forthcoming| &forthcoming.disks)
    }

    /// The sizes of the disks, even if they are only planned.
    pub fn disk_sizes(&self) -> impl Iterator<Item = MiB> {
        self.disks.iter().map(|disk| disk.size).chain(self.planned_disks().map(|disk| disk.size))
    }

    #[must_use]
    pub fn hypervisor(&self) -> HypervisorKind {
        self.hvparams.kind()
    }

    /// The primary node, then the secondary node if there is one.
    pub fn nodes(&self) -> impl Iterator<Item = NodeUuid> + use<> {
        std::iter::once(self.primary).chain(self.secondary)
    }

    /// A disk of this instance as `node` sees it. During a growth, it has the old size.
    #[must_use]
    pub fn volume(&self, disk: &Disk, node: NodeUuid) -> Volume {
        let Disk { uuid, instance, index, mode, .. } = *disk;
        let size = disk.growth.map_or(disk.size, |growth| growth.from);
        let replica = if node == self.primary { Replica::Primary } else { Replica::Secondary };
        let replica = disk.template().is_mirrored().then_some(replica);
        let mut location = disk.location.clone();
        if let crate::config::disks::DiskLocation::Ext { label, .. } = &mut location {
            label.clone_from(&disk.name);
        }
        Volume { uuid, instance, index, size, mode, replica, firmware: disk.firmware(), location }
    }

    /// All disks as `node` sees them, in order.
    #[must_use]
    pub fn volumes(&self, node: NodeUuid) -> Vec<Volume> {
        self.disks.iter().map(|disk| self.volume(disk, node)).collect()
    }

    /// The interfaces whose addresses it reserves: its own, or those that it had before the bin.
    pub fn reserved_nics(&self) -> impl Iterator<Item = &Nic> {
        self.nics.iter().chain(self.deleted.iter().flat_map(|deleted| &deleted.nics))
    }

    /// The instance's addresses in managed networks.
    pub fn addresses(&self) -> impl Iterator<Item = (NetworkUuid, Address)> {
        self.reserved_nics()
            .flat_map(|nic| nic.addresses().filter_map(move |ip| Some((nic.network?, Address(ip)))))
    }

    /// The ports that the instance reserves for its display and its disks.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.network_port
            .into_iter()
            .chain(self.disks.iter().flat_map(|disk| disk.location.ports()))
    }

    /// The saved memory that the instance needs, each with the node that has it.
    pub fn saved_memory(&self) -> impl Iterator<Item = (NodeUuid, MemoryId)> {
        let of_snapshot =
            |snapshot: &Snapshot| Some((snapshot.memory_on?, MemoryId::Snapshot(snapshot.uuid)));
        let suspended = self.suspension.map(|suspension| (self.primary, suspension.memory()));
        self.snapshots.iter().filter_map(of_snapshot).chain(suspended)
    }

    /// The migration that still needs `migrate --cleanup`, if any.
    #[must_use]
    pub fn unfinished_migration(&self) -> Option<OpenMigration> {
        self.open_migration.filter(|open| !open.abandoned)
    }

    /// The highest run epoch that was ever assigned, including that of an unfinished migration.
    #[must_use]
    pub fn last_epoch(&self) -> RunEpoch {
        self.open_migration.map_or(self.run_epoch, |open| open.epoch.max(self.run_epoch))
    }

    /// Returns a copy without private parameter values and disk secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut copy = Self { osparams_private: self.osparams_private.redacted(), ..self.clone() };
        for disk in &mut copy.disks {
            disk.location.redact();
        }
        copy
    }
}

/// Everything that a node needs to run a guest. Nodes store no cluster configuration.
//
// A running guest keeps the value of a new field, also of its disks and NICs, until it restarts. If
// the field changes live or belongs to the host, say so in `running/rules.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestSpec {
    pub instance: InstanceUuid,
    pub name: InstanceName,
    /// The hypervisor parameters, with defaults filled in.
    pub hvparams: HvParams,
    /// The total memory of the guest, including `dimms`.
    pub memory: MiB,
    pub vcpus: u32,
    /// In the order in which the guest sees them.
    pub disks: Vec<Volume>,
    /// In the order in which the guest sees them.
    pub nics: Vec<Nic>,
    /// The pool of each PCI device that is not a NIC.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pci_devices: Vec<PciPoolName>,
    /// The devices that the pools of `pci_devices` and `nics` have on this node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pci_pools: BTreeMap<PciPoolName, Vec<crate::config::pci::PciDevice>>,
    /// The run epoch of this start.
    pub epoch: RunEpoch,
    /// The TCP port of the display.
    pub network_port: Option<u16>,
    /// Tags of the instance, for network scripts.
    pub tags: Vec<String>,
    /// The cluster's user id pool as inclusive ranges, if the guest runs as a pooled user.
    pub uid_pool: Vec<(u32, u32)>,
    /// The rate limits of each disk and NIC. They can change while the guest runs.
    #[serde(default, skip_serializing_if = "RateLimits::is_unlimited")]
    pub limits: RateLimits,
    /// The variables of the networks that the NICs belong to, for network scripts.
    pub networks: BTreeMap<NetworkUuid, BTreeMap<String, String>>,
    /// The identity of the guest, and the addresses of its devices.
    #[serde(default)]
    pub machine: Machine,
    /// The parts of `memory` that hotplug has added, in order.
    pub dimms: Vec<MiB>,
    /// The initial balloon size, if it is less than `memory`.
    pub balloon: Option<MiB>,
    /// The CPU level, unless the parameters name a model; see [`Node::cpu_level`](super::Node).
    pub cpu_level: u8,
    /// If set, the guest gets a CD-ROM with cloud-init's seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<Box<crate::config::cloud_init::CloudInit>>,
    /// Empty, or the private parameter [`HOST_KEY_SEED`](crate::config::cloud_init::HOST_KEY_SEED).
    #[serde(default, skip_serializing_if = "PrivateParams::is_empty")]
    pub host_key_seed: PrivateParams,
    /// What the metadata service returns, if the guest has a communication NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<crate::config::metadata::Metadata>>,
}
