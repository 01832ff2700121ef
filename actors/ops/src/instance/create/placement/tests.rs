//! Tests of automatic instance placement.

use std::sync::Arc;

use gantry_model::config::Node;
use gantry_model::config::{DiskTemplate, Instance, InstancePolicy, NodeGroup, SpecBounds};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{GroupUuid, InstanceUuid};
use gantry_model::jobs::locks::LockName;
use gantry_model::jobs::steps::StepAction;
use gantry_model::names::{GroupName, InstanceName};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::{MiB, Timestamp};

use super::*;
use crate::fixture::{Fixture, all_steps, instance, node_id, node_name};
use crate::samples::model::batch;
use crate::samples::{create, create_mirrored, without_nodes};

/// Returns a cluster in which node 2 has the least free memory and node 3 the most.
fn with_uneven_memory() -> Fixture {
    let mut fixture = Fixture::new();
    for (number, free) in [(1, 3000), (2, 2500), (3, 4000)] {
        let info = NodeInfo { memory_free: MiB(free), ..fixture.info.clone() };
        fixture.info_overrides.insert(node_id(number), info);
    }
    fixture
}

// covers: S48 C60
#[test]
fn emptiest_node_is_chosen_and_logged() {
    let mut fixture = with_uneven_memory();
    let op = without_nodes(create()).into();
    let plan = fixture.check(&op).expect("there is room");
    let message = all_steps(&op, &plan).remove(0).log_message.expect("the choice is logged");
    let text = " - INFO: Selected nodes for instance web1 via iallocator hail: node3";
    assert_eq!(message.lines().next(), Some(text));
    fixture.run(op);
    assert_eq!(fixture.instance().primary, node_id(3));
}

