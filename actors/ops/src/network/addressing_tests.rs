//! Tests of two address families, network options, gateways and changed connections.

use gantry_model::config::GuestSpec;
use gantry_model::opcodes::{InstanceCreate, NetworkConnect, OpCode};
use gantry_model::verify::HealthReport;
use serde_json::{Value, json};

use crate::fixture::{FakeNodes, Fixture, node_id};
use crate::samples::exports::{export, import};
use crate::samples::model::{connect, modify, op, with_network, with_nics};
use crate::samples::{create, diskless, remove};
use crate::steps::guest;

fn modify_network(mut fields: Value) -> OpCode {
    fields["network_name"] = json!("net1");
    op("NETWORK_SET_PARAMS", fields)
}

fn reconnect(mode: &str, link: &str) -> OpCode {
    let fields = json!({
        "network_name": "net1", "group_name": "default", "replace": true,
        "network_mode": mode, "network_link": link,
    });
    op("NETWORK_CONNECT", fields)
}

fn pool_nic() -> Value {
    json!({ "network": "net1", "ip": "pool" })
}

/// `net1` has 10.0.0.0/29 and 2001:db8::/64.
fn dual_stack() -> Fixture {
    let mut fixture = with_network(Fixture::new());
    fixture.run(modify_network(json!({ "network6": "2001:db8::/64", "gateway6": "2001:db8::1" })));
    fixture
}

fn with_instance(mut fixture: Fixture, nic: Value) -> Fixture {
    fixture.run(with_nics(diskless(), json!([nic])));
    fixture
}

/// The addresses that the state has reserved in all networks.
fn used(fixture: &Fixture) -> Vec<String> {
    let networks = fixture.state.addresses.values();
    networks.flat_map(|used| used.keys()).map(ToString::to_string).collect()
}

fn spec(fixture: &Fixture) -> GuestSpec {
    guest::spec(&fixture.state, fixture.instance(), fixture.instance().run_epoch).expect("a guest")
}

#[test]
fn an_interface_gets_the_families_that_it_asks_for_and_releases_them() {
    for (mut nic, expected) in [
        (json!({ "ip": "pool" }), "10.0.0.2 2001:db8::2"),
        (json!({ "ip": "pool", "ip6": "none" }), "10.0.0.2"),
        (json!({ "ip6": "pool" }), "2001:db8::2"),
        (json!({ "ip": "10.0.0.5" }), "10.0.0.5"),
        (json!({ "ip": "pool", "ip6": "2001:db8::77" }), "10.0.0.2 2001:db8::77"),
    ] {
        nic["network"] = json!("net1");
        let mut fixture = with_instance(dual_stack(), nic);
        assert_eq!(used(&fixture).join(" "), expected);
        fixture.run(remove());
        assert!(fixture.state.addresses.is_empty());
    }
}

#[test]
fn a_pool_limits_only_its_own_family() {
    let mut fixture = dual_stack();
    fixture.run(modify_network(json!({ "add_pools": ["2001:db8::100-2001:db8::1ff"] })));
    assert_eq!(used(&with_instance(fixture, pool_nic())), ["10.0.0.2", "2001:db8::100"]);
}

#[test]
fn an_ipv6_address_that_conflicts_is_refused() {
    let fixture = with_instance(dual_stack(), pool_nic());
    for (nic, reason) in [
        (json!({ "network": "net1", "ip6": "2001:db8::2" }), "in use by web1"),
        (json!({ "network": "net1", "ip": "2001:db8::2" }), "in use by web1"),
        (json!({ "network": "net1", "ip6": "2001:db8::1" }), "is reserved"),
        (json!({ "network": "net1", "ip6": "2001:db8:1::1" }), "is not in network net1"),
        (json!({ "network": "net1", "ip": "2001:db8::8", "ip6": "pool" }), "both IPv6"),
        (json!({ "ip6": "2001:db8::8" }), "add network=net1"),
        (json!({ "ip6": "pool" }), "needs a network"),
    ] {
        let second = InstanceCreate { instance_name: "web2".parse().expect("valid"), ..diskless() };
        let text = fixture.check_error(with_nics(second, json!([nic]))).1;
        assert!(text.contains(reason), "{text}");
    }
}

#[test]
fn a_new_ip_leaves_ip6_alone_unless_the_interface_leaves_its_network() {
    let mut fixture = with_instance(dual_stack(), pool_nic());
    fixture.run(modify(json!({ "nics": [["modify", 0, { "ip": "10.0.0.5" }]] })));
    assert_eq!(used(&fixture), ["10.0.0.5", "2001:db8::2"]);
    fixture.run(modify(json!({ "nics": [["modify", 0, { "ip": "none", "network": "none" }]] })));
    assert_eq!(fixture.instance().nics[0].addresses().count(), 0);
    assert!(fixture.state.addresses.is_empty());
}

