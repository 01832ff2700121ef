//! Tests of which firewall settings reach the nodes, and which are refused.

use gantry_model::config::firewall::{AntiSpoof, NicFirewall, RULES_MAX};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::jobs::locks::{LockLevel, LockName};
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::{InstanceCreate, OpCode};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::NodeCall;
use serde_json::{Value, json};

use crate::fixture::{Fixture, all_steps, lock_stages};
use crate::samples::backups::with_repository;
use crate::samples::exports::{export, import, with_kvm};
use crate::samples::firewall::with_rule_sets;
use crate::samples::model::{connect, modify, op, with_network, with_nics};
use crate::samples::{create, diskless};
use crate::steps::guest;

const SSH: &str = "in:accept,proto=tcp,port=22";
const WEB: &str = "in:accept,proto=tcp,port=80";

fn modify_nic(values: Value) -> OpCode {
    modify(json!({ "nics": [[0, values]] }))
}

fn set_network_firewall() -> OpCode {
    op("NETWORK_SET_FIREWALL", json!({ "network_name": "net1", "rule_sets": ["web"] }))
}

/// The settings in a call that updates one NIC.
fn settings_in(action: &StepAction) -> &NicFirewall {
    let StepAction::Call { call, .. } = action else { panic!("{action:?}") };
    let NodeCall::NodeFirewall(call) = call.as_ref() else { panic!("{call:?}") };
    &call.updates[0].firewall
}

#[test]
fn only_an_address_of_a_network_is_protected_by_default() {
    for (nic, expected) in [
        (json!({ "network": "net1", "ip": "pool" }), Some(AntiSpoof::Ip)),
        (json!({ "network": "net1", "ip": "pool", "antispoof": "off" }), Some(AntiSpoof::Off)),
        (json!({ "network": "net1", "ip": "10.0.0.4" }), Some(AntiSpoof::Ip)),
        (json!({ "network": "net1" }), None),
        (json!({ "ip": "192.0.2.4" }), None),
        (json!({}), None),
    ] {
        let mut fixture = with_network(Fixture::new());
        fixture.run(with_nics(diskless(), json!([nic])));
        assert_eq!(fixture.instance().nics[0].firewall.antispoof, expected, "{nic}");
    }
}

#[test]
fn an_ipv6_address_from_a_pool_is_protected_by_default() {
    let mut fixture = with_network(Fixture::new());
    let subnet = json!({ "network_name": "net1", "network6": "2001:db8::/64" });
    fixture.run(op("NETWORK_SET_PARAMS", subnet));
    fixture.run(with_nics(diskless(), json!([{ "network": "net1", "ip6": "pool" }])));
    assert_eq!(fixture.instance().nics[0].firewall.antispoof, Some(AntiSpoof::Ip));
}

/// Checks that `fixture` cannot protect a NIC in `net1`, for `reason`.
fn assert_only_the_default_yields(mut fixture: Fixture, base: &InstanceCreate, reason: &str) {
    let explicit = json!({ "network": "net1", "ip": "pool", "antispoof": "ip" });
    let text = fixture.check_error(with_nics(base.clone(), json!([explicit]))).1;
    assert!(text.contains(reason), "{text}");

    let nic = json!({ "network": "net1", "ip": "pool" });
    let create = OpCode::from(with_nics(base.clone(), json!([nic])));
    for change in [create, modify(json!({ "nics": [["add", nic]] }))] {
        let steps = all_steps(&change, &fixture.check(&change).expect("not refused"));
        let log: String = steps.into_iter().filter_map(|step| step.log_message).collect();
        assert!(log.contains("gets antispoof=off") && log.contains(reason), "{log}");
        fixture.run(change);
        let added = fixture.instance().nics.last().expect("added");
        assert_eq!(added.firewall.antispoof, Some(AntiSpoof::Off));
        fixture.seed += 1;
    }
}

#[test]
fn an_address_from_a_pool_is_unprotected_with_open_vswitch() {
    let mut fixture = Fixture::new();
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "net1", "network": "10.0.0.0/24" })));
    let connection = json!({
        "network_name": "net1", "group_name": "default",
        "network_mode": "openvswitch", "network_link": "ovs",
    });
    fixture.run(op("NETWORK_CONNECT", connection));
    assert_only_the_default_yields(fixture, &diskless(), "not openvswitch");
}

#[test]
fn an_address_from_a_pool_is_unprotected_on_a_node_that_cannot_filter() {
    let mut fixture = with_network(with_kvm());
    fixture.info.firewall_obstacle = Some("need the package nftables".to_owned());
    let base = InstanceCreate { hypervisor: Some(HypervisorKind::Kvm), ..diskless() };
    assert_only_the_default_yields(fixture, &base, "need the package nftables");
}

#[test]
fn a_nic_that_loses_its_address_keeps_the_check_of_its_mac_address() {
    let mut fixture = with_rule_sets();
    fixture.run(modify_nic(json!({ "ip": "none" })));
    assert_eq!(fixture.instance().nics[0].firewall.antispoof, Some(AntiSpoof::Mac));
}

