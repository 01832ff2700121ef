//! Changes of the configuration, as values.
//!
//! A delta is *decided*: it holds the new value, never an instruction to compute one, and a
//! precondition where the decision read something. Applying checks and sets, nothing else.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::backups::RepositoryChange;
use crate::config::job_filters::JobFilter;
use crate::config::trust::TrustChange;
use crate::config::{
    Address, AdminState, Cluster, DetachedDisk, Disk, DiskTemplate, GroupSettings, Growth,
    Instance, JoinTokenRecord, MasterIpSettings, Network, Nic, NicParams, Node, NodeChange,
    NodeGroup, OpenMigration, Successor,
};
use crate::ids::{
    DiskUuid, FilterUuid, GroupUuid, InstanceUuid, NetworkUuid, NodeUuid, Revision, RunEpoch,
    Serial,
};
use crate::names::{GroupName, InstanceName};
use crate::opcodes::NewJob;
use crate::params::{BackendOverrides, HvOverrides, PrivateParams};
use crate::tags::Tagged;
use crate::units::{MiB, Millis};

/// One change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConfigDelta {
    /// The cluster ends; nothing is accepted after it.
    ClusterDestroy,
    /// The cluster is merged into another one; nothing is accepted after it. Refused unless the
    /// last entry is `expected`, no job is unfinished, the cluster is not taking over another one
    /// itself, and each instance is among `epochs` with its last one.
    ClusterHandOver {
        successor: Successor,
        expected: Revision,
        epochs: Vec<(InstanceUuid, RunEpoch)>,
    },
    /// A node is added. Refused if its name or id exists.
    NodeAdd(Box<Node>),
    /// A node is removed. Refused while an instance has something on it.
    NodeRemove { node: NodeUuid },
    /// A node changes. Refused if the master would be no candidate.
    NodeChange {
        node: NodeUuid,
        /// The serial that the decision read; `None` where it read nothing.
        expected: Option<Serial>,
        change: Box<NodeChange>,
    },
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
    /// A network is removed. Refused while it is connected, or an address of it is in use.
    NetworkRemove { network: NetworkUuid },
    /// Addresses are set aside for an instance that is being created (P72). Refused if one is in
    /// use.
    AddressesReserve { instance: InstanceUuid, addresses: Vec<(NetworkUuid, Address)> },
    /// They are free again, because the instance was not created.
    AddressesRelease { instance: InstanceUuid, addresses: Vec<(NetworkUuid, Address)> },
    /// Ports are set aside for disks that are being created. Refused if another instance has one.
    PortsReserve { instance: InstanceUuid, ports: Vec<u16> },
    /// They are free again, because the disks were not created.
    PortsRelease { instance: InstanceUuid, ports: Vec<u16> },
    /// A job filter is added or replaced. Its watermark becomes the number of the last job.
    FilterSet(Box<JobFilter>),
    /// A job filter is removed. Refused if it does not exist.
    FilterRemove { filter: FilterUuid },
    /// The repositories of backups change.
    Repository(RepositoryChange),
    /// All private defaults of an OS or a variant.
    OsPrivate { os: String, parameters: PrivateParams },
    /// The images change.
    Image(crate::config::images::ImageChange),
    /// An opcode submits jobs (Q9). They inherit its priority, comment and reason, and its result
    /// gets their numbers in the key `jobs`.
    JobsSubmit(Vec<NewJob>),
    /// The cluster gets other settings. Its id, tags and authority stay.
    ClusterSet {
        /// The serial that the decision read.
        expected: Serial,
        cluster: Box<Cluster>,
    },
    /// Switches of the cluster change, which also happens outside of jobs.
    ClusterChange {
        /// The serial that the decision read.
        expected: Option<Serial>,
        change: ClusterChange,
    },
    /// A join token is issued.
    TokenIssue(JoinTokenRecord),
    /// A join token is used by the holder of a key. Refused if another key has used it.
    TokenRedeem {
        /// SHA-256 of the secret.
        secret_hash: String,
        /// SHA-256 of the certificate request.
        key_hash: String,
    },
    /// Sealed secrets or authorities change.
    Trust(Box<TrustChange>),
    /// An instance is added. Refused if its name or id exists.
    InstanceAdd(Box<Instance>),
    /// Changes nothing. Refused if the instances that are to run on the node may use more than
    /// `limit` together: another job has taken the memory since the decision.
    MemoryCheck { node: NodeUuid, limit: MiB },
    /// An instance is removed.
    InstanceRemove { instance: InstanceUuid },
    /// A disk that its instance has given up is kept.
    DiskDetach(Box<DetachedDisk>),
    /// A detached disk goes to an instance. Refused if it is not detached.
    DiskAttach { disk: DiskUuid },
    /// The log learns something about the replicas of a disk. No lock protects this.
    Replicas { disk: DiskUuid, update: crate::config::replicas::ReplicaUpdate },
    /// Objects get tags and lose others. What is there already, or gone already, changes nothing.
    /// Refused if there would be too many.
    Tags {
        object: Tagged,
        /// These are there afterwards.
        add: Vec<String>,
        /// These are not.
        remove: Vec<String>,
    },
    /// An instance changes.
    InstanceChange {
        instance: InstanceUuid,
        /// The serial that the decision read; `None` when unwinding, which must always work.
        expected: Option<Serial>,
        change: InstanceChange,
    },
}

