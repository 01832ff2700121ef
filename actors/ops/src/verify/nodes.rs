//! Checks of the nodes in a node group.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::os::{OsDefinition, find_usable};
use gantry_model::config::{Disk, Node};
use gantry_model::names::NodeName;
use gantry_model::verify::{Code, HealthReport, LockTest, Problem, Remedy};
use gantry_placement::cluster::PrepareError;

use super::config::check_expiry;
use super::evidence::ExaminationFailure;
use super::{Findings, HealthCheckRecord, Scope};
use crate::steps::allocator::risks::Risk;

/// Ganeti's limit for the difference between a node's clock and the master's.
const CLOCK_SKEW_MAX_S: u64 = 150;

pub(super) fn check(scope: &Scope<'_>, findings: &mut Findings) {
    let evidence = scope.evidence;
    let mut hosts = Vec::new();
    for node in scope.nodes.iter().filter(|node| !node.offline) {
        check_connection(scope, node, findings);
        check_guests(scope, node, findings);
        let observed = evidence.observed.node(node.uuid).filter(|observed| observed.connected);
        let storage_problems =
            observed.map_or(&[][..], |observed| &observed.info.storage_problems[..]);
        for problem in storage_problems {
            findings.add(node.name.as_str(), problem.clone());
        }
        let Some((record, examination)) = evidence.health_report(node) else { continue };
        for problem in &examination.problems {
            if problem.code == Code::GroupStorage {
                // All nodes see the same storage cluster.
                findings.add_once(scope.group.name.as_str(), problem);
                continue;
            }
            // A backend that hangs also fails its health check.
            if storage_problems.iter().all(|reported| reported.text != problem.text) {
                findings.add(node.name.as_str(), problem.clone());
            }
        }
        check_host(scope, node, record, examination, findings);
        check_orphans(scope, node, examination, findings);
        check_neighbors(scope, node, examination, findings);
        if node.vm_capable && !node.witness {
            hosts.push((*node, examination));
        }
    }
    check_os_definitions(&hosts, findings);
    check_shared_locks(&hosts, findings);
    check_storage(scope, &hosts, findings);
}

fn check_connection(scope: &Scope<'_>, node: &Node, findings: &mut Findings) {
    let evidence = scope.evidence;
    let name = node.name.as_str();
    let failure =
        evidence.health_checks.get(&node.uuid).and_then(|record| record.result.as_ref().err());
    // A connected node may be running guests, so do not advise marking it offline.
    let is_connected = evidence.observed.node(node.uuid).is_some_and(|observed| observed.connected);
    let unreachable = |text| {
        if is_connected {
            return Problem::new(Code::NodeRpc, text, "run `gantry doctor` there".to_owned());
        }
        let fix = format!(
            "run `gantry doctor` there; if it is off, `gnt-node modify --offline yes {name}`"
        );
        Problem::new(Code::NodeRpc, text, fix).with_remedy(Remedy::RecoverNode)
    };
    match failure {
        Some(ExaminationFailure { code: Code::NodeRpc, reason }) => {
            findings.add(name, unreachable(format!("it does not answer: {reason}")));
        }
        Some(ExaminationFailure { code, reason }) => {
            findings.add_error(*code, name, reason.clone(), "run `gantry doctor` there".into());
        }
        None if evidence.health_report(node).is_some()
            && !evidence.overdue.contains(&node.uuid) => {}
        None if evidence.is_reachable(node) || evidence.observed.awaits_first_report(node.uuid) => {
            let fix = "`gnt-cluster verify --live` waits for it".to_owned();
            findings.add_warning(Code::NodeRpc, name, "it has not answered yet".to_owned(), fix);
        }
        None => findings.add(name, unreachable("it is not connected to the master".into())),
    }
}

fn check_guests(scope: &Scope<'_>, node: &Node, findings: &mut Findings) {
    let Scope { state, evidence, .. } = scope;
    let Some(reported) = evidence.observed.node(node.uuid).filter(|observed| observed.connected)
    else {
        return;
    };
    let name = node.name.as_str();
    for (id, guest) in &reported.unreadable {
        let instance = state.name_of(id.0).unwrap_or_else(|| id.to_string());
        let text = format!("the state of guest {instance} is unknown");
        findings.add_error(Code::NodeHv, name, text, guest.reason.clone());
    }
    // A helper guest and a live restore run before their instance exists.
    if evidence.active_changes.nodes.contains(&node.uuid) {
        return;
    }
    let running = reported.guests.values().filter(|guest| !guest.state.has_ended());
    for guest in running.filter(|guest| !state.instances.contains_key(&guest.instance)) {
        let text = format!("node is running unknown instance {}", guest.name);
        let fix = format!("run `gantry local stop --force {}` there", guest.name);
        findings.add_error(Code::NodeOrphanInstance, name, text, fix);
    }
}

