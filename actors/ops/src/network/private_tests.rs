//! Tests of private networks: their creation, members, owners and forwarded ports.

use gantry_model::accounts::{AccountChange, ProjectChange};
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::{Instance, Network, NicMode, Subnet};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::{InstanceCreate, OpCode, OpRequest};
use gantry_model::rpc::facts::{Fact, NetworkSurvey};
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps, node, node_id};
use crate::samples::backups::backup_of;
use crate::samples::backups::with_repository;
use crate::samples::disks::clone_op;
use crate::samples::exports::{export, import, with_kvm};
use crate::samples::model::{connect, modify, op, with_network, with_nics, with_rack};
use crate::samples::private_networks::{
    add_forward, create_network, remove_forward, remove_network, with_forward, with_lab,
    with_member,
};
use crate::samples::{create, diskless, remove};
use crate::steps::guest;

fn find<'a>(fixture: &'a Fixture, name: &str) -> &'a Network {
    fixture.state.find_network(&name.parse().unwrap()).unwrap()
}

fn survey_of(fixture: &mut Fixture, number: u8) -> &mut NetworkSurvey {
    fixture.surveys.entry(node_id(number)).or_default()
}

fn subnets(texts: &[&str]) -> Vec<Subnet> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// Runs an opcode with a seed of its own, so that it generates new IDs.
fn run(fixture: &mut Fixture, op: impl Into<OpCode>) {
    fixture.seed += 1;
    fixture.run(op);
}

/// Asserts that the opcode is refused before its first step.
#[track_caller]
fn assert_refused(fixture: &Fixture, op: impl Into<OpCode>, reason: &str) {
    let op = op.into();
    let result = crate::check_arguments(&op).and_then(|()| fixture.check(&op).map(drop));
    let text = result.expect_err(reason).message;
    assert!(text.contains(reason), "{text}");
}

/// Plans `first`, runs `second` before its steps, and returns the error with which `first` fails.
fn lose_race(mut fixture: Fixture, first: &OpCode, second: OpCode) -> String {
    let steps = all_steps(first, &fixture.check(first).unwrap());
    run(&mut fixture, second);
    steps.iter().find_map(|step| fixture.execute(&step.action).err()).expect("it fails").message
}

fn create_instance(name: &str, nic: Value) -> InstanceCreate {
    with_nics(InstanceCreate { instance_name: name.parse().unwrap(), ..diskless() }, json!([nic]))
}

fn rename_lab() -> OpCode {
    op("NETWORK_RENAME", json!({ "network_name": "lab", "new_name": "stage" }))
}

fn addresses(instance: &Instance) -> Vec<String> {
    instance.addresses().map(|(_, address)| address.to_string()).collect()
}

#[test]
fn a_chosen_subnet_avoids_routes_and_other_networks() {
    let mut fixture = with_kvm();
    survey_of(&mut fixture, 2).routes = subnets(&["10.0.0.0/8", "172.16.0.0/12"]);
    survey_of(&mut fixture, 3).routes = subnets(&["192.168.0.0/17", "192.168.128.0/18"]);
    run(
        &mut fixture,
        op("NETWORK_ADD", json!({ "network_name": "a", "network": "192.168.200.0/24" })),
    );
    run(&mut fixture, create_network("b", json!({ "subnet": "192.168.224.0/19" })));
    run(&mut fixture, create_network("lab", json!({})));
    assert_eq!(find(&fixture, "lab").subnet, "192.168.208.0/20".parse().ok());
    assert_refused(&fixture, create_network("full", json!({})), "route all private ranges");
}

