//! Tests of each check. They run the opcodes on a cluster with a single defect.

use std::sync::Arc;

use gantry_model::config::disks::DiskProblem;
use gantry_model::config::os::OsDefinition;
use gantry_model::config::{AdminState, DiskTemplate, InstancePolicy};
use gantry_model::ids::{DiskUuid, GroupUuid};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::facts::Fact;
use gantry_model::units::{MiB, Timestamp};
use gantry_model::verify::{Code, HealthReport, Problem};
use serde_json::{Value, json};

use crate::fixture::{FakeNodes, Fixture, NOW, all_steps, node_id};
use crate::samples::async_replicas::{with_old_disks, with_replica};
use crate::samples::disks::{with_drbd, with_stopped};
use crate::samples::model::op;
use crate::samples::with_unfinished_migration;

fn group_opcode(name: &str) -> OpCode {
    let error_codes =
        (name == "CLUSTER_VERIFY_GROUP").then_some(("error_codes".into(), true.into()));
    let fields = [("group_name".to_owned(), json!("default"))].into_iter().chain(error_codes);
    op(name, Value::Object(fields.collect()))
}

/// Runs `op` and returns the severity, code and object of each finding.
fn findings_of(fixture: &Fixture, op: &OpCode) -> Vec<String> {
    let steps = all_steps(op, &fixture.check(op).expect("it is never refused"));
    let text = steps[0].log_message.clone().expect("it reports");
    let findings = text.lines().filter_map(|line| line.strip_prefix("  - "));
    let short = |line: &str| {
        let parts: Vec<&str> = line.splitn(5, ':').collect();
        assert!(parts[4].contains("; "), "it does not say what to do: {line}");
        [parts[0], parts[1], parts[3]].join(" ").trim_end().to_owned()
    };
    findings.filter(|line| !line.starts_with("NOTICE")).map(short).collect()
}

/// The findings after a change to a healthy cluster in which `web1` uses nodes 2 and 3.
fn findings_after(change: impl FnOnce(&mut Fixture)) -> Vec<String> {
    let mut fixture = with_drbd();
    change(&mut fixture);
    findings_of(&fixture, &group_opcode("CLUSTER_VERIFY_GROUP"))
}

fn edit_health_report(fixture: &mut Fixture, node: u8, change: impl FnOnce(&mut HealthReport)) {
    change(
        fixture.nodes.health_reports.entry(node_id(node)).or_insert_with(FakeNodes::healthy_report),
    );
}

fn resize(fixture: &mut Fixture, node: u8, size: u64) {
    let disk = fixture.instance().disks[0].uuid;
    fixture.nodes.sizes.insert((node_id(node), disk), MiB(size));
}

fn lose_disk(fixture: &mut Fixture, node: u8) {
    let key = (node_id(node), fixture.instance().disks[0].uuid);
    fixture.nodes.disks.remove(&key);
    fixture.nodes.sizes.remove(&key);
}

fn set_disk_problem(fixture: &mut Fixture, trouble: DiskProblem) {
    let mut info = fixture.info.clone();
    info.disk_problems.insert(fixture.instance().disks[0].uuid, trouble);
    fixture.info_overrides.insert(node_id(2), info);
}

#[test]
fn a_backend_that_hangs_is_reported_once() {
    let text = "storage rbd does not answer";
    let problem = |fix: &str| Problem::new(Code::NodeSetup, text.to_owned(), fix.to_owned());
    for has_failed_its_check in [false, true] {
        let findings = findings_after(|fixture| {
            let mut info = fixture.info.clone();
            info.storage_problems.push(problem("a lookup hangs"));
            fixture.info_overrides.insert(node_id(2), info);
            if has_failed_its_check {
                edit_health_report(fixture, 2, |report| report.problems.push(problem("no check")));
            }
        });
        assert_eq!(findings, ["ERROR ENODESETUP node2"]);
    }
}

#[test]
fn an_unknown_volume_on_a_san_is_reported_once() {
    let findings = findings_after(|fixture| {
        let known = format!("san/{}.disk0", fixture.instance().disks[0].uuid);
        for node in [2, 3] {
            let volumes = vec![known.clone(), "san/forgotten".to_owned()];
            edit_health_report(fixture, node, |report| report.san_volumes = volumes);
        }
    });
    assert_eq!(findings, ["WARNING ENODEORPHANLV node2"]);
}

// covers: S166 O6
#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(findings_after(|_| {}), [""; 0]);
    assert_eq!(with_drbd().run(group_opcode("CLUSTER_VERIFY_GROUP")), true);
}

