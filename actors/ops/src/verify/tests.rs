//! Tests of each check. They run the opcodes on a cluster with a single defect.

use std::sync::Arc;

use gantry_model::config::disks::DiskTrouble;
use gantry_model::config::os::OsDefinition;
use gantry_model::config::{AdminState, DiskTemplate, InstancePolicy};
use gantry_model::ids::{DiskUuid, GroupUuid};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::facts::Fact;
use gantry_model::units::{MiB, Timestamp};
use gantry_model::verify::Examination;
use serde_json::{Value, json};

use crate::rig::{NOW, Nodes, Rig, all_steps, node_id};
use crate::samples::disks::{with_drbd, with_stopped};
use crate::samples::model::op;
use crate::samples::with_half_a_migration;

fn of_group(name: &str) -> OpCode {
    let error_codes =
        (name == "CLUSTER_VERIFY_GROUP").then_some(("error_codes".into(), true.into()));
    let fields = [("group_name".to_owned(), json!("default"))].into_iter().chain(error_codes);
    op(name, Value::Object(fields.collect()))
}

/// Runs `op` and returns the severity, code and object of each finding.
fn found_by(rig: &Rig, op: &OpCode) -> Vec<String> {
    let steps = all_steps(op, &rig.check(op).expect("it is never refused"));
    let text = steps[0].says.clone().expect("it reports");
    let findings = text.lines().filter_map(|line| line.strip_prefix("  - "));
    let short = |line: &str| {
        let parts: Vec<&str> = line.splitn(5, ':').collect();
        assert!(parts[4].contains("; "), "it does not say what to do: {line}");
        [parts[0], parts[1], parts[3]].join(" ").trim_end().to_owned()
    };
    findings.filter(|line| !line.starts_with("NOTICE")).map(short).collect()
}

/// The findings after a change to a healthy cluster in which `web1` uses nodes 2 and 3.
fn found_after(change: impl FnOnce(&mut Rig)) -> Vec<String> {
    let mut rig = with_drbd();
    change(&mut rig);
    found_by(&rig, &of_group("CLUSTER_VERIFY_GROUP"))
}

fn says(rig: &mut Rig, node: u8, change: impl FnOnce(&mut Examination)) {
    change(rig.nodes.examinations.entry(node_id(node)).or_insert_with(Nodes::healthy));
}

fn resize(rig: &mut Rig, node: u8, size: u64) {
    let disk = rig.instance().disks[0].uuid;
    rig.nodes.sizes.insert((node_id(node), disk), MiB(size));
}

fn lose_disk(rig: &mut Rig, node: u8) {
    let place = (node_id(node), rig.instance().disks[0].uuid);
    rig.nodes.disks.remove(&place);
    rig.nodes.sizes.remove(&place);
}

fn has_trouble(rig: &mut Rig, trouble: DiskTrouble) {
    let mut info = rig.info.clone();
    info.troubles.insert(rig.instance().disks[0].uuid, trouble);
    rig.infos.insert(node_id(2), info);
}

// covers: S166 O6
#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(found_after(|_| {}), [""; 0]);
    assert_eq!(with_drbd().run(of_group("CLUSTER_VERIFY_GROUP")), true);
}

// covers: V8 V12 V27
#[test]
fn guests_run_where_and_when_the_configuration_says() {
    assert_eq!(found_after(|rig| rig.nodes.guests.clear()), ["ERROR EINSTANCEDOWN web1"]);
    assert_eq!(found_after(|rig| rig.mark(AdminState::Down)), ["ERROR EINSTANCEWRONGNODE web1"]);
    let elsewhere = |rig: &mut Rig| rig.nodes.places.values_mut().for_each(|it| *it = node_id(1));
    assert_eq!(found_after(elsewhere), ["ERROR EINSTANCEWRONGNODE web1"]);
    let forgotten = |rig: &mut Rig| rig.state.instances.clear();
    assert_eq!(found_after(forgotten), ["ERROR ENODEORPHANINSTANCE node2"]);
}

// covers: V10 V11
#[test]
fn a_replica_is_missing_too_small_or_cut_off() {
    assert_eq!(found_after(|rig| lose_disk(rig, 3)), ["ERROR EINSTANCEMISSINGDISK web1"]);
    assert_eq!(found_after(|rig| resize(rig, 3, 4)), ["ERROR EINSTANCEFAULTYDISK web1"]);
    assert_eq!(found_after(|rig| resize(rig, 3, 1 << 20)), [""; 0]);
    let with = |trouble| found_after(|rig| has_trouble(rig, trouble));
    assert_eq!(with(DiskTrouble::StandAlone), ["ERROR EINSTANCEFAULTYDISK web1"]);
    assert_eq!(
        with(DiskTrouble::Syncing { missing: MiB(1) }),
        ["WARNING EINSTANCEFAULTYDISK web1"]
    );
}

