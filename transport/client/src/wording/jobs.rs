//! Says in plain words what a job does.

/// The name of the opcode's object follows each phrase.
const PHRASES: &[(&str, &str)] = &[
    ("BACKUP_CATALOG", "List backups"),
    ("BACKUP_COPY", "Copy backups to"),
    ("BACKUP_CREATE", "Back up instance"),
    ("BACKUP_DRILL", "Test the backup of"),
    ("BACKUP_EXPORT", "Export instance"),
    ("BACKUP_PREPARE", "Offer another cluster instance"),
    ("BACKUP_PROTECT", "Change the protection of a backup"),
    ("BACKUP_PRUNE", "Remove backups"),
    ("BACKUP_QUERY", "List exports"),
    ("BACKUP_REMOVE", "Remove the export of"),
    ("BACKUP_RESTORE_DISKS", "Restore instance"),
    ("BACKUP_VERIFY", "Verify backups"),
    ("CLUSTER_ACTIVATE_MASTER_IP", "Activate the master IP"),
    ("CLUSTER_DEACTIVATE_MASTER_IP", "Deactivate the master IP"),
    ("CLUSTER_DESTROY", "Destroy the cluster"),
    ("CLUSTER_QUERY", "Show the cluster"),
    ("CLUSTER_REDIST_CONF", "Run the configuration hooks"),
    ("CLUSTER_RENAME", "Rename the cluster to"),
    ("CLUSTER_RENEW_CRYPTO", "Renew certificates"),
    ("CLUSTER_REPAIR_DISK_SIZES", "Record the sizes of disks"),
    ("CLUSTER_SET_PARAMS", "Change the cluster"),
    ("CLUSTER_VERIFY", "Verify the cluster"),
    ("CLUSTER_VERIFY_CONFIG", "Verify the configuration"),
    ("CLUSTER_VERIFY_DISKS", "Verify all disks"),
    ("CLUSTER_VERIFY_GROUP", "Verify group"),
    ("EXT_STORAGE_DIAGNOSE", "List storage providers"),
    ("FIREWALL_ADD", "Create rule set"),
    ("FIREWALL_QUERY", "List rule sets"),
    ("FIREWALL_REMOVE", "Remove rule set"),
    ("FIREWALL_SET_PARAMS", "Change rule set"),
    ("GROUP_ADD", "Create group"),
    ("GROUP_ASSIGN_NODES", "Add nodes to group"),
    ("GROUP_EVACUATE", "Evacuate group"),
    ("GROUP_REMOVE", "Remove group"),
    ("GROUP_RENAME", "Rename group"),
    ("GROUP_SET_PARAMS", "Change group"),
    ("GROUP_VERIFY_DISKS", "Verify the disks of group"),
    ("IMAGE_ADD", "Add image"),
    ("IMAGE_CAPTURE", "Create template"),
    ("IMAGE_COPY", "Distribute image"),
    ("IMAGE_REMOVE", "Remove image"),
    ("INSTANCE_ACTIVATE_DISKS", "Activate the disks of"),
    ("INSTANCE_CHANGE_GROUP", "Change the group of"),
    ("INSTANCE_CLONE", "Clone instance"),
    ("INSTANCE_CONSOLE", "Find the console of"),
    ("INSTANCE_CREATE", "Create instance"),
    ("INSTANCE_DEACTIVATE_DISKS", "Deactivate the disks of"),
    ("INSTANCE_DROP_OLD_DISKS", "Delete the old disks of"),
    ("INSTANCE_UNDELETE", "Restore instance"),
    ("DISK_PURGE", "Purge disk"),
    ("INSTANCE_FAILOVER", "Fail over instance"),
    ("INSTANCE_GROW_DISK", "Grow a disk of"),
    ("INSTANCE_HAND_OVER", "Hand over instance"),
    ("INSTANCE_MIGRATE", "Migrate instance"),
    ("INSTANCE_MOVE", "Move instance"),
    ("INSTANCE_MULTI_ALLOC", "Create several instances"),
    ("INSTANCE_ORDER_WAIT", "Wait for the start order"),
    ("INSTANCE_QUERY_DATA", "Show instances"),
    ("INSTANCE_REBOOT", "Reboot instance"),
    ("INSTANCE_RECREATE_DISKS", "Recreate the disks of"),
    ("INSTANCE_REINSTALL", "Reinstall instance"),
    ("INSTANCE_RELOCATE", "Relocate instance"),
    ("INSTANCE_REMOVE", "Remove instance"),
    ("INSTANCE_REMOVE_SNAPSHOT", "Remove a snapshot of"),
    ("INSTANCE_RENAME", "Rename instance"),
    ("INSTANCE_REPLACE_DISKS", "Replace replicas of"),
    ("INSTANCE_REPLICATE", "Update the replica of"),
    ("INSTANCE_RESOLVE_SPLIT_BRAIN", "Resolve the split brain of"),
    ("INSTANCE_REVERT_SNAPSHOT", "Revert to a snapshot of"),
    ("INSTANCE_SET_PARAMS", "Change instance"),
    ("INSTANCE_SET_REPLICA", "Change the replica of"),
    ("INSTANCE_SHUTDOWN", "Stop instance"),
    ("INSTANCE_STARTUP", "Start instance"),
    ("INSTANCE_SUSPEND", "Suspend instance"),
    ("INSTANCE_TAKE_SNAPSHOT", "Take a snapshot of"),
    ("NETWORK_ADD", "Create network"),
    ("NETWORK_ADD_FORWARD", "Forward a port into network"),
    ("NETWORK_CONNECT", "Connect network"),
    ("NETWORK_CREATE", "Create private network"),
    ("NETWORK_DISCONNECT", "Disconnect network"),
    ("NETWORK_REMOVE", "Remove network"),
    ("NETWORK_REMOVE_FORWARD", "Stop forwarding a port into network"),
    ("NETWORK_RENAME", "Rename network"),
    ("NETWORK_SET_FIREWALL", "Set the firewall of network"),
    ("NETWORK_SET_PARAMS", "Change network"),
    ("NODE_ADD", "Add node"),
    ("NODE_EVACUATE", "Evacuate node"),
    ("NODE_MIGRATE", "Migrate the instances of"),
    ("NODE_MODIFY_STORAGE", "Change the storage of"),
    ("NODE_POWERCYCLE", "Reset node"),
    ("NODE_QUERYVOLS", "List logical volumes"),
    ("NODE_QUERY_STORAGE", "List storage"),
    ("NODE_REMOVE", "Remove node"),
    ("NODE_SET_PARAMS", "Change node"),
    ("NOTIFICATION_REMOVE", "Remove receiver"),
    ("NOTIFICATION_SET", "Set up receiver"),
    ("NOTIFICATION_SILENCE", "Silence notifications"),
    ("OOB_COMMAND", "Control the power of nodes"),
    ("OS_DIAGNOSE", "List operating systems"),
    ("PCI_POOL_ADD", "Create pool"),
    ("PCI_POOL_QUERY", "List pools of PCI devices"),
    ("PCI_POOL_REMOVE", "Remove pool"),
    ("PCI_POOL_SET_PARAMS", "Change pool"),
    ("PCI_SCAN", "List PCI devices"),
    ("QUERY", "Query"),
    ("QUERY_FIELDS", "List fields"),
    ("REPAIR_NODE_STORAGE", "Repair the storage of"),
    ("REPOSITORY_QUERY", "List repositories"),
    ("REPOSITORY_REMOVE", "Forget repository"),
    ("REPOSITORY_SET", "Set up repository"),
    ("RESTRICTED_COMMAND", "Run a command on nodes"),
    ("TAGS_DEL", "Remove tags"),
    ("TAGS_GET", "List tags"),
    ("TAGS_SEARCH", "Search tags"),
    ("TAGS_SET", "Add tags"),
    ("TEST_ALLOCATOR", "Test the allocator"),
    ("TEST_DELAY", "Wait"),
    ("TEST_JQUEUE", "Test the job queue"),
    ("TEST_OS_PARAMS", "Test secret parameters"),
];

/// Turns `INSTANCE_STARTUP(web1)` into `Start instance web1`. An opcode of a newer master stays as
/// it is.
#[must_use]
pub fn opcode_title(summary: &str) -> String {
    let (name, object) = summary.trim_end_matches(')').split_once('(').unwrap_or((summary, ""));
    match PHRASES.iter().find(|(known, _)| *known == name) {
        Some((_, phrase)) => format!("{phrase} {object}").trim_end().to_owned(),
        None => summary.to_owned(),
    }
}

/// Names the first opcodes of a job, and counts the others.
pub fn job_title(mut summaries: impl Iterator<Item = String>) -> String {
    let first = Vec::from_iter(summaries.by_ref().take(3).map(|summary| opcode_title(&summary)));
    match summaries.count() {
        0 => first.join("; "),
        n_others => format!("{}; and {n_others} more", first.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_opcode_has_a_phrase() {
        for (op_id, _) in gantry_model::opcodes::OpCode::ALL {
            let summary = op_id.trim_start_matches("OP_");
            assert_ne!(super::opcode_title(summary), summary);
        }
    }
}
