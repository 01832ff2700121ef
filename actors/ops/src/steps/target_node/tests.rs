//! Tests of target node selection.

use gantry_model::config::DiskTemplate;
use gantry_model::jobs::locks::LockName;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{InstanceCreate, InstanceFailover, InstanceMigrate, OpCode};
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;

use super::*;
use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::{create, failover, migrate, startup, with_mirrored};

/// `web1` runs on node 2 with shared disks. Node 3 has more free memory than node 1.
fn with_shared_disks() -> Fixture {
    let mut fixture = Fixture::new();
    for (number, free) in [(1, 3000), (2, 3000), (3, 4000)] {
        let info = NodeInfo { memory_free: MiB(free), ..fixture.info.clone() };
        fixture.info_overrides.insert(node_id(number), info);
    }
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(DiskTemplate::SharedFile);
        cluster.shared_file_storage_dir = "/shared".into();
    });
    fixture.run(InstanceCreate { disk_template: DiskTemplate::SharedFile, ..create() });
    fixture
}

fn first_line(fixture: &Fixture, op: &OpCode) -> String {
    let plan = fixture.check(op).expect("it can go somewhere");
    let message =
        all_steps(op, &plan).into_iter().find_map(|step| step.log_message).expect("it speaks");
    message.lines().next().unwrap_or_default().to_owned()
}

// covers: S90 S94
#[test]
fn emptiest_other_node_is_selected_and_logged() {
    for op in [OpCode::from(failover()), migrate().into()] {
        let mut fixture = with_shared_disks();
        let text = " - INFO: Selected nodes for instance web1 via iallocator hail: node3";
        assert_eq!(first_line(&fixture, &op), text);
        fixture.run(op);
        assert_eq!(fixture.instance().primary, node_id(3));
    }
}

#[test]
fn unusable_nodes_are_not_selected() {
    let mut fixture = with_shared_disks();
    fixture.change_node(3, |node| node.drained = true);
    fixture.run(failover());
    assert_eq!(fixture.instance().primary, node_id(1));
    fixture.change_node(2, |node| node.offline = true);
    let (code, text) = fixture.check_error(failover());
    assert_eq!(code, FaultCode::InsufficientResources);
    assert_eq!(
        text,
        "no other node can take instance web1: all others are offline, drained or cannot run \
         instances"
    );
}

#[test]
fn instance_fails_over_from_a_dead_node() {
    let mut fixture = with_shared_disks();
    fixture.nodes.lose_power(node_id(2));
    fixture.change_node(2, |node| node.offline = true);
    fixture.run(failover());
    assert_eq!(fixture.instance().primary, node_id(3));
}

#[test]
fn guest_on_any_other_node_prevents_a_start() {
    let mut fixture = with_shared_disks();
    let instance = fixture.instance().uuid;
    fixture.nodes.guest_nodes.insert(instance, node_id(1));
    let (code, text) = fixture.check_error(startup());
    assert_eq!(code, FaultCode::WrongState);
    assert!(text.starts_with("instance web1 still runs on its former node node1"), "{text}");
}

// covers: X158
#[test]
fn external_allocator_gets_a_relocate_request() {
    let mut fixture = with_shared_disks();
    let answer = r#"{"success": true, "info": "", "result": ["node1"]}"#;
    fixture.allocator_answer = Fact::Allocator { answer: answer.into() };
    let op = InstanceFailover { iallocator: Some("ours".into()), ..failover() };
    let facts = fixture.collect_facts(&op.clone().into()).expect("they can be named");
    let (_, query, _) = facts.answers.last().expect("asked");
    let FactQuery::Allocator { request, .. } = query else { panic!("{query:?}") };
    let request: serde_json::Value = serde_json::from_str(request).expect("a document");
    assert_eq!(request["request"]["type"], "relocate");
    assert_eq!(request["request"]["relocate_from"], serde_json::json!(["node2"]));
    fixture.run(op);
    assert_eq!(fixture.instance().primary, node_id(1));
}

#[test]
fn external_allocator_sees_unusable_nodes_as_offline() {
    let mut fixture = with_shared_disks();
    let small = NodeInfo { memory_free: MiB(10), ..fixture.info.clone() };
    fixture.info_overrides.insert(node_id(3), small);
    let op = InstanceFailover { iallocator: Some("ours".into()), ..failover() };
    let facts = fixture.collect_facts(&op.into()).expect("they can be named");
    let (_, query, _) = facts.answers.last().expect("asked");
    let FactQuery::Allocator { request, .. } = query else { panic!("{query:?}") };
    let request: serde_json::Value = serde_json::from_str(request).expect("a document");
    let offline = |node: &str| request["nodes"][node]["offline"] == true;
    assert_eq!(["node1", "node2", "node3"].map(offline), [false, false, true]);
}

#[test]
fn error_that_is_the_same_for_all_nodes_is_reported_once() {
    let mut fixture = with_shared_disks();
    fixture.can_migrate = false;
    let (code, text) = fixture.check_error(migrate());
    assert_eq!(code, FaultCode::WrongState);
    assert!(text.starts_with("Can't migrate, please use failover: "), "{text}");
}

// covers: S90
#[test]
fn an_allocator_is_refused_where_there_is_nothing_to_choose() {
    let ours = || Some("ours".to_owned());
    let (code, text) =
        with_mirrored().check_error(InstanceFailover { iallocator: ours(), ..failover() });
    assert_eq!(code, FaultCode::WrongInput);
    assert!(text.contains("neither an iallocator nor a target node"), "{text}");
    let op = InstanceMigrate { iallocator: ours(), cleanup: true, ..migrate() };
    let fault = crate::check_arguments(&op.into()).expect_err("nothing goes anywhere");
    assert!(fault.message.starts_with("iallocator: "), "{fault:?}");
}

// covers: L41
#[test]
fn all_nodes_are_locked_until_one_is_chosen() {
    let fixture = with_shared_disks();
    for op in [OpCode::from(failover()), migrate().into()] {
        assert_eq!(fixture.locks(op.clone())[1].len(), 6);
        let plan = fixture.check(&op).expect("it can go somewhere");
        let kept = all_steps(&op, &plan).remove(0).keeps.expect("it gives some up");
        let names: Vec<LockName> = kept.into_iter().map(|(name, _)| name).collect();
        assert!(!names.contains(&LockName::node(node_id(1))), "{names:?}");
        for kept in [2, 3].map(node_id) {
            assert!(names.contains(&LockName::node(kept)), "{names:?}");
        }
    }
}

#[test]
fn a_clean_up_finds_the_guest_on_any_node() {
    for node in [1, 2, 3].map(node_id) {
        let mut fixture = with_shared_disks();
        let id = fixture.instance().uuid;
        let epoch = fixture.instance().run_epoch;
        if fixture.nodes.guest_nodes.insert(id, node) != Some(node) {
            fixture.nodes.guests.get_mut(&id).expect("it runs").epoch = epoch.next();
        }
        fixture.run(InstanceMigrate { cleanup: true, ..migrate() });
        assert_eq!(fixture.instance().primary, node);
    }
}

#[test]
fn nothing_is_chosen_for_an_unknown_instance() {
    let fixture = with_shared_disks();
    let unknown = InstanceName::new("nobody").expect("valid");
    assert!(instance_needing_target(&InstanceMigrate::new(unknown), &fixture.state).is_none());
}
