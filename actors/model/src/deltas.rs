//! Configuration changes, represented as values.
//!
//! A delta records a finished decision. It holds the new value, never an instruction to compute
//! one, and a precondition if the decision depended on the state. Applying a delta only checks the
//! precondition and stores the value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::async_replica::{AsyncReplica, RecoveryPoint};
use crate::config::backups::RepositoryChange;
use crate::config::job_filters::JobFilter;
use crate::config::machine::{Identity, Machine};
use crate::config::trust::TrustChange;
use crate::config::{
    Address, AdminState, Cluster, DetachedDisk, Disk, DiskTemplate, GroupSettings, Growth,
    Instance, JoinTokenRecord, MasterIpSettings, Network, Nic, NicParams, Node, NodeChange,
    NodeGroup, OpenMigration, Successor,
};
use crate::fencing::FencingChange;
use crate::ids::{
    DiskUuid, FilterUuid, GroupUuid, InstanceUuid, NetworkUuid, NodeUuid, Revision, RunEpoch,
    Serial,
};
use crate::names::{GroupName, InstanceName};
use crate::notifications::NotificationChange;
use crate::opcodes::NewJob;
use crate::params::{BackendOverrides, HvOverrides, PrivateParams};
use crate::tags::TagOwner;
use crate::units::{MiB, Millis};

/// One change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConfigDelta {
    /// The cluster is destroyed; no change is accepted afterwards.
    ClusterDestroy,
    /// The cluster is merged into another one; no change is accepted afterwards. Refused unless the
    /// last log entry is `expected`, all jobs have finished, the cluster is not taking over another
    /// one itself, and `epochs` has the latest epoch of every instance.
    ClusterHandOver {
        successor: Successor,
        expected: Revision,
        epochs: Vec<(InstanceUuid, RunEpoch)>,
    },
    /// The adoption of a Ganeti cluster advances.
    Adoption(crate::config::adoption::AdoptionChange),
    /// A node is added. Refused if its name or id exists.
    NodeAdd(Box<Node>),
    /// A node is removed. Refused while an instance uses it.
    NodeRemove { node: NodeUuid },
    /// A node changes. Refused if the master would no longer be a candidate.
    NodeChange {
        node: NodeUuid,
        /// The serial that the decision read; `None` if the decision did not depend on the node.
        expected: Option<Serial>,
        change: Box<NodeChange>,
    },
    /// Replaces the sealed credentials of a node's fence agent.
    FenceSecrets { node: NodeUuid, secrets: PrivateParams },
    /// A node's fencing record changes. No lock protects this.
    Fencing { node: NodeUuid, change: FencingChange },
    /// A node moves to another group.
    NodeAssign { node: NodeUuid, group: GroupUuid },
    /// A node group is added. Refused if its name or id exists.
    GroupAdd(Box<NodeGroup>),
    /// A node group gets another name. Refused if a group has that name.
    GroupRename { group: GroupUuid, name: GroupName },
    /// A node group gets other settings.
    GroupSet { group: GroupUuid, settings: Box<GroupSettings> },
    /// A node group is removed. Refused while it has nodes.
    GroupRemove { group: GroupUuid },
    /// A network is added or replaced. Refused if another one has its name.
    NetworkSet {
        /// The serial that the decision read; `None` for a new network.
        expected: Option<Serial>,
        network: Box<Network>,
    },
    /// A group is connected to a network, or disconnected from it if there are no parameters.
    NetworkConnect { network: NetworkUuid, group: GroupUuid, params: Option<NicParams> },
    /// A network is removed. Refused while it is connected or any of its addresses is in use.
    NetworkRemove { network: NetworkUuid },
    /// Addresses are reserved for an instance that is being created. Refused if one is in use.
    AddressesReserve { instance: InstanceUuid, addresses: Vec<(NetworkUuid, Address)> },
    /// Reserved addresses are released because the instance was not created.
    AddressesRelease { instance: InstanceUuid, addresses: Vec<(NetworkUuid, Address)> },
    /// Ports are reserved for disks that are being created. Refused if another instance has one.
    PortsReserve { instance: InstanceUuid, ports: Vec<u16> },
    /// Reserved ports are released because the disks were not created.
    PortsRelease { instance: InstanceUuid, ports: Vec<u16> },
    /// A job filter is added or replaced. Its watermark becomes the ID of the last job.
    FilterSet(Box<JobFilter>),
    /// A job filter is removed. Refused if it does not exist.
    FilterRemove { filter: FilterUuid },
    /// The backup repositories change.
    Repository(RepositoryChange),
    /// Replaces all private default parameters of an OS or a variant.
    OsPrivate { os: String, parameters: PrivateParams },
    /// Receivers, silences, incidents or queued messages change.
    Notification(NotificationChange),
    /// Users, tokens or projects change. No job does this.
    Account(Box<crate::accounts::AccountChange>),
    /// A second factor is added or used. No job does this.
    SecondFactor(Box<crate::accounts::SecondFactorChange>),
    /// The certificate of the gateways, or how it is ordered, changes. No job does this.
    Acme(Box<crate::acme::AcmeChange>),
    /// The images change.
    Image(crate::config::images::ImageChange),
    /// A firewall rule set is added or replaced, or removed if there are no rules.
    RuleSet { name: crate::names::RuleSetName, rules: Option<Vec<crate::config::firewall::Rule>> },
    /// A pool of PCI devices is added, replaced or removed.
    PciPool { name: crate::names::PciPoolName, pool: Option<crate::config::pci::PciPool> },
    /// An opcode submits jobs. They inherit its priority, comment and reason, and their IDs are
    /// added to its result under the key `jobs`.
    JobsSubmit(Vec<NewJob>),
    /// The cluster's settings are replaced. Its ID, tags and CA stay unchanged.
    ClusterSet {
        /// The serial that the decision read.
        expected: Serial,
        cluster: Box<Cluster>,
    },
    /// Runtime switches of the cluster change. This also happens outside of jobs.
    ClusterChange {
        /// The serial that the decision read.
        expected: Option<Serial>,
        change: ClusterChange,
    },
    /// A join token is issued.
    TokenIssue(Box<JoinTokenRecord>),
    /// A join token is used by the holder of a key. Refused if another key has used it.
    TokenRedeem {
        /// SHA-256 of the secret.
        secret_hash: String,
        /// SHA-256 of the certificate request.
        key_hash: String,
    },
    /// Sealed secrets or CAs change.
    Trust(Box<TrustChange>),
    /// An instance is added. Refused if its name or id exists.
    InstanceAdd(Box<Instance>),
    /// Changes nothing. Refused if the instances that should run on the node may together use more
    /// than `limit`, which means that another job has taken the memory since the decision.
    MemoryCheck { node: NodeUuid, limit: MiB },
    /// Changes nothing. Refused unless the object has the expected version.
    Expect(crate::objects::Expectation),
    /// Records a request that is not a job, so that it is not carried out twice. Refused if it is
    /// known, or if its idempotency key was used for another request.
    Request(#[cfg_attr(feature = "schema", schemars(with = "String"))] gantry_wire::RequestId),
    /// An instance is removed.
    InstanceRemove { instance: InstanceUuid },
    /// A disk that was detached from its instance is kept in the configuration.
    DiskDetach(Box<DetachedDisk>),
    /// A detached disk goes to an instance, or has been deleted. Refused if it is not detached.
    DiskAttach { disk: DiskUuid },
    /// The record of a disk's replicas is updated. No lock protects this.
    Replicas { disk: DiskUuid, update: crate::config::replicas::ReplicaUpdate },
    /// An instance's asynchronous replica holds another moment, or none.
    RecoveryPoint { instance: InstanceUuid, point: Option<RecoveryPoint> },
    /// Tags are added and removed. Adding an existing tag or removing a missing one changes
    /// nothing. Refused if there would be too many.
    Tags { object: TagOwner, add: Vec<String>, remove: Vec<String> },
    /// An instance changes.
    InstanceChange {
        instance: InstanceUuid,
        /// The serial that the decision read; `None` during a rollback, which must always succeed.
        expected: Option<Serial>,
        change: InstanceChange,
    },
}

