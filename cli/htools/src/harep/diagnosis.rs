//! Decides which repair an instance needs.
//!
//! A node counts as dead only if it is marked offline.

use gantry_model::config::DiskTemplate;
use gantry_model::query::DiskHealth;
use serde_json::{Value, json};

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
    pub(super) name: &'a str,
    pub(super) template: DiskTemplate,
    pub(super) primary: NodeState,
    pub(super) secondary: Option<NodeState>,
    /// `None` if the primary node does not report.
    pub(super) disk_health: Option<DiskHealth>,
    pub(super) should_run: bool,
    /// Whether a reinstall is possible: it needs an OS and cannot recreate disks with snapshots.
    pub(super) can_reinstall: bool,
}

/// Returns the repair that is needed, if any, and the opcodes of its job in Ganeti's JSON format.
pub(super) fn diagnose(instance: &RepairCandidate<'_>) -> Option<(RepairKind, Vec<Value>)> {
    let op = |verb: &str, mut fields: Value| {
        fields["OP_ID"] = json!(format!("OP_INSTANCE_{verb}"));
        fields["instance_name"] = json!(instance.name);
        fields
    };
    let replace =
        |mode| (RepairKind::FixStorage, vec![op("REPLACE_DISKS", json!({ "mode": mode }))]);
    let can_leave = instance.template.is_reachable_everywhere()
        || instance.secondary == Some(NodeState::Online);
    let is_lost = match instance.secondary {
        Some(secondary) => secondary == NodeState::Offline,
        None => instance.template.is_on_lvm(),
    };
    let has_failed =
        matches!(instance.disk_health, Some(DiskHealth::Failed | DiskHealth::SecondaryFailed));
    Some(match instance.primary {
        NodeState::Offline if can_leave => {
            (RepairKind::Failover, vec![op("FAILOVER", json!({ "unattended": true }))])
        }
        NodeState::Offline if is_lost && instance.can_reinstall => {
            let stop = op("SHUTDOWN", json!({ "ignore_offline_nodes": true }));
            let mut ops = Vec::from_iter(instance.should_run.then_some(stop));
            ops.push(op("RECREATE_DISKS", json!({ "iallocator": "." })));
            ops.push(op("REINSTALL", json!({})));
            ops.extend(instance.should_run.then(|| op("STARTUP", json!({}))));
            (RepairKind::Reinstall, ops)
        }
        NodeState::Offline => return None,
        _ if instance.secondary == Some(NodeState::Offline) => replace("replace_new_secondary"),
        // A split brain is left to the operator, because repairing it discards one side's writes.
        _ if instance.secondary.is_some() && has_failed => replace("replace_auto"),
        NodeState::Drained if can_leave && instance.disk_health == Some(DiskHealth::Healthy) => {
            // A stopped instance loses nothing by a failover.
            let verb = if instance.should_run { "MIGRATE" } else { "FAILOVER" };
            (RepairKind::Migrate, vec![op(verb, json!({}))])
        }
        NodeState::Drained | NodeState::Online => return None,
    })
}

#[cfg(test)]
mod tests {
    use DiskHealth::{Disconnected, Failed, Healthy, StandAlone, Syncing};
    use DiskTemplate::{Drbd, File, Plain, Rbd};
    use NodeState::{Drained, Offline, Online};
    use gantry_model::opcodes::OpRequest;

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
            let name = "web1";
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
                let ids = ops.into_iter().map(|op| OpRequest::from_ganeti(&op).expect("valid"));
                let verbs =
                    ids.map(|request| request.op.op_id().trim_start_matches("OP_INSTANCE_"));
                std::iter::once(kind.as_str()).chain(verbs)
            });
            assert_eq!(Vec::from_iter(words).join(" "), expected, "{candidate:?}");
            let without_reinstall =
                diagnose(&RepairCandidate { can_reinstall: false, ..candidate });
            assert!(without_reinstall.is_none_or(|(kind, _)| kind != RepairKind::Reinstall));
        }
    }
}
