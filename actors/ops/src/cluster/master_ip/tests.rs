//! Tests of the opcodes that change the master IP.

use gantry_model::config::{MasterIp, MasterIpChoice};
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{ClusterActivateMasterIp, ClusterDeactivateMasterIp, ClusterSetParams};

use crate::fixture::{Fixture, all_steps, node_id};
use crate::samples::with_master_ip;

fn desired_master_ip(fixture: &Fixture) -> Option<MasterIp> {
    let cluster = fixture.state.cluster.as_ref().expect("there is one");
    cluster.settings.desired_master_ip(fixture.state.term)
}

fn set_ip_opcode(text: &str) -> ClusterSetParams {
    let master_ip = Some(text.parse::<MasterIpChoice>().expect("an address, or none"));
    ClusterSetParams { master_ip, ..ClusterSetParams::default() }
}

// covers: O14 O15 C29 C30
#[test]
fn a_deactivated_master_ip_comes_back_on_request_or_with_a_new_master() {
    let mut fixture = with_master_ip();
    assert!(desired_master_ip(&fixture).is_some());
    fixture.run(ClusterDeactivateMasterIp {});
    assert_eq!(desired_master_ip(&fixture), None);
    fixture.run(ClusterActivateMasterIp {});
    assert!(desired_master_ip(&fixture).is_some());
    fixture.run(ClusterDeactivateMasterIp {});
    fixture.take_over(2);
    assert!(desired_master_ip(&fixture).is_some());
}

// covers: O14 O15
#[test]
fn the_error_without_a_master_ip_explains_how_to_set_one() {
    let fixture = Fixture::new();
    for op in [ClusterActivateMasterIp {}.into(), ClusterDeactivateMasterIp {}.into()] {
        let fault = fixture.check(&op).expect_err("there is none");
        assert_eq!(fault.code, FaultCode::WrongState);
        assert!(fault.message.contains("--master-ip"), "{}", fault.message);
    }
}

// covers: O12 P63 C26
#[test]
fn changing_the_settings_moves_the_master_ip() {
    let mut fixture = with_master_ip();
    let op = ClusterSetParams {
        master_netdev: Some("br1".into()),
        master_netmask: Some(24),
        use_external_mip_script: Some(true),
        ..set_ip_opcode("192.0.2.251")
    };
    let locks = ["cluster/BGL Hold(Shared)", "cluster/settings Hold(Exclusive)"];
    assert_eq!(fixture.locks(op.clone()), [locks]);
    let plan = fixture.check(&op.clone().into()).expect("not refused");
    let steps = all_steps(&op.clone().into(), &plan);
    let message = "Changing the master IP from 192.0.2.250 to 192.0.2.251\n\
                Changing master_netdev from none to br1\nChanging master IP netmask to 24";
    assert_eq!(steps[0].log_message.as_deref(), Some(message));
    assert!(steps[1].name == "move the master IP" && steps[1].may_fail, "{steps:?}");
    fixture.run(op);
    let expected = MasterIp {
        ip: "192.0.2.251".parse().expect("an address"),
        netmask: 24,
        netdev: Some("br1".into()),
        use_external_script: true,
    };
    assert_eq!(desired_master_ip(&fixture), Some(expected));
    fixture.run(set_ip_opcode("none"));
    assert_eq!(desired_master_ip(&fixture), None);
}

// covers: O12 P63
#[test]
fn an_invalid_master_ip_is_refused_by_the_check() {
    let fixture = with_master_ip();
    let error_message =
        |op: ClusterSetParams| fixture.check(&op.into()).expect_err("refused").message;
    let node_address = fixture.state.nodes[&node_id(2)].address.clone();
    let (host, _) = node_address.rsplit_once(':').expect("host:port");
    assert!(
        error_message(set_ip_opcode(host)).contains("is the address of node node2"),
        "{node_address}"
    );
    let netmask = |bits| ClusterSetParams { master_netmask: Some(bits), ..Default::default() };
    assert_eq!(error_message(netmask(33)), "CIDR netmask (33) not valid");
}
