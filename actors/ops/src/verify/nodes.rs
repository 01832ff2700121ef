//! Checks of the nodes in a node group.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::os::{OsDefinition, usable};
use gantry_model::config::{Disk, Node};
use gantry_model::names::NodeName;
use gantry_model::verify::{Code, Examination, LockTest};
use gantry_placement::cluster::PrepareError;

use super::config::expiry;
use super::evidence::ExaminationFailure;
use super::{Examined, Findings, Scope, reserved};
use crate::steps::allocator::risks::Risk;

/// Ganeti's limit for the difference between a node's clock and the master's.
const CLOCK_SKEW_MAX_S: u64 = 150;

pub(super) fn check(scope: &Scope<'_>, found: &mut Findings) {
    let evidence = scope.evidence;
    let mut hosts = Vec::new();
    for node in scope.nodes.iter().filter(|node| !node.offline) {
        connection(scope, node, found);
        guests(scope, node, found);
        let Some((examined, examination)) = evidence.found(node) else { continue };
        examination.problems.iter().for_each(|it| found.add(node.name.as_str(), it.clone()));
        machine(scope, node, (examined, examination), found);
        leftovers(scope, node, examination, found);
        neighbors(scope, node, examination, found);
        hosts.extend((node.vm_capable && !node.witness).then_some((*node, examination)));
    }
    definitions(&hosts, found);
    shared_locks(&hosts, found);
    storage(scope, &hosts, found);
}

fn connection(scope: &Scope<'_>, node: &Node, found: &mut Findings) {
    let evidence = scope.evidence;
    let name = node.name.as_str();
    let failure = evidence.examined.get(&node.uuid).and_then(|it| it.found.as_ref().err());
    // A connected node may be running guests, so do not advise marking it offline.
    let fix = if evidence.picture.node(node.uuid).is_some_and(|it| it.connected) {
        "run `gantry doctor` there".to_owned()
    } else {
        format!("run `gantry doctor` there; if it is off, `gnt-node modify --offline yes {name}`")
    };
    match failure {
        Some(ExaminationFailure { code: Code::NodeRpc, reason }) => {
            found.error(Code::NodeRpc, name, format!("it does not answer: {reason}"), fix);
        }
        Some(ExaminationFailure { code, reason }) => {
            found.error(*code, name, reason.clone(), "run `gantry doctor` there".into());
        }
        None if evidence.found(node).is_some() && !evidence.overdue.contains(&node.uuid) => {}
        None if evidence.reaches(node) || evidence.picture.awaits(node.uuid) => {
            let fix = "`gnt-cluster verify --live` waits for it".to_owned();
            found.warning(Code::NodeRpc, name, "it has not answered yet".to_owned(), fix);
        }
        None => found.error(Code::NodeRpc, name, "it is not connected to the master".into(), fix),
    }
}

fn guests(scope: &Scope<'_>, node: &Node, found: &mut Findings) {
    let Scope { state, evidence, .. } = scope;
    let Some(reported) = evidence.picture.node(node.uuid).filter(|it| it.connected) else { return };
    let name = node.name.as_str();
    for (id, guest) in &reported.unreadable {
        let instance = state.name_of(id.0).unwrap_or_else(|| id.to_string());
        let text = format!("the state of guest {instance} is unknown");
        found.error(Code::NodeHv, name, text, guest.reason.clone());
    }
    // A helper guest and a live restore run before their instance exists.
    if evidence.work.nodes.contains(&node.uuid) {
        return;
    }
    let running = reported.guests.values().filter(|guest| !guest.state.is_over());
    for guest in running.filter(|guest| !state.instances.contains_key(&guest.instance)) {
        let text = format!("node is running unknown instance {}", guest.name);
        let fix = format!("run `gantry local stop --force {}` there", guest.name);
        found.error(Code::NodeOrphanInstance, name, text, fix);
    }
}