#[test]
fn a_given_subnet_that_collides_or_is_unusable_is_refused() {
    let mut fixture = with_lab();
    survey_of(&mut fixture, 3).routes = subnets(&["10.7.0.0/16", "fd00:7::/48"]);
    for (field, subnet, reason) in [
        ("subnet", "10.9.0.0/16", "overlaps network lab"),
        ("subnet6", "fd00:9::/64", "overlaps network lab"),
        ("subnet", "10.7.1.0/24", "which node node3 uses"),
        ("subnet6", "fd00:7::/64", "which node node3 uses"),
        ("subnet", "192.0.2.0/24", "the cluster's address"),
        ("subnet", "10.1.0.0/27", "from /16 to /26"),
        ("subnet", "127.1.0.0/24", "routable"),
        ("subnet6", "fe80::/64", "routable"),
    ] {
        assert_refused(&fixture, create_network("new", json!({ field: subnet })), reason);
    }
}

#[test]
fn concurrent_creations_cannot_take_the_same_subnet() {
    let create = |name| create_network(name, json!({ "subnet": "10.9.0.0/24" }));
    assert!(lose_race(with_kvm(), &create("a"), create("b")).contains("overlaps network b"));
}

#[test]
fn a_node_that_is_down_causes_a_warning_and_one_that_declines_an_error() {
    let mut fixture = with_kvm();
    let create = create_network("lab", json!({}));
    fixture.unreachable.insert(node_id(3));
    let log = all_steps(&create, &fixture.check(&create).unwrap()).remove(0).log_message.unwrap();
    assert!(log.contains("WARNING: Node node3 does not respond"), "{log}");
    fixture.fact_override = Some(Fact::No { reason: "dnsmasq is missing".into() });
    assert_refused(&fixture, create, "dnsmasq is missing");
}

#[test]
fn the_mtu_fits_the_narrowest_tunnel_and_is_larger_than_usual_only_on_request() {
    let with_limits = |limits: [Option<u32>; 2]| {
        let mut fixture = with_kvm();
        survey_of(&mut fixture, 2).tunnel_mtu = limits[0];
        survey_of(&mut fixture, 3).tunnel_mtu = limits[1];
        fixture
    };
    for (limits, requested, expected) in [
        ([None, None], None, 1450),
        ([Some(8950), Some(8950)], None, 1450),
        ([Some(8950), Some(1370)], None, 1370),
        ([Some(8950), None], Some(8950), 8950),
    ] {
        let mut fixture = with_limits(limits);
        run(&mut fixture, create_network("lab", json!({ "mtu": requested })));
        assert_eq!(find(&fixture, "lab").options.mtu, Some(expected), "{limits:?}");
    }
    let too_large = create_network("lab", json!({ "mtu": 1451 }));
    assert_refused(&with_limits([Some(8950), Some(1450)]), too_large, "node3 carry at most 1450");
}

#[test]
fn the_mtu_cannot_be_raised_beyond_the_tunnels() {
    let mut fixture = with_lab();
    survey_of(&mut fixture, 3).tunnel_mtu = Some(1450);
    let raise = op("NETWORK_SET_PARAMS", json!({ "network_name": "lab", "mtu": 1500 }));
    assert_refused(&fixture, raise, "node3 carry at most 1450");
}

#[test]
fn no_other_network_can_overlap_a_private_one() {
    let add = op("NETWORK_ADD", json!({ "network_name": "lan", "network": "10.9.0.0/16" }));
    let create = create_network("lab", json!({ "subnet": "10.9.0.0/24" }));
    assert!(lose_race(with_kvm(), &add, create).contains("overlaps network lab"));
}

#[test]
fn chosen_addresses_are_protected_from_spoofing_too() {
    let mut fixture = with_lab();
    let nics = json!([{ "network": "lab", "ip": "10.9.0.77", "ip6": "none" }]);
    run(&mut fixture, with_nics(diskless(), nics));
    assert_eq!(fixture.instance().nics[0].firewall.antispoof, Some(AntiSpoof::Ip));
}

#[test]
fn a_new_group_is_connected_and_can_be_removed_again() {
    let mut fixture = with_lab();
    let n_groups =
        |fixture: &Fixture| fixture.state.groups_connected_to(find(fixture, "lab").uuid).count();
    run(&mut fixture, op("GROUP_ADD", json!({ "group_name": "rack2" })));
    assert_eq!(n_groups(&fixture), 2);
    run(&mut fixture, op("GROUP_REMOVE", json!({ "group_name": "rack2" })));
    assert_eq!(n_groups(&fixture), 1);
}

