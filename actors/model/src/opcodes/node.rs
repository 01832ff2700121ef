//! Opcodes on nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::declare::opcode;
use crate::config::{JoinOptions, NodeChange, ResourceStates};
use crate::ids::NodeUuid;
use crate::names::NodeName;
use crate::params::{MigrationMode, PrivateParams};
use crate::storage_units::StorageKind;

opcode! {
    /// Adds a node that has presented its join token. Submitted by the cluster actor when
    /// that happens, never by a client.
    NodeAdd(node_name) {
        /// The name from the token.
        node_name: NodeName,
        /// The UUID from the token.
        node_uuid: NodeUuid,
        /// Where its daemon listens, `host:port`.
        address: String,
        /// SHA-256 of the token's secret, hexadecimal.
        secret_hash: String,
        /// SHA-256 of its certificate request, hexadecimal.
        key_hash: String,
        /// The join options from the token.
        join_options: JoinOptions,
        /// For a node that rejoins the cluster: what changes, as in the token.
        readd: Option<Box<NodeChange>>,
        /// The level of its processors in the x86-64 psABI; 0 for other processors.
        cpu_level: u8,
    }
}

opcode! {
    /// Removes a node that runs nothing.
    NodeRemove(node_name) {
        node_name: NodeName as Existing,
    }
}

opcode! {
    /// Lists the logical volumes of nodes.
    NodeQueryvols {
        /// Columns of the answer: node, phys, vg, name, size, instance.
        output_fields: Vec<String>,
        /// The nodes to query. If empty, all.
        nodes: Vec<NodeName> as Existing,
    }
}

opcode! {
    /// Lists the storage units of nodes.
    NodeQueryStorage {
        /// Columns of the answer: node, type, name, size, used, free, allocatable.
        output_fields: Vec<String>,
        /// If unset, the storage type of the default disk template.
        storage_type: Option<StorageKind>,
        /// The nodes to query. If empty, all.
        nodes: Vec<NodeName> as Existing,
        /// Only the unit of this name.
        name: Option<String>,
    }
}

opcode! {
    /// Changes a storage unit of a node.
    NodeModifyStorage(node_name) {
        node_name: NodeName as Existing,
        /// Only `lvm-pv` can be changed.
        storage_type: StorageKind,
        /// The path of the device.
        name: String,
        /// The new values; only `allocatable` is supported.
        changes: BTreeMap<String, bool>,
    }
}

opcode! {
    /// Removes missing devices from a volume group.
    RepairNodeStorage(node_name) {
        node_name: NodeName as Existing,
        /// Only `lvm-vg` can be repaired.
        storage_type: StorageKind,
        /// The name of the volume group.
        name: String,
        /// Also remove the volumes that have data on a missing device.
        ignore_consistency: bool,
    }
}

opcode! {
    /// Changes a node. Unset fields stay unchanged.
    NodeSetParams(node_name) {
        node_name: NodeName as Existing,
        /// Allow the master to gain a secondary address when no node has one, or to lose it when
        /// all have one. When marking a node offline, do not wait for its running calls.
        force: bool,
        /// Whether the node is a master candidate, and so a Raft member.
        master_candidate: Option<bool>,
        /// Whether the master stops contacting the node.
        offline: Option<bool>,
        /// Whether it gets no new instances.
        drained: Option<bool>,
        /// Promote another node to master candidate if necessary.
        auto_promote: bool,
        /// Whether it may become a candidate.
        master_capable: Option<bool>,
        /// Whether it may run instances.
        vm_capable: Option<bool>,
        /// Address to replicate disks over.
        secondary_ip: Option<IpAddr>,
        /// Changes to the node's own parameters; the value `default` removes one.
        ndparams: Option<BTreeMap<String, String>> as Typed,
        /// Sets the recorded power state. Refused if the node has no out-of-band helper.
        powered: Option<bool>,
        /// Changes to the hypervisor state.
        hv_state: Option<ResourceStates>,
        /// Changes to the storage state.
        disk_state: Option<ResourceStates>,
        /// Whether the node votes in elections but never serves as master. Not in Ganeti.
        witness: Option<bool>,
        /// The new address of the node's daemon, `host:port`. Ganeti resolves the name instead.
        address: Option<String>,
        /// Changes to the credentials of the node's fence agent; the value `default` removes one.
        /// Not in Ganeti.
        fence_secrets: PrivateParams as Private,
    }
}

impl NodeSetParams {
    /// Creates an opcode that requests no change yet.
    #[must_use]
    pub fn new(node_name: NodeName) -> Self {
        Self {
            node_name,
            force: false,
            master_candidate: None,
            offline: None,
            drained: None,
            auto_promote: false,
            master_capable: None,
            vm_capable: None,
            secondary_ip: None,
            ndparams: None,
            powered: None,
            hv_state: None,
            disk_state: None,
            witness: None,
            address: None,
            fence_secrets: PrivateParams::default(),
        }
    }

    /// Whether the opcode requests no change. Modifiers such as `force` do not count.
    #[must_use]
    pub fn changes_nothing(&self) -> bool {
        let Self { force, auto_promote, .. } = self.clone();
        *self == Self { force, auto_promote, ..Self::new(self.node_name.clone()) }
    }

    /// Whether it sets nothing but the node parameters that limit transfers.
    #[must_use]
    pub fn changes_only_transfers(&self) -> bool {
        const NAMES: [&str; 3] = ["parallel_migrations", "transfer_bandwidth", "transfer_streams"];
        let mut names = self.ndparams.iter().flatten().map(|(name, _)| name.as_str());
        names.all(|name| NAMES.contains(&name))
            && Self { ndparams: None, ..self.clone() }.changes_nothing()
    }
}

opcode! {
    /// Submits a migration for each instance that has this primary node.
    NodeMigrate(node_name) {
        node_name: NodeName as Existing,
        /// `None` uses the hypervisor parameter `migration_mode`.
        mode: Option<MigrationMode>,
        /// The form of `mode` that old clients use.
        live: Option<bool>,
        /// The new primary node for instances on shared storage.
        target_node: Option<NodeName> as Existing,
        /// Chooses that node if it is not named; `None` is the cluster's default.
        iallocator: Option<String>,
        ignore_ipolicy: bool,
        /// Reduce the memory of guests, down to `minmem`, if their new nodes have too little.
        allow_runtime_changes: bool = true,
    }
}

/// Which instances leave a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EvacuationMode {
    /// Instances whose primary node it is.
    PrimaryOnly,
    /// Instances whose secondary node it is.
    SecondaryOnly,
    All,
}

opcode! {
    /// Submits jobs that move instances to other nodes of the same group.
    NodeEvacuate(node_name) {
        node_name: NodeName as Existing,
        mode: EvacuationMode,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// Move instances even if this exceeds the ratios of the policy.
        ignore_soft_errors: bool,
        /// The node for all secondary replicas; without it an allocator chooses for each.
        remote_node: Option<NodeName> as Existing,
        /// Remove old replicas before their copies are complete.
        early_release: bool,
    }
}

opcode! {
    /// Resets the machine of a node at once, like its reset button.
    NodePowercycle(node_name) {
        node_name: NodeName as Existing,
        /// Proceed even if the node is the master.
        force: bool,
    }
}

opcode! {
    /// Runs a program from the directory of restricted commands on nodes. The answer has a
    /// pair for each node: whether the program succeeded, and its output or the error.
    RestrictedCommand {
        nodes: Vec<NodeName> as Existing,
        /// The program's file name.
        command: String,
        /// Lock the nodes exclusively, so that no other job uses them meanwhile.
        use_locking: bool,
    }
}