// covers: S48 P2
#[test]
fn resources_of_other_instances_count_even_if_unused() {
    let mut fixture = Fixture::with_running();
    let instance_name = InstanceName::new("web2").expect("valid");
    fixture.run(InstanceCreate { instance_name: instance_name.clone(), ..without_nodes(create()) });
    let placed = fixture.state.instance_by_name(&instance_name).expect("it was made");
    assert_ne!(placed.primary, fixture.instance().primary);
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
fn vcpu_ratio_limits_placement_unless_the_policy_is_ignored() {
    let mut fixture = Fixture::single_node();
    fixture.info.cpus = 2;
    let stopped = |ignore_ipolicy| {
        let op = InstanceCreate { start: false, ignore_ipolicy, ..without_nodes(create()) };
        op.into()
    };
    for number in 0..8 {
        assert!(fixture.check(&stopped(false)).is_ok(), "there are {number}");
        fixture
            .apply_config(&[ConfigDelta::InstanceAdd(Box::new(diskless(number)))])
            .expect("a new one");
    }
    assert_eq!(fixture.check_error(stopped(false)).0, FaultCode::InsufficientResources);
    assert!(fixture.check(&stopped(true)).is_ok());
}

/// Ganeti's default limits, which end at 8 vCPUs and 32 GiB.
fn default_policy() -> InstancePolicy {
    InstancePolicy::new(vec![DiskTemplate::File])
}

#[test]
fn a_size_beyond_the_policy_is_reported_as_that_and_not_as_a_lack_of_resources() {
    let mut fixture = Fixture::new();
    fixture.info.cpus = 2;
    fixture.change_cluster(|cluster| cluster.policy = default_policy());
    for (name, value, violation) in
        [("vcpus", "16", "cpu-count value 16"), ("maxmem", "65536", "memory-size value 65536")]
    {
        let mut op = without_nodes(create());
        op.beparams.set(name, value).expect("valid");
        let (code, text) = fixture.check_error(op);
        assert_eq!(code, FaultCode::PolicyViolation, "{text}");
        assert!(text.contains(violation), "{text}");
    }
}

#[test]
fn an_exceeded_vcpu_ratio_is_named() {
    let mut fixture = Fixture::new();
    fixture.info.cpus = 1;
    let mut op = without_nodes(create());
    op.beparams.vcpus = Some(6);
    let text = fixture.check_error(op).1;
    assert!(text.contains("FailCPU") && text.contains("vcpu-ratio"), "{text}");
}

/// Returns a cluster whose emptiest node, node 3, is in a group that allows no disks.
fn with_strict_group() -> Fixture {
    let mut fixture = with_uneven_memory();
    let uuid = GroupUuid(uuid::Uuid::from_u128(0x77));
    let mut strict = NodeGroup::new(uuid, GroupName::new("strict").expect("valid"), Timestamp(0));
    strict.settings.policy.disk_templates = Some(vec![DiskTemplate::Diskless]);
    fixture.state.groups.insert(uuid, Arc::new(strict));
    fixture.change_node(3, |node| node.group = uuid);
    fixture
}

#[test]
fn a_batch_avoids_a_group_whose_policy_forbids_its_instances() {
    let mut fixture = with_strict_group();
    // The allocator does not see this limit, unlike that on disk templates.
    let uuid = fixture.state.nodes[&node_id(3)].group;
    let mut group = NodeGroup::clone(&fixture.state.groups[&uuid]);
    let mut bounds = SpecBounds::default();
    bounds.min.memory_size = 1024;
    group.settings.policy.minmax = Some(vec![bounds]);
    fixture.state.groups.insert(uuid, Arc::new(group));
    let op = batch(&["a", "b", "c"], 128);
    let steps = all_steps(&op, &fixture.check(&op).expect("there is room"));
    let StepAction::Config(deltas) = &steps[0].action else { panic!("it changes the state") };
    let [ConfigDelta::JobsSubmit(jobs)] = &deltas[..] else { panic!("it submits jobs") };
    assert_eq!(jobs.len(), 3);
    for job in jobs {
        let OpCode::InstanceCreate(placed) = &job.ops[0].op else { panic!("not a creation") };
        assert!(placed.pnode.as_ref().is_some_and(|node| *node != node_name(3)));
    }
}

#[test]
fn a_group_whose_policy_forbids_the_instance_is_not_chosen() {
    let mut fixture = with_strict_group();
    let nodes = allocator::eligible_nodes(&create(), &fixture.state).expect("no group is named");
    assert_eq!(nodes.len(), 2);
    fixture.run(without_nodes(create()));
    assert_ne!(fixture.instance().primary, node_id(3));
}

// covers: S48 C205
#[test]
fn a_mirrored_instance_gets_two_nodes() {
    let mut fixture = with_uneven_memory();
    fixture.run(without_nodes(create_mirrored()));
    let instance = fixture.instance();
    assert_eq!((instance.primary, instance.secondary), (node_id(3), Some(node_id(2))));
}

// covers: S46
#[test]
fn offline_drained_and_non_vm_capable_nodes_are_skipped() {
    let primary_after = |change: fn(&mut Node)| {
        let mut fixture = with_uneven_memory();
        fixture.change_node(3, change);
        fixture.run(without_nodes(create()));
        fixture.instance().primary
    };
    assert_eq!(primary_after(|node| node.offline = true), node_id(1));
    assert_eq!(primary_after(|node| node.drained = true), node_id(1));
    assert_eq!(primary_after(|node| node.vm_capable = false), node_id(1));
}

#[test]
fn single_node_is_chosen_despite_lack_of_redundancy() {
    let mut fixture = Fixture::single_node();
    fixture.run(without_nodes(create()));
    assert_eq!(fixture.instance().primary, node_id(1));
}

#[test]
fn error_lists_the_reasons_when_no_node_fits() {
    let mut fixture = Fixture::new();
    fixture.storage_free = MiB(100);
    let (code, text) = fixture.check_error(without_nodes(create()));
    assert_eq!(code, FaultCode::InsufficientResources);
    let start = "no node can take instance web1: node1, node2";
    assert!(text.starts_with(start) && text.ends_with(": 100 MiB free for disks"), "{text}");
    let mut fixture = Fixture::new();
    fixture.info.memory_free = MiB(10);
    let (code, text) = fixture.check_error(without_nodes(create()));
    assert_eq!(code, FaultCode::InsufficientResources);
    assert!(text.starts_with("Can't compute nodes using iallocator 'hail': "), "{text}");
    assert!(text.contains("name the node with -n"), "{text}");
}

fn allocator_response(nodes: &str) -> Fact {
    Fact::Allocator { answer: format!(r#"{{"success": true, "info": "", "result": {nodes}}}"#) }
}

/// Returns the query that runs the external allocator, and the node that receives it.
fn allocator_query(fixture: &Fixture, op: InstanceCreate) -> (NodeUuid, FactQuery) {
    let facts = fixture.collect_facts(&op.into()).expect("the queries can be built");
    let is_program = |query: &FactQuery| matches!(query, FactQuery::Allocator { .. });
    let mut answers = facts.answers.into_iter();
    let (node, query, _) =
        answers.find(|(_, query, _)| is_program(query)).expect("an allocator query");
    (node, query)
}

// covers: S36 S48 X150
#[test]
fn external_allocator_is_used_when_named_or_default() {
    let mut fixture = with_uneven_memory();
    fixture.allocator_answer = allocator_response(r#"["node2"]"#);
    let named = InstanceCreate { iallocator: Some("ours".into()), ..without_nodes(create()) };
    let (node, query) = allocator_query(&fixture, named.clone());
    assert_eq!(Some(node), fixture.state.master);
    assert!(matches!(query, FactQuery::Allocator { program, .. } if program == "ours"));
    fixture.change_cluster(|cluster| cluster.settings.default_iallocator = "theirs".into());
    let (_, query) = allocator_query(&fixture, without_nodes(create()));
    assert!(matches!(query, FactQuery::Allocator { program, .. } if program == "theirs"));
    let op = named.into();
    let plan = fixture.check(&op).expect("there is room");
    let message = all_steps(&op, &plan).remove(0).log_message.expect("the choice is logged");
    let text = " - INFO: Selected nodes for instance web1 via iallocator ours: node2";
    assert_eq!(message.lines().next(), Some(text));
    fixture.run(op);
    assert_eq!(fixture.instance().primary, node_id(2));
}

#[test]
fn built_in_allocator_can_override_the_default() {
    let mut fixture = with_uneven_memory();
    fixture.change_cluster(|cluster| cluster.settings.default_iallocator = "ours".into());
    fixture.run(InstanceCreate { iallocator: Some("hail".into()), ..without_nodes(create()) });
    assert_eq!(fixture.instance().primary, node_id(3));
}

#[test]
fn external_allocator_result_is_validated() {
    let mut fixture = with_uneven_memory();
    fixture.change_node(2, |node| node.drained = true);
    fixture.change_cluster(|cluster| cluster.settings.default_iallocator = "ours".into());
    for (response, reason) in [
        (allocator_response(r#"["node2"]"#), "drained"),
        (allocator_response(r#"["node9"]"#), "chosen node 'node9', which is not in the cluster"),
        (allocator_response(r#"["node1", "node3"]"#), "number of nodes (2), required 1"),
        (Fact::No { reason: "it failed".into() }, "running the iallocator script: it failed"),
    ] {
        fixture.allocator_answer = response;
        let (_, text) = fixture.check_error(without_nodes(create()));
        assert!(text.contains(reason), "{text}");
    }
}

// covers: X150
#[test]
fn allocator_params_reach_external_and_built_in_allocators() {
    let mut fixture = with_uneven_memory();
    let set = |fixture: &mut Fixture, name: &str, value: &str| {
        let params = [(name.to_owned(), value.to_owned())].into();
        fixture.change_cluster(|cluster| cluster.settings.default_iallocator_params = params);
    };
    for (value, expected) in [("True", ["--rack"].as_slice()), ("False", &[]), ("7", &["--rack=7"])]
    {
        set(&mut fixture, "rack", value);
        let named = InstanceCreate { iallocator: Some("ours".into()), ..without_nodes(create()) };
        let (_, query) = allocator_query(&fixture, named);
        assert!(matches!(query, FactQuery::Allocator { options, .. } if options == expected));
    }
    let (_, text) = fixture.check_error(without_nodes(create()));
    assert!(text.contains("'hail' has no parameter 'rack'"), "{text}");
    set(&mut fixture, "no-capacity-checks", "True");
    fixture.run(without_nodes(create()));
}

#[test]
fn a_secondary_node_alone_is_refused() {
    let op = InstanceCreate { snode: Some(node_name(3)), ..without_nodes(create_mirrored()) };
    let fault = crate::check_arguments(&op.into()).expect_err("no primary node");
    assert_eq!(fault.code, FaultCode::WrongInput);
}

// covers: L40 L41
#[test]
fn all_nodes_are_locked_until_one_is_chosen() {
    let fixture = with_uneven_memory();
    let op = without_nodes(create());
    let locks = fixture.locks(op.clone());
    assert_eq!(locks.len(), 2, "the big lock first, then the nodes");
    assert_eq!(locks[1].len(), 6, "{locks:?}");
    let op = op.into();
    let plan = fixture.check(&op).expect("there is room");
    let kept = all_steps(&op, &plan).remove(0).keeps.expect("locks are released early");
    let nodes: Vec<String> = kept.iter().map(|(name, _)| name.to_string()).collect();
    let chosen = [LockName::node(node_id(3)), LockName::node_res(node_id(3))];
    assert!(chosen.iter().all(|lock| nodes.contains(&lock.to_string())), "{nodes:?}");
    assert_eq!(nodes.len(), 4, "{nodes:?}");
}
