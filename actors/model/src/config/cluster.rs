//! The cluster itself.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::config::{
    ClusterSettings, DiskTemplate, InstancePolicy, NicParams, NodeChange, NodeTerms,
};
use crate::ids::{ClusterUuid, NodeUuid, Serial};
use crate::names::{ClusterName, NodeName};
use crate::params::{BackendParams, HypervisorDefaults, HypervisorKind};
use crate::reasons::Reason;
use crate::units::{CLOCK_SLACK, Millis, Timestamp};

/// Cluster-wide configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// Never changes.
    pub uuid: ClusterUuid,
    pub name: ClusterName,
    /// When it was made.
    pub ctime: Timestamp,
    /// When its own fields changed last.
    pub mtime: Timestamp,
    /// Number of changes of its own fields.
    pub serial: Serial,
    /// Hypervisors in use; the first is the default.
    pub enabled_hypervisors: Vec<HypervisorKind>,
    /// Disk templates in use.
    pub enabled_disk_templates: Vec<DiskTemplate>,
    /// Directory of `file` disks on every node; absolute.
    pub file_storage_dir: String,
    /// Directory of `sharedfile` disks, the same on every node; absolute, empty if there is none.
    pub shared_file_storage_dir: String,
    /// First three bytes of generated MAC addresses, `aa:00:00`.
    pub mac_prefix: String,
    /// How many nodes should hold the log.
    pub candidate_pool_size: u32,
    /// How many jobs run at the same time.
    pub max_running_jobs: u32,
    /// Most unfinished jobs of a user who may only operate instances.
    pub max_jobs_per_user: u32,
    /// How many running jobs are tracked.
    pub max_tracked_jobs: u32,
    /// Defaults of hypervisor parameters.
    pub hvparams: HypervisorDefaults,
    /// Defaults of backend parameters.
    pub beparams: BackendParams,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// Certificate of the cluster's CA, PEM. Public.
    pub ca_certificate: String,
    /// Parameters of interfaces that have none of their own.
    pub nicparams: NicParams,
    /// What else an operator sets.
    pub settings: ClusterSettings,
    /// What instances may be like.
    pub policy: InstancePolicy,
    /// Sorted by name. Changing them does not count as a change of its own fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<crate::config::images::Image>,
}

impl Cluster {
    /// The defaults of hypervisor parameters for instances with this OS.
    #[must_use]
    pub fn hypervisor_defaults(&self, os: &str) -> std::borrow::Cow<'_, HypervisorDefaults> {
        self.settings.os.hypervisor_defaults(os, &self.hvparams)
    }

    /// The hypervisor parameters of the instance's next start.
    #[must_use]
    pub fn hvparams_of(&self, instance: &super::Instance) -> crate::params::HvParams {
        instance.hvparams.over(&self.hypervisor_defaults(&instance.os))
    }

    /// A new cluster, with nothing in use, a policy that allows every instance, and Ganeti's
    /// defaults for the rest.
    #[must_use]
    pub fn new(uuid: ClusterUuid, name: ClusterName, at: Timestamp) -> Self {
        Self {
            uuid,
            name,
            ctime: at,
            mtime: at,
            serial: Serial(1),
            enabled_hypervisors: Vec::new(),
            enabled_disk_templates: Vec::new(),
            file_storage_dir: String::new(),
            shared_file_storage_dir: String::new(),
            mac_prefix: "aa:00:00".to_owned(),
            candidate_pool_size: 10,
            max_running_jobs: 20,
            max_jobs_per_user: 50,
            max_tracked_jobs: 25,
            hvparams: HypervisorDefaults::default(),
            beparams: BackendParams::default(),
            tags: Vec::new(),
            ca_certificate: String::new(),
            nicparams: NicParams::default(),
            settings: ClusterSettings::default(),
            policy: InstancePolicy::without_bounds(DiskTemplate::ALL.to_vec()),
            images: Vec::new(),
        }
    }
}

/// The cluster that takes over the nodes and instances of another one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Successor {
    pub uuid: ClusterUuid,
    pub name: ClusterName,
}

/// Longest life of a join token: a week. It is as good as a key to the cluster; one that lies
/// around longer is an accident.
pub const TOKEN_VALID_MAX: Millis = Millis(7 * 24 * 3600 * 1000);

impl JoinTokenRecord {
    /// Whether it is refused because of the time. One that would be good for longer than any token
    /// was made while a clock was wrong.
    #[must_use]
    pub fn has_expired(&self, now: Timestamp) -> bool {
        let longest = (TOKEN_VALID_MAX.0 + CLOCK_SLACK.0) * 1000;
        self.expires <= now || self.expires.0 > now.0.saturating_add(longest)
    }
}

/// A one-time token by which a node may join. The secret itself is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinTokenRecord {
    /// SHA-256 of the secret, hexadecimal.
    pub secret_hash: String,
    /// The only node that may use it.
    pub node_name: NodeName,
    /// The id that the node will have.
    pub node: NodeUuid,
    /// From then on it is refused.
    pub expires: Timestamp,
    /// The master candidates that may be shown the secret. When one of them is removed or demoted,
    /// the token is no longer valid.
    pub shown_to: BTreeSet<NodeUuid>,
    /// SHA-256 of the certificate request that used it. The same request may come again (its answer
    /// may have been lost), another may not.
    pub redeemed_by: Option<String>,
    /// What the node is to be like.
    pub terms: NodeTerms,
    /// For a node that rejoins the cluster: what changes. The rest stays.
    pub readd: Option<Box<NodeChange>>,
    /// Urgency of the job that will add the node.
    pub priority: i8,
    /// Who asked for the node and why: goes into that job.
    pub reason: Vec<Reason>,
}