#[test]
fn a_guest_starts_with_its_own_rules_before_those_of_its_network() {
    let mut fixture = with_rule_sets();
    fixture.run(set_network_firewall());
    let instance = fixture.instance();
    let spec = guest::spec(&fixture.state, instance, instance.run_epoch).expect("valid");
    assert_eq!(json!(spec.nics[0].firewall.rules), json!([SSH, WEB]));
}

#[test]
fn a_change_reaches_the_node_before_the_configuration_and_can_be_undone() {
    let replace = op("FIREWALL_SET_PARAMS", json!({ "name": "ssh", "rules": ["out:drop"] }));
    for (change, expected) in [
        (replace, json!(["out:drop"])),
        (set_network_firewall(), json!([SSH, WEB])),
        (modify_nic(json!({ "firewall": "web+ssh" })), json!([WEB, SSH])),
        (modify_nic(json!({ "firewall": "none" })), Value::Null),
    ] {
        let steps = all_steps(&change, &with_rule_sets().check(&change).expect("not refused"));
        let [update, record] = &steps[..] else { panic!("the NIC is plugged again: {steps:?}") };
        assert_eq!(json!(settings_in(&update.action).rules), expected);
        let undo = update.undo.as_ref().expect("it can be undone");
        assert_eq!(json!(settings_in(undo).rules), json!([SSH]));
        assert!(matches!(record.action, StepAction::Config(_)));
    }
}

#[test]
fn invalid_changes_are_refused() {
    let too_many = vec![WEB; RULES_MAX];
    let change = |fields| op("FIREWALL_SET_PARAMS", fields);
    let switched = json!({ "mode": "openvswitch", "link": "ovs", "antispoof": "mac" });
    for (refused, reason) in [
        (op("FIREWALL_ADD", json!({ "name": "ssh" })), "already exists"),
        (op("FIREWALL_ADD", json!({ "name": "none" })), "choose another name"),
        (op("FIREWALL_REMOVE", json!({ "name": "ssh" })), "used by interface web1/0"),
        (change(json!({ "name": "ssh", "add_rules": too_many })), "at most 64 rules"),
        (change(json!({ "name": "ssh", "remove_rules": [WEB] })), "has no rule"),
        (modify_nic(json!({ "firewall": "mail" })), "rule set mail does not exist"),
        (modify_nic(json!({ "ip": "none", "antispoof": "ip" })), "needs an address"),
        (modify(json!({ "nics": [["add", switched]] })), "not openvswitch"),
    ] {
        let text = with_rule_sets().check_error(refused).1;
        assert!(text.contains(reason), "{text}");
    }
}

#[test]
fn the_rule_set_of_a_network_cannot_be_removed() {
    let mut fixture = with_rule_sets();
    fixture.run(set_network_firewall());
    let (code, text) = fixture.check_error(op("FIREWALL_REMOVE", json!({ "name": "web" })));
    assert_eq!(code, FaultCode::WrongState);
    assert_eq!(text, "rule set web is used by network net1");
}

#[test]
fn a_change_of_the_cluster_settings_keeps_the_rule_sets() {
    let mut fixture = with_rule_sets();
    let mut cluster = guest::cluster(&fixture.state).expect("exists").as_ref().clone();
    cluster.rule_sets.clear();
    let set = ConfigDelta::ClusterSet { expected: cluster.serial, cluster: Box::new(cluster) };
    fixture.apply_config(&[set]).expect("applied");
    assert_eq!(guest::cluster(&fixture.state).expect("exists").rule_sets.len(), 2);
}

#[test]
fn only_kvm_and_the_fake_hypervisor_accept_a_protected_nic() {
    let fixture = with_rule_sets();
    let nic = &fixture.instance().nics[0];
    for kind in HypervisorKind::ALL {
        let is_supported = matches!(kind, HypervisorKind::Kvm | HypervisorKind::Fake);
        assert_eq!(nic.check_firewall(kind).is_ok(), is_supported, "{kind}");
    }
}

#[test]
fn a_network_without_a_subnet_can_have_rule_sets() {
    let mut fixture = with_rule_sets();
    fixture.seed += 1;
    fixture.run(op("NETWORK_ADD", json!({ "network_name": "lan" })));
    fixture.run(connect("lan", "default", "br2"));
    fixture.run(op("NETWORK_SET_FIREWALL", json!({ "network_name": "lan", "rule_sets": ["web"] })));
    fixture.seed += 1;
    let add = |antispoof: &str| {
        modify(json!({ "nics": [["add", { "network": "lan", "antispoof": antispoof }]] }))
    };
    let text = fixture.check_error(add("ip")).1;
    assert!(text.contains("needs an address"), "{text}");

    fixture.run(add("mac"));
    let firewall = fixture.state.firewall_of(&fixture.instance().nics[1]).expect("valid");
    assert_eq!(json!(firewall), json!({ "antispoof": "mac", "rules": [WEB] }));
}

