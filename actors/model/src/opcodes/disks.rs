//! Opcodes on the disks of an instance.

use serde::{Deserialize, Serialize};

use super::declare::opcode;
use super::instance::SHUTDOWN_TIMEOUT;
use crate::config::DiskMode;
use crate::names::{InstanceName, NodeName};
use crate::units::{MiB, Seconds};

/// Which replicas are replaced (O102).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum ReplaceMode {
    #[serde(rename = "replace_on_primary")]
    OnPrimary,
    #[serde(rename = "replace_on_secondary")]
    OnSecondary,
    /// The secondary replicas move to another node.
    #[serde(rename = "replace_new_secondary")]
    NewSecondary,
    /// Those whose storage has failed.
    #[serde(rename = "replace_auto")]
    Auto,
}

impl ReplaceMode {
    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OnPrimary => "replace_on_primary",
            Self::OnSecondary => "replace_on_secondary",
            Self::NewSecondary => "replace_new_secondary",
            Self::Auto => "replace_auto",
        }
    }
}

opcode! {
    /// Gives one side of mirrored disks new storage, and copies the other side to it (O39, I23).
    InstanceReplaceDisks(instance_name) {
        instance_name: InstanceName as Existing,
        mode: ReplaceMode,
        /// Their numbers; if empty, all. Only for replacements on the primary or secondary node.
        disks: Vec<u32>,
        /// The new secondary node; without it an allocator chooses.
        remote_node: Option<NodeName> as Existing,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// Remove the old storage before the copy instead of after it.
        early_release: bool,
        /// Use a new secondary node even if the policy of its group does not allow the instance.
        ignore_ipolicy: bool,
    }
}

impl InstanceReplaceDisks {
    /// Moves the secondary replicas to this node.
    #[must_use]
    pub fn to_node(instance_name: InstanceName, node: NodeName) -> Self {
        Self {
            instance_name,
            mode: ReplaceMode::NewSecondary,
            disks: Vec::new(),
            remote_node: Some(node),
            iallocator: None,
            early_release: false,
            ignore_ipolicy: false,
        }
    }
}

opcode! {
    /// Makes the disks of an instance usable on its primary node, and reconnects their replicas.
    /// Answers with node, disk and path for each (O44).
    InstanceActivateDisks(instance_name) {
        instance_name: InstanceName as Existing,
        /// Wait until the replicas are in sync.
        wait_for_sync: bool,
        /// Use the primary node's replicas even if they have missed writes. Gantry only.
        ignore_consistency: bool,
    }
    only {
        ignore_size: false,
    }
}

opcode! {
    /// Keeps one side of replicas that were written independently, and overwrites the other one.
    /// Gantry only.
    InstanceResolveSplitBrain(instance_name) {
        instance_name: InstanceName as Existing,
        /// The node whose data stay. If it is the secondary node, the instance must be stopped.
        keep_node: NodeName as Existing,
    }
}

opcode! {
    /// Takes the disks of a stopped instance out of use, and stops their replication (O45).
    InstanceDeactivateDisks(instance_name) {
        instance_name: InstanceName as Existing,
        /// Do it even if the instance is marked as up. A node never takes a disk from a guest.
        force: bool,
    }
}

opcode! {
    /// Copies the disks of an instance to another node (O42).
    InstanceMove(instance_name) {
        instance_name: InstanceName as Existing,
        target_node: NodeName as Existing,
        /// Keep the guest running. Otherwise it is stopped for the time of the copy.
        live: bool,
        /// `none`, or one of the cluster's compression tools.
        compress: String = "none".to_owned(),
        /// How long its guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Do it even if the policy of the node's group does not allow the instance.
        ignore_ipolicy: bool,
    }
    only {
        ignore_consistency: false,
    }
}

/// A disk that is created again, by its number (O118).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum RecreatedDisk {
    Same(u32),
    Changed(u32, RecreatedValues),
}

/// What is different about a disk that is created again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RecreatedValues {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<MiB>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<DiskMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spindles: Option<u32>,
}

impl RecreatedDisk {
    /// Its number and its changes.
    #[must_use]
    pub fn parts(&self) -> (u32, RecreatedValues) {
        match self {
            Self::Same(index) => (*index, RecreatedValues::default()),
            Self::Changed(index, values) => (*index, values.clone()),
        }
    }
}

opcode! {
    /// Creates empty disks in place of those that a stopped instance has lost (O46).
    InstanceRecreateDisks(instance_name) {
        instance_name: InstanceName as Existing,
        /// If empty, all.
        disks: Vec<RecreatedDisk>,
        /// Other nodes for all disks, the primary one first.
        nodes: Vec<NodeName> as Existing,
        /// Who chooses other nodes instead; `.` is the cluster's default.
        iallocator: Option<String>,
    }
    only {
        node_uuids: (),
    }
}

opcode! {
    /// Submits the job that takes a mirrored instance to two nodes, by replacing replicas and
    /// migrating. Ganeti has no such opcode.
    InstanceRelocate(instance_name) {
        instance_name: InstanceName as Existing,
        pnode: NodeName as Existing,
        snode: NodeName as Existing,
    }
}

opcode! {
    /// Takes a snapshot of all disks of an instance, and answers with its name. Ganeti has no such
    /// opcode.
    InstanceTakeSnapshot(instance_name) {
        instance_name: InstanceName as Existing,
        /// If `None`, `snap` and the next number.
        snapshot_name: Option<String>,
    }
}

opcode! {
    /// Gives the disks of a stopped instance the content of a snapshot. All snapshots stay.
    InstanceRevertSnapshot(instance_name) {
        instance_name: InstanceName as Existing,
        snapshot_name: String,
    }
}

opcode! {
    /// Removes a snapshot of an instance.
    InstanceRemoveSnapshot(instance_name) {
        instance_name: InstanceName as Existing,
        snapshot_name: String,
        /// Forget it even if its storage cannot be reached.
        ignore_failures: bool,
    }
}

opcode! {
    /// Lists the external storage providers of all nodes (O58).
    ExtStorageDiagnose {
        /// Columns of the answer: name, node_status, nodegroup_status, parameters.
        output_fields: Vec<String>,
        /// Which providers; none are all.
        names: Vec<String>,
    }
}