fn check_host(
    scope: &Scope<'_>,
    node: &Node,
    record: &HealthCheckRecord,
    examination: &HealthReport,
    findings: &mut Findings,
) {
    let name = node.name.as_str();
    let now_s = record.received_at.seconds();
    if examination.time.seconds().abs_diff(now_s) > CLOCK_SKEW_MAX_S {
        let text = format!("its clock is more than {CLOCK_SKEW_MAX_S} s from the master's");
        let fix = "run `timedatectl set-ntp true` on both; it needs systemd-timesyncd or chrony";
        findings.add_error(Code::NodeTime, name, text, fix.to_owned());
    }
    let master_version = env!("CARGO_PKG_VERSION");
    if examination.version != master_version {
        let text =
            format!("it runs Gantry {}, and the master {master_version}", examination.version);
        let fix = format!(
            "finish the upgrade, or give it the master's program: run `gnt-cluster upgrade -n \
             {name} --to $(command -v gantry)` on the master"
        );
        findings.add_warning(Code::NodeVersion, name, text, fix);
    }
    let renew = || "run `gnt-cluster renew-crypto --new-node-certificates`".to_owned();
    let left_s = examination.certificate_expiry.map(|end| end.seconds().saturating_sub(now_s));
    let subject = format!("a certificate of node {name}");
    let problem =
        left_s.and_then(|left_s| check_expiry(Code::ClusterClientCert, &subject, left_s, renew()));
    let problem = problem.or_else(|| super::tasks::check_renewal(&subject, left_s?, renew()));
    if let Some(problem) = problem {
        findings.add("", problem);
    }
    if scope.state.trust.retiring.as_ref().is_some_and(|old| old.pending.contains(&node.uuid)) {
        findings.add_warning(
            Code::ClusterClientCert,
            "",
            format!("{subject} is from the old CA"),
            renew(),
        );
    }
}

fn check_neighbors(
    scope: &Scope<'_>,
    node: &Node,
    examination: &HealthReport,
    findings: &mut Findings,
) {
    let unreached =
        examination.unreachable_neighbors.iter().filter_map(|other| scope.state.nodes.get(other));
    // A neighbor that the master cannot reach either gets its own finding.
    for other in unreached.filter(|other| scope.evidence.is_reachable(other)) {
        let name = &other.name;
        let address = &other.address;
        let fix = "allow UDP between them; `nft list ruleset` shows each firewall".to_owned();
        let text = format!("it cannot connect to node {name} at {address}");
        findings.add_error(Code::NodeNet, node.name.as_str(), text, fix);
    }
    for (other, reason) in &examination.bulk_fallbacks {
        let name = scope.state.name_of_node(*other);
        let text = format!("memory and disks cannot take their usual way to node {name}: {reason}");
        let fix = "check their secondary IPs, and allow TCP to the daemon's port between them";
        findings.add_warning(Code::NodeNet, node.name.as_str(), text, fix.to_owned());
    }
}

fn check_orphans(
    scope: &Scope<'_>,
    node: &Node,
    examination: &HealthReport,
    findings: &mut Findings,
) {
    let name = node.name.as_str();
    for replica in &examination.unknown_replicas {
        let text = format!("DRBD resource {replica} belongs to no disk of this node");
        findings.add_error(
            Code::NodeDrbd,
            name,
            text,
            format!("run `drbdsetup down {replica}` there"),
        );
    }
    for problem in &examination.leftovers {
        findings.add(name, problem.clone());
    }
    if examination.unknown_volumes.is_empty() {
        return;
    }
    let patterns = scope.reserved_volumes();
    for volume in &examination.unknown_volumes {
        if patterns.iter().any(|pattern| pattern.is_match(volume)) {
            continue;
        }
        if let Some(text) = describe_old_replica(scope, node, volume) {
            let fix = "keep it for now, and see \"Old copies\" in docs/drbd.md".to_owned();
            findings.add_warning(Code::NodeOrphanLv, name, text, fix);
        } else {
            let fix = format!(
                "add it to `gnt-cluster modify --reserved-lvs`, or run `lvremove {volume}` there \
                 if nobody needs its data"
            );
            findings.add_warning(
                Code::NodeOrphanLv,
                name,
                format!("volume {volume} is unknown"),
                fix,
            );
        }
    }
}

