//! Checks that each node of an instance has the volumes of its snapshots.

use gantry_model::config::{Instance, Node, Snapshot, SnapshotState, Volume};
use gantry_model::ids::NodeUuid;
use gantry_model::verify::{Code, DiskDefect, Problem, Remedy};

use super::{Findings, Scope};

fn volumes_of(instance: &Instance, snapshot: &Snapshot, node: NodeUuid) -> Vec<Volume> {
    let disks = instance.volumes_in(snapshot, node);
    disks.iter().filter_map(|disk| disk.snapshot_volume(snapshot.uuid)).collect()
}

/// The volumes that a node must have for the snapshots of an instance.
pub(super) fn expected_volumes(instance: &Instance, node: NodeUuid) -> Vec<Volume> {
    if !instance.disk_template.features().snapshots_are_volumes {
        return Vec::new();
    }
    let present = instance.snapshots.iter().filter(|snapshot| snapshot.is_on(node));
    present.flat_map(|snapshot| volumes_of(instance, snapshot, node)).collect()
}

pub(super) fn check(scope: &Scope<'_>, instance: &Instance, node: &Node, findings: &mut Findings) {
    if !instance.disk_template.features().snapshots_are_volumes {
        return;
    }
    let name = instance.name.as_str();
    let report = scope.evidence.health_report(node);
    // A volume is smaller than its disk if that has grown since, so only its absence counts.
    let is_lost = |volume: &Volume| {
        report
            .is_some_and(|(record, _)| record.disks.get(&volume.uuid) == Some(&DiskDefect::Missing))
    };
    for snapshot in
        instance.snapshots.iter().filter(|snapshot| snapshot.state != SnapshotState::Incomplete)
    {
        let is_recorded = snapshot.is_on(node.uuid);
        if is_recorded && !volumes_of(instance, snapshot, node.uuid).iter().any(is_lost) {
            continue;
        }
        let has_other_copy =
            instance.nodes().any(|other| other != node.uuid && snapshot.is_on(other));
        let command = match (has_other_copy, is_recorded) {
            (false, _) => format!("remove-snapshot {name} {}", snapshot.name),
            (true, false) => format!("replace-disks --auto {name}"),
            (true, true) if node.uuid == instance.primary => {
                format!("replace-disks --on-primary {name}")
            }
            (true, true) => format!("replace-disks --on-secondary {name}"),
        };
        let text = format!("snapshot {} is missing on {}", snapshot.name, node.name);
        let fix = format!("run `gnt-instance {command}`");
        let mut problem = Problem::new(Code::InstanceMissingDisk, text, fix).error_if(false);
        if has_other_copy && !is_recorded {
            problem = problem.with_remedy(Remedy::ReplaceDisks);
        }
        findings.add(name, problem);
    }
}