#[test]
fn an_import_restores_both_addresses() {
    let mut fixture = dual_stack();
    let nic = json!({ "network": "net1", "ip": "10.0.0.5", "ip6": "2001:db8::77" });
    fixture.run(with_nics(create(), json!([nic])));
    fixture.seed = 8;
    fixture.run(export(json!({ "remove_instance": true })));
    assert!(fixture.state.addresses.is_empty());
    fixture.seed = 9;
    fixture.run(import(json!({})));
    assert_eq!(used(&fixture), ["10.0.0.5", "2001:db8::77"]);
}

#[test]
fn an_imported_copy_gets_another_address_if_its_own_was_reserved_since() {
    let mut fixture = with_network(Fixture::new());
    fixture.run(with_nics(create(), json!([pool_nic()])));
    fixture.seed = 8;
    fixture.run(export(json!({ "remove_instance": true })));
    fixture.run(modify_network(json!({ "add_reserved_ips": ["10.0.0.2"] })));
    fixture.seed = 9;
    fixture.run(import(json!({ "nics": [{ "mac": "generate" }] })));
    assert_eq!(used(&fixture), ["10.0.0.3"]);
}

#[test]
fn a_guest_gets_the_options_and_an_outside_gateway_of_its_network() {
    let mut fixture = with_instance(dual_stack(), pool_nic());
    fixture.run(modify_network(json!({
        "gateway": "10.255.0.1", "mtu": 1400,
        "name_servers": ["192.0.2.53", "2001:db8::53"], "search_domains": ["example.com"],
    })));
    let with_options = spec(&fixture);
    let variables = with_options.networks.values().next().expect("one");
    assert_eq!(with_options.nics[0].mtu, Some(1400));
    assert_eq!(variables["NETWORK_GATEWAY"], "10.255.0.1");
    assert_eq!(variables["NETWORK_NAME_SERVERS"], "192.0.2.53 2001:db8::53");
    assert_eq!(variables["NETWORK_SEARCH_DOMAINS"], "example.com");

    fixture.run(modify_network(json!({ "mtu": 0, "name_servers": [] })));
    let without = spec(&fixture);
    assert_eq!(without.nics[0].mtu, None);
    assert!(without.networks.values().all(|names| !names.contains_key("NETWORK_NAME_SERVERS")));
}

#[test]
fn an_invalid_option_is_refused_with_its_name() {
    let fixture = dual_stack();
    for (field, value) in [
        ("mtu", json!(1279)),
        ("mtu", json!(65_522)),
        ("gateway", json!("224.0.0.1")),
        ("name_servers", json!(["10.1.0.1", "10.1.0.2", "10.1.0.3", "10.1.0.4"])),
        ("name_servers", json!(["0.0.0.0"])),
        ("search_domains", json!(["a.example\nup reboot"])),
    ] {
        let text = fixture.check_error(modify_network(json!({ field: value }))).1;
        assert!(text.starts_with(field), "{text}");
    }
}

#[test]
fn a_network_without_addresses_only_provides_its_link() {
    let mut fixture = Fixture::new();
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "net1" })));
    fixture.run(connect("net1", "default", "br1"));
    let text = fixture.check_error(with_nics(diskless(), json!([pool_nic()]))).1;
    assert!(text.contains("has no subnet"), "{text}");
    let fixture = with_instance(fixture, json!({ "network": "net1" }));
    assert_eq!(spec(&fixture).nics[0].nicparams.link.as_deref(), Some("br1"));
}

#[test]
fn a_network_in_use_gets_another_link_only_on_request() {
    let mut fixture = with_instance(dual_stack(), pool_nic());
    fixture.run(connect("net1", "default", "br2"));
    assert_eq!(spec(&fixture).nics[0].nicparams.link.as_deref(), Some("br1"));
    fixture.run(reconnect("bridged", "br2"));
    assert_eq!(spec(&fixture).nics[0].nicparams.link.as_deref(), Some("br2"));
}

#[test]
fn a_network_cannot_become_routed_while_an_interface_has_no_address() {
    let fixture = with_instance(dual_stack(), json!({ "network": "net1" }));
    let text = fixture.check_error(reconnect("routed", "main")).1;
    assert!(text.starts_with("network_mode: ") && text.ends_with("web1"), "{text}");
}