/// Describes a volume that is an old replica of a disk, unless it is certainly redundant.
fn describe_old_replica(scope: &Scope<'_>, node: &Node, volume: &str) -> Option<String> {
    let has_volume = |disk: &&Disk| {
        let mut volumes = disk.location.logical_volumes().into_iter();
        volume.contains(&format!("/{}.disk", disk.uuid))
            || volumes.any(|(group, name)| {
                volume.trim_end_matches("_replaced") == format!("{group}/{name}")
            })
    };
    let mut instances = scope.state.instances.values();
    let (instance, disk) =
        instances.find_map(|instance| Some((instance, instance.disks.iter().find(has_volume)?)))?;
    let set = scope.state.replicas.get(&disk.uuid);
    let reason = match (set, set.and_then(|set| set.own_writes_on(node.uuid))) {
        (_, Some(replica)) => format!(
            "may have writes from around {} that exist nowhere else",
            replica.since.to_utc_text()
        ),
        (Some(set), None) if set.stale.is_none() => return None,
        _ => "that disk has only one current copy".to_owned(),
    };
    Some(format!(
        "volume {volume} is an old copy of disk/{} of {}, and {reason}",
        disk.index, instance.name
    ))
}

/// Checks that nodes see each other's file locks. QEMU's image lock is the last protection against
/// two guests using the same file.
fn check_shared_locks(hosts: &[(&Node, &HealthReport)], findings: &mut Findings) {
    let tests: Vec<_> = hosts
        .iter()
        .filter_map(|(node, examination)| Some((*node, examination.lock_test.as_ref()?)))
        .collect();
    let sees = |test: &LockTest, node: &Node| test.seen.contains(&LockTest::byte_of(node.uuid));
    for pair in tests.windows(2) {
        let [(first, first_test), (second, second_test)] = *pair else { continue };
        if first_test.overlaps(second_test)
            && !sees(first_test, second)
            && !sees(second_test, first)
        {
            let text = format!(
                "it and node {} do not see each other's locks on shared files, so both could \
                 run one instance",
                second.name
            );
            findings.add_error(
                Code::NodeSharedFileStoragePathUnusable,
                first.name.as_str(),
                text,
                LockTest::FIX.to_owned(),
            );
        }
    }
}

/// Checks that all nodes have the same OS definitions. An instance can only be installed, renamed
/// or exported on a node that has its definition.
fn check_os_definitions(hosts: &[(&Node, &HealthReport)], findings: &mut Findings) {
    let mut references: BTreeMap<&str, (&Node, &OsDefinition)> = BTreeMap::new();
    for (node, examination) in hosts {
        for OsDefinition { name, .. } in &examination.definitions {
            if let Ok(definition) = find_usable(&examination.definitions, name) {
                references.entry(name).or_insert((node, definition));
            }
        }
    }
    for (node, examination) in hosts {
        let node = node.name.as_str();
        let node_definitions = &examination.definitions;
        for OsDefinition { name, path, problem, .. } in node_definitions {
            let Some(problem) = problem else { continue };
            let text = format!("OS {name} in {path} is invalid: {problem}");
            findings.add_error(
                Code::NodeOs,
                node,
                text,
                "repair or remove it; see `gnt-os diagnose`".into(),
            );
        }
        for (name, (other, reference)) in &references {
            let difference = match node_definitions
                .iter()
                .find(|definition| definition.name == *name)
            {
                None => "is missing",
                Some(own) if own.problem.is_none() && !is_equivalent(own, reference) => "differs",
                Some(_) => continue,
            };
            let path = &reference.path;
            let other = &other.name;
            let fix = format!(
                "if the copy on {other} is the right one, run `rsync -a --mkpath {other}:{path}/ \
                 {path}/` there; `gnt-os diagnose` compares them"
            );
            findings.add_error(Code::NodeOs, node, format!("OS {name} {difference}"), fix);
        }
    }
}

fn is_equivalent(left: &OsDefinition, right: &OsDefinition) -> bool {
    let same = |left: &[String], right: &[String]| {
        left.len() == right.len() && left.iter().all(|item| right.contains(item))
    };
    let names = |os: &OsDefinition| {
        Vec::from_iter(os.parameters.iter().map(|parameter| parameter.0.clone()))
    };
    (left.api_version(), left.trusted) == (right.api_version(), right.trusted)
        && same(&left.variants, &right.variants)
        && same(&names(left), &names(right))
}

