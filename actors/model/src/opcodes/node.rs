//! Opcodes on nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::declare::opcode;
use crate::config::{NodeChange, NodeTerms, States};
use crate::ids::NodeUuid;
use crate::names::NodeName;
use crate::params::MigrationMode;
use crate::storage_units::StorageKind;

opcode! {
    /// Adds a node that has presented its join token (O22). Submitted by the cluster actor when
    /// that happens, never by a client.
    NodeAdd(node_name) {
        /// Its name, as in the token.
        node_name: NodeName,
        /// Its id, as in the token.
        node_uuid: NodeUuid,
        /// Where its daemon listens, `host:port`.
        address: String,
        /// SHA-256 of the token's secret, hexadecimal.
        secret_hash: String,
        /// SHA-256 of its certificate request, hexadecimal.
        key_hash: String,
        /// What it is to be like, as in the token.
        terms: NodeTerms,
        /// For a node that rejoins the cluster: what changes, as in the token.
        readd: Option<Box<NodeChange>>,
        /// The level of its processors in the x86-64 psABI; 0 for other processors.
        cpu_level: u8,
    }
}

opcode! {
    /// Removes a node that runs nothing (O21).
    NodeRemove(node_name) {
        node_name: NodeName as Existing,
    }
}

opcode! {
    /// Lists the logical volumes of nodes (O23).
    NodeQueryvols {
        /// Columns of the answer: node, phys, vg, name, size, instance.
        output_fields: Vec<String>,
        /// Of which nodes; none are all.
        nodes: Vec<NodeName> as Existing,
    }
}

opcode! {
    /// Lists where nodes keep disks (O24).
    NodeQueryStorage {
        /// Columns of the answer: node, type, name, size, used, free, allocatable.
        output_fields: Vec<String>,
        /// Of which kind; without one, where the disks of the default template are.
        storage_type: Option<StorageKind>,
        /// Of which nodes; none are all.
        nodes: Vec<NodeName> as Existing,
        /// Only the unit of this name.
        name: Option<String>,
    }
}

opcode! {
    /// Changes a storage unit of a node (O25).
    NodeModifyStorage(node_name) {
        /// The node.
        node_name: NodeName as Existing,
        /// Of which kind it is; only `lvm-pv` can be changed.
        storage_type: StorageKind,
        /// Its name: the path of a device.
        name: String,
        /// What changes; only `allocatable`.
        changes: BTreeMap<String, bool>,
    }
}

opcode! {
    /// Removes missing devices from a volume group (O26).
    RepairNodeStorage(node_name) {
        /// The node.
        node_name: NodeName as Existing,
        /// Of which kind it is; only `lvm-vg` can be repaired.
        storage_type: StorageKind,
        /// The name of the group.
        name: String,
        /// Also remove the volumes that have data on a missing device.
        ignore_consistency: bool,
    }
}

opcode! {
    /// Changes a node (O27). What is not said stays as it is.
    NodeSetParams(node_name) {
        node_name: NodeName as Existing,
        /// Let the master have a secondary address where no node has one, or none where all have.
        /// When a node is marked offline: wait for nothing that it still does.
        force: bool,
        /// Whether it holds the log.
        master_candidate: Option<bool>,
        /// Whether it is not to be talked to.
        offline: Option<bool>,
        /// Whether it gets no new instances.
        drained: Option<bool>,
        /// Make another node a candidate in its place, if it is needed.
        auto_promote: bool,
        /// Whether it may become a candidate.
        master_capable: Option<bool>,
        /// Whether it may run instances.
        vm_capable: Option<bool>,
        /// Address to replicate disks over.
        secondary_ip: Option<IpAddr>,
        /// Its own parameters that change; `default` takes one away.
        ndparams: Option<BTreeMap<String, String>> as Typed,
        /// Whether it is noted as having power; refused where no helper can switch it.
        powered: Option<bool>,
        /// What hypervisors have of it, where that changes.
        hv_state: Option<States>,
        /// What storages have of it, where that changes.
        disk_state: Option<States>,
        /// Whether it votes without ever being the master. Ganeti has no such nodes.
        witness: Option<bool>,
        /// Where its daemon is reached from now on, `host:port`. Ganeti takes it from the name.
        address: Option<String>,
    }
}

impl NodeSetParams {
    /// Changes nothing of this node yet.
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
        }
    }

    /// Whether nothing is to change. What only says how to change something is nothing, nor is
    /// power, as in Ganeti.
    #[must_use]
    pub fn changes_nothing(&self) -> bool {
        let Self { force, auto_promote, powered, .. } = self.clone();
        *self == Self { force, auto_promote, powered, ..Self::new(self.node_name.clone()) }
    }
}

opcode! {
    /// Submits a migration for each instance that has this primary node (O29).
    NodeMigrate(node_name) {
        node_name: NodeName as Existing,
        /// `None` is what the hypervisor is set to.
        mode: Option<MigrationMode>,
        /// The same, as old clients say it.
        live: Option<bool>,
        /// For instances whose disks every node sees.
        target_node: Option<NodeName> as Existing,
        /// Chooses that node if it is not named; `None` is the cluster's default.
        iallocator: Option<String>,
        ignore_ipolicy: bool,
        /// Reduce the memory of guests, down to `minmem`, if their new nodes have too little.
        allow_runtime_changes: bool = true,
    }
}

/// Which instances leave a node (O101).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EvacuationMode {
    /// Those that run there.
    PrimaryOnly,
    /// Those that have a replica there.
    SecondaryOnly,
    All,
}

opcode! {
    /// Submits jobs that move instances to other nodes of the same group (O30).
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
    /// Resets the machine of a node at once, like its reset button (O28).
    NodePowercycle(node_name) {
        node_name: NodeName as Existing,
        /// Also if it is the master.
        force: bool,
    }
}

opcode! {
    /// Runs a program from the directory of restricted commands on nodes (O20). The answer has a
    /// pair for each node: whether the program succeeded, and its output or the error.
    RestrictedCommand {
        nodes: Vec<NodeName> as Existing,
        /// The name of its file.
        command: String,
        /// Lock the nodes exclusively, so that no other job uses them meanwhile.
        use_locking: bool,
    }
}
