//! Opcodes on asynchronous replicas. Ganeti has none.

use super::declare::opcode;
use crate::names::{InstanceName, NodeName};
use crate::units::Seconds;

opcode! {
    /// Gives an instance with local disks a replica, changes its settings, or removes it.
    InstanceSetReplica(instance_name) {
        instance_name: InstanceName as Existing,
        /// The node of the replica. A replica on another node is removed.
        target_node: Option<NodeName> as Existing,
        /// The time between rounds. A new replica has one minute.
        interval: Option<Seconds>,
        /// How many seconds of writes a failover may lose without consent, which also allows
        /// automatic ones. A new replica has 0.
        max_loss: Option<Seconds>,
        /// Remove the replica.
        remove: bool,
    }
}

opcode! {
    /// Updates the replica of an instance now.
    InstanceReplicate(instance_name) {
        instance_name: InstanceName as Existing,
        /// Compare all blocks, not only those that the guest has written.
        full: bool,
    }
}

opcode! {
    /// Deletes the disks that a failover or a removed replica has left on other nodes.
    InstanceDropOldDisks(instance_name) {
        /// The full name. The instance need not exist any more.
        instance_name: InstanceName,
    }
}