fn machine(
    scope: &Scope<'_>,
    node: &Node,
    (examined, examination): (&Examined, &Examination),
    found: &mut Findings,
) {
    let name = node.name.as_str();
    let now_s = examined.at.seconds();
    if examination.time.seconds().abs_diff(now_s) > CLOCK_SKEW_MAX_S {
        let text = format!("its clock is more than {CLOCK_SKEW_MAX_S} s from the master's");
        let fix = "run `timedatectl set-ntp true` on both; it needs systemd-timesyncd or chrony";
        found.error(Code::NodeTime, name, text, fix.to_owned());
    }
    let own = env!("CARGO_PKG_VERSION");
    if examination.version != own {
        let text = format!("it runs Gantry {}, and the master {own}", examination.version);
        let fix = format!(
            "finish the upgrade, or give it the master's program: run `gnt-cluster upgrade -n \
             {name} --to $(command -v gantry)` on the master"
        );
        found.warning(Code::NodeVersion, name, text, fix);
    }
    let renew = || "run `gnt-cluster renew-crypto --new-node-certificates`".to_owned();
    let left_s = examination.certificate_expiry.map(|end| end.seconds().saturating_sub(now_s));
    let what = format!("a certificate of node {name}");
    let problem = left_s.and_then(|left_s| expiry(Code::ClusterClientCert, &what, left_s, renew()));
    problem.into_iter().for_each(|problem| found.add("", problem));
    if scope.state.trust.retiring.as_ref().is_some_and(|old| old.pending.contains(&node.uuid)) {
        found.warning(
            Code::ClusterClientCert,
            "",
            format!("{what} is from the old authority"),
            renew(),
        );
    }
}

fn neighbors(scope: &Scope<'_>, node: &Node, examination: &Examination, found: &mut Findings) {
    let missed = examination.unreached.iter().filter_map(|other| scope.state.nodes.get(other));
    // A neighbor that the master cannot reach either gets its own finding.
    for other in missed.filter(|other| scope.evidence.reaches(other)) {
        let name = &other.name;
        let address = &other.address;
        let fix = "allow UDP between them; `nft list ruleset` shows each firewall".to_owned();
        let text = format!("it cannot connect to node {name} at {address}");
        found.error(Code::NodeNet, node.name.as_str(), text, fix);
    }
}

fn leftovers(scope: &Scope<'_>, node: &Node, examination: &Examination, found: &mut Findings) {
    let name = node.name.as_str();
    for replica in &examination.unknown_replicas {
        let text = format!("DRBD resource {replica} belongs to no disk of this node");
        found.error(Code::NodeDrbd, name, text, format!("run `drbdsetup down {replica}` there"));
    }
    if examination.unknown_volumes.is_empty() {
        return;
    }
    let patterns = scope.cluster.settings.reserved_lvs.iter();
    let patterns: Vec<_> = patterns.filter_map(|text| reserved(text).ok()).collect();
    for volume in &examination.unknown_volumes {
        if patterns.iter().any(|pattern| pattern.is_in(volume)) {
            continue;
        }
        if let Some(text) = needed_copy(scope, node, volume) {
            let fix = "keep it for now, and see \"Old copies\" in docs/drbd.md".to_owned();
            found.warning(Code::NodeOrphanLv, name, text, fix);
        } else {
            let fix = format!(
                "add it to `gnt-cluster modify --reserved-lvs`, or run `lvremove {volume}` there \
                 if nobody needs its data"
            );
            found.warning(Code::NodeOrphanLv, name, format!("volume {volume} is unknown"), fix);
        }
    }
}