#[test]
fn an_address_that_a_guest_may_still_use_is_free_only_after_its_next_start() {
    for hotplug in [false, true] {
        let mut fixture = with_network(Fixture::new());
        fixture.run(with_nics(InstanceCreate { start: true, ..diskless() }, json!([pool_nic()])));
        let nics = json!([["modify", 0, { "ip": "10.0.0.5" }]]);
        fixture.run(modify(json!({ "nics": nics, "hotplug": hotplug })));
        let add = |name: &str, ip: &str| {
            let base = InstanceCreate { instance_name: name.parse().expect("valid"), ..diskless() };
            with_nics(base, json!([{ "network": "net1", "ip": ip }]))
        };
        let text = fixture.check_error(add("web2", "10.0.0.2")).1;
        assert!(text.contains("the guest of web1 may use"), "{text}");
        fixture.seed += 1;
        fixture.run(add("web2", "pool"));
        assert_eq!(used(&fixture), ["10.0.0.3", "10.0.0.5"]);

        for name in ["INSTANCE_SHUTDOWN", "INSTANCE_STARTUP"] {
            fixture.run(op(name, json!({ "instance_name": "web1" })));
        }
        fixture.seed += 1;
        fixture.run(add("web3", "pool"));
        assert_eq!(used(&fixture), ["10.0.0.2", "10.0.0.3", "10.0.0.5"]);
    }
}

/// `net2` is the first half of `net1`, and is not connected.
fn with_overlap() -> Fixture {
    let mut fixture = with_network(Fixture::new());
    fixture.seed += 1;
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "net2", "network": "10.0.0.0/30" })));
    fixture
}

fn connect_second(link: &str, conflicts_check: bool) -> OpCode {
    let OpCode::NetworkConnect(op) = connect("net2", "default", link) else { unreachable!() };
    NetworkConnect { conflicts_check, ..op }.into()
}

fn link_of_first(fixture: &Fixture) -> String {
    let mut links = fixture.state.groups.values().flat_map(|group| group.networks.values());
    links.next().expect("it is connected").link.clone()
}

#[test]
fn overlapping_networks_need_links_of_their_own() {
    let fixture = with_overlap();
    let text = fixture.check_error(connect_second(&link_of_first(&fixture), true)).1;
    assert!(text.contains("overlaps 10.0.0.0/29 of network net1"), "{text}");
    fixture.check(&connect_second("other", true)).expect("accepted");
}

#[test]
fn a_pool_skips_the_addresses_that_another_network_uses_on_its_link() {
    let mut fixture = with_overlap();
    fixture.run(connect_second(&link_of_first(&fixture), false));
    fixture.run(with_nics(diskless(), json!([{ "network": "net2", "ip": "10.0.0.2" }])));
    fixture.seed += 1;
    let instance_name = "web2".parse().expect("a valid name");
    let second = |nic| {
        with_nics(
            InstanceCreate { instance_name: Clone::clone(&instance_name), ..diskless() },
            json!([nic]),
        )
    };
    let text = fixture.check_error(second(json!({ "network": "net1", "ip": "10.0.0.2" }))).1;
    assert!(text.contains("web1 has IP address 10.0.0.2 on the same link"), "{text}");
    fixture.run(second(pool_nic()));
    assert!(used(&fixture).contains(&"10.0.0.3".to_owned()));
}

#[test]
fn a_creation_locks_the_networks_that_overlap_its_own() {
    let mut fixture = with_overlap();
    fixture.run(connect_second(&link_of_first(&fixture), false));
    let locks = fixture.locks(with_nics(diskless(), json!([pool_nic()]))).concat();
    assert_eq!(locks.iter().filter(|lock| lock.starts_with("network/")).count(), 2, "{locks:?}");
}

#[test]
fn two_interfaces_in_overlapping_networks_get_different_addresses() {
    let mut fixture = with_overlap();
    fixture.run(connect_second(&link_of_first(&fixture), false));
    fixture.run(with_nics(diskless(), json!([{ "network": "net2", "ip": "pool" }, pool_nic()])));
    let nics = &fixture.instance().nics;
    assert_ne!(nics[0].ip, nics[1].ip);
}

#[test]
fn a_new_subnet_reserves_the_addresses_that_nodes_have_in_it() {
    let mut fixture = with_network(Fixture::new());
    let addresses = [(link_of_first(&fixture).as_str(), "2001:db8::1"), ("other", "2001:db8::2")]
        .map(|(interface, ip)| (interface.to_owned(), ip.parse().expect("an address")))
        .into();
    let report = HealthReport { addresses, ..FakeNodes::healthy_report() };
    fixture.nodes.health_reports.insert(node_id(3), report);
    fixture.run(modify_network(json!({ "network6": "2001:db8::/64" })));
    let fixture = with_instance(fixture, json!({ "network": "net1", "ip6": "pool" }));
    assert_eq!(used(&fixture), ["2001:db8::2"]);
}

#[test]
fn the_master_cannot_get_the_address_of_a_guest() {
    let fixture = with_instance(with_network(Fixture::new()), pool_nic());
    let change = json!({ "master_ip": "10.0.0.2", "master_netdev": "eth0" });
    let text = fixture.check_error(op("CLUSTER_SET_PARAMS", change)).1;
    assert!(text.contains("is the address of instance web1"), "{text}");
}
