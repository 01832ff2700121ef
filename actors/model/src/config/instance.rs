//! Instances, and what a node is told of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::{Address, Disk, DiskTemplate, Nic, Replica, Snapshot, Volume};
use crate::ids::{InstanceUuid, NetworkUuid, NodeUuid, RunEpoch, Serial};
use crate::names::InstanceName;
use crate::params::{BackendOverrides, HvOverrides, HvParams, HypervisorKind, PrivateParams};
use crate::units::{MiB, Timestamp};

/// What the administrator wants (row O116).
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
    /// Ganeti's word.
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
    /// The node that was to take the guest.
    pub target: NodeUuid,
}

/// An instance as configured.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Instance {
    /// Never changes.
    pub uuid: InstanceUuid,
    pub name: InstanceName,
    /// The node it runs on.
    pub primary: NodeUuid,
    /// The node with the secondary replicas of its disks, where they are mirrored.
    pub secondary: Option<NodeUuid>,
    /// What runs it, and how that differs from the cluster's defaults.
    pub hvparams: HvOverrides,
    /// How its resources differ from the cluster's defaults.
    pub beparams: BackendOverrides,
    /// Name of its OS; empty if none was installed by us.
    pub os: String,
    /// Parameters of its OS.
    pub osparams: BTreeMap<String, String>,
    /// Those of its OS that nobody is shown.
    pub osparams_private: PrivateParams,
    /// How its disks are stored.
    pub disk_template: DiskTemplate,
    /// Its disks, in order.
    pub disks: Vec<Disk>,
    /// The snapshots of its disks, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<Snapshot>,
    /// Its interfaces, in order.
    pub nics: Vec<Nic>,
    /// What the administrator wants.
    pub admin_state: AdminState,
    /// How often it has been started or given to another node. A guest of an older epoch must not
    /// run.
    pub run_epoch: RunEpoch,
    /// The last migration, if it did not finish. Cleared when its epoch or a higher one comes into
    /// force.
    pub open_migration: Option<OpenMigration>,
    /// Nodes that may still run a guest of it: former ones that did not answer when it was moved
    /// away, and after a recovery all others, because the last moves may be missing in the state.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unstopped: BTreeSet<NodeUuid>,
    /// When it was made.
    pub ctime: Timestamp,
    /// When it changed last.
    pub mtime: Timestamp,
    pub serial: Serial,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// TCP port of its display on its node, for life.
    pub network_port: Option<u16>,
}

impl Instance {
    /// What runs it.
    #[must_use]
    pub fn hypervisor(&self) -> HypervisorKind {
        self.hvparams.kind()
    }

    /// The nodes with something of it, the primary first.
    pub fn nodes(&self) -> impl Iterator<Item = NodeUuid> + use<> {
        std::iter::once(self.primary).chain(self.secondary)
    }

    /// What `node` is told about a disk of this instance. During a growth it has the old size.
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

    /// What `node` is told about all disks, in order.
    #[must_use]
    pub fn volumes(&self, node: NodeUuid) -> Vec<Volume> {
        self.disks.iter().map(|disk| self.volume(disk, node)).collect()
    }

    /// The addresses that it has in networks.
    pub fn addresses(&self) -> impl Iterator<Item = (NetworkUuid, Address)> {
        self.nics.iter().filter_map(|nic| Some((nic.network?, Address(nic.ip?))))
    }

    /// The ports that it occupies: that of its display, and those of its disks.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.network_port.into_iter().chain(self.disks.iter().flat_map(|it| it.location.ports()))
    }

    /// The highest epoch that was ever given to a run of it.
    #[must_use]
    pub fn last_epoch(&self) -> RunEpoch {
        self.open_migration.map_or(self.run_epoch, |open| open.epoch.max(self.run_epoch))
    }

    /// As views get it: without the values that nobody is shown.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut shown = Self { osparams_private: self.osparams_private.redacted(), ..self.clone() };
        shown.disks.iter_mut().for_each(|disk| disk.location.redact());
        shown
    }
}

/// All that a node needs to run a guest; complete, because a node keeps no configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestSpec {
    pub instance: InstanceUuid,
    pub name: InstanceName,
    /// Filled parameters.
    pub hvparams: HvParams,
    /// The memory of its machine, including `dimms`.
    pub memory: MiB,
    pub vcpus: u32,
    /// Its disks, in order.
    pub disks: Vec<Volume>,
    /// Its interfaces, in order.
    pub nics: Vec<Nic>,
    /// The start that this is.
    pub epoch: RunEpoch,
    /// TCP port of its display.
    pub network_port: Option<u16>,
    /// Tags of the instance, for network scripts.
    pub tags: Vec<String>,
    /// The cluster's pool of user ids, where it runs as one of them: ranges with both ends (H45).
    pub uid_pool: Vec<(u32, u32)>,
    /// The variables of the networks that its interfaces belong to, for network scripts.
    pub networks: BTreeMap<NetworkUuid, BTreeMap<String, String>>,
    /// The places of disks and interfaces on their buses, by id. Empty until hotplug has changed
    /// the guest: the order of the devices decides then.
    pub places: BTreeMap<Uuid, u32>,
    /// The parts of `memory` that hotplug has added, in order.
    pub dimms: Vec<MiB>,
    /// The memory that it may use at first, if that is less than `memory`.
    pub balloon: Option<MiB>,
    /// Its processors, unless its parameters name a model: see [`Node::cpu_level`](super::Node).
    pub cpu_level: u8,
    /// If there is any, it gets a CD with cloud-init's seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<Box<crate::config::cloud_init::CloudInit>>,
    /// What it is told on its communication interface, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<crate::config::metadata::Metadata>>,
}