/// Describes a volume that is an old replica of a disk, unless it is certainly redundant.
fn needed_copy(scope: &Scope<'_>, node: &Node, volume: &str) -> Option<String> {
    let has_volume = |disk: &&Disk| {
        let mut own = disk.location.logical_volumes().into_iter();
        volume.contains(&format!("/{}.disk", disk.uuid))
            || own.any(|(group, name)| {
                volume.trim_end_matches("_replaced") == format!("{group}/{name}")
            })
    };
    let mut instances = scope.state.instances.values();
    let (instance, disk) =
        instances.find_map(|one| Some((one, one.disks.iter().find(has_volume)?)))?;
    let set = scope.state.replicas.get(&disk.uuid);
    let why = match (set, set.and_then(|set| set.own_writes_on(node.uuid))) {
        (_, Some(copy)) => format!(
            "may have writes from around {} that exist nowhere else",
            copy.since.to_utc_text()
        ),
        (Some(set), None) if set.stale.is_none() => return None,
        _ => "that disk has only one current copy".to_owned(),
    };
    Some(format!(
        "volume {volume} is an old copy of disk/{} of {}, and {why}",
        disk.index, instance.name
    ))
}

/// Checks that nodes see each other's file locks. QEMU's image lock is the last protection against
/// two guests using the same file.
fn shared_locks(hosts: &[(&Node, &Examination)], found: &mut Findings) {
    let tests: Vec<_> = hosts
        .iter()
        .filter_map(|(node, examined)| Some((*node, examined.lock_test.as_ref()?)))
        .collect();
    let sees = |test: &LockTest, node: &Node| test.seen.contains(&LockTest::byte_of(node.uuid));
    for pair in tests.windows(2) {
        let [(one, of_one), (other, of_other)] = *pair else { continue };
        if of_one.overlaps(of_other) && !sees(of_one, other) && !sees(of_other, one) {
            let text = format!(
                "it and node {} do not see each other's locks on shared files, so both could \
                 run one instance",
                other.name
            );
            found.error(
                Code::NodeSharedFileStoragePathUnusable,
                one.name.as_str(),
                text,
                LockTest::FIX.to_owned(),
            );
        }
    }
}

/// Checks that all nodes have the same OS definitions. An instance can only be installed, renamed
/// or exported on a node that has its definition.
fn definitions(hosts: &[(&Node, &Examination)], found: &mut Findings) {
    let mut models: BTreeMap<&str, (&Node, &OsDefinition)> = BTreeMap::new();
    for (node, examination) in hosts {
        for OsDefinition { name, .. } in &examination.definitions {
            if let Ok(definition) = usable(&examination.definitions, name) {
                models.entry(name).or_insert((node, definition));
            }
        }
    }
    for (node, examination) in hosts {
        let node = node.name.as_str();
        let all = &examination.definitions;
        for OsDefinition { name, path, problem, .. } in all {
            let Some(problem) = problem else { continue };
            let text = format!("OS {name} in {path} is invalid: {problem}");
            found.error(
                Code::NodeOs,
                node,
                text,
                "repair or remove it; see `gnt-os diagnose`".into(),
            );
        }
        for (name, (other, model)) in &models {
            let what = match all.iter().find(|it| it.name == *name) {
                None => "is missing",
                Some(own) if own.problem.is_none() && !is_alike(own, model) => "differs",
                Some(_) => continue,
            };
            let path = &model.path;
            let other = &other.name;
            let fix = format!(
                "if the copy on {other} is the right one, run `rsync -a --mkpath {other}:{path}/ \
                 {path}/` there; `gnt-os diagnose` compares them"
            );
            found.error(Code::NodeOs, node, format!("OS {name} {what}"), fix);
        }
    }
}

fn is_alike(one: &OsDefinition, other: &OsDefinition) -> bool {
    let same = |one: &[String], other: &[String]| {
        one.len() == other.len() && one.iter().all(|it| other.contains(it))
    };
    let names = |it: &OsDefinition| Vec::from_iter(it.parameters.iter().map(|it| it.0.clone()));
    (one.api_version(), one.trusted) == (other.api_version(), other.trusted)
        && same(&one.variants, &other.variants)
        && same(&names(one), &names(other))
}