/// The last byte of the address that each of the nodes 1 to 4 has in `lab`.
fn node_addresses(fixture: &Fixture) -> [Option<u8>; 4] {
    let addresses = &find(fixture, "lab").private.as_ref().unwrap().node_addresses;
    [1, 2, 3, 4].map(|number| {
        addresses.get(&node_id(number))?.to_string().strip_prefix("10.9.0.")?.parse().ok()
    })
}

#[test]
fn a_new_node_gets_the_highest_address_that_no_guest_has() {
    let mut fixture = with_lab();
    run(&mut fixture, create_instance("web1", json!({ "network": "lab", "ip": "10.9.0.251" })));
    fixture.apply_config(&[ConfigDelta::NodeAdd(Box::new(node(4)))]).unwrap();
    assert_eq!(node_addresses(&fixture), [Some(254), Some(253), Some(252), Some(250)]);
}

#[test]
fn a_removed_node_loses_its_address_and_the_others_keep_theirs() {
    let mut fixture = with_lab();
    fixture.apply_config(&[ConfigDelta::NodeRemove { node: node_id(2) }]).unwrap();
    assert_eq!(node_addresses(&fixture), [Some(254), None, Some(252), None]);
}

#[test]
fn a_guest_cannot_force_its_way_to_the_address_of_a_node() {
    let mut fixture = with_lab();
    let request = create_instance("web1", json!({ "network": "lab", "ip": "10.9.0.254" }));
    assert_refused(&fixture, request.clone(), "is reserved");
    let forced = OpCode::from(InstanceCreate { conflicts_check: false, ..request });
    let steps = all_steps(&forced, &fixture.check(&forced).unwrap());
    let fault = steps.iter().find_map(|step| fixture.execute(&step.action).err()).unwrap();
    assert!(fault.message.contains("belongs to a node"), "{fault}");
}

#[test]
fn an_interface_that_enters_gets_both_addresses_and_anti_spoofing() {
    let enter = json!({ "network": "lab" });
    for (old, change) in [
        (json!([]), json!(["add", enter])),
        (json!([{}]), json!(["modify", 0, enter])),
        (json!([{ "network": "net1", "ip": "10.0.0.2" }]), json!(["modify", 0, enter])),
    ] {
        let mut fixture = with_network(with_lab());
        run(&mut fixture, with_nics(diskless(), old));
        run(&mut fixture, modify(json!({ "nics": [change] })));
        let instance = fixture.instance();
        assert_eq!(addresses(instance), ["10.9.0.2", "fd00:9::2"], "{change}");
        let nic = guest::spec(&fixture.state, instance, instance.run_epoch).unwrap().nics.remove(0);
        assert_eq!(nic.firewall.antispoof, Some(AntiSpoof::Ip), "{change}");
        assert_eq!((nic.nicparams.mode, nic.mtu), (Some(NicMode::Private), Some(1450)));
    }
}

#[test]
fn an_interface_cannot_go_without_an_ipv4_address() {
    let fixture = with_member();
    let reason = "needs pool or an IPv4 address";
    let without = json!({ "network": "lab", "ip": "none" });
    assert_refused(&fixture, create_instance("web2", without), reason);
    assert_refused(&fixture, modify(json!({ "nics": [["modify", 0, { "ip": "none" }]] })), reason);
}

