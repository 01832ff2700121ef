//! Tests of the opcodes that change the master IP.

use gantry_model::config::{MasterIp, MasterIpChoice};
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{ClusterActivateMasterIp, ClusterDeactivateMasterIp, ClusterSetParams};

use crate::rig::{Rig, all_steps, node_id};
use crate::samples::with_master_ip;

fn wanted(rig: &Rig) -> Option<MasterIp> {
    let cluster = rig.state.cluster.as_ref().expect("there is one");
    cluster.settings.wanted_master_ip(rig.state.reign)
}

fn of_ip(text: &str) -> ClusterSetParams {
    let master_ip = Some(text.parse::<MasterIpChoice>().expect("an address, or none"));
    ClusterSetParams { master_ip, ..ClusterSetParams::default() }
}

// covers: O14 O15 C29 C30
#[test]
fn what_is_taken_down_is_up_again_when_asked_for_or_with_another_master() {
    let mut rig = with_master_ip();
    assert!(wanted(&rig).is_some());
    rig.run(ClusterDeactivateMasterIp {});
    assert_eq!(wanted(&rig), None);
    rig.run(ClusterActivateMasterIp {});
    assert!(wanted(&rig).is_some());
    rig.run(ClusterDeactivateMasterIp {});
    rig.take_over(2);
    assert!(wanted(&rig).is_some());
}

// covers: O14 O15
#[test]
fn a_cluster_without_an_address_is_told_how_to_get_one() {
    let rig = Rig::new();
    for op in [ClusterActivateMasterIp {}.into(), ClusterDeactivateMasterIp {}.into()] {
        let fault = rig.check(&op).expect_err("there is none");
        assert_eq!(fault.code, FaultCode::WrongState);
        assert!(fault.message.contains("--master-ip"), "{}", fault.message);
    }
}

// covers: O12 P63 C26
#[test]
fn netdev_netmask_and_address_change_and_the_address_follows() {
    let mut rig = with_master_ip();
    let op = ClusterSetParams {
        master_netdev: Some("br1".into()),
        master_netmask: Some(24),
        use_external_mip_script: Some(true),
        ..of_ip("192.0.2.251")
    };
    let locks = ["cluster/BGL Hold(Shared)", "cluster/settings Hold(Exclusive)"];
    assert_eq!(rig.locks(op.clone()), [locks]);
    let plan = rig.check(&op.clone().into()).expect("not refused");
    let steps = all_steps(&op.clone().into(), &plan);
    let says = "Changing the master IP from 192.0.2.250 to 192.0.2.251\n\
                Changing master_netdev from none to br1\nChanging master IP netmask to 24";
    assert_eq!(steps[0].says.as_deref(), Some(says));
    assert!(steps[1].name == "move the master IP" && steps[1].may_fail, "{steps:?}");
    rig.run(op);
    let expected = MasterIp {
        ip: "192.0.2.251".parse().expect("an address"),
        netmask: 24,
        netdev: Some("br1".into()),
        use_external_script: true,
    };
    assert_eq!(wanted(&rig), Some(expected));
    rig.run(of_ip("none"));
    assert_eq!(wanted(&rig), None);
}

// covers: O12 P63
#[test]
fn an_address_that_cannot_be_is_refused_before_anything_happens() {
    let rig = with_master_ip();
    let refused = |op: ClusterSetParams| rig.check(&op.into()).expect_err("refused").message;
    let own = rig.state.nodes[&node_id(2)].address.clone();
    let (host, _) = own.rsplit_once(':').expect("host:port");
    assert!(refused(of_ip(host)).contains("is the address of node node2"), "{own}");
    let netmask = |bits| ClusterSetParams { master_netmask: Some(bits), ..Default::default() };
    assert_eq!(refused(netmask(33)), "CIDR netmask (33) not valid");
}
