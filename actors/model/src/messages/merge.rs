//! Messages that merge one cluster into another.
//!
//! The old cluster hands everything over, the new one adds it, and then each node joins the new
//! one. These steps are not jobs, because readers can see jobs and [`ClusterInventory`] contains
//! secrets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::backups::Repository;
use crate::config::{Cluster, DetachedDisk, Instance, Network, Node, NodeGroup, Successor};
use crate::errors::Fault;
use crate::ids::{ClusterUuid, InstanceUuid, Revision, RunEpoch};
use crate::params::PrivateParams;

const PENDING_TAG_PREFIX: &str = "gantry:merge:";

/// Whether `tag` is one of the [`MergeTags`] that mark an unfinished merge.
pub fn is_merge_tag(tag: impl AsRef<str>) -> bool {
    tag.as_ref().starts_with(PENDING_TAG_PREFIX)
}

/// The tags that record what is left to do of a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeTags {
    /// The tag for pending work. It is on the new cluster until that has added the objects, and
    /// then on each node that has not joined yet and on each instance that waits for the nodes.
    pub pending: String,
    /// An additional tag on a pending node that is a master candidate of the old cluster.
    pub candidate: String,
    /// An additional tag on a pending instance that was running.
    pub was_up: String,
    /// The tag that is set permanently on the new cluster once it has added the objects.
    pub added: String,
}

impl MergeTags {
    /// The tags for merging the old cluster `cluster`.
    #[must_use]
    pub fn for_cluster(cluster: ClusterUuid) -> Self {
        let pending = format!("{PENDING_TAG_PREFIX}{cluster}");
        let candidate = format!("{pending}:candidate");
        let was_up = format!("{pending}:up");
        Self { pending, candidate, was_up, added: format!("gantry:merged:{cluster}") }
    }
}

/// Asks a cluster for everything that another one would take over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryClusterInventory {}

/// The configuration of a cluster, with its private parameters and the keys of its backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterInventory {
    pub cluster: Cluster,
    /// Its last log entry.
    pub revision: Revision,
    /// Its state level.
    pub level: u32,
    /// Whether it is taking over another cluster itself.
    pub is_merging: bool,
    /// Set after [`HandOver`]; the rest then never changes.
    pub successor: Option<Successor>,
    pub groups: Vec<NodeGroup>,
    pub networks: Vec<Network>,
    pub nodes: Vec<Node>,
    pub instances: Vec<Instance>,
    pub detached: Vec<DetachedDisk>,
    /// The replica records of mirrored disks.
    pub replicas: Vec<(crate::ids::DiskUuid, crate::config::replicas::ReplicaSet)>,
    pub repositories: Vec<Repository>,
    /// Private defaults of OS parameters, by OS.
    pub os_private: BTreeMap<String, PrivateParams>,
    pub filters: Vec<crate::config::job_filters::JobFilter>,
    pub last_job: crate::ids::JobId,
    /// Set while the cluster can be handed back to Ganeti.
    pub adoption: Option<crate::config::adoption::Adoption>,
}

/// Ends a cluster in favour of another one: it runs no job and starts no guest from then on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HandOver {
    pub successor: Successor,
    /// The revision of the [`ClusterInventory`] that the successor has checked.
    pub expected: Revision,
    /// All instances with their latest epochs, as read before they were shut down. Every start
    /// raises the epoch, so unchanged epochs prove that no guest is running.
    pub epochs: Vec<(InstanceUuid, RunEpoch)>,
}

/// How to handle a node group whose name exists in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GroupConflictPolicy {
    /// Its nodes go into the new cluster's group.
    Merge,
    /// The old cluster's name is appended to its name.
    Rename,
}

/// Adds the objects of another cluster, all or none. Its nodes are offline until they have joined,
/// and its instances are stopped; both have [`MergeTags`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Merge {
    /// Unless this is a dry run, the old cluster must have handed these over to this cluster.
    pub inventory: Box<ClusterInventory>,
    /// If `None`, a group name that exists in both clusters is a conflict.
    pub groups: Option<GroupConflictPolicy>,
    /// Whether defaults that differ are conflicts; otherwise they are warnings.
    pub is_strict: bool,
    pub dry_run: bool,
}

/// The answer to [`Merge`], in sentences for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MergeReport {
    /// The conflicts between the two clusters. If there are any, nothing was added.
    pub conflicts: Vec<String>,
    pub warnings: Vec<String>,
}

/// Tells a node to join another cluster. The node answers first, and stays in its current cluster
/// if the token is rejected.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MoveToCluster {
    /// A token for re-adding this node to the other cluster.
    pub token: String,
}

impl std::fmt::Debug for MoveToCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MoveToCluster").finish_non_exhaustive()
    }
}

super::messages! {
    QueryClusterInventory = "cluster.query-inventory", Operate,
        Result<Box<ClusterInventory>, Fault>;
    HandOver = "cluster.hand-over", Operate, Result<(), Fault>;
    Merge = "cluster.merge", Operate, Result<MergeReport, Fault>;
    MoveToCluster = "node.move-to-cluster", Operate, Result<(), Fault>;
}
