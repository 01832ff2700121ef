//! Views of the cluster's objects for common uses, to be read with [`Client::list`].
//!
//! Declare a [`View`] of your own for other fields, or to request fewer in a large cluster.
//!
//! [`Client::list`]: crate::Client::list

use gantry_model::config::{Address, AdminState, AllocPolicy, DiskTemplate, Subnet};
use gantry_model::ids::{GroupUuid, InstanceUuid, JobId, NetworkUuid, NodeUuid};
use gantry_model::names::{GroupName, InstanceName, NetworkName, NodeName};
use gantry_model::opcodes::JobStatus;
use gantry_model::params::HypervisorKind;
use gantry_model::query::{DisplayedRole, InstanceStatus, Resource};
use gantry_model::units::MiB;
use serde::Deserialize;

use crate::View;

/// An instance with its nodes, its resources and its status.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct InstanceView {
    /// The full name of the instance.
    pub name: InstanceName,
    /// The instance's id, which stays the same when it is renamed.
    pub uuid: InstanceUuid,
    /// The hypervisor that runs it.
    pub hypervisor: HypervisorKind,
    /// The node that it runs on.
    #[serde(rename = "pnode")]
    pub primary_node: NodeName,
    /// The node with the replicas of its disks, if any; there is at most one.
    #[serde(rename = "snodes")]
    pub secondary_nodes: Vec<NodeName>,
    /// The state that the operator has requested.
    pub admin_state: AdminState,
    /// `None` if its node cannot read the guest's state, and in queries about the past.
    pub status: Option<InstanceStatus>,
    /// The configured maximum memory.
    #[serde(rename = "be/maxmem")]
    pub max_memory: MiB,
    /// The configured number of virtual CPUs.
    #[serde(rename = "be/vcpus")]
    pub vcpus: u32,
    /// How its disks are stored.
    pub disk_template: DiskTemplate,
    /// The size of each disk, as the guest sees it.
    #[serde(rename = "disk.sizes")]
    pub disk_sizes: Vec<MiB>,
    /// The instance's tags.
    pub tags: Vec<String>,
}

impl View for InstanceView {
    const RESOURCE: Resource = Resource::Instance;
}

/// Only the status of an instance, which is cheap enough to poll.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct InstanceStatusView {
    /// The full name of the instance.
    pub name: InstanceName,
    /// `None` if its node cannot read the guest's state, and in queries about the past.
    pub status: Option<InstanceStatus>,
}

impl View for InstanceStatusView {
    const RESOURCE: Resource = Resource::Instance;
}

/// The configuration of a node. All of it is known even if the node is down.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct NodeView {
    /// The full name of the node.
    pub name: NodeName,
    /// The node's id.
    pub uuid: NodeUuid,
    /// The group that it belongs to.
    pub group: GroupName,
    /// The node's role, as `gantry node list` shows it.
    pub role: DisplayedRole,
    /// Whether it may become the master. This is true of the master too.
    pub master_candidate: bool,
    /// Whether it is marked offline. A node that merely does not answer is not.
    pub offline: bool,
    /// Whether it is marked to get no new instances.
    pub drained: bool,
    /// Whether it may run instances.
    pub vm_capable: bool,
    /// The node's tags.
    pub tags: Vec<String>,
}

impl View for NodeView {
    const RESOURCE: Resource = Resource::Node;
}

/// A node group.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct GroupView {
    /// The name of the group.
    pub name: GroupName,
    /// The group's id, which stays the same when it is renamed.
    pub uuid: GroupUuid,
    /// Whether allocators may place instances in the group.
    pub alloc_policy: AllocPolicy,
    /// The group's nodes, sorted by name.
    #[serde(rename = "node_list")]
    pub nodes: Vec<NodeName>,
    /// The group's tags.
    pub tags: Vec<String>,
}

impl View for GroupView {
    const RESOURCE: Resource = Resource::Group;
}

/// A network from which instances get their addresses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct NetworkView {
    /// The name of the network.
    pub name: NetworkName,
    /// The network's id, which stays the same when it is renamed.
    pub uuid: NetworkUuid,
    /// The IPv4 subnet, if any.
    #[serde(rename = "network")]
    pub subnet: Option<Subnet>,
    /// The IPv4 gateway, if any.
    pub gateway: Option<Address>,
    /// The IPv6 subnet, if any.
    #[serde(rename = "network6")]
    pub subnet6: Option<Subnet>,
    /// The IPv6 gateway, if any.
    pub gateway6: Option<Address>,
    /// How many addresses `ip=pool` can still hand out.
    pub free_count: u64,
    /// The network's tags.
    pub tags: Vec<String>,
}

impl View for NetworkView {
    const RESOURCE: Resource = Resource::Network;
}

/// A job without its logs and results, which [`Client::query_jobs`] returns.
///
/// The name of a job is its number. A number that the cluster does not know has no status, so
/// asking for it fails with [`ClientError::Protocol`].
///
/// [`Client::query_jobs`]: crate::Client::query_jobs
/// [`ClientError::Protocol`]: crate::ClientError::Protocol
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct JobView {
    /// The job's number.
    pub id: JobId,
    /// The job's current status.
    pub status: JobStatus,
    /// One line for each opcode, such as `INSTANCE_STARTUP(web1.example)`.
    pub summary: Vec<String>,
}

impl View for JobView {
    const RESOURCE: Resource = Resource::Job;
}
