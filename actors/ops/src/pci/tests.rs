//! Tests of pools, and of the instances that take devices from them.

use gantry_model::config::Address;
use gantry_model::opcodes::OpCode;
use gantry_model::verify::HealthReport;
use serde_json::{Value, json};

use crate::fixture::{FakeNodes, Fixture, node_id};
use crate::samples::model::{modify, op};
use crate::samples::pci::with_pools;

fn create(name: &str, mut fields: Value) -> OpCode {
    fields["instance_name"] = json!(name);
    fields["disk_template"] = json!("diskless");
    fields["os_type"] = json!("noop");
    op("INSTANCE_CREATE", fields)
}

fn with_gpu(name: &str, node: Option<&str>, start: bool) -> OpCode {
    create(name, json!({ "pnode": node, "start": start, "settings": { "pci_devices": "gpu" } }))
}

/// `web1` runs on node 2, and has that node's only card.
fn with_gpu_guest() -> Fixture {
    let mut fixture = with_pools(Fixture::new());
    fixture.run(with_gpu("web1", Some("node2"), true));
    fixture.seed += 1;
    fixture
}

#[track_caller]
fn assert_refused(fixture: &Fixture, op: OpCode, expected: &str) {
    let (_, message) = fixture.check_error(op);
    assert!(message.contains(expected), "{message}");
}

#[test]
fn a_pool_refuses_devices_that_are_taken_used_or_of_another_kind() {
    let fixture = with_pools(Fixture::new());
    let add = |devices: &[&str]| op("PCI_POOL_ADD", json!({ "name": "new", "devices": devices }));
    assert_refused(&fixture, add(&["node2=03:00.0"]), "is already in pool gpu");
    assert_refused(&fixture, add(&["node1=05:00.0"]), "it provides virtual functions");
    assert_refused(&fixture, add(&["node1=03:00.0", "node1=05:10.0"]), "without other devices");
    assert_refused(&fixture, add(&["node1=09:00.0"]), "there is no device at 0000:09:00.0");
}

#[test]
fn a_second_instance_may_exist_but_not_start() {
    let mut fixture = with_gpu_guest();
    assert_refused(&fixture, with_gpu("web2", Some("node2"), true), "have the others: web1");
    fixture.run(with_gpu("web2", Some("node2"), false));
    let start = op("INSTANCE_STARTUP", json!({ "instance_name": "web2" }));
    assert_refused(&fixture, start, "have the others: web1");
}

#[test]
fn the_allocator_chooses_a_node_with_a_free_device() {
    let mut fixture = with_gpu_guest();
    fixture.run(with_gpu("web2", None, true));
    fixture.seed += 1;
    let web2 = fixture.state.find_instance("web2").expect("created");
    assert_eq!(web2.primary, node_id(3));
    assert_refused(
        &fixture,
        with_gpu("web3", None, true),
        "no node has enough free PCI devices: 1 of pool gpu",
    );
}

#[test]
fn a_guest_with_a_device_fails_over_but_does_not_migrate() {
    let fixture = with_gpu_guest();
    let to = |name, node| op(name, json!({ "instance_name": "web1", "target_node": node }));
    assert_refused(&fixture, to("INSTANCE_MIGRATE", "node3"), "PCI devices from a pool");
    assert_refused(&fixture, to("INSTANCE_FAILOVER", "node1"), "has 0 PCI device(s)");
    fixture.check(&to("INSTANCE_FAILOVER", "node3")).expect("it has a free card");
}

#[test]
fn a_virtual_function_is_only_given_as_a_nic() {
    let fixture = with_gpu_guest();
    let whole = modify(json!({ "settings": { "pci_devices": "fast" } }));
    assert_refused(&fixture, whole, "mode=sriov,link=fast");
    let nic =
        |pool| modify(json!({ "nics": [["add", { "mode": "sriov", "link": pool, "vlan": "7" }]] }));
    assert_refused(&fixture, nic("gpu"), "has no virtual functions");
    fixture.check(&nic("fast")).expect("two are free");
}

#[test]
fn a_pool_keeps_what_its_instances_need() {
    let fixture = with_gpu_guest();
    let remove =
        |device| op("PCI_POOL_SET_PARAMS", json!({ "name": "gpu", "remove_devices": [device] }));
    assert_refused(&fixture, remove("node2=03:00.0"), "these instances: web1");
    fixture.check(&remove("node3=03:00.0")).expect("unused");
    assert_refused(&fixture, op("PCI_POOL_REMOVE", json!({ "name": "gpu" })), "instance web1");
}

#[test]
fn a_pool_keeps_the_device_that_a_guest_has() {
    let mut fixture = with_pools(Fixture::new());
    fixture.nodes.pci_guests.insert("05:10.0".parse().unwrap(), "web1".parse().unwrap());
    let remove =
        |device| op("PCI_POOL_SET_PARAMS", json!({ "name": "fast", "remove_devices": [device] }));
    let expected = "instance web1 has 0000:05:10.0 of node node2";
    assert_refused(&fixture, remove("node2=05:10.0"), expected);
    assert_refused(&fixture, op("PCI_POOL_REMOVE", json!({ "name": "fast" })), expected);
    fixture.check(&remove("node2=05:10.2")).expect("unused");
}

#[test]
fn a_network_of_virtual_functions_reserves_the_addresses_of_nodes() {
    let mut fixture = with_pools(Fixture::new());
    fixture.run(op("CLUSTER_SET_PARAMS", json!({ "enabled_hypervisors": ["fake", "kvm"] })));
    let addresses = [("eth7.100".to_owned(), "10.7.0.1".parse().unwrap())].into();
    let report = HealthReport { addresses, ..FakeNodes::healthy_report() };
    fixture.nodes.health_reports.insert(node_id(2), report);
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "lan", "network": "10.7.0.0/24" })));
    let connection = json!({
        "network_name": "lan", "group_name": "default",
        "network_mode": "sriov", "network_link": "fast", "network_vlan": "100",
    });
    fixture.run(op("NETWORK_CONNECT", connection));
    let network = fixture.state.find_network(&"lan".parse().unwrap()).expect("added");
    assert!(network.external_addresses().contains(Address("10.7.0.1".parse().unwrap())));
}

#[test]
fn a_virtual_function_needs_one_vlan() {
    let fixture = with_gpu_guest();
    for vlan in ["", ":7:8", ".7:8"] {
        let nic = json!({ "mode": "sriov", "link": "fast", "vlan": vlan });
        assert_refused(&fixture, modify(json!({ "nics": [["add", nic]] })), "a single number");
    }
}