#[test]
fn the_mode_private_cannot_be_chosen() {
    let fixture = with_network(with_member());
    let link = find(&fixture, "lab").private.as_ref().unwrap().vni.bridge_name();
    let params = json!({ "mode": "private", "link": link });
    let nic = json!({ "mode": "private", "link": link, "ip": "10.8.0.9" });
    for fields in [
        json!({
            "OP_ID": "OP_INSTANCE_CREATE", "instance_name": "web2", "disk_template": "diskless",
            "os_type": "debian", "pnode": "node2", "nics": [nic],
        }),
        json!({
            "OP_ID": "OP_INSTANCE_SET_PARAMS", "instance_name": "web1", "nics": [["add", nic]],
        }),
        json!({
            "OP_ID": "OP_INSTANCE_CLONE", "instance_name": "web1", "new_name": "web2",
            "nics": [{}, nic],
        }),
        json!({ "OP_ID": "OP_CLUSTER_SET_PARAMS", "nicparams": params }),
        json!({
            "OP_ID": "OP_NETWORK_CONNECT", "network_name": "net1", "group_name": "default",
            "network_mode": "private", "network_link": link, "replace": true,
        }),
    ] {
        match OpRequest::from_ganeti(&fields) {
            Ok(request) => assert_refused(&fixture, request.op, "mode private cannot be chosen"),
            Err(error) => assert!(error.to_string().contains("mode"), "{fields}: {error}"),
        }
    }
}

#[test]
fn an_export_cannot_choose_the_mode_private() {
    let mut fixture = with_lab();
    run(&mut fixture, with_nics(create(), json!([{ "ip": "10.8.0.9" }])));
    run(&mut fixture, export(json!({ "remove_instance": true })));
    for config in fixture.nodes.exports.values_mut() {
        config.set("instance", "nic0_mode", "private");
    }
    assert_refused(&fixture, import(json!({})), "mode private cannot be chosen");
}

#[test]
fn connections_subnets_and_gateways_cannot_change() {
    let fixture = with_lab();
    let disconnect = json!({ "network_name": "lab", "group_name": "default" });
    let set = |field: &str, value: Value| {
        op("NETWORK_SET_PARAMS", json!({ "network_name": "lab", field: value }))
    };
    for change in [
        connect("lab", "default", "br1"),
        op("NETWORK_DISCONNECT", disconnect),
        set("gateway", json!("10.9.0.9")),
        set("gateway6", json!("none")),
        set("network6", json!("fd00:8::/64")),
        set("mtu", json!(0)),
    ] {
        assert_refused(&fixture, change, "network lab is private");
    }
}

#[test]
fn a_network_is_removed_with_its_connections_once_no_instance_uses_it() {
    let mut fixture = with_rack(with_forward());
    assert_refused(&fixture, remove_network(), "use network lab: web1");
    run(&mut fixture, remove());
    run(&mut fixture, remove_network());
    assert!(fixture.state.networks.is_empty());
    assert!(fixture.state.groups.values().all(|group| group.networks.is_empty()));
}

#[test]
fn a_removal_fails_if_an_instance_enters_meanwhile() {
    let enter = create_instance("web1", json!({ "network": "lab" })).into();
    assert!(lose_race(with_lab(), &remove_network(), enter).contains("is in use"));
}

fn change_accounts(fixture: &mut Fixture, change: AccountChange) -> Result<(), Fault> {
    fixture.apply_config(&[ConfigDelta::Account(Box::new(change))])
}

fn list_network(fixture: &mut Fixture, project: &str, network: &str) -> Result<(), Fault> {
    let change = ProjectChange::Networks([network.parse().unwrap()].into());
    change_accounts(fixture, AccountChange::ChangeProject(project.parse().unwrap(), change))
}

fn networks_of_shop(fixture: &Fixture) -> Vec<String> {
    let shop = fixture.state.find_project(&"shop".parse().unwrap()).unwrap();
    shop.networks.iter().map(ToString::to_string).collect()
}

/// The projects `shop` and `blog` exist, and `shop` owns `lab`.
fn with_owner() -> Fixture {
    let mut fixture = with_kvm();
    for name in ["shop", "blog"] {
        change_accounts(&mut fixture, AccountChange::AddProject(name.parse().unwrap())).unwrap();
    }
    run(&mut fixture, create_network("lab", json!({ "project": "shop" })));
    fixture
}

