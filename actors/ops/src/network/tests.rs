//! Tests of the network opcodes and of address allocation.

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{InstanceCreate, InstanceFailover, OpCode};
use gantry_model::params::HypervisorKind;
use gantry_model::verify::{Code, Problem};
use serde_json::{Value, json};

use crate::fixture::{FakeNodes, Fixture, all_steps, node_id, node_name};
use crate::samples::model::{assign, connect, op, with_network, with_nics, with_rack};
use crate::samples::{create, diskless, failover, remove};
use crate::steps::guest;

fn pool_nic() -> Value {
    json!({ "network": "net1", "ip": "pool" })
}

fn with_instance_on_network() -> Fixture {
    let mut fixture = with_network(Fixture::new());
    fixture.run(with_nics(diskless(), json!([pool_nic()])));
    fixture
}

fn create_second(nic: Value) -> InstanceCreate {
    let instance_name = "web2".parse().expect("valid");
    with_nics(InstanceCreate { instance_name, ..diskless() }, json!([nic]))
}

fn addresses(fixture: &Fixture) -> Vec<String> {
    fixture.instance().addresses().map(|(_, address)| address.to_string()).collect()
}

fn modify(mut fields: Value) -> OpCode {
    fields["network_name"] = json!("net1");
    op("NETWORK_SET_PARAMS", fields)
}

// covers: O71 P72
#[test]
fn a_pool_hands_out_the_lowest_free_addresses_until_it_is_empty() {
    let mut fixture = with_network(Fixture::new());
    fixture.run(modify(json!({ "add_reserved_ips": ["10.0.0.3-10.0.0.5"] })));
    fixture.run(with_nics(diskless(), json!([pool_nic(), pool_nic()])));
    assert_eq!(addresses(&fixture), ["10.0.0.2", "10.0.0.6"]);
    assert_eq!(fixture.check_error(create_second(pool_nic())).0, FaultCode::InsufficientResources);
    fixture.run(remove());
    assert!(fixture.state.addresses.is_empty());
}

#[test]
fn an_ipv6_only_network_hands_out_addresses_from_its_pools() {
    let mut fixture = Fixture::new();
    let pools = ["2001:db8::100-2001:db8::100", "2001:db8::200-2001:db8::2ff"];
    let fields = json!({ "network_name": "net1", "network6": "2001:db8::/64", "add_pools": pools });
    fixture.run(op("NETWORK_ADD", fields));
    fixture.run(connect("net1", "default", "br1"));
    fixture.run(with_nics(diskless(), json!([pool_nic(), pool_nic()])));
    assert_eq!(addresses(&fixture), ["2001:db8::100", "2001:db8::200"]);
}

// covers: P72
#[test]
fn address_is_reserved_during_disk_creation_and_released_on_failure() {
    let mut fixture = with_network(Fixture::new());
    let op = OpCode::from(with_nics(create(), json!([pool_nic()])));
    let first = all_steps(&op, &fixture.check(&op).expect("not refused")).remove(0);
    fixture.execute(&first.action).expect("reserved");
    let text = fixture.check_error(create_second(json!({ "network": "net1", "ip": "10.0.0.2" }))).1;
    assert!(text.ends_with("is in use by a new instance"), "{text}");
    fixture.execute(&first.undo.expect("it can be undone")).expect("released");
    assert!(fixture.state.addresses.is_empty());
}

// covers: P79
#[test]
fn an_interface_that_conflicts_with_a_network_is_refused() {
    for (nic, reason) in [
        (json!({ "network": "net1", "ip": "10.0.0.2" }), "in use by web1"),
        (json!({ "network": "net1", "ip": "10.0.0.1" }), "is reserved"),
        (json!({ "network": "net1", "ip": "10.0.1.1" }), "is not in network net1"),
        (json!({ "network": "net1", "link": "br9" }), "come from network net1"),
        (json!({ "ip": "10.0.0.4" }), "add network=net1"),
        (json!({ "ip": "pool" }), "needs a network"),
    ] {
        let text = with_instance_on_network().check_error(create_second(nic)).1;
        assert!(text.starts_with("interface 0: ") && text.contains(reason), "{text}");
    }
}

// covers: O72 O74 O76
#[test]
fn networks_and_addresses_in_use_cannot_be_removed() {
    let connection = json!({ "network_name": "net1", "group_name": "default" });
    for (op, reason) in [
        (op("NETWORK_DISCONNECT", connection), "use network net1: web1"),
        (op("NETWORK_REMOVE", json!({ "network_name": "net1" })), "still connected"),
        (modify(json!({ "gateway": "10.0.0.2" })), "in use by web1"),
        (modify(json!({ "add_reserved_ips": ["10.0.0.2"] })), "in use by web1"),
    ] {
        let text = with_instance_on_network().check_error(op).1;
        assert!(text.contains(reason), "{text}");
    }
}

// covers: O75 P78
#[test]
fn an_instance_enters_only_groups_with_its_networks_and_uses_their_link() {
    let mut fixture = with_rack(with_instance_on_network());
    let failover_to_node3 =
        || OpCode::from(InstanceFailover { target_node: Some(node_name(3)), ..failover() });
    for op in [failover_to_node3(), assign("rack2", &["node2"])] {
        assert!(fixture.check_error(op).1.contains("not connected to node group rack2"));
    }
    fixture.run(connect("net1", "rack2", "br2"));
    fixture.run(failover_to_node3());
    let spec = guest::spec(&fixture.state, fixture.instance(), fixture.instance().run_epoch)
        .expect("a guest");
    assert_eq!(spec.nics[0].nicparams.link.as_deref(), Some("br2"));
    assert_eq!(spec.networks.values().next().expect("one")["NETWORK_GATEWAY"], "10.0.0.1");
}

#[test]
fn connecting_warns_about_nodes_without_the_bridge_and_skips_those_that_are_down() {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors.push(HypervisorKind::Kvm));
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "net1", "network": "10.0.0.0/29" })));
    let connect = connect("net1", "default", "nobr");
    let job_log = |fixture: &Fixture| {
        all_steps(&connect, &fixture.check(&connect).expect("not refused")).remove(0).log_message
    };
    assert_eq!(job_log(&fixture), None);
    let mut report = FakeNodes::healthy_report();
    let text = "bridge nobr does not exist".to_owned();
    report.problems.push(Problem::new(Code::NodeNet, text, "create it".to_owned()));
    fixture.nodes.health_reports.insert(node_id(2), report);
    fixture.unreachable.insert(node_id(3));
    let log = job_log(&fixture).expect("it warns");
    assert!(log.contains("Bridge nobr does not exist on node2;"), "{log}");
}
