//! What nodes report of themselves and their guests; the picture on the leader is made of it.
//!
//! The picture answers queries. It never decides.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::Cluster;
use crate::config::disks::{DiskTemplate, DiskTrouble};
use crate::ids::{DiskUuid, InstanceUuid, RunEpoch};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::units::{MiB, Timestamp};

/// Resources of a node, measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeInfo {
    pub memory_total: MiB,
    /// Memory that no guest has. What a guest may use counts in full, touched or not.
    pub memory_free: MiB,
    /// Huge pages that no guest has. They are not in `memory_free`: only guests with `mem_path` can
    /// use them.
    pub memory_huge_free: MiB,
    /// Memory used by the node itself.
    pub memory_node: MiB,
    /// Memory that each guest on the node may use.
    pub memory_guests: BTreeMap<InstanceUuid, MiB>,
    /// Where disks can be, with the space there.
    pub pools: Vec<PoolReport>,
    /// The disks on this node that are not healthy.
    pub troubles: BTreeMap<DiskUuid, DiskTrouble>,
    pub cpus: u32,
    /// When it was booted.
    pub booted: Timestamp,
    /// What its kernel calls this run of the system; nil when it does not say.
    pub boot_id: Uuid,
    /// Processor sockets; 0 when it does not say.
    pub cpu_sockets: u32,
    /// NUMA domains; 0 when it does not say.
    pub numa_nodes: u32,
    /// Versions and abilities of each hypervisor there, for people.
    pub hypervisors: Vec<(HypervisorKind, String)>,
    /// Hypervisors that can move a guest to another node while it runs.
    pub live_migration: Vec<HypervisorKind>,
}

/// The space of a pool of storage on a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PoolReport {
    pub template: DiskTemplate,
    /// A directory, a volume group.
    pub name: String,
    pub total: MiB,
    /// What new disks can have.
    pub free: MiB,
    /// None unless it is a volume group.
    pub spindles: crate::storage_units::Spindles,
}

impl NodeInfo {
    /// The pool for disks of the cluster's default template, as in Ganeti. What all nodes share
    /// belongs to none of them, so the next template counts then.
    #[must_use]
    pub fn disk_pool(&self, cluster: &Cluster) -> Option<&PoolReport> {
        let mut templates = cluster.enabled_disk_templates.iter();
        let template = templates.find(|template| !template.is_everywhere());
        let template = template.copied().unwrap_or(DiskTemplate::File);
        let name = (template.rules().pool)(cluster);
        self.pools.iter().find(|pool| pool.template == template && pool.name == name)
    }
}

/// What a guest does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum GuestState {
    /// Executes.
    Running,
    /// Exists but is stopped.
    Paused,
    /// Was accepted for a migration, and has certainly not executed on this node.
    Arriving,
    /// Stopped, because another node got its memory. It may have executed there and changed its
    /// disks, so it continues here only if that is out of the question.
    Moved,
    /// Stopped for good, but the guest on another node still fetches memory from it (post-copy).
    /// That guest is lost if this one is ended.
    Leaving,
    /// Has ended by itself; its hypervisor still holds it or has just said so.
    Shutdown,
}

impl GuestState {
    /// Whether the guest must be started again before it can run.
    #[must_use]
    pub fn is_over(self) -> bool {
        matches!(self, Self::Shutdown | Self::Moved | Self::Leaving)
    }
}

/// A guest as its hypervisor sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct GuestReport {
    pub instance: InstanceUuid,
    /// Its name, for guests that no configuration knows.
    pub name: InstanceName,
    pub hypervisor: HypervisorKind,
    pub state: GuestState,
    /// The start that it comes from.
    pub epoch: RunEpoch,
    /// Memory it has now.
    pub memory: MiB,
    pub vcpus: u32,
    /// Process id, where there is one.
    pub pid: Option<u32>,
    /// Such as `tcg` or `kvm`: how it is executed.
    pub accelerator: String,
    /// A reset ends it (`reboot_behavior=exit`): only a new start restarts it.
    pub ends_on_reset: bool,
}

/// A guest that is there, or may be, and of which its node cannot say how it is. It counts neither
/// as running nor as gone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UnreadableGuest {
    pub instance: InstanceUuid,
    /// What would run it.
    pub hypervisor: HypervisorKind,
    /// Why, and what to do, for people.
    pub reason: String,
}

/// A change on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReportEvent {
    /// Everything; replaces what was known. Sent first on each connection.
    Full {
        info: NodeInfo,
        guests: Vec<GuestReport>,
        /// Those that could not be found out. A change of it is told by another full report. One
        /// that is in `guests` too is there as it was last seen.
        unreadable: Vec<UnreadableGuest>,
    },
    /// New resources.
    Info(NodeInfo),
    /// A guest is new or has changed.
    Guest(GuestReport),
    /// A guest is gone.
    Gone {
        instance: InstanceUuid,
        /// The signal that ended it, if that is known.
        signal: Option<i32>,
    },
}