// covers: V8 V12 V27
#[test]
fn guests_that_contradict_the_configuration_are_reported() {
    assert_eq!(
        findings_after(|fixture| fixture.nodes.guests.clear()),
        ["ERROR EINSTANCEDOWN web1"]
    );
    assert_eq!(
        findings_after(|fixture| fixture.set_admin_state(AdminState::Down)),
        ["ERROR EINSTANCEWRONGNODE web1"]
    );
    let elsewhere = |fixture: &mut Fixture| {
        fixture.nodes.guest_nodes.values_mut().for_each(|node| *node = node_id(1));
    };
    assert_eq!(findings_after(elsewhere), ["ERROR EINSTANCEWRONGNODE web1"]);
    let forgotten = |fixture: &mut Fixture| fixture.state.instances.clear();
    assert_eq!(findings_after(forgotten), ["ERROR ENODEORPHANINSTANCE node2"]);
}

// covers: V10 V11
#[test]
fn missing_small_and_disconnected_replicas_are_reported() {
    assert_eq!(
        findings_after(|fixture| lose_disk(fixture, 3)),
        ["ERROR EINSTANCEMISSINGDISK web1"]
    );
    assert_eq!(findings_after(|fixture| resize(fixture, 3, 4)), ["ERROR EINSTANCEFAULTYDISK web1"]);
    assert_eq!(findings_after(|fixture| resize(fixture, 3, 1 << 20)), [""; 0]);
    let with = |trouble| findings_after(|fixture| set_disk_problem(fixture, trouble));
    assert_eq!(with(DiskProblem::StandAlone), ["ERROR EINSTANCEFAULTYDISK web1"]);
    assert_eq!(
        with(DiskProblem::Syncing { missing: MiB(1) }),
        ["WARNING EINSTANCEFAULTYDISK web1"]
    );
}

// covers: V7 S9 V29
#[test]
fn a_dead_node_is_one_error_and_its_guests_are_not_reported_down() {
    let silent = |fixture: &mut Fixture| fixture.unreachable.extend([node_id(2)]);
    assert_eq!(findings_after(silent), ["ERROR ENODERPC node2"]);
    let offline = |fixture: &mut Fixture| fixture.change_node(2, |node| node.offline = true);
    assert_eq!(findings_after(offline), ["ERROR EINSTANCEBADNODE web1"]);
}

// covers: V13 V14 V15
#[test]
fn an_instance_that_does_not_fit_its_group_is_reported() {
    let moved = |fixture: &mut Fixture| {
        fixture.change_node(3, |node| node.group = GroupUuid(uuid::Uuid::max()));
    };
    assert!(findings_after(moved).contains(&"WARNING EINSTANCESPLITGROUPS web1".to_owned()));
    let policy = InstancePolicy::without_bounds(vec![DiskTemplate::Diskless]);
    let strict = |fixture: &mut Fixture| fixture.change_cluster(|cluster| cluster.policy = policy);
    assert_eq!(findings_after(strict), ["WARNING EINSTANCEPOLICY web1"]);
    assert!(
        findings_after(make_exclusive).contains(&"ERROR EINSTANCEUNSUITABLENODE web1".to_owned())
    );
}

fn make_exclusive(fixture: &mut Fixture) {
    fixture.change_cluster(|cluster| cluster.settings.ndparams.exclusive_storage = Some(true));
}

// covers: V16
#[test]
fn exclusive_storage_needs_spindles() {
    let mut fixture = with_stopped(DiskTemplate::Plain);
    make_exclusive(&mut fixture);
    let findings = findings_of(&fixture, &group_opcode("CLUSTER_VERIFY_GROUP"));
    assert!(
        findings.contains(&"ERROR EINSTANCEMISSINGCFGPARAMETER web1".to_owned()),
        "{findings:?}"
    );
}

// covers: V24
#[test]
fn a_node_fails_n1_if_its_secondary_has_no_memory() {
    let full = |fixture: &mut Fixture| {
        let mut info = fixture.info.clone();
        (info.memory_free, info.memory_node) = (MiB(1), MiB(info.memory_total.0 - 1));
        fixture.info_overrides.insert(node_id(3), info);
    };
    assert_eq!(findings_after(full), ["ERROR ENODEN1 node2"]);
}