// covers: V7 S9 V29
#[test]
fn a_dead_node_is_one_error_and_its_guests_are_not_called_down() {
    let silent = |rig: &mut Rig| rig.silent.extend([node_id(2)]);
    assert_eq!(found_after(silent), ["ERROR ENODERPC node2"]);
    let offline = |rig: &mut Rig| rig.change_node(2, |node| node.offline = true);
    assert_eq!(found_after(offline), ["ERROR EINSTANCEBADNODE web1"]);
}

// covers: V13 V14 V15
#[test]
fn an_instance_fits_its_group() {
    let moved =
        |rig: &mut Rig| rig.change_node(3, |node| node.group = GroupUuid(uuid::Uuid::max()));
    assert!(found_after(moved).contains(&"WARNING EINSTANCESPLITGROUPS web1".to_owned()));
    let policy = InstancePolicy::without_bounds(vec![DiskTemplate::Diskless]);
    let strict = |rig: &mut Rig| rig.change_cluster(|cluster| cluster.policy = policy);
    assert_eq!(found_after(strict), ["WARNING EINSTANCEPOLICY web1"]);
    assert!(found_after(make_exclusive).contains(&"ERROR EINSTANCEUNSUITABLENODE web1".to_owned()));
}

fn make_exclusive(rig: &mut Rig) {
    rig.change_cluster(|cluster| cluster.settings.ndparams.exclusive_storage = Some(true));
}

// covers: V16
#[test]
fn exclusive_storage_needs_spindles() {
    let mut rig = with_stopped(DiskTemplate::Plain);
    make_exclusive(&mut rig);
    let found = found_by(&rig, &of_group("CLUSTER_VERIFY_GROUP"));
    assert!(found.contains(&"ERROR EINSTANCEMISSINGCFGPARAMETER web1".to_owned()), "{found:?}");
}

// covers: V24
#[test]
fn a_node_is_indispensable_if_its_secondary_has_no_memory() {
    let full = |rig: &mut Rig| {
        let mut info = rig.info.clone();
        (info.memory_free, info.memory_node) = (MiB(1), MiB(info.memory_total.0 - 1));
        rig.infos.insert(node_id(3), info);
    };
    assert_eq!(found_after(full), ["ERROR ENODEN1 node2"]);
}

// covers: V41
#[test]
fn instances_with_the_same_exclusion_tag_share_no_node() {
    let twins = |rig: &mut Rig| {
        rig.change_cluster(|cluster| cluster.tags.push("htools:iextags:service".into()));
        let name = "web2".parse().expect("valid");
        rig.run(gantry_model::opcodes::InstanceCreate {
            instance_name: name,
            ..crate::samples::diskless()
        });
        for id in Vec::from_iter(rig.state.instances.keys().copied()) {
            let instance = rig.state.instances.get_mut(&id).expect("it is there");
            Arc::make_mut(instance).tags.push("service:web".into());
        }
    };
    assert_eq!(found_after(twins), ["WARNING EEXTAGS node2"]);
}

// covers: V3 V17 V31 V33
#[test]
fn a_node_has_the_wrong_clock_version_certificate_or_replica() {
    let with = |change: fn(&mut Examination)| found_after(|rig| says(rig, 3, change));
    assert_eq!(with(|it| it.time = Timestamp(NOW.0 + 151_000_000)), ["ERROR ENODETIME node3"]);
    assert_eq!(with(|it| it.time = Timestamp(NOW.0 + 150_000_000)), [""; 0]);
    assert_eq!(with(|it| it.version = "0.0.1".into()), ["WARNING ENODEVERSION node3"]);
    assert_eq!(with(|it| it.certificate_expiry = Some(NOW)), ["ERROR ECLUSTERCLIENTCERT"]);
    let in_ten_days = |it: &mut Examination| it.certificate_expiry = Some(Timestamp(864 << 30));
    assert_eq!(with(in_ten_days), ["WARNING ECLUSTERCLIENTCERT"]);
    let stray = |it: &mut Examination| it.unknown_replicas.push(DiskUuid(uuid::Uuid::nil()));
    assert_eq!(with(stray), ["ERROR ENODEDRBD node3"]);
}

// covers: V18 V26 V40
#[test]
fn the_nodes_of_a_group_are_compared() {
    let differ = |rig: &mut Rig| {
        for (node, variant, drbd, size) in [(1, "a", "8.4.11", 100), (2, "b", "9.2.1", 103)] {
            let name = "debian".into();
            let variants = vec![variant.into()];
            let definition = OsDefinition { name, variants, ..OsDefinition::default() };
            says(rig, node, |it| {
                it.definitions = vec![definition];
                it.drbd_version = Some(drbd.into());
                it.device_sizes = Some((MiB(size), MiB(size)));
            });
        }
    };
    let expected = [
        "ERROR ENODEOS node2",
        "ERROR ENODEOS node3",
        "WARNING ENODEDRBDVERSION node2",
        "ERROR EGROUPDIFFERENTPVSIZE default",
    ];
    assert_eq!(found_after(differ), expected);
}

