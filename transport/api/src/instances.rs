//! Instances, as they are listed and shown.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Disk, Interface, Parameters, Right, Snapshot, Time};

/// The actual state of an instance, compared with the wanted one. `failed` should run but does not,
/// `unexpectedly_running` is the opposite, and `offline` must not be started. A `suspended`
/// instance continues from its saved memory when it is started.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum InstanceStatus {
    Failed,
    UnexpectedlyRunning,
    WrongNode,
    NodeDown,
    NodeOffline,
    Unknown,
    Running,
    Suspended,
    Stopped,
    StoppedByGuest,
    Offline,
}

/// What a list of instances is sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum InstanceOrder {
    Name,
    Status,
    Node,
    Project,
    Vcpus,
    Memory,
    Disk,
    CpuUse,
    MemoryUse,
}

/// An instance in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct InstanceItem {
    pub name: String,
    pub uuid: Uuid,
    pub status: InstanceStatus,
    pub project: Option<String>,
    /// The node that runs it.
    pub node: String,
    /// The node with the replicas of its disks.
    pub secondary_node: Option<String>,
    /// The group of its node.
    pub group: String,
    /// Such as `image:debian-13`.
    pub os: Option<String>,
    pub vcpus: u32,
    pub memory_mib: u64,
    /// The size of all disks.
    pub disk_mib: u64,
    /// The IP addresses of its interfaces.
    pub addresses: Vec<String>,
    pub tags: Vec<String>,
    /// Whether the running guest differs from its configuration.
    pub needs_restart: bool,
    /// The number of busy CPUs. It is null until the guest has been measured.
    pub used_cpus: Option<f64>,
    /// The memory that the guest occupies on its node.
    pub used_memory_mib: Option<u64>,
    /// What the user may do with it.
    pub right: Right,
}

/// An instance with its devices and settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Instance {
    #[serde(flatten)]
    pub item: InstanceItem,
    pub hypervisor: String,
    pub disk_template: String,
    /// Whether a migration has to copy the disks.
    pub has_local_disks: bool,
    pub replica: Option<crate::Replica>,
    /// Whether a failover or a former replica has left disks on another node.
    pub has_old_disks: bool,
    pub disks: Vec<Disk>,
    pub interfaces: Vec<Interface>,
    /// The ISO in the first CD drive: the name of an image, a path or a URL.
    pub cdrom: Option<String>,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    pub pending_changes: Vec<PendingChange>,
    pub notes: String,
    /// Whether requests that would destroy its data are refused.
    pub protected: bool,
    /// The other settings that differ from their defaults, such as `start_order`.
    #[schemars(with = "crate::parameters::InstanceSettings")]
    pub settings: Parameters,
    /// Each of those settings, even if it has its default, with its meaning.
    pub all_settings: Vec<Parameter>,
    /// Those that it sets itself, each in its usual spelling: `false` for `no`.
    #[schemars(with = "crate::parameters::HypervisorParameters")]
    pub hypervisor_parameters: Parameters,
    /// Each parameter, even if it is inherited, with its meaning.
    pub all_hypervisor_parameters: Vec<Parameter>,
    /// Those that it sets itself.
    #[schemars(with = "crate::parameters::BackendParameters")]
    pub backend_parameters: Parameters,
    pub all_backend_parameters: Vec<Parameter>,
    /// The one that it was created with.
    pub profile: Option<crate::Profile>,
    /// Null unless it is installed from an image. A password is part of `user_data`, as a hash.
    pub login: Option<crate::GuestLogin>,
    /// Whether it should run.
    pub start: bool,
    /// Its own public ones.
    pub os_parameters: Parameters,
    pub last_backup: Option<Time>,
    /// When one of its backups last booted in a drill.
    pub last_drill: Option<Time>,
    pub created: Time,
    pub modified: Time,
}

/// The effective value of a parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Parameter {
    pub name: String,
    pub value: String,
    /// Whether the value is inherited.
    pub is_default: bool,
    /// What the parameter does. Names and values are in backticks.
    pub description: String,
    /// The values that it can have; empty if they cannot be listed.
    pub choices: Vec<String>,
}

/// A change that takes effect when the guest restarts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PendingChange {
    /// Such as `be/vcpus`, `hv/acpi`, `disk/1` or `nic/0/mac`.
    pub name: String,
    /// Empty if the guest has no such value.
    pub running: String,
    /// Empty if it will have none.
    pub configured: String,
    /// The same in words, such as `CPUs from 1 to 2`. The wording may change.
    pub text: String,
}