// covers: V41
#[test]
fn an_exclusion_tag_conflict_is_reported() {
    let add_conflicting_tag = |fixture: &mut Fixture| {
        fixture.change_cluster(|cluster| cluster.tags.push("htools:iextags:service".into()));
        let name = "web2".parse().expect("valid");
        fixture.run(gantry_model::opcodes::InstanceCreate {
            instance_name: name,
            ..crate::samples::diskless()
        });
        for id in Vec::from_iter(fixture.state.instances.keys().copied()) {
            let instance = fixture.state.instances.get_mut(&id).expect("it is there");
            Arc::make_mut(instance).tags.push("service:web".into());
        }
    };
    assert_eq!(findings_after(add_conflicting_tag), ["WARNING EEXTAGS node2"]);
}

// covers: V3 V17 V31 V33
#[test]
fn a_wrong_clock_version_certificate_or_replica_is_reported() {
    let with = |change: fn(&mut HealthReport)| {
        findings_after(|fixture| edit_health_report(fixture, 3, change))
    };
    assert_eq!(
        with(|report| report.time = Timestamp(NOW.0 + 151_000_000)),
        ["ERROR ENODETIME node3"]
    );
    assert_eq!(with(|report| report.time = Timestamp(NOW.0 + 150_000_000)), [""; 0]);
    assert_eq!(with(|report| report.version = "0.0.1".into()), ["WARNING ENODEVERSION node3"]);
    assert_eq!(with(|report| report.certificate_expiry = Some(NOW)), ["ERROR ECLUSTERCLIENTCERT"]);
    let in_ten_days =
        |report: &mut HealthReport| report.certificate_expiry = Some(Timestamp(864 << 30));
    assert_eq!(with(in_ten_days), ["WARNING ECLUSTERCLIENTCERT"]);
    let stray =
        |report: &mut HealthReport| report.unknown_replicas.push(DiskUuid(uuid::Uuid::nil()));
    assert_eq!(with(stray), ["ERROR ENODEDRBD node3"]);
}

// covers: V18 V26 V40
#[test]
fn differences_between_the_nodes_of_a_group_are_reported() {
    let differ = |fixture: &mut Fixture| {
        for (node, variant, drbd, size) in [(1, "a", "8.4.11", 100), (2, "b", "9.2.1", 103)] {
            let name = "debian".into();
            let variants = vec![variant.into()];
            let definition = OsDefinition { name, variants, ..OsDefinition::default() };
            edit_health_report(fixture, node, |report| {
                report.definitions = vec![definition];
                report.drbd_version = Some(drbd.into());
                report.device_sizes = Some((MiB(size), MiB(size)));
            });
        }
    };
    let expected = [
        "ERROR ENODEOS node2",
        "ERROR ENODEOS node3",
        "WARNING ENODEDRBDVERSION node2",
        "ERROR EGROUPDIFFERENTPVSIZE default",
    ];
    assert_eq!(findings_after(differ), expected);
}

// covers: V28
#[test]
fn a_reserved_pattern_must_match_the_whole_name_of_a_volume() {
    let with = |pattern: &str| {
        findings_after(|fixture| {
            edit_health_report(fixture, 1, |report| {
                report.unknown_volumes.push("vg0/swap1".into());
            });
            fixture.run(op("CLUSTER_SET_PARAMS", json!({ "reserved_lvs": [pattern] })));
        })
    };
    assert_eq!(with("vg0/swap|x"), ["WARNING ENODEORPHANLV node1"]);
    assert_eq!(with(".*/swap."), [""; 0]);
}

// covers: V22
#[test]
fn a_node_that_rejects_the_health_check_is_reported() {
    let refuses = |fixture: &mut Fixture| {
        fixture.fact_override = Some(Fact::No { reason: "no /proc".into() });
    };
    assert_eq!(findings_after(refuses).len(), 3);
}

// covers: V1 O5
#[test]
fn missing_candidates_and_an_unfinished_migration_are_reported() {
    let config = op("CLUSTER_VERIFY_CONFIG", json!({ "error_codes": true }));
    let mut fixture = with_unfinished_migration();
    assert_eq!(findings_of(&fixture, &config), ["ERROR ECLUSTERCFG"; 2]);
    fixture.change_cluster(|cluster| cluster.candidate_pool_size = 1);
    assert_eq!(findings_of(&fixture, &config), ["ERROR ECLUSTERCFG"]);
}

