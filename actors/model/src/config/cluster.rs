//! The cluster object and join tokens.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::config::{
    ClusterSettings, DiskTemplate, InstancePolicy, JoinOptions, NicParams, NodeChange,
};
use crate::ids::{ClusterUuid, NodeUuid, Serial};
use crate::jobs::Origin;
use crate::names::{ClusterName, NodeName};
use crate::params::{BackendParams, HypervisorDefaults, HypervisorKind};
use crate::reasons::Reason;
use crate::units::{CLOCK_SKEW_MAX, Millis, Timestamp};

/// Cluster-wide configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// Never changes.
    pub uuid: ClusterUuid,
    pub name: ClusterName,
    /// The creation time.
    pub ctime: Timestamp,
    /// When the cluster object itself was last modified.
    pub mtime: Timestamp,
    /// Counts modifications of the cluster object itself.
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
    /// The desired number of master candidates.
    pub candidate_pool_size: u32,
    /// Maximum number of jobs that run at the same time.
    pub max_running_jobs: u32,
    /// Maximum number of unfinished jobs of a user who may only operate instances.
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
    /// Defaults of NIC parameters.
    pub nicparams: NicParams,
    /// The remaining settings.
    pub settings: ClusterSettings,
    /// The instance policy.
    pub policy: InstancePolicy,
    /// Sorted by name. Changing them does not count as a modification of the cluster object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<crate::config::images::Image>,
    /// The firewall rule sets. Changing them does not count as a modification either.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rule_sets: BTreeMap<crate::names::RuleSetName, Vec<crate::config::firewall::Rule>>,
    /// The pools of PCI devices. Changing them does not count as a modification either.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pci_pools: BTreeMap<crate::names::PciPoolName, crate::config::pci::PciPool>,
}

impl Cluster {
    /// Whether an enabled hypervisor runs guests that need the network of their node.
    #[must_use]
    pub fn has_real_guests(&self) -> bool {
        self.enabled_hypervisors.iter().any(|kind| *kind != HypervisorKind::Fake)
    }

    /// The defaults of hypervisor parameters for instances with this OS.
    #[must_use]
    pub fn hypervisor_defaults(&self, os: &str) -> std::borrow::Cow<'_, HypervisorDefaults> {
        self.settings.os.hypervisor_defaults(os, &self.hvparams)
    }

    /// The hypervisor parameters of the instance's next start.
    #[must_use]
    pub fn hvparams_of(&self, instance: &super::Instance) -> crate::params::HvParams {
        instance.hvparams.apply_to(&self.hypervisor_defaults(&instance.os))
    }

    /// Creates a cluster with no enabled hypervisors or disk templates, a policy that allows every
    /// instance, and Ganeti's defaults for everything else.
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
            rule_sets: BTreeMap::new(),
            pci_pools: BTreeMap::new(),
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

/// Maximum validity of a join token: a week. A token is as powerful as a key to the cluster, and
/// one that stays unused for longer has been forgotten.
pub const TOKEN_VALIDITY_MAX: Millis = Millis(7 * 24 * 3600 * 1000);

impl JoinTokenRecord {
    /// Whether the token has expired. A token that expires later than the maximum validity allows
    /// was issued while a clock was wrong, and also counts as expired.
    #[must_use]
    pub fn has_expired(&self, now: Timestamp) -> bool {
        let longest = (TOKEN_VALIDITY_MAX.0 + CLOCK_SKEW_MAX.0) * 1000;
        self.expires <= now || self.expires.0 > now.0.saturating_add(longest)
    }
}

/// A one-time token with which a node can join. The secret itself is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinTokenRecord {
    /// SHA-256 of the secret, hexadecimal.
    pub secret_hash: String,
    /// The only node that may use it.
    pub node_name: NodeName,
    /// The id that the node will have.
    pub node: NodeUuid,
    pub expires: Timestamp,
    /// The master candidates that may be shown the secret. When one of them is removed or demoted,
    /// the token is no longer valid.
    pub shown_to: BTreeSet<NodeUuid>,
    /// SHA-256 of the certificate request that used the token. Only the same request may be
    /// repeated, because its reply may have been lost.
    pub redeemed_by: Option<String>,
    /// The join options of the node.
    pub join_options: JoinOptions,
    /// For a node that rejoins the cluster: the settings to change. All others are kept.
    pub readd: Option<Box<NodeChange>>,
    /// Priority of the job that will add the node.
    pub priority: i8,
    /// Who submits that job.
    pub origin: Origin,
    /// The reason trail of that job.
    pub reason: Vec<Reason>,
}