fn check_storage(scope: &Scope<'_>, hosts: &[(&Node, &HealthReport)], findings: &mut Findings) {
    let mut versions = hosts
        .iter()
        .filter_map(|(node, examination)| Some((node, examination.drbd_version.as_ref()?)));
    let first = versions.next();
    for ((node, version), (other, expected)) in versions.filter_map(|entry| Some((entry, first?))) {
        if version != expected {
            let text = format!("it has DRBD {version}, and {} has {expected}", other.name);
            let fix =
                "install the same module on both, and run `modprobe -r drbd && modprobe drbd` \
                       on the node that has changed; reboot it instead if it has replicas"
                    .to_owned();
            findings.add_warning(Code::NodeDrbdVersion, node.name.as_str(), text, fix);
        }
    }
    let sizes = hosts.iter().filter_map(|(_, examination)| examination.device_sizes);
    let sizes =
        sizes.reduce(|range, node_range| (range.0.min(node_range.0), range.1.max(node_range.1)));
    // Ganeti allows a margin of one percent on each size.
    let differ = |(smallest, largest): &(_, _)| {
        let [smallest, largest] =
            [smallest, largest].map(|size: &gantry_model::units::MiB| u128::from(size.0));
        smallest * 101 < largest * 99
    };
    if let Some((smallest, largest)) = sizes.filter(differ) {
        let text = format!("its devices for exclusive storage have from {smallest} to {largest}");
        let fix = "see `gnt-node list-storage -t lvm-pv`, and exclude the odd ones with `gnt-node \
                   modify-storage --allocatable no`";
        findings.add_error(
            Code::GroupDifferentPvSize,
            scope.group.name.as_str(),
            text,
            fix.to_owned(),
        );
    }
}

/// Finds a node that cannot take instances but is the secondary of an instance on `node`.
fn find_unavailable_secondary<'a>(scope: &Scope<'a>, node: &Node) -> Option<&'a NodeName> {
    let state = scope.state;
    let is_unavailable = |other: &&Arc<Node>| other.offline || other.is_unallocatable();
    let is_needed = |other: &&Arc<Node>| {
        let mut instances = state.instances.values();
        instances.any(|instance| {
            instance.primary == node.uuid && instance.standby_node() == Some(other.uuid)
        })
    };
    state.nodes.values().filter(is_unavailable).find(is_needed).map(|other| &other.name)
}

pub(super) fn check_placement(
    scope: &Scope<'_>,
    risks: &Result<BTreeMap<String, Risk>, PrepareError>,
    findings: &mut Findings,
) {
    let group = scope.group.name.as_str();
    let evidence = scope.evidence;
    let balance = || format!("`hbal -L -G {group} -X`");
    // Until a node has reported its memory, all other nodes would seem to fail N+1.
    let is_known = !scope
        .nodes
        .iter()
        .any(|node| !node.offline && evidence.observed.awaits_first_report(node.uuid));
    for node in scope.nodes.iter().filter(|node| evidence.is_reachable(node)) {
        let name = node.name.as_str();
        let risk = match risks {
            Ok(risks) => risks.get(name),
            Err(reason) => {
                let text = format!("N+1 cannot be computed: {reason}");
                return findings.add_error(Code::NodeN1, name, text, "run `hcheck -L`".to_owned());
            }
        };
        let Some(Risk { fails_n_plus_one, shared_tags, without_spare_devices }) = risk else {
            continue;
        };
        if *fails_n_plus_one && is_known {
            let (text, fix) = match find_unavailable_secondary(scope, node) {
                Some(other) => (
                    format!("if it fails, its instances cannot fail over to {other}"),
                    format!(
                        "bring that node back, or run `gnt-node evacuate --secondary-only {other}`"
                    ),
                ),
                None => (
                    "if it fails, the other nodes lack the capacity for its instances".to_owned(),
                    format!(
                        "run {}; if that is not enough, migrate instances so that one node has \
                         space for the largest, or add a node",
                        balance()
                    ),
                ),
            };
            findings.add_error(Code::NodeN1, name, text, fix);
        }
        if let Some(names) = crate::format_names(without_spare_devices).filter(|_| is_known) {
            let text = format!("if it fails, no other node has free PCI devices for {names}");
            let fix = "add a device of another node with `gantry pci modify`".to_owned();
            findings.add_warning(Code::NodeN1, name, text, fix);
        }
        for tag in shared_tags {
            let text = format!("it runs several instances with the exclusion tag {tag}");
            let fix = format!("run {}, or move one with `gnt-instance migrate`", balance());
            findings.add_warning(Code::ExTags, name, text, fix);
        }
    }
}
