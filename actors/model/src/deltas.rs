//! Changes of the configuration, as values.
//!
//! A delta is *decided*: it holds the new value, never an instruction to compute one, and a
//! precondition where the decision read something. Applying checks and sets, nothing else.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{DiskUuid, GroupUuid, InstanceUuid, NodeUuid, RunEpoch, Serial};
use crate::names::GroupName;
use crate::objects::{
    AdminState, Instance, InstancePolicy, JobPlacement, JoinTokenRecord, MasterIpSettings,
    NicParams, Node, NodeChange, OpenMigration,
};
use crate::params::{BackendParams, HypervisorDefaults, PrivateParams};
use crate::tags::Tagged;
use crate::trust::TrustChange;
use crate::units::{MiB, Millis};

/// One change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConfigDelta {
    /// The cluster ends; nothing is accepted after it.
    ClusterDestroy,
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
    /// A node group gets another name. Refused if a group has that name.
    GroupRename { group: GroupUuid, name: GroupName },
    /// The cluster's own fields change.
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
    /// An instance is removed.
    InstanceRemove { instance: InstanceUuid },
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
            Self::InstanceAdd(instance) => Self::InstanceAdd(Box::new(instance.redacted())),
            Self::InstanceChange { instance, expected, change } => Self::InstanceChange {
                instance: *instance,
                expected: *expected,
                change: change.redacted(),
            },
            other => other.clone(),
        }
    }
}

/// What changes of the cluster; what is not said stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterChange {
    /// How many nodes should hold the log.
    pub candidate_pool_size: Option<u32>,
    /// How many jobs may run at the same time.
    pub max_running_jobs: Option<u32>,
    /// How many jobs are followed; without effect.
    pub max_tracked_jobs: Option<u32>,
    /// Whether instances leave dead machines by themselves.
    pub auto_failover: Option<bool>,
    /// What is set of the address of the master.
    pub master_ip: Option<MasterIpSettings>,
    /// Who carries jobs out.
    pub job_placement: Option<JobPlacement>,
    /// Who chooses nodes where nobody is named for it.
    pub default_iallocator: Option<String>,
    /// All parameters of allocators.
    pub default_iallocator_params: Option<BTreeMap<String, String>>,
    /// For how long from now on instances that are down stay so; 0 ends the pause.
    pub watcher_pause: Option<Millis>,
    /// All defaults of hypervisor parameters.
    pub hvparams: Option<Box<HypervisorDefaults>>,
    /// All defaults of backend parameters.
    pub beparams: Option<BackendParams>,
    /// All defaults of interfaces.
    pub nicparams: Option<NicParams>,
    /// The whole policy of instances.
    pub policy: Option<InstancePolicy>,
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
    DiskSize { disk: DiskUuid, size: MiB },
}

impl InstanceChange {
    fn redacted(&self) -> Self {
        match self {
            Self::Os { os, osparams, osparams_private } => Self::Os {
                os: os.clone(),
                osparams: osparams.clone(),
                osparams_private: osparams_private.redacted(),
            },
            other @ (Self::AdminState(_)
            | Self::Start { .. }
            | Self::Move { .. }
            | Self::BeginMigration(_)
            | Self::DiskSize { .. }) => other.clone(),
        }
    }
}
