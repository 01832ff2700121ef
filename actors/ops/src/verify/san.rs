//! Compares what the nodes see of a SAN. A node alone cannot know which paths it lacks.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::Node;
use gantry_model::ids::DiskUuid;
use gantry_model::san_lock;
use gantry_model::verify::{Code, Problem, SanDevice};

use super::{Findings, Scope};

/// Returns the problems of the nodes that see less than another one. A node that sees nothing of a
/// volume group reports that itself.
pub(crate) fn compare_views<'a, N: Copy>(views: &[(N, &'a [SanDevice])]) -> Vec<(N, Problem)> {
    let mut most_paths = BTreeMap::<(&'a str, &'a str), u32>::new();
    for device in views.iter().flat_map(|(_, devices)| *devices) {
        let most = most_paths.entry((&device.group, &device.uuid)).or_default();
        *most = device.n_paths.max(*most);
    }
    let mut problems = Vec::new();
    for (node, devices) in views {
        for (&(group, uuid), &most) in &most_paths {
            let in_group = || devices.iter().filter(|device| device.group == group);
            let problem = match in_group().find(|device| device.uuid == uuid) {
                None if in_group().next().is_some() => missing_device(group, uuid),
                Some(device) if device.n_paths < most => missing_paths(device, most),
                _ => continue,
            };
            problems.push((*node, problem));
        }
    }
    problems
}

fn missing_device(group: &str, uuid: &str) -> Problem {
    let text = format!("SAN group {group} lacks the device {uuid} here, which another node has");
    let fix = "compare `pvs --foreign -o +pv_uuid` on the nodes; all must see the same LUNs";
    Problem::new(Code::NodeStorage, text, fix.to_owned())
}

fn missing_paths(SanDevice { group, uuid, n_paths }: &SanDevice, most: u32) -> Problem {
    let text = format!(
        "device {uuid} of SAN group {group} has {n_paths} of the {most} paths that another node has"
    );
    let fix = "see `multipath -ll` there, and check the links and the logins";
    Problem::new(Code::NodeStorage, text, fix.to_owned()).error_if(false)
}

pub(super) fn check(scope: &Scope<'_>, findings: &mut Findings) {
    let mut views: Vec<(&Node, &[SanDevice])> = Vec::new();
    for node in &scope.nodes {
        if let Some((_, report)) = scope.evidence.health_report(node) {
            views.push((node, &report.san_devices));
        }
        let is_connected =
            scope.evidence.observed.node(node.uuid).is_some_and(|seen| seen.connected);
        if node.fencing.san_lock.is_held && (node.offline || !is_connected) {
            let text =
                "it holds the lock on the SAN, so no disk there can be created, grown or removed";
            let fix = san_lock::advice(&node.name);
            findings.add_error(Code::NodeStorage, node.name.as_str(), text.to_owned(), fix);
        }
    }
    for (node, problem) in compare_views(&views) {
        findings.add(node.name.as_str(), problem);
    }
    check_unknown_volumes(scope, findings);
}

/// Reports each unknown volume once, for the first node that sees it.
fn check_unknown_volumes(scope: &Scope<'_>, findings: &mut Findings) {
    let mut listed = BTreeMap::new();
    for node in &scope.nodes {
        let Some((_, report)) = scope.evidence.health_report(node) else { continue };
        for volume in &report.san_volumes {
            listed.entry(volume).or_insert(node);
        }
    }
    if listed.is_empty() {
        return;
    }
    // Other node groups may use the same SAN.
    let attached = scope.state.instances.values().flat_map(|instance| &instance.disks);
    let mut known: BTreeSet<DiskUuid> = attached.map(|disk| disk.uuid).collect();
    known.extend(scope.state.detached.values().map(|detached| detached.disk.uuid));
    known.extend(&scope.evidence.active_changes.new_disks);
    let reserved = scope.reserved_volumes();
    for (volume, node) in listed {
        let is_reserved = reserved.iter().any(|pattern| pattern.is_match(volume));
        if !is_reserved && disk_of(volume).is_none_or(|disk| !known.contains(&disk)) {
            let text = format!("volume {volume} on the SAN is unknown");
            let fix = "if nobody needs its data, see \"The system ID\" in docs/san.md".to_owned();
            findings.add_warning(Code::NodeOrphanLv, node.name.as_str(), text, fix);
        }
    }
}

/// The disk that a volume is named after.
fn disk_of(volume: &str) -> Option<DiskUuid> {
    volume.split(['/', '.']).find_map(|part| part.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(uuid: &str, n_paths: u32) -> SanDevice {
        SanDevice { group: "san".to_owned(), uuid: uuid.to_owned(), n_paths }
    }

    fn severities(views: &[(u8, &[SanDevice])]) -> Vec<(u8, bool)> {
        compare_views(views).into_iter().map(|(node, problem)| (node, problem.is_error)).collect()
    }

    #[test]
    fn a_node_with_fewer_paths_than_another_gets_a_warning() {
        let views: [(u8, &[_]); 3] = [(1, &[device("a", 4)]), (2, &[device("a", 2)]), (3, &[])];
        assert_eq!(severities(&views), [(2, false)]);
    }

    #[test]
    fn local_groups_of_the_same_name_are_no_san() {
        let views: [(u8, &[_]); 2] = [(1, &[device("a", 1)]), (2, &[device("b", 1)])];
        assert_eq!(severities(&views), [(1, true), (2, true)]);
    }
}
