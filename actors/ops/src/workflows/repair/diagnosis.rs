//! Decides which repair an instance needs.
//!
//! A node counts as dead only if it is marked offline.

use std::collections::BTreeMap;

use gantry_model::config::DiskTemplate;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{
    InstanceFailover, InstanceMigrate, InstanceRecreateDisks, InstanceReinstall,
    InstanceReplaceDisks, InstanceShutdown, InstanceStartup, OpRequest, ReplaceMode,
    SHUTDOWN_TIMEOUT,
};
use gantry_model::params::{PrivateParams, SecretParams};
use gantry_model::query::DiskHealth;

use super::tags::RepairKind;

/// The administrative state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    Online,
    Drained,
    Offline,
}

/// The properties of an instance that determine its repair.
#[derive(Clone, Copy, Debug)]
pub(super) struct RepairCandidate<'a> {
    pub(super) name: &'a InstanceName,
    pub(super) template: DiskTemplate,
    pub(super) primary: NodeState,
    pub(super) secondary: Option<NodeState>,
    /// `None` if the primary node does not report.
    pub(super) disk_health: Option<DiskHealth>,
    pub(super) should_run: bool,
    /// Whether a reinstall is possible: it needs an OS and cannot recreate disks with snapshots.
    pub(super) can_reinstall: bool,
}

/// Returns the repair that is needed, if any, and the opcodes of its job.
pub(super) fn diagnose(instance: &RepairCandidate<'_>) -> Option<(RepairKind, Vec<OpRequest>)> {
    let name = instance.name;
    let replace = |mode| (RepairKind::FixStorage, vec![replace_disks_op(name, mode)]);
    let can_leave = instance.template.is_reachable_everywhere()
        || instance.secondary == Some(NodeState::Online);
    let is_lost = match instance.secondary {
        Some(secondary) => secondary == NodeState::Offline,
        None => instance.template.is_on_lvm(),
    };
    let has_failed =
        matches!(instance.disk_health, Some(DiskHealth::Failed | DiskHealth::SecondaryFailed));
    Some(match instance.primary {
        NodeState::Offline if can_leave => (RepairKind::Failover, vec![failover_op(name, true)]),
        NodeState::Offline if is_lost && instance.can_reinstall => {
            (RepairKind::Reinstall, reinstall_ops(name, instance.should_run))
        }
        NodeState::Offline => return None,
        _ if instance.secondary == Some(NodeState::Offline) => replace(ReplaceMode::NewSecondary),
        // A split brain is left to the operator, because repairing it discards one side's writes.
        _ if instance.secondary.is_some() && has_failed => replace(ReplaceMode::Auto),
        NodeState::Drained if can_leave && instance.disk_health == Some(DiskHealth::Healthy) => {
            // A stopped instance loses nothing by a failover.
            let op = if instance.should_run {
                OpRequest::from(InstanceMigrate::new(name.clone()))
            } else {
                failover_op(name, false)
            };
            (RepairKind::Migrate, vec![op])
        }
        NodeState::Drained | NodeState::Online => return None,
    })
}

fn replace_disks_op(name: &InstanceName, mode: ReplaceMode) -> OpRequest {
    OpRequest::from(InstanceReplaceDisks {
        instance_name: name.clone(),
        mode,
        disks: Vec::new(),
        remote_node: None,
        iallocator: None,
        early_release: false,
        ignore_ipolicy: false,
    })
}

fn failover_op(name: &InstanceName, unattended: bool) -> OpRequest {
    OpRequest::from(InstanceFailover {
        instance_name: name.clone(),
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_consistency: false,
        unattended,
        target_node: None,
        iallocator: None,
        ignore_ipolicy: false,
    })
}

fn reinstall_ops(name: &InstanceName, should_run: bool) -> Vec<OpRequest> {
    let mut ops = Vec::new();
    if should_run {
        ops.push(OpRequest::from(InstanceShutdown {
            instance_name: name.clone(),
            timeout: SHUTDOWN_TIMEOUT,
            no_remember: false,
            force: false,
            ignore_offline_nodes: true,
            discard_memory: false,
        }));
    }
    ops.push(OpRequest::from(InstanceRecreateDisks {
        instance_name: name.clone(),
        disks: Vec::new(),
        nodes: Vec::new(),
        iallocator: Some(".".to_owned()),
    }));
    ops.push(OpRequest::from(InstanceReinstall {
        instance_name: name.clone(),
        os_type: None,
        force_variant: false,
        osparams: BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        osparams_secret: SecretParams::default(),
        wipe_all_disks: false,
    }));
    if should_run {
        ops.push(OpRequest::from(InstanceStartup::new(name.clone())));
    }
    ops
}

#[cfg(test)]
mod tests {
    use DiskHealth::{Disconnected, Failed, Healthy, StandAlone, Syncing};
    use DiskTemplate::{Drbd, File, Plain, Rbd};
    use NodeState::{Drained, Offline, Online};

    use super::*;

    // covers: S208 S209 S210 S211 V83
    #[test]
    fn the_least_invasive_repair_is_chosen() {
        let reinstall = "reinstall SHUTDOWN RECREATE_DISKS REINSTALL STARTUP";
        let cases = [
            (Drbd, Online, Some(Online), Some(Healthy), ""),
            (Drbd, Online, Some(Online), Some(Failed), "fix-storage REPLACE_DISKS"),
            (Drbd, Online, Some(Online), Some(StandAlone), ""),
            (Drbd, Drained, Some(Offline), Some(Disconnected), "fix-storage REPLACE_DISKS"),
            (Drbd, Drained, Some(Online), Some(Healthy), "migrate MIGRATE"),
            (Drbd, Drained, Some(Online), Some(Syncing), ""),
            (Drbd, Offline, Some(Online), None, "failover FAILOVER"),
            (Drbd, Offline, Some(Drained), None, ""),
            (Drbd, Offline, Some(Offline), None, reinstall),
            (Plain, Offline, None, None, reinstall),
            (Plain, Drained, None, Some(Failed), ""),
            (File, Offline, None, None, ""),
            (Rbd, Offline, None, None, "failover FAILOVER"),
        ];
        for (template, primary, secondary, disk_health, expected) in cases {
            let name = &InstanceName::new("web1").expect("valid");
            let should_run = true;
            let can_reinstall = true;
            let candidate = RepairCandidate {
                name,
                template,
                primary,
                secondary,
                disk_health,
                should_run,
                can_reinstall,
            };
            let words = diagnose(&candidate).into_iter().flat_map(|(kind, ops)| {
                let ids = ops.into_iter().map(|request| request.op.op_id());
                let verbs = ids.map(|id| id.trim_start_matches("OP_INSTANCE_"));
                std::iter::once(kind.as_str()).chain(verbs)
            });
            assert_eq!(Vec::from_iter(words).join(" "), expected, "{candidate:?}");
            let without_reinstall =
                diagnose(&RepairCandidate { can_reinstall: false, ..candidate });
            assert!(without_reinstall.is_none_or(|(kind, _)| kind != RepairKind::Reinstall));
        }
    }
}