fn create_in_project(project: &str) -> InstanceCreate {
    let settings = Some([("project", project)].into_iter().collect());
    InstanceCreate { settings, ..create_instance("web1", json!({ "network": "lab" })) }
}

const ONLY_FOR_SHOP: &str = "only for the instances of project shop";

#[test]
fn the_owner_must_exist() {
    let create = create_network("lab", json!({ "project": "shop" }));
    assert_eq!(with_kvm().check_error(create).0, FaultCode::UnknownEntity);
}

#[test]
fn only_instances_of_the_owner_can_enter() {
    let mut fixture = with_owner();
    for project in ["none", "blog"] {
        assert_refused(&fixture, create_in_project(project), ONLY_FOR_SHOP);
    }
    run(&mut fixture, diskless());
    let nics = json!([["add", { "network": "lab" }]]);
    assert_refused(&fixture, modify(json!({ "nics": nics })), ONLY_FOR_SHOP);
    run(&mut fixture, modify(json!({ "nics": nics, "settings": { "project": "shop" } })));
}

#[test]
fn an_instance_leaves_the_owner_only_without_its_interface() {
    let mut fixture = with_owner();
    run(&mut fixture, create_in_project("shop"));
    let settings = json!({ "project": "blog" });
    assert_refused(&fixture, modify(json!({ "settings": settings })), ONLY_FOR_SHOP);
    run(&mut fixture, modify(json!({ "settings": settings, "nics": [["remove", 0, {}]] })));
}

#[test]
fn the_owner_is_removed_only_after_its_network() {
    let mut fixture = with_owner();
    let remove_shop = || AccountChange::RemoveProject("shop".parse().unwrap());
    let fault = change_accounts(&mut fixture, remove_shop()).unwrap_err();
    assert!(fault.message.contains("owns network lab"), "{fault}");
    run(&mut fixture, remove_network());
    assert!(networks_of_shop(&fixture).is_empty());
    change_accounts(&mut fixture, remove_shop()).unwrap();
}

#[test]
fn only_the_owner_lists_the_network_even_after_a_rename() {
    let mut fixture = with_owner();
    let check = |fixture: &mut Fixture, name: &str| {
        assert_eq!(networks_of_shop(fixture), [name]);
        let fault = list_network(fixture, "blog", name).unwrap_err();
        assert!(fault.message.contains("belongs to project shop"), "{fault}");
    };
    check(&mut fixture, "lab");
    run(&mut fixture, rename_lab());
    check(&mut fixture, "stage");
}

/// Each forward that the nodes are told about, as `PORT INSTANCE`.
fn forwards(fixture: &Fixture) -> Vec<String> {
    let forwards = fixture.state.network_specs().into_iter().flat_map(|spec| spec.forwards);
    let name_of = |uuid| fixture.state.name_of(uuid).unwrap_or_default();
    forwards.map(|forward| format!("{} {}", forward.port, name_of(forward.instance.0))).collect()
}

#[test]
fn a_port_that_is_in_use_cannot_be_forwarded() {
    let mut fixture = with_forward();
    survey_of(&mut fixture, 3).ports.push("22".parse().unwrap());
    for (port, reason) in [
        ("8080", "already forwarded to web1"),
        ("22", "a program on node node3 listens"),
        ("53", "DNS or DHCP"),
        ("4789/udp", "the tunnels"),
        ("1811/udp", "its daemons"),
        ("11000", "displays and DRBD"),
    ] {
        assert_refused(&fixture, add_forward("lab", port, "web1"), reason);
    }
}

#[test]
fn tcp_and_udp_ports_are_added_and_removed_separately() {
    let mut fixture = with_forward();
    assert_refused(&fixture, remove_forward("8080/udp"), "is not forwarded");
    run(&mut fixture, add_forward("lab", "8080/udp", "web1"));
    run(&mut fixture, remove_forward("8080"));
    assert_eq!(forwards(&fixture), ["8080/udp web1"]);
}

