//! Requests that create and change instances.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{NewDisk, NewInterface, Parameters};

/// A new instance. Without `os` and `cdrom`, its disks are empty and it is not started.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewInstance {
    /// A host name.
    pub name: String,
    /// Required for a user without the right `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The default is the cluster's.
    #[schemars(range(min = 1))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vcpus: Option<u32>,
    /// The default is the cluster's.
    #[schemars(range(min = 1))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<u32>,
    /// The guest boots from the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disks: Option<Vec<NewDisk>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<Vec<NewInterface>>,
    /// One of `GET /3/os`, such as `image:debian-13`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub os: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<GuestLogin>,
    /// The name of an ISO. Without `os`, the first start boots from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cdrom: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<Profile>,
    /// The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notes: Option<String>,
    /// Whether requests that would destroy its data are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protected: Option<bool>,
    /// Such as `start_order` or `snapshot_schedule`.
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    #[schemars(with = "crate::parameters::InstanceSettings")]
    pub settings: Parameters,
    /// By default the allocator chooses. Needs `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// For mirrored disks. Needs `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secondary_node: Option<String>,
    /// The node group in which the allocator chooses. Needs `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The default is the project's, or else the cluster's. Needs `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_template: Option<String>,
    /// The default is the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hypervisor: Option<String>,
    /// Members may set `firmware`, `tpm` and `boot_order`.
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    #[schemars(with = "crate::parameters::HypervisorParameters")]
    pub hypervisor_parameters: Parameters,
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    #[schemars(with = "crate::parameters::BackendParameters")]
    pub backend_parameters: Parameters,
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    pub os_parameters: Parameters,
    /// Needs `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
}

/// Virtual hardware that suits a kind of guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    Linux,
    Windows,
}

/// How users log in to a guest that is installed from an image with cloud-init.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GuestLogin {
    /// The account. The default is the image's, such as `debian`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Lines of `authorized_keys`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ssh_keys: Vec<String>,
    /// For the console; at least 8 characters. All who may see the instance can read its hash. It
    /// cannot be combined with `user_data`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// It begins with `#cloud-config` or `#!`. All who may see the instance can read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_data: Option<String>,
}

impl std::fmt::Debug for GuestLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GuestLogin").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Changes to an instance. What cannot change while the guest runs becomes a pending change.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InstancePatch {
    /// Members can only lower it while the instance is stopped.
    #[schemars(range(min = 1))]
    pub vcpus: Option<u32>,
    /// Members can only lower it while the instance is stopped.
    #[schemars(range(min = 1))]
    pub memory_mib: Option<u32>,
    /// The name of an ISO; an empty text ejects the CD.
    pub cdrom: Option<String>,
    pub notes: Option<String>,
    pub protected: Option<bool>,
    /// What it does not give stays as it is. cloud-init applies it at the next start.
    pub login: Option<GuestLogin>,
    /// Converts the disks, with their data. Needs `write`.
    pub disk_template: Option<String>,
    /// For a conversion to mirrored disks. By default the allocator chooses.
    pub secondary_node: Option<String>,
    /// An empty text takes it out of its project. Needs `write`.
    pub project: Option<String>,
    /// Needs `write`.
    pub add_tags: Vec<String>,
    /// Needs `write`.
    pub remove_tags: Vec<String>,
    /// Such as `start_order` or `snapshot_schedule`.
    #[schemars(with = "crate::parameters::InstanceSettings")]
    pub settings: Parameters,
    /// Members may set `boot_order`.
    #[schemars(with = "crate::parameters::HypervisorParameters")]
    pub hypervisor_parameters: Parameters,
    #[schemars(with = "crate::parameters::BackendParameters")]
    pub backend_parameters: Parameters,
    pub os_parameters: Parameters,
}

/// How to start an instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Start {
    /// Boots from the CD, this time only. Needs `manage`.
    pub boot_cdrom: bool,
}

/// How to end a running guest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Stop {
    /// How long it may take to shut down; 0 cuts its power. The default is 120.
    pub timeout_s: Option<u32>,
    /// Required for a suspended instance: deletes its saved memory.
    pub discard_memory: bool,
}

/// How to end a running guest before it boots again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Reboot {
    /// How long it may take to shut down; 0 cuts its power. The default is 120.
    pub timeout_s: Option<u32>,
}

/// Moves an instance to another node. A guest keeps running, and local disks are copied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Migration {
    /// Required for local disks. Otherwise the default is the secondary node, or the allocator's
    /// choice.
    pub node: Option<String>,
    /// Cleans up after an interrupted migration instead.
    pub cleanup: bool,
}

/// Stops an instance and starts it on another node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Failover {
    /// The default is the secondary node, or the allocator's choice.
    pub node: Option<String>,
    /// Accepts the loss of writes that the other replica has missed.
    pub ignore_consistency: bool,
}

/// An independent copy of an instance, with new addresses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewClone {
    pub name: String,
    /// By default it gets the current content.
    pub snapshot: Option<String>,
    /// The default is the node of the original.
    pub node: Option<String>,
    #[serde(default)]
    pub start: bool,
}

/// The new name of a stopped instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rename {
    pub name: String,
}

/// Overwrites the first disk of a stopped instance.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Reinstallation {
    /// The default is its current one.
    pub os: Option<String>,
    /// What it does not give stays as it is.
    pub login: Option<GuestLogin>,
}