fn storage(scope: &Scope<'_>, hosts: &[(&Node, &Examination)], found: &mut Findings) {
    let mut versions =
        hosts.iter().filter_map(|(node, it)| Some((node, it.drbd_version.as_ref()?)));
    let first = versions.next();
    for ((node, version), (other, usual)) in versions.filter_map(|it| Some((it, first?))) {
        if version != usual {
            let text = format!("it has DRBD {version}, and {} has {usual}", other.name);
            let fix =
                "install the same module on both, and run `modprobe -r drbd && modprobe drbd` \
                       on the node that has changed; reboot it instead if it has replicas"
                    .to_owned();
            found.warning(Code::NodeDrbdVersion, node.name.as_str(), text, fix);
        }
    }
    let sizes = hosts.iter().filter_map(|(_, examination)| examination.device_sizes);
    let sizes = sizes.reduce(|all, own| (all.0.min(own.0), all.1.max(own.1)));
    // Ganeti's margin: one percent of each.
    let differ = |(least, most): &(_, _)| {
        let [least, most] = [least, most].map(|it: &gantry_model::units::MiB| u128::from(it.0));
        least * 101 < most * 99
    };
    if let Some((least, most)) = sizes.filter(differ) {
        let text = format!("its devices for exclusive storage have from {least} to {most}");
        let fix = "see `gnt-node list-storage -t lvm-pv`, and exclude the odd ones with `gnt-node \
                   modify-storage --allocatable no`";
        found.error(Code::GroupDifferentPvSize, scope.group.name.as_str(), text, fix.to_owned());
    }
}

/// Finds a node that cannot take instances but is the secondary of an instance on `node`.
fn lost_secondary<'a>(scope: &Scope<'a>, node: &Node) -> Option<&'a NodeName> {
    let state = scope.state;
    let is_out = |other: &&Arc<Node>| other.offline || other.is_closed();
    let is_needed = |other: &&Arc<Node>| {
        let mut instances = state.instances.values();
        instances.any(|it| it.primary == node.uuid && it.secondary == Some(other.uuid))
    };
    state.nodes.values().filter(is_out).find(is_needed).map(|other| &other.name)
}

pub(super) fn check_placement(
    scope: &Scope<'_>,
    risks: &Result<BTreeMap<String, Risk>, PrepareError>,
    found: &mut Findings,
) {
    let group = scope.group.name.as_str();
    let evidence = scope.evidence;
    let balance = || format!("`hbal -L -G {group} -X`");
    // Until a node has reported its memory, all other nodes would seem to fail N+1.
    let is_known = !scope.nodes.iter().any(|it| !it.offline && evidence.picture.awaits(it.uuid));
    for node in scope.nodes.iter().filter(|node| evidence.reaches(node)) {
        let name = node.name.as_str();
        let risk = match risks {
            Ok(risks) => risks.get(name),
            Err(why) => {
                let text = format!("N+1 cannot be computed: {why}");
                return found.error(Code::NodeN1, name, text, "run `hcheck -L`".to_owned());
            }
        };
        let Some(Risk { is_indispensable, shared_tags }) = risk else { continue };
        if *is_indispensable && is_known {
            let (text, fix) = match lost_secondary(scope, node) {
                Some(other) => (
                    format!("if it fails, its instances cannot fail over to {other}"),
                    format!(
                        "bring that node back, or run `gnt-node evacuate --secondary-only {other}`"
                    ),
                ),
                None => (
                    "if it fails, the other nodes have no room for its instances".to_owned(),
                    format!(
                        "run {}; if that is not enough, migrate instances so that one node has \
                         room for the largest, or add a node",
                        balance()
                    ),
                ),
            };
            found.error(Code::NodeN1, name, text, fix);
        }
        for tag in shared_tags {
            let text = format!("it runs several instances with the exclusion tag {tag}");
            let fix = format!("run {}, or move one with `gnt-instance migrate`", balance());
            found.warning(Code::ExTags, name, text, fix);
        }
    }
}
