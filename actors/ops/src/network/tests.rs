//! Tests of the network opcodes and of address allocation.

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{InstanceCreate, InstanceFailover, OpCode};
use serde_json::{Value, json};

use crate::rig::{Rig, all_steps, node_name};
use crate::samples::model::{assign, connect, op, with_network, with_nics, with_rack};
use crate::samples::{create, diskless, failover, remove};
use crate::steps::guest;

fn pool() -> Value {
    json!({ "network": "net1", "ip": "pool" })
}

fn with_user() -> Rig {
    let mut rig = with_network(Rig::new());
    rig.run(with_nics(diskless(), json!([pool()])));
    rig
}

fn second(nic: Value) -> InstanceCreate {
    let instance_name = "web2".parse().expect("valid");
    with_nics(InstanceCreate { instance_name, ..diskless() }, json!([nic]))
}

fn addresses(rig: &Rig) -> Vec<String> {
    rig.instance().addresses().map(|(_, address)| address.to_string()).collect()
}

fn modify(mut fields: Value) -> OpCode {
    fields["network_name"] = json!("net1");
    op("NETWORK_SET_PARAMS", fields)
}

// covers: O71 P72
#[test]
fn a_pool_hands_out_the_lowest_free_addresses_until_it_is_empty() {
    let mut rig = with_network(Rig::new());
    rig.run(modify(json!({ "add_reserved_ips": ["10.0.0.3-10.0.0.5"] })));
    rig.run(with_nics(diskless(), json!([pool(), pool()])));
    assert_eq!(addresses(&rig), ["10.0.0.2", "10.0.0.6"]);
    assert_eq!(rig.refusal(second(pool())).0, FaultCode::InsufficientResources);
    rig.run(remove());
    assert!(rig.state.addresses.is_empty());
}

#[test]
fn an_ipv6_only_network_hands_out_addresses_from_its_pools() {
    let mut rig = Rig::new();
    let pools = ["2001:db8::100-2001:db8::100", "2001:db8::200-2001:db8::2ff"];
    let fields = json!({ "network_name": "net1", "network6": "2001:db8::/64", "add_pools": pools });
    rig.run(op("NETWORK_ADD", fields));
    rig.run(connect("net1", "default", "br1"));
    rig.run(with_nics(diskless(), json!([pool(), pool()])));
    assert_eq!(addresses(&rig), ["2001:db8::100", "2001:db8::200"]);
}

// covers: P72
#[test]
fn an_address_is_set_aside_while_the_disks_are_made_and_free_again_after_a_failure() {
    let mut rig = with_network(Rig::new());
    let op = OpCode::from(with_nics(create(), json!([pool()])));
    let first = all_steps(&op, &rig.check(&op).expect("not refused")).remove(0);
    rig.act(&first.act).expect("reserved");
    let text = rig.refusal(second(json!({ "network": "net1", "ip": "10.0.0.2" }))).1;
    assert!(text.ends_with("is in use by a new instance"), "{text}");
    rig.act(&first.undo.expect("it can be undone")).expect("released");
    assert!(rig.state.addresses.is_empty());
}

// covers: P79
#[test]
fn an_interface_that_conflicts_with_a_network_is_refused() {
    for (nic, why) in [
        (json!({ "network": "net1", "ip": "10.0.0.2" }), "in use by web1"),
        (json!({ "network": "net1", "ip": "10.0.0.1" }), "is reserved"),
        (json!({ "network": "net1", "ip": "10.0.1.1" }), "is not in network net1"),
        (json!({ "network": "net1", "link": "br9" }), "come from network net1"),
        (json!({ "ip": "10.0.0.4" }), "add network=net1"),
        (json!({ "ip": "pool" }), "needs a network"),
    ] {
        let text = with_user().refusal(second(nic)).1;
        assert!(text.starts_with("interface 0: ") && text.contains(why), "{text}");
    }
}

// covers: O72 O74 O76
#[test]
fn what_an_instance_uses_is_not_taken_away() {
    let both = json!({ "network_name": "net1", "group_name": "default" });
    for (op, why) in [
        (op("NETWORK_DISCONNECT", both), "use network net1: web1"),
        (op("NETWORK_REMOVE", json!({ "network_name": "net1" })), "still connected"),
        (modify(json!({ "gateway": "10.0.0.2" })), "in use by web1"),
        (modify(json!({ "add_reserved_ips": ["10.0.0.2"] })), "in use by web1"),
    ] {
        let text = with_user().refusal(op).1;
        assert!(text.contains(why), "{text}");
    }
}

// covers: O75 P78
#[test]
fn an_instance_enters_only_groups_with_its_networks_and_uses_their_link() {
    let mut rig = with_rack(with_user());
    let away = || OpCode::from(InstanceFailover { target_node: Some(node_name(3)), ..failover() });
    for op in [away(), assign("rack2", &["node2"])] {
        assert!(rig.refusal(op).1.contains("not connected to node group rack2"));
    }
    rig.run(connect("net1", "rack2", "br2"));
    rig.run(away());
    let spec = guest::spec(&rig.state, rig.instance(), rig.instance().run_epoch).expect("a guest");
    assert_eq!(spec.nics[0].nicparams.link.as_deref(), Some("br2"));
    assert_eq!(spec.networks.values().next().expect("one")["NETWORK_GATEWAY"], "10.0.0.1");
}
