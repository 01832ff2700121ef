//! The reports that nodes send about themselves and their guests.
//!
//! The leader builds the observed state from them. It uses that state to answer queries, never to
//! make decisions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::config::Cluster;
use crate::config::disks::{DiskProblem, DiskTemplate};
use crate::config::running::GuestSettings;
use crate::ids::{DiskUuid, InstanceUuid, RunEpoch};
use crate::names::InstanceName;
use crate::params::HypervisorKind;
use crate::rpc::memory_table::{MemoryChanges, MemoryTable};
use crate::rpc::size_limits::GUESTS_MAX;
use crate::units::{MiB, Timestamp};
use crate::verify::Problem;

/// The measured resources of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeInfo {
    pub memory_total: MiB,
    /// Memory that is not assigned to guests. A guest's memory counts in full, even if untouched.
    pub memory_free: MiB,
    /// Huge pages that are not assigned to guests. They are not part of `memory_free`, because only
    /// guests with `mem_path` can use them.
    pub memory_huge_free: MiB,
    /// Memory used by the node itself.
    pub memory_node: MiB,
    /// Memory that each guest on the node may use.
    pub memory_guests: MemoryTable,
    /// Replaces `memory_guests` on the way to a receiver that has an earlier table. The receiver
    /// calls [`NodeInfo::restore_memory_guests`] before anything else reads this struct.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_changes: Option<Box<MemoryChanges>>,
    /// The storage pools and their capacity.
    pub pools: Vec<PoolReport>,
    /// The disks on this node that are not healthy.
    pub disk_problems: BTreeMap<DiskUuid, DiskProblem>,
    /// The storage backends that hang or have panicked. The pools and disk problems of one that
    /// hangs are those of its last answer.
    pub storage_problems: Vec<Problem>,
    pub cpus: u32,
    /// The vCPUs that count for the node itself. The master fills it in from `hv_state`.
    pub cpus_node: u32,
    pub booted: Timestamp,
    /// The kernel's id for the current boot; nil if unknown.
    pub boot_id: Uuid,
    /// The number of CPU sockets; 0 if unknown.
    pub cpu_sockets: u32,
    /// The number of NUMA domains; 0 if unknown.
    pub numa_nodes: u32,
    /// A human-readable description of each hypervisor's version and capabilities.
    pub hypervisors: Vec<(HypervisorKind, String)>,
    /// The hypervisors that support live migration.
    pub live_migration: Vec<HypervisorKind>,
    /// Why the node cannot filter the packets of KVM guests; `None` if it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firewall_obstacle: Option<String>,
}

/// The capacity of a storage pool on a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PoolReport {
    pub template: DiskTemplate,
    /// A directory or a volume group.
    pub name: String,
    pub total: MiB,
    /// The space that is available for new disks.
    pub free: MiB,
    /// Zero unless the pool is a volume group.
    pub spindles: crate::storage_units::Spindles,
}

impl NodeInfo {
    /// Replaces `memory_guests` with its changes since `base`, if those are fewer.
    pub fn reduce_memory_guests(&mut self, base: &MemoryTable) {
        let changes = self.memory_guests.changes_since(base);
        let n_guests = self.memory_guests.len();
        if changes.entries.len() < n_guests && n_guests <= GUESTS_MAX {
            self.memory_guests = MemoryTable::default();
            self.memory_changes = Some(Box::new(changes));
        }
    }

    /// Reverses [`Self::reduce_memory_guests`]. Returns `false` if the sender has used another
    /// base, or if the result has more than [`GUESTS_MAX`] guests. Discard the measurement then.
    #[must_use]
    pub fn restore_memory_guests(&mut self, base: &MemoryTable) -> bool {
        let Some(changes) = self.memory_changes.take() else { return true };
        let Some(restored) = base.with_changes(&changes) else { return false };
        self.memory_guests = restored;
        self.memory_guests.len() <= GUESTS_MAX
    }