// covers: O8 S167
#[test]
fn verify_disks_lists_unreachable_nodes_disconnected_replicas_and_missing_disks() {
    let mut fixture = with_drbd();
    assert_eq!(fixture.run(group_opcode("GROUP_VERIFY_DISKS")), json!([{}, [], {}]));
    set_disk_problem(&mut fixture, DiskProblem::Disconnected);
    lose_disk(&mut fixture, 3);
    fixture.unreachable.insert(node_id(1));
    let disk = fixture.instance().disks[0].location.to_string();
    let expected = json!([{ "node1": "no route" }, ["web1"], { "web1": [["node3", disk]] }]);
    assert_eq!(fixture.run(group_opcode("GROUP_VERIFY_DISKS")), expected);
}

// covers: O9 S168
#[test]
fn the_real_size_is_recorded_but_a_replicated_disk_never_grows() {
    let repaired = |mut fixture: Fixture, sizes: &[(u8, u64)]| {
        let before = fixture.instance().disks[0].size;
        sizes.iter().for_each(|(node, size)| resize(&mut fixture, *node, *size));
        fixture.run(op("CLUSTER_REPAIR_DISK_SIZES", json!({ "instances": ["web1"] })));
        Some(fixture.instance().disks[0].size.0).filter(|after| *after != before.0)
    };
    assert_eq!(repaired(with_stopped(DiskTemplate::Plain), &[(2, 9000)]), Some(9000));
    assert_eq!(repaired(with_stopped(DiskTemplate::Plain), &[(2, 0)]), None);
    assert_eq!(repaired(with_drbd(), &[(2, 9000), (3, 9000)]), None);
    assert_eq!(repaired(with_drbd(), &[(2, 8), (3, 8)]), Some(8));
    assert_eq!(repaired(with_drbd(), &[(3, 8)]), None);
    let silent = Fixture { unreachable: [node_id(3)].into(), ..with_drbd() };
    assert_eq!(repaired(silent, &[(2, 12)]), None);
}

#[test]
fn a_disk_that_has_shrunk_is_only_accepted_by_name() {
    let mut fixture = with_stopped(DiskTemplate::Plain);
    resize(&mut fixture, 2, 8);
    assert_eq!(fixture.run(op("CLUSTER_REPAIR_DISK_SIZES", json!({}))), json!([]));
}

#[test]
fn a_detached_disk_that_is_gone_is_reported() {
    let mut fixture = crate::samples::model::with_detached();
    let disk = *fixture.state.detached.keys().next().expect("there is one");
    fixture.nodes.disks.retain(|(_, uuid), _| *uuid != disk);
    fixture.nodes.sizes.retain(|(_, uuid), _| *uuid != disk);
    let findings = findings_of(&fixture, &group_opcode("CLUSTER_VERIFY_GROUP"));
    assert!(findings.contains(&"WARNING EINSTANCEMISSINGDISK web1".to_owned()), "{findings:?}");
}

#[test]
fn an_unfinished_migration_gets_the_advice_to_clean_up_not_to_stop() {
    let mut fixture = with_unfinished_migration();
    let op = group_opcode("CLUSTER_VERIFY_GROUP");
    fixture.nodes.guest_nodes.values_mut().for_each(|node| *node = node_id(3));
    let output = all_steps(&op, &fixture.check(&op).expect("checked"))
        .remove(0)
        .log_message
        .expect("it reports");
    assert!(output.contains("migrate --cleanup") && !output.contains("local stop"), "{output}");
}

#[test]
fn an_unfinished_key_change_is_a_warning() {
    let config = op("CLUSTER_VERIFY_CONFIG", json!({ "error_codes": true }));
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| cluster.candidate_pool_size = 1);
    let fields =
        json!({ "name": "main", "place": "/srv/b", "secrets": { "key": "5e".repeat(32) } });
    let mut add = op("REPOSITORY_SET", fields);
    let secret = gantry_model::names::SecretName("first".to_owned());
    add.secret_mut().expect("has the field").take_plaintext(secret).expect("has secrets");
    fixture.run(add);
    assert_eq!(findings_of(&fixture, &config), [""; 0]);

    let mut repository =
        fixture.state.repositories.values().next().expect("added").as_ref().clone();
    repository.pending_keys.push(repository.key.clone());
    fixture.state.repositories.insert(repository.name.clone(), Arc::new(repository));
    assert_eq!(findings_of(&fixture, &config), ["WARNING ECLUSTERCFG"]);
}