impl ConfigDelta {
    /// A copy without the bytes of secrets, for views.
    #[must_use]
    pub fn redacted(&self) -> Self {
        match self {
            Self::Trust(change) => Self::Trust(Box::new(change.redacted())),
            Self::Repository(RepositoryChange::Set(repository)) => {
                Self::Repository(RepositoryChange::Set(Box::new(repository.redacted())))
            }
            Self::OsPrivate { os, parameters } => {
                Self::OsPrivate { os: os.clone(), parameters: parameters.redacted() }
            }
            Self::FenceSecrets { node, secrets } => {
                Self::FenceSecrets { node: *node, secrets: secrets.redacted() }
            }
            Self::Notification(NotificationChange::SetReceiver(receiver)) => {
                Self::Notification(NotificationChange::SetReceiver(Box::new(receiver.redacted())))
            }
            Self::InstanceAdd(instance) => Self::InstanceAdd(Box::new(instance.redacted())),
            Self::InstanceChange { instance, expected, change } => Self::InstanceChange {
                instance: *instance,
                expected: *expected,
                change: change.redacted(),
            },
            Self::DiskDetach(detached) => {
                let mut detached = detached.clone();
                detached.disk.location.redact();
                Self::DiskDetach(detached)
            }
            Self::JobsSubmit(jobs) => {
                let mut jobs = jobs.clone();
                for request in jobs.iter_mut().flat_map(|job| &mut job.ops) {
                    request.op.redact();
                }
                Self::JobsSubmit(jobs)
            }
            other => other.clone(),
        }
    }
}

