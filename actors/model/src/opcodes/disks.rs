//! Opcodes on the disks of an instance.

use serde::{Deserialize, Serialize};

use super::declare::opcode;
use super::instance::SHUTDOWN_TIMEOUT;
use crate::config::DiskMode;
use crate::names::{InstanceName, NodeName};
use crate::units::{MiB, Seconds};

/// Which replicas are replaced.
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
    /// The name of the mode in Ganeti.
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
    /// Replaces one replica of mirrored disks with new storage, and syncs it from the other one.
    InstanceReplaceDisks(instance_name) {
        instance_name: InstanceName as Existing,
        mode: ReplaceMode,
        /// Disk indexes; if empty, all. Only for replacements on the primary or secondary node.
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
    pub fn with_new_secondary(instance_name: InstanceName, node: NodeName) -> Self {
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
    /// Returns the node, disk and path of each disk.
    InstanceActivateDisks(instance_name) {
        instance_name: InstanceName as Existing,
        /// Wait until the replicas are in sync.
        wait_for_sync: bool,
        /// Use the primary node's replicas even if they have missed writes. Gantry only.
        ignore_consistency: bool,
    }
    either {
        ignore_size: false,
    }
}

opcode! {
    /// Resolves a split brain: keeps one node's replicas and overwrites the other's. Gantry only.
    InstanceResolveSplitBrain(instance_name) {
        instance_name: InstanceName as Existing,
        /// The node whose data is kept. If it is the secondary node, the instance must be stopped.
        keep_node: NodeName as Existing,
    }
}

opcode! {
    /// Deactivates the disks of a stopped instance, and stops their replication.
    InstanceDeactivateDisks(instance_name) {
        instance_name: InstanceName as Existing,
        /// Do it even if the instance is marked as up. A node never takes a disk from a guest.
        force: bool,
    }
}

opcode! {
    /// Copies the disks of an instance to another node.
    InstanceMove(instance_name) {
        instance_name: InstanceName as Existing,
        target_node: NodeName as Existing,
        /// Keep the guest running. Otherwise it is stopped during the copy.
        live: bool,
        /// `none`, or one of the cluster's compression tools.
        compress: super::Compression,
        /// How long its guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Do it even if the policy of the node's group does not allow the instance.
        ignore_ipolicy: bool,
    }
    either {
        ignore_consistency: false,
    }
}

/// A disk to recreate, by its index.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum RecreatedDisk {
    Same(u32),
    Changed(u32, RecreatedValues),
}

/// The values that change when a disk is recreated.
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
    /// The disk's index and its changes.
    #[must_use]
    pub fn parts(&self) -> (u32, RecreatedValues) {
        match self {
            Self::Same(index) => (*index, RecreatedValues::default()),
            Self::Changed(index, values) => (*index, values.clone()),
        }
    }
}

opcode! {
    /// Creates empty disks to replace the lost disks of a stopped instance.
    InstanceRecreateDisks(instance_name) {
        instance_name: InstanceName as Existing,
        /// If empty, all.
        disks: Vec<RecreatedDisk>,
        /// New nodes for all disks, the primary node first.
        nodes: Vec<NodeName> as Existing,
        /// An allocator that chooses the new nodes instead; `.` is the cluster's default.
        iallocator: Option<String>,
    }
    only {
        node_uuids: (),
    }
}

opcode! {
    /// Submits a job that moves a mirrored instance to the given pair of nodes, by replacing
    /// replicas and migrating. Ganeti has no such opcode.
    InstanceRelocate(instance_name) {
        instance_name: InstanceName as Existing,
        pnode: NodeName as Existing,
        snode: NodeName as Existing,
    }
}

opcode! {
    /// Takes a snapshot of all disks of an instance, and returns its name. Not in Ganeti.
    InstanceTakeSnapshot(instance_name) {
        instance_name: InstanceName as Existing,
        /// If `None`, `snap` and the next number.
        snapshot_name: Option<String>,
        /// Let the retention rules of the instance's schedule remove the snapshot. If the schedule
        /// is not active when the job runs, nothing is taken and the result is empty.
        scheduled: bool,
        /// Also save the memory of the guest, which must be running or suspended.
        with_memory: bool,
    }
}

opcode! {
    /// Reverts the disks of a stopped instance to a snapshot. All snapshots are kept. If the
    /// snapshot has memory, the instance is then suspended with it.
    InstanceRevertSnapshot(instance_name) {
        instance_name: InstanceName as Existing,
        snapshot_name: String,
        /// Leave the instance stopped, so that it boots.
        without_memory: bool,
    }
}

opcode! {
    /// Removes a snapshot of an instance.
    InstanceRemoveSnapshot(instance_name) {
        instance_name: InstanceName as Existing,
        snapshot_name: String,
        /// Forget it even if its storage cannot be reached.
        ignore_failures: bool,
        /// Do nothing unless the instance's schedule would remove the snapshot when the job runs.
        scheduled: bool,
    }
}

opcode! {
    /// Lists the external storage providers of all nodes.
    ExtStorageDiagnose {
        /// Columns of the answer: name, node_status, nodegroup_status, parameters.
        output_fields: Vec<String>,
        /// The providers to list. If empty, all.
        names: Vec<String>,
    }
}
