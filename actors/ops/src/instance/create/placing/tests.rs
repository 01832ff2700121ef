//! Tests of automatic instance placement.

use gantry_model::config::{DiskTemplate, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::InstanceUuid;
use gantry_model::names::InstanceName;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;

use super::*;
use crate::rig::{Rig, all_steps, instance, node_id, node_name};
use crate::samples::{create, create_mirrored, somewhere};

/// Returns a cluster in which node 2 has the least free memory and node 3 the most.
fn uneven() -> Rig {
    let mut rig = Rig::new();
    for (number, free) in [(1, 3000), (2, 2500), (3, 4000)] {
        let info = NodeInfo { memory_free: MiB(free), ..rig.info.clone() };
        rig.infos.insert(node_id(number), info);
    }
    rig
}

// covers: S48 C60
#[test]
fn the_emptiest_node_is_chosen_and_that_is_said() {
    let mut rig = uneven();
    let op = somewhere(create()).into();
    let plan = rig.check(&op).expect("there is room");
    let says = all_steps(&op, &plan).remove(0).says.expect("it says so");
    let text = " - INFO: Selected nodes for instance web1 via iallocator hail: node3";
    assert_eq!(says.lines().next(), Some(text));
    rig.run(op);
    assert_eq!(rig.instance().primary, node_id(3));
}

// covers: S48 P2
#[test]
fn what_other_instances_may_use_counts_also_when_they_do_not() {
    let mut rig = Rig::with_running();
    let instance_name = InstanceName::new("web2").expect("valid");
    rig.run(InstanceCreate { instance_name: instance_name.clone(), ..somewhere(create()) });
    let placed = rig.state.instance_by_name(&instance_name).expect("it was made");
    assert_ne!(placed.primary, rig.instance().primary);
}

/// Returns a stopped diskless instance on node 1 with one vCPU.
fn diskless(number: u32) -> Instance {
    Instance {
        uuid: InstanceUuid(uuid::Uuid::from_u128(0x70_00 + u128::from(number))),
        name: InstanceName::new(&format!("other{number}")).expect("valid"),
        primary: node_id(1),
        disk_template: DiskTemplate::Diskless,
        disks: Vec::new(),
        ..instance()
    }
}

// covers: P2 P5
#[test]
fn all_virtual_processors_of_the_ratio_are_for_instances_and_more_if_the_policy_is_ignored() {
    let mut rig = Rig::alone();
    rig.info.cpus = 2;
    let stopped = |ignore_ipolicy| {
        let op = InstanceCreate { start: false, ignore_ipolicy, ..somewhere(create()) };
        op.into()
    };
    for number in 0..8 {
        assert!(rig.check(&stopped(false)).is_ok(), "there are {number}");
        rig.config(&[ConfigDelta::InstanceAdd(Box::new(diskless(number)))]).expect("a new one");
    }
    assert_eq!(rig.refusal(stopped(false)).0, FaultCode::InsufficientResources);
    assert!(rig.check(&stopped(true)).is_ok());
}

// covers: S48 C205
#[test]
fn a_mirrored_instance_gets_two_nodes() {
    let mut rig = uneven();
    rig.run(somewhere(create_mirrored()));
    let instance = rig.instance();
    assert_eq!((instance.primary, instance.secondary), (node_id(3), Some(node_id(2))));
}

// covers: S46
#[test]
fn nodes_that_cannot_take_it_are_passed_over() {
    let chosen = |change: fn(&mut Node)| {
        let mut rig = uneven();
        rig.change_node(3, change);
        rig.run(somewhere(create()));
        rig.instance().primary
    };
    assert_eq!(chosen(|node| node.offline = true), node_id(1));
    assert_eq!(chosen(|node| node.drained = true), node_id(1));
    assert_eq!(chosen(|node| node.vm_capable = false), node_id(1));
}

#[test]
fn the_only_node_is_taken_although_nothing_could_take_over() {
    let mut rig = Rig::alone();
    rig.run(somewhere(create()));
    assert_eq!(rig.instance().primary, node_id(1));
}

#[test]
fn where_no_node_can_take_it_the_reasons_are_said() {
    let mut rig = Rig::new();
    rig.storage_free = MiB(100);
    let (code, text) = rig.refusal(somewhere(create()));
    assert_eq!(code, FaultCode::InsufficientResources);
    let start = "no node can take instance web1: node1: 100 MiB free for disks; node2: ";
    assert!(text.starts_with(start), "{text}");
    let mut rig = Rig::new();
    rig.info.memory_free = MiB(10);
    let (code, text) = rig.refusal(somewhere(create()));
    assert_eq!(code, FaultCode::InsufficientResources);
    assert!(text.starts_with("Can't compute nodes using iallocator 'hail': "), "{text}");
    assert!(text.contains("name the node with -n"), "{text}");
}

fn answer(nodes: &str) -> Fact {
    Fact::Allocator { answer: format!(r#"{{"success": true, "info": "", "result": {nodes}}}"#) }
}

/// Returns the query that runs the external allocator, and the node that receives it.
fn asked(rig: &Rig, op: InstanceCreate) -> (NodeUuid, FactQuery) {
    let facts = rig.facts(&op.into()).expect("they can be named");
    let is_program = |query: &FactQuery| matches!(query, FactQuery::Allocator { .. });
    let mut answers = facts.answers.into_iter();
    let asked = answers.find(|(_, query, _)| is_program(query)).expect("it was asked");
    (asked.0, asked.1)
}

// covers: S36 S48 X150
#[test]
fn a_program_of_the_operator_chooses_where_it_is_the_default_or_named() {
    let mut rig = uneven();
    rig.allocator = answer(r#"["node2"]"#);
    let named = InstanceCreate { iallocator: Some("ours".into()), ..somewhere(create()) };
    let (node, query) = asked(&rig, named.clone());
    assert_eq!(Some(node), rig.state.master);
    assert!(matches!(query, FactQuery::Allocator { program, .. } if program == "ours"));
    rig.change_cluster(|cluster| cluster.settings.default_iallocator = "theirs".into());
    let (_, query) = asked(&rig, somewhere(create()));
    assert!(matches!(query, FactQuery::Allocator { program, .. } if program == "theirs"));
    let op = named.into();
    let plan = rig.check(&op).expect("there is room");
    let says = all_steps(&op, &plan).remove(0).says.expect("it says so");
    let text = " - INFO: Selected nodes for instance web1 via iallocator ours: node2";
    assert_eq!(says.lines().next(), Some(text));
    rig.run(op);
    assert_eq!(rig.instance().primary, node_id(2));
}

#[test]
fn the_built_in_allocator_can_be_named_where_another_is_the_default() {
    let mut rig = uneven();
    rig.change_cluster(|cluster| cluster.settings.default_iallocator = "ours".into());
    rig.run(InstanceCreate { iallocator: Some("hail".into()), ..somewhere(create()) });
    assert_eq!(rig.instance().primary, node_id(3));
}

#[test]
fn what_a_program_chooses_is_checked_as_if_it_had_been_named() {
    let mut rig = uneven();
    rig.change_node(2, |node| node.drained = true);
    rig.change_cluster(|cluster| cluster.settings.default_iallocator = "ours".into());
    for (chosen, reason) in [
        (answer(r#"["node2"]"#), "drained"),
        (answer(r#"["node9"]"#), "chosen node 'node9', which is not in the cluster"),
        (answer(r#"["node1", "node3"]"#), "number of nodes (2), required 1"),
        (Fact::No { reason: "it failed".into() }, "running the iallocator script: it failed"),
    ] {
        rig.allocator = chosen;
        let (_, text) = rig.refusal(somewhere(create()));
        assert!(text.contains(reason), "{text}");
    }
}

// covers: X150
#[test]
fn parameters_of_allocators_are_options_of_programs_and_of_the_built_in_one() {
    let mut rig = uneven();
    let set = |rig: &mut Rig, name: &str, value: &str| {
        let params = [(name.to_owned(), value.to_owned())].into();
        rig.change_cluster(|cluster| cluster.settings.default_iallocator_params = params);
    };
    for (value, expected) in [("True", ["--rack"].as_slice()), ("False", &[]), ("7", &["--rack=7"])]
    {
        set(&mut rig, "rack", value);
        let named = InstanceCreate { iallocator: Some("ours".into()), ..somewhere(create()) };
        let (_, query) = asked(&rig, named);
        assert!(matches!(query, FactQuery::Allocator { options, .. } if options == expected));
    }
    let (_, text) = rig.refusal(somewhere(create()));
    assert!(text.contains("'hail' has no parameter 'rack'"), "{text}");
    set(&mut rig, "no-capacity-checks", "True");
    rig.run(somewhere(create()));
}

#[test]
fn a_secondary_node_alone_is_refused() {
    let op = InstanceCreate { snode: Some(node_name(3)), ..somewhere(create_mirrored()) };
    let fault = crate::arguments(&op.into()).expect_err("half a place");
    assert_eq!(fault.code, FaultCode::WrongInput);
}

// covers: L40 L41
#[test]
fn all_nodes_are_locked_until_one_is_chosen() {
    let rig = uneven();
    let op = somewhere(create());
    let locks = rig.locks(op.clone());
    assert_eq!(locks.len(), 2, "the big lock first, then the nodes");
    assert_eq!(locks[1].len(), 6, "{locks:?}");
    let op = op.into();
    let plan = rig.check(&op).expect("there is room");
    let kept = all_steps(&op, &plan).remove(0).keeps.expect("it gives some up");
    let nodes: Vec<String> = kept.iter().map(|(name, _)| name.to_string()).collect();
    let chosen = [LockName::node(node_id(3)), LockName::node_res(node_id(3))];
    assert!(chosen.iter().all(|lock| nodes.contains(&lock.to_string())), "{nodes:?}");
    assert_eq!(nodes.len(), 4, "{nodes:?}");
}