/// A change to the cluster's runtime switches. Fields that are `None` stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterChange {
    /// New settings for the master IP.
    pub master_ip: Option<MasterIpSettings>,
    /// Pauses the restarting of instances for this long from now; 0 ends the pause.
    pub watcher_pause: Option<Millis>,
    /// Whether the queue refuses new jobs.
    pub queue_drained: Option<bool>,
}

/// A change to an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum InstanceChange {
    /// Sets the state that the administrator wants.
    AdminState(AdminState),
    /// The guest is about to start under this epoch. Refused unless it exceeds the current epoch.
    Start {
        epoch: RunEpoch,
        /// Whether to also set the admin state to up.
        remember: bool,
    },
    /// Like `Start`, for a guest that continues from its saved memory. Marks the instance up.
    Restore { epoch: RunEpoch },
    /// Marks the instance as suspended, or gives up its saved memory.
    Suspension(Option<crate::config::Suspension>),
    /// Moves the instance to another node. A guest left on the old node then has an outdated epoch.
    /// Refused unless the epoch exceeds the current one.
    Move {
        primary: NodeUuid,
        secondary: Option<NodeUuid>,
        /// The new epoch, under which the new primary may run the guest.
        epoch: RunEpoch,
        /// Whether the old primary has stopped its guest. If not, it may still run one.
        stopped: bool,
    },
    /// Allows the migration target to run a guest under a new epoch, while the current epoch stays
    /// valid. Refused unless the new epoch exceeds all that were issued before.
    BeginMigration(OpenMigration),
    /// Records that the guest has stayed on its node. Ignored unless that migration is open.
    AbandonMigration { epoch: RunEpoch },
    /// Sets the OS and its parameters.
    Os {
        os: String,
        osparams: BTreeMap<String, String>,
        /// All private OS parameters, which are never displayed.
        osparams_private: PrivateParams,
    },
    /// Sets the size of a disk. Refused if the instance has no such disk.
    DiskSize { disk: DiskUuid, size: MiB, growth: Option<Growth> },
    /// Sets or clears the damage of disks. Disks that the instance does not have are ignored.
    DiskDamage { disks: Vec<DiskUuid>, damage: Option<crate::config::DiskDamage> },
    /// Replaces the list of snapshots.
    Snapshots(Vec<crate::config::Snapshot>),
    /// Replaces or removes the asynchronous replica. Refused if it is on the primary node.
    AsyncReplica(Option<Box<AsyncReplica>>),
    /// Replaces the identity of the machine.
    Identity(Identity),
    /// Replaces the settings.
    Settings(Box<crate::config::InstanceSettings>),
    /// Replaces the addresses that the running guest may still use. `Start` clears them.
    FormerAddresses(Vec<(NetworkUuid, Address)>),
    /// Replaces the parameters and devices. Refused if a MAC or IP address is in use.
    Hardware(Box<Hardware>),
    /// Puts the instance into the bin, or takes it out. Refused if an address is in use.
    Deleted(Option<Box<crate::config::bin::Deleted>>),
    /// Renames the instance. Refused if an instance already has that name.
    Rename {
        name: InstanceName,
        /// Its disks, whose locations may contain the name.
        disks: Vec<Disk>,
    },
}

/// The parameters and devices of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Hardware {
    pub hvparams: HvOverrides,
    pub beparams: BackendOverrides,
    pub disk_template: DiskTemplate,
    pub disks: Vec<Disk>,
    /// The node with the secondary replicas of the disks.
    pub secondary: Option<NodeUuid>,
    pub nics: Vec<Nic>,
    pub machine: Machine,
    /// The TCP port of the display.
    pub network_port: Option<u16>,
}

impl Hardware {
    /// Copies the current parameters and devices of an instance.
    #[must_use]
    pub fn from_instance(instance: &Instance) -> Self {
        let Instance { hvparams, beparams, disk_template, disks, secondary, nics, machine, .. } =
            instance.clone();
        let network_port = instance.network_port;
        Self { hvparams, beparams, disk_template, disks, secondary, nics, machine, network_port }
    }
}

impl InstanceChange {
    fn redacted(&self) -> Self {
        let mut redacted = self.clone();
        let disks = match &mut redacted {
            Self::Os { osparams_private, .. } => {
                *osparams_private = osparams_private.redacted();
                &mut [][..]
            }
            Self::Hardware(hardware) => &mut hardware.disks,
            Self::Rename { disks, .. } => disks,
            Self::AdminState(_)
            | Self::FormerAddresses(_)
            | Self::Start { .. }
            | Self::Restore { .. }
            | Self::Suspension(_)
            | Self::Move { .. }
            | Self::BeginMigration(_)
            | Self::AbandonMigration { .. }
            | Self::Snapshots(_)
            | Self::AsyncReplica(_)
            | Self::Identity(_)
            | Self::Deleted(_)
            | Self::Settings(_)
            | Self::DiskDamage { .. }
            | Self::DiskSize { .. } => &mut [],
        };
        for disk in disks {
            disk.location.redact();
        }
        redacted
    }
}
