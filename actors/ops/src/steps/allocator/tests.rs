//! Tests of the input for external allocators.
//!
//! They parse it with `gantry-placement`, which accepts the same input as Ganeti's `hail`. That
//! `hail` itself reads it and selects the same nodes was checked by hand.

use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::opcodes::OpCode;
use gantry_model::rpc::report::NodeInfo;
use gantry_model::units::MiB;
use gantry_placement::request::AllocatorInput;
use serde_json::{Value, json};

use super::*;
use crate::fixture::{Fixture, node_id};
use crate::samples::{create, create_mirrored, failover, without_nodes};

/// Node 3 has the most free memory and node 1 the least; `web1` is on node 2.
fn with_uneven_memory() -> Fixture {
    let mut fixture = Fixture::with_running();
    for (number, free) in [(1, 2000), (2, 4000), (3, 5000)] {
        let info =
            NodeInfo { memory_total: MiB(8192), memory_free: MiB(free), ..fixture.info.clone() };
        fixture.info_overrides.insert(node_id(number), info);
    }
    fixture
}

fn second_instance(op: InstanceCreate) -> InstanceCreate {
    let instance_name = InstanceName::new("web2").expect("valid");
    InstanceCreate { instance_name, iallocator: Some("ours".into()), ..without_nodes(op) }
}

/// The input that the external allocator gets for an opcode.
fn external_input(fixture: &Fixture, op: impl Into<OpCode>) -> String {
    let facts = fixture.collect_facts(&op.into()).expect("they can be named");
    let allocator_input = |(_, query, _): (NodeUuid, FactQuery, Fact)| match query {
        FactQuery::Allocator { request, .. } => Some(request),
        _ => None,
    };
    facts.answers.into_iter().find_map(allocator_input).expect("a program is asked")
}

fn parse_json(text: &str) -> Value {
    serde_json::from_str(text).expect("a document")
}

// covers: X151 X155
#[test]
fn hail_compatible_allocator_selects_the_same_nodes_as_the_built_in_one() {
    for op in [create(), create_mirrored()] {
        let mut fixture = with_uneven_memory();
        let AllocatorInput { description, request } = gantry_placement::request::read(
            external_input(&fixture, second_instance(op.clone())).as_bytes(),
        )
        .expect("it is of the protocol");
        let mut prepared =
            Prepared::new(description, &PrepareOptions::default()).expect("it makes sense");
        let mut layout = Layout::from_description(&prepared, N1Rules::default());
        let answer = run(&mut prepared, &mut layout, &request, &AllocateOptions::default());
        let AnswerResult::Nodes(theirs) = answer.result else { panic!("{answer:?}") };
        let ours = InstanceCreate { iallocator: None, ..second_instance(op) };
        let name = ours.instance_name.clone();
        fixture.run(ours);
        let placed = fixture.state.instance_by_name(&name).expect("it was made");
        let ours: Vec<String> =
            placed.nodes().map(|node| fixture.state.name_of_node(node)).collect();
        assert_eq!(theirs, ours);
    }
}

// covers: X152 X153
#[test]
fn node_is_described_with_its_resources_and_committed_memory() {
    let mut fixture = with_uneven_memory();
    let document = parse_json(&external_input(&fixture, second_instance(create())));
    let instance = fixture.instance().clone();
    let cluster = fixture.state.cluster.clone().expect("there is one");
    let memory = instance.beparams.apply_to(&cluster.beparams).maxmem;
    let node = &document["nodes"]["node2"];
    for (key, value) in [
        ("offline", json!(false)),
        ("vm_capable", json!(true)),
        ("total_memory", json!(8192)),
        ("i_pri_memory", json!(memory)),
        ("i_pri_up_memory", json!(memory)),
        ("total_cpus", json!(fixture.info.cpus)),
    ] {
        assert_eq!(node[key], value, "{key}");
    }
    let group = node["group"].as_str().expect("an id");
    assert_eq!(document["nodegroups"][group]["name"], "default");
    assert_eq!(node["ndparams"]["spindle_count"], 1);
    fixture.set_admin_state(AdminState::Down);
    let down = self::parse_json(&external_input(&fixture, second_instance(create())));
    assert_eq!(down["nodes"]["node2"]["i_pri_memory"], memory);
    assert_eq!(down["nodes"]["node2"]["i_pri_up_memory"], 0);
}

#[test]
fn node_without_resource_data_is_described_as_offline() {
    let mut fixture = with_uneven_memory();
    fixture.change_node(3, |node| node.offline = true);
    let offline = parse_json(&external_input(&fixture, second_instance(create())));
    assert_eq!(offline["nodes"]["node3"]["offline"], true);
    assert_eq!(offline["nodes"]["node3"]["total_memory"], Value::Null);
    fixture.change_node(3, |node| node.drained = true);
    let drained = parse_json(&external_input(&fixture, second_instance(create())));
    assert_eq!(drained["nodes"]["node3"]["drained"], true);
    assert_eq!(drained["nodes"]["node3"]["free_memory"], 5000);
}

// covers: X154 X163
#[test]
fn an_instance_is_described_with_its_disks_and_nodes() {
    let fixture = with_uneven_memory();
    let document = parse_json(&external_input(&fixture, second_instance(create())));
    let web1 = &document["instances"]["web1"];
    let sizes: Vec<u64> = fixture.instance().disks.iter().map(|disk| disk.size.0).collect();
    assert_eq!(web1["nodes"], json!(["node2"]));
    assert_eq!(web1["admin_state"], "up");
    assert_eq!(web1["disk_template"], "file");
    assert_eq!(web1["disk_space_total"], sizes.iter().sum::<u64>());
    assert_eq!(web1["disks"][0]["size"], sizes[0]);
    assert_eq!(web1["hypervisor"], fixture.instance().hypervisor().as_str());
}

// covers: X155
#[test]
fn request_is_restricted_to_candidate_nodes() {
    let mut fixture = with_uneven_memory();
    let unrestricted = parse_json(&external_input(&fixture, second_instance(create())));
    assert_eq!(unrestricted["request"]["restrict-to-nodes"], Value::Null);
    assert_eq!(unrestricted["request"]["required_nodes"], 1);
    assert_eq!(unrestricted["request"]["disk_space_total"], 1024 + 512);
    fixture.node_without_images = Some(node_id(1));
    let restricted = parse_json(&external_input(&fixture, second_instance(create())));
    assert_eq!(restricted["request"]["restrict-to-nodes"], json!(["node2", "node3"]));
}

// covers: X158
#[test]
fn relocation_request_names_the_node_to_leave() {
    let mut fixture = Fixture::new();
    let diskless = InstanceCreate {
        disk_template: DiskTemplate::Diskless,
        disks: Vec::new(),
        os_type: Some("debian".into()),
        osparams: Default::default(),
        ..create()
    };
    fixture.run(diskless);
    let op =
        gantry_model::opcodes::InstanceFailover { iallocator: Some("ours".into()), ..failover() };
    let request = &parse_json(&external_input(&fixture, op))["request"];
    let expected = json!({
        "type": "relocate",
        "name": "web1",
        "disk_space_total": 0,
        "required_nodes": 1,
        "relocate_from": ["node2"],
    });
    assert_eq!(*request, expected);
}