    /// The pool of the cluster's default disk template, as in Ganeti. Shared storage belongs to no
    /// single node, so templates that use it are skipped.
    #[must_use]
    pub fn disk_pool(&self, cluster: &Cluster) -> Option<&PoolReport> {
        let mut templates = cluster.enabled_disk_templates.iter();
        let template = templates.find(|template| !template.is_reachable_everywhere());
        let template = template.copied().unwrap_or(DiskTemplate::File);
        let name = (template.rules().pool)(cluster);
        self.pools.iter().find(|pool| pool.template == template && pool.name == name)
    }
}

/// The run state of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum GuestState {
    Running,
    /// The guest exists but is not executing.
    Paused,
    /// The hypervisor has paused the guest, because a disk has failed or its storage is full.
    IoError,
    /// The guest has suspended itself to RAM (ACPI S3).
    Suspended,
    /// The guest waits for an incoming migration, and has certainly not executed on this node.
    Arriving,
    /// The guest is paused because another node has received its memory. It may have run there and
    /// written to its disks, so it may resume here only if that is ruled out.
    Moved,
    /// The guest has stopped for good, but the target node still fetches memory from it
    /// (post-copy). Killing it would lose the guest on the target node.
    Leaving,
    /// The guest has shut itself down. The hypervisor still has it, or has just reported that.
    Shutdown,
    /// The guest has panicked, or the hypervisor has failed. The hypervisor still has the guest.
    Crashed,
}

impl GuestState {
    /// Whether the guest must be started again before it can run.
    #[must_use]
    pub fn has_ended(self) -> bool {
        self.is_off() || matches!(self, Self::Moved | Self::Leaving)
    }

    /// Whether the guest has ended, and no other node has taken it over.
    #[must_use]
    pub fn is_off(self) -> bool {
        matches!(self, Self::Shutdown | Self::Crashed)
    }

    /// Whether the guest does not execute, but continues when it is started.
    #[must_use]
    pub fn is_resumable(self) -> bool {
        matches!(self, Self::Paused | Self::IoError | Self::Suspended)
    }
}

/// A guest as its hypervisor sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestReport {
    pub instance: InstanceUuid,
    /// The instance name, for guests that are not in the configuration.
    pub name: InstanceName,
    pub hypervisor: HypervisorKind,
    pub state: GuestState,
    /// Identifies the start that created the guest.
    pub epoch: RunEpoch,
    /// The guest's current memory size.
    pub memory: MiB,
    pub vcpus: u32,
    /// Process id, where there is one.
    pub pid: Option<u32>,
    /// The accelerator that executes the guest, such as `tcg` or `kvm`.
    pub accelerator: String,
    /// Whether a reset terminates the guest (`reboot_behavior=exit`), so that it needs a new start.
    pub ends_on_reset: bool,
    /// What the guest runs with; `None` if the hypervisor does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Box<GuestSettings>>,
}

/// A guest that exists, or may exist, but whose state the node cannot determine. It counts neither
/// as running nor as gone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnreadableGuest {
    pub instance: InstanceUuid,
    pub hypervisor: HypervisorKind,
    /// A message that explains the cause and the remedy.
    pub reason: String,
}

/// A change on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReportEvent {
    /// A full report, which replaces all earlier ones. It is the first event on each connection.
    Full {
        info: NodeInfo,
        guests: Vec<GuestReport>,
        /// Guests whose state is unknown. A change to this list causes another full report. If such
        /// a guest is also in `guests`, that entry has its last known state.
        unreadable: Vec<UnreadableGuest>,
    },
    /// The node's resources have changed. The memory of the guests may be given as the changes
    /// since the previous `Info` or `Full`.
    Info(NodeInfo),
    /// A guest is new or has changed.
    Guest(GuestReport),
    /// A guest is gone.
    Gone {
        instance: InstanceUuid,
        /// The signal that killed the guest, if known.
        signal: Option<i32>,
    },
}