#[test]
fn a_port_leads_only_to_a_member_of_a_private_network() {
    let mut fixture = with_network(with_lab());
    run(&mut fixture, create_instance("web1", json!({ "network": "net1" })));
    assert_refused(&fixture, add_forward("net1", "80", "web1"), "is not private");
    assert_refused(&fixture, add_forward("lab", "80", "web1"), "has no interface in network lab");
}

#[test]
fn a_port_leads_into_only_one_network() {
    let mut fixture = with_forward();
    run(&mut fixture, create_network("other", json!({})));
    run(&mut fixture, create_instance("web2", json!({ "network": "other" })));
    assert_refused(&fixture, add_forward("other", "8080", "web2"), "remove-forward lab 8080/tcp");
    let loser = add_forward("other", "80", "web2");
    let text = lose_race(fixture, &loser, add_forward("lab", "80", "web1"));
    assert!(text.contains("already forwarded into network lab"), "{text}");
}

#[test]
fn forwards_end_when_their_instance_leaves_the_network() {
    for leave in [
        remove().into(),
        modify(json!({ "nics": [["remove", 0, {}]] })),
        modify(json!({ "nics": [["modify", 0, { "network": "other" }]] })),
    ] {
        let mut fixture = with_forward();
        run(&mut fixture, create_network("other", json!({})));
        run(&mut fixture, create_instance("web2", json!({ "network": "lab" })));
        run(&mut fixture, add_forward("lab", "8081", "web2"));
        run(&mut fixture, leave);
        assert_eq!(forwards(&fixture), ["8081/tcp web2"]);
    }
}

#[test]
fn a_forward_survives_renames_and_a_new_address() {
    let mut fixture = with_forward();
    run(&mut fixture, modify(json!({ "nics": [["modify", 0, { "ip": "10.9.0.77" }]] })));
    run(
        &mut fixture,
        op("INSTANCE_RENAME", json!({ "instance_name": "web1", "new_name": "web0" })),
    );
    run(&mut fixture, rename_lab());
    assert_eq!(forwards(&fixture), ["8080/tcp web0"]);
}

/// `web1` has disks, and is stopped and in `lab`.
fn with_stopped_member() -> Fixture {
    let mut fixture = with_repository(with_lab());
    let nics = json!([{ "network": "lab", "ip": "10.9.0.7" }]);
    run(&mut fixture, with_nics(InstanceCreate { start: false, ..create() }, nics));
    fixture
}

#[test]
fn a_clone_gets_its_own_addresses_and_no_forward() {
    let mut fixture = with_stopped_member();
    run(&mut fixture, add_forward("lab", "8080", "web1"));
    run(&mut fixture, clone_op(json!({})));
    assert_eq!(addresses(fixture.state.find_instance("web2").unwrap()), ["10.9.0.2", "fd00:9::3"]);
    assert_eq!(forwards(&fixture), ["8080/tcp web1"]);
}

#[test]
fn an_import_or_a_restore_returns_to_the_network_with_its_addresses() {
    for mode in ["import", "restore"] {
        let mut fixture = with_stopped_member();
        fixture.backup = Some(backup_of(&fixture));
        run(&mut fixture, export(json!({ "remove_instance": true })));
        run(&mut fixture, import(json!({ "mode": mode })));
        assert_eq!(addresses(fixture.instance()), ["10.9.0.7", "fd00:9::2"], "{mode}");
        assert_eq!(fixture.instance().nics[0].firewall.antispoof, Some(AntiSpoof::Ip), "{mode}");
    }
}

#[test]
fn an_import_beside_its_original_gets_other_addresses() {
    let mut fixture = with_stopped_member();
    run(&mut fixture, export(json!({})));
    let nics = json!([{ "mac": "generate" }]);
    run(&mut fixture, import(json!({ "instance_name": "web2", "src_path": "web1", "nics": nics })));
    assert_eq!(addresses(fixture.state.find_instance("web2").unwrap()), ["10.9.0.2", "fd00:9::3"]);
}