/// `web1` is stopped. It has disks, the rule set `ssh` and an address of `net1`.
fn with_disks() -> Fixture {
    let mut fixture = with_network(Fixture::new());
    fixture.run(op("FIREWALL_ADD", json!({ "name": "ssh", "rules": [SSH] })));
    let nics = json!([{ "network": "net1", "ip": "pool", "firewall": "ssh" }]);
    fixture.run(with_nics(InstanceCreate { start: false, ..create() }, nics));
    Fixture { seed: 8, ..fixture }
}

/// Only the export of the instance of [`with_disks`] is left.
fn with_export() -> Fixture {
    let mut fixture = with_disks();
    fixture.run(export(json!({ "remove_instance": true })));
    Fixture { seed: 9, ..fixture }
}

#[test]
fn an_import_has_the_firewall_of_the_exported_instance() {
    let mut fixture = with_export();
    fixture.run(import(json!({})));
    let firewall = &fixture.instance().nics[0].firewall;
    assert_eq!(json!(firewall), json!({ "antispoof": "ip", "rule_sets": ["ssh"] }));
}

#[test]
fn an_import_loses_a_missing_rule_set_only_on_request() {
    let mut fixture = with_export();
    fixture.run(op("FIREWALL_REMOVE", json!({ "name": "ssh" })));
    let text = fixture.check_error(import(json!({}))).1;
    assert!(text.contains("rule set ssh does not exist"), "{text}");

    fixture.run(import(json!({ "nics": [{ "firewall": "none" }] })));
    assert_eq!(json!(fixture.instance().nics[0].firewall), json!({ "antispoof": "ip" }));
}

#[test]
fn a_backup_contains_the_firewall_settings() {
    let backup = op("BACKUP_CREATE", json!({ "instance_name": "web1" }));
    let plan = with_repository(with_disks()).check(&backup).expect("not refused");
    let steps = json!(all_steps(&backup, &plan)).to_string().replace('\\', "");
    assert!(steps.contains(r#""antispoof":"ip","firewall":"ssh""#), "{steps}");
}

#[test]
fn only_a_signed_backup_keeps_antispoof_off_for_a_new_address() {
    for (is_signed, expected) in [(true, "off"), (false, "ip")] {
        let mut fixture = with_repository(with_disks());
        fixture.run(modify_nic(json!({ "antispoof": "off", "firewall": "none" })));
        let mut backup = crate::samples::backups::backup_of(&fixture);
        backup.is_signed = is_signed;
        let mut fixture =
            Fixture { backup: Some(backup), ..with_repository(with_network(Fixture::new())) };
        fixture.run(import(json!({ "mode": "restore", "nics": [{ "ip": "pool" }] })));
        assert_eq!(json!(fixture.instance().nics[0].firewall.antispoof), expected);
    }
}

#[test]
fn a_filtered_nic_is_not_switched_to_open_vswitch() {
    let connection = json!({
        "network_name": "net1", "group_name": "default", "replace": true,
        "network_mode": "openvswitch", "network_link": "ovs",
    });
    let relink = op("NETWORK_CONNECT", connection);
    let nicparams = json!({ "nicparams": { "mode": "openvswitch", "link": "ovs" } });
    let defaults = op("CLUSTER_SET_PARAMS", nicparams);
    for (nic, change) in [
        (json!({ "network": "net1", "ip": "pool" }), relink),
        (json!({ "antispoof": "mac" }), defaults),
    ] {
        let mut fixture = with_network(Fixture::new());
        fixture.run(with_nics(diskless(), json!([nic])));
        let text = fixture.check_error(change.clone()).1;
        assert!(text.contains("for these instances: web1"), "{text}");
        fixture.run(modify_nic(json!({ "antispoof": "off" })));
        fixture.check(&change).expect("nothing is filtered");
    }
}

#[test]
fn a_job_that_does_not_name_its_rule_sets_keeps_only_those_that_it_uses() {
    let names = json!({ "instance_name": "web1", "new_name": "web2" });
    for (mut fixture, change) in [
        (with_export(), import(json!({}))),
        (with_disks(), op("INSTANCE_CLONE", names.clone())),
        (with_disks(), op("INSTANCE_RENAME", names)),
    ] {
        fixture.run(op("FIREWALL_ADD", json!({ "name": "web" })));
        let network = fixture.state.networks.keys().next().expect("net1");
        let ssh = LockName::rule_set(&"ssh".parse().expect("a name"));
        let expected = [LockName::bgl(), ssh, LockName::network_rules(*network)];
        let stages = lock_stages(&change, &fixture.state).expect("locks can be named");
        let held: Vec<&LockName> = stages[0].changes.iter().map(|(name, _)| name).collect();
        assert!(expected.iter().all(|name| held.contains(&name)), "{held:?}");

        let steps = all_steps(&change, &fixture.check(&change).expect("not refused"));
        let releases: Vec<_> = steps.into_iter().filter_map(|step| step.keeps).collect();
        assert!(!releases.is_empty(), "{}", change.summary());
        for kept in releases {
            let mut kept: Vec<LockName> = kept.into_iter().map(|(name, _)| name).collect();
            kept.retain(|name| {
                name.level == LockLevel::Cluster && *name != LockName::export("web1")
            });
            kept.sort();
            assert_eq!(kept, expected, "{}", change.summary());
        }
    }
}