#[test]
fn a_guest_that_lacks_the_certificates_of_2023_is_named() {
    let findings = findings_after(|fixture| {
        let instance = fixture.instance().uuid;
        edit_health_report(fixture, 2, |report| {
            report.guests_lacking_certificates = vec![instance];
        });
    });
    assert_eq!(findings, ["WARNING EINSTANCEMISSINGCFGPARAMETER web1"]);
}

#[test]
fn a_certificate_that_was_not_renewed_is_reported_long_before_it_expires() {
    let with_days_left = |days: u64| {
        let expiry = Some(Timestamp(NOW.0 + days * 86_400_000_000));
        findings_after(|fixture| {
            edit_health_report(fixture, 3, |report| report.certificate_expiry = expiry);
        })
    };
    assert_eq!(with_days_left(120), [""; 0]);
    assert_eq!(with_days_left(110), ["WARNING ECLUSTERCLIENTCERT"]);
}

#[test]
fn a_repair_is_reported_if_it_has_failed_or_is_pending_for_a_day() {
    for (tag, hours, is_reported) in [
        ("result:failover:a:0:success:7", 30, false),
        ("result:failover:a:0:failure:7", 1, true),
        ("pending:failover:a:0:7", 1, false),
        ("pending:failover:a:0:7", 30, true),
    ] {
        let mut fixture = with_drbd();
        let tags = [format!("ganeti:watcher:autorepair:{tag}")];
        fixture.run(op("TAGS_SET", json!({ "kind": "instance", "name": "web1", "tags": tags })));
        let now = Timestamp(hours * 3_600_000_000);
        let part = super::check_config(&fixture.state, &Default::default(), now).expect("checked");
        let mut codes = part.findings.iter().map(|finding| finding.problem.code);
        assert_eq!(codes.any(|code| code == Code::InstanceRepair), is_reported, "{tag}");
    }
}

#[test]
fn a_problem_of_a_storage_cluster_is_reported_once_for_the_group() {
    let problem = |code| Problem::new(code, "it is broken".into(), "repair it".into());
    let findings = findings_after(|fixture| {
        for node in [2, 3] {
            edit_health_report(fixture, node, |report| {
                report.problems = vec![problem(Code::GroupStorage), problem(Code::NodeStorage)];
            });
        }
    });
    let expected =
        ["ERROR EGROUPSTORAGE default", "ERROR ENODESTORAGE node2", "ERROR ENODESTORAGE node3"];
    assert_eq!(findings, expected);
}

#[test]
fn a_node_fails_n1_if_the_node_of_a_replica_has_no_memory() {
    let mut fixture = with_replica();
    let mut info = fixture.info.clone();
    (info.memory_free, info.memory_node) = (MiB(1), MiB(info.memory_total.0 - 1));
    fixture.info_overrides.insert(node_id(3), info);
    let findings = findings_of(&fixture, &group_opcode("CLUSTER_VERIFY_GROUP"));
    assert_eq!(findings, ["ERROR ENODEN1 node2"]);
}

#[test]
fn an_old_disk_is_reported() {
    let findings = findings_of(&with_old_disks(), &group_opcode("CLUSTER_VERIFY_GROUP"));
    assert_eq!(findings, ["WARNING EINSTANCEOLDDISK web1"]);
}

#[test]
fn a_missing_volume_of_a_replica_is_reported() {
    let mut fixture = with_replica();
    fixture.nodes.disks.retain(|(node, _), _| *node != node_id(3));
    fixture.nodes.sizes.retain(|(node, _), _| *node != node_id(3));
    let findings = findings_of(&fixture, &group_opcode("CLUSTER_VERIFY_GROUP"));
    assert_eq!(findings, ["ERROR EINSTANCEMISSINGDISK web1"]);
}

#[test]
fn a_lack_of_space_names_the_bin_once_that_holds_data() {
    let mut fixture = with_drbd();
    edit_health_report(&mut fixture, 2, |report| {
        let problem = Problem::new(Code::GroupStorage, "it is full".into(), "extend it".into());
        report.problems.push(Problem { lacks_space: true, ..problem });
    });
    let names_bin = |fixture: &Fixture| {
        let verify = group_opcode("CLUSTER_VERIFY_GROUP");
        let steps = all_steps(&verify, &fixture.check(&verify).expect("it is never refused"));
        steps[0].log_message.as_ref().expect("it reports").contains("gantry bin list")
    };
    assert!(!names_bin(&fixture));
    let name = fixture.instance().name.clone();
    fixture.run(op("INSTANCE_REMOVE", json!({ "instance_name": name, "use_bin": true })));
    assert!(names_bin(&fixture));
}
