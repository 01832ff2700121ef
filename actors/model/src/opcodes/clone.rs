//! The opcode that clones an instance.

use std::collections::BTreeMap;

use super::NicRequest;
use super::declare::opcode;
use crate::config::DiskTemplate;
use crate::names::{InstanceName, NodeName};

opcode! {
    /// Creates an independent copy of an instance, and returns its nodes. Not in Ganeti.
    InstanceClone(instance_name) {
        /// The source. Its guest may be running.
        instance_name: InstanceName as Existing,
        /// Must not be in use.
        new_name: InstanceName,
        /// The snapshot whose content the clone gets; `None` is the current content.
        snapshot_name: Option<String>,
        /// The primary node. Without it and `iallocator`, the clone has the source's nodes.
        pnode: Option<NodeName> as Existing,
        /// The secondary node, for a mirrored disk template.
        snode: Option<NodeName> as Existing,
        /// The allocator that chooses the nodes; a dot is the cluster's default.
        iallocator: Option<String>,
        /// `None` is the source's template.
        disk_template: Option<DiskTemplate>,
        /// The provider and its parameters, for template `ext`; by default those of the source.
        ext_params: BTreeMap<String, String>,
        /// Changes to the source's interfaces by index, and further interfaces. The clone gets new
        /// addresses unless they are given here. With an empty list, it has no interfaces.
        nics: Option<Vec<NicRequest>>,
        /// Give the clone an empty TPM instead of a copy of the source's.
        new_tpm: bool,
        /// Start the clone. If only that fails, the clone remains.
        start: bool,
        /// Create the clone even if the instance policy does not allow it.
        ignore_ipolicy: bool,
        /// Wait until the replicas of its disks are in sync.
        wait_for_sync: bool = true,
    }
}

impl InstanceClone {
    /// A clone with default options.
    #[must_use]
    pub fn new(instance_name: InstanceName, new_name: InstanceName) -> Self {
        Self {
            instance_name,
            new_name,
            snapshot_name: None,
            pnode: None,
            snode: None,
            iallocator: None,
            disk_template: None,
            ext_params: BTreeMap::new(),
            nics: None,
            new_tpm: false,
            start: false,
            ignore_ipolicy: false,
            wait_for_sync: true,
        }
    }
}