// covers: V28
#[test]
fn a_reserved_pattern_must_match_the_whole_name_of_a_volume() {
    let with = |pattern: &str| {
        found_after(|rig| {
            says(rig, 1, |it| it.unknown_volumes.push("vg0/swap1".into()));
            rig.run(op("CLUSTER_SET_PARAMS", json!({ "reserved_lvs": [pattern] })));
        })
    };
    assert_eq!(with("vg0/swap|x"), ["WARNING ENODEORPHANLV node1"]);
    assert_eq!(with(".*/swap."), [""; 0]);
}

// covers: V22
#[test]
fn a_node_that_refuses_to_look_is_not_healthy() {
    let refuses = |rig: &mut Rig| rig.instead = Some(Fact::No { reason: "no /proc".into() });
    assert_eq!(found_after(refuses).len(), 3);
}

// covers: V1 O5
#[test]
fn the_configuration_lacks_candidates_and_has_an_unfinished_migration() {
    let config = op("CLUSTER_VERIFY_CONFIG", json!({ "error_codes": true }));
    let mut rig = with_half_a_migration();
    assert_eq!(found_by(&rig, &config), ["ERROR ECLUSTERCFG"; 2]);
    rig.change_cluster(|cluster| cluster.candidate_pool_size = 1);
    assert_eq!(found_by(&rig, &config), ["ERROR ECLUSTERCFG"]);
}

// covers: O8 S167
#[test]
fn verify_disks_names_silent_nodes_cut_off_replicas_and_missing_disks() {
    let mut rig = with_drbd();
    assert_eq!(rig.run(of_group("GROUP_VERIFY_DISKS")), json!([{}, [], {}]));
    has_trouble(&mut rig, DiskTrouble::Disconnected);
    lose_disk(&mut rig, 3);
    rig.silent.insert(node_id(1));
    let disk = rig.instance().disks[0].location.to_string();
    let expected = json!([{ "node1": "no route" }, ["web1"], { "web1": [["node3", disk]] }]);
    assert_eq!(rig.run(of_group("GROUP_VERIFY_DISKS")), expected);
}

// covers: O9 S168
#[test]
fn the_real_size_is_recorded_but_a_replicated_disk_never_grows() {
    let repaired = |mut rig: Rig, sizes: &[(u8, u64)]| {
        let before = rig.instance().disks[0].size;
        sizes.iter().for_each(|(node, size)| resize(&mut rig, *node, *size));
        rig.run(op("CLUSTER_REPAIR_DISK_SIZES", json!({ "instances": ["web1"] })));
        Some(rig.instance().disks[0].size.0).filter(|after| *after != before.0)
    };
    assert_eq!(repaired(with_stopped(DiskTemplate::Plain), &[(2, 9000)]), Some(9000));
    assert_eq!(repaired(with_stopped(DiskTemplate::Plain), &[(2, 0)]), None);
    assert_eq!(repaired(with_drbd(), &[(2, 9000), (3, 9000)]), None);
    assert_eq!(repaired(with_drbd(), &[(2, 8), (3, 8)]), Some(8));
    assert_eq!(repaired(with_drbd(), &[(3, 8)]), None);
    let silent = Rig { silent: [node_id(3)].into(), ..with_drbd() };
    assert_eq!(repaired(silent, &[(2, 12)]), None);
}

#[test]
fn a_disk_that_has_shrunk_is_only_accepted_by_name() {
    let mut rig = with_stopped(DiskTemplate::Plain);
    resize(&mut rig, 2, 8);
    assert_eq!(rig.run(op("CLUSTER_REPAIR_DISK_SIZES", json!({}))), json!([]));
}

#[test]
fn a_detached_disk_that_is_gone_is_reported() {
    let mut rig = crate::samples::model::with_detached();
    let disk = *rig.state.detached.keys().next().expect("there is one");
    rig.nodes.disks.retain(|(_, it), _| *it != disk);
    rig.nodes.sizes.retain(|(_, it), _| *it != disk);
    let found = found_by(&rig, &of_group("CLUSTER_VERIFY_GROUP"));
    assert!(found.contains(&"WARNING EINSTANCEMISSINGDISK web1".to_owned()), "{found:?}");
}

#[test]
fn the_guest_of_an_unfinished_migration_is_not_to_be_stopped() {
    let mut rig = with_half_a_migration();
    let op = of_group("CLUSTER_VERIFY_GROUP");
    rig.nodes.places.values_mut().for_each(|it| *it = node_id(3));
    let said =
        all_steps(&op, &rig.check(&op).expect("checked")).remove(0).says.expect("it reports");
    assert!(said.contains("migrate --cleanup") && !said.contains("local stop"), "{said}");
}