impl ConfigDelta {
    /// Without the bytes of secrets, for views.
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
                jobs.iter_mut().flat_map(|job| &mut job.ops).for_each(|op| op.op.redact());
                Self::JobsSubmit(jobs)
            }
            other => other.clone(),
        }
    }
}

/// What changes of the cluster; what is not said stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterChange {
    /// What is set of the address of the master.
    pub master_ip: Option<MasterIpSettings>,
    /// For how long from now on instances that are down stay so; 0 ends the pause.
    pub watcher_pause: Option<Millis>,
    /// Whether the queue refuses new jobs.
    pub queue_drained: Option<bool>,
}

/// What changes of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum InstanceChange {
    /// What the administrator wants.
    AdminState(AdminState),
    /// A start is about to happen under this epoch; refused unless it is higher than the present.
    Start {
        epoch: RunEpoch,
        /// Whether to remember that it should run.
        remember: bool,
    },
    /// It belongs to another node from now on. A guest of it that is left on the old one is of an
    /// older epoch. Refused unless the epoch is higher than the present.
    Move {
        /// The new primary node.
        primary: NodeUuid,
        /// The new secondary node.
        secondary: Option<NodeUuid>,
        /// The new epoch, under which the new primary may run it.
        epoch: RunEpoch,
        /// Whether the old primary has stopped its guest. If not, it may still run one.
        stopped: bool,
    },
    /// A guest may run under this epoch from now on, while the present one stays in force: it is
    /// being moved. Refused unless it is higher than all that were given before.
    BeginMigration(OpenMigration),
    /// It has another OS, or other parameters of it.
    Os {
        os: String,
        osparams: BTreeMap<String, String>,
        /// All its parameters that nobody is shown.
        osparams_private: PrivateParams,
    },
    /// One of its disks has another size. Refused if it has no such disk.
    DiskSize { disk: DiskUuid, size: MiB, growth: Option<Growth> },
    /// These of its disks are damaged, or no longer. Others are ignored.
    DiskDamage { disks: Vec<DiskUuid>, damage: Option<crate::config::DiskDamage> },
    /// These are its snapshots.
    Snapshots(Vec<crate::config::Snapshot>),
    /// It has other parameters or devices. Refused if a MAC or IP address is in use.
    Hardware(Box<Hardware>),
    /// It has another name. Refused if an instance has that name.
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
}

impl Hardware {
    /// What an instance has.
    #[must_use]
    pub fn of(instance: &Instance) -> Self {
        let Instance { hvparams, beparams, disk_template, disks, secondary, nics, .. } =
            instance.clone();
        Self { hvparams, beparams, disk_template, disks, secondary, nics }
    }
}

impl InstanceChange {
    fn redacted(&self) -> Self {
        let mut shown = self.clone();
        let disks = match &mut shown {
            Self::Os { osparams_private, .. } => {
                *osparams_private = osparams_private.redacted();
                &mut [][..]
            }
            Self::Hardware(hardware) => &mut hardware.disks,
            Self::Rename { disks, .. } => disks,
            Self::AdminState(_)
            | Self::Start { .. }
            | Self::Move { .. }
            | Self::BeginMigration(_)
            | Self::Snapshots(_)
            | Self::DiskDamage { .. }
            | Self::DiskSize { .. } => &mut [],
        };
        disks.iter_mut().for_each(|disk| disk.location.redact());
        shown
    }
}
