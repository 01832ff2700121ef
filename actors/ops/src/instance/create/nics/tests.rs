//! Tests of the NICs and display ports of new instances.

use std::collections::BTreeSet;

use gantry_model::config::{NicMode, OrDefault};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::{FakeParams, KvmParams};

use super::*;
use crate::fixture::{Fixture, web1};
use crate::samples::create;

fn create_with(nics: Vec<NicRequest>) -> InstanceCreate {
    InstanceCreate { nics, start: false, ..create() }
}

fn create_second(nics: Vec<NicRequest>) -> InstanceCreate {
    InstanceCreate { instance_name: InstanceName::new("web2").expect("valid"), ..create_with(nics) }
}

fn nic_with_ip() -> NicRequest {
    NicRequest { ip: "192.0.2.7".parse().ok(), ..NicRequest::default() }
}

// covers: C221
#[test]
fn generated_macs_use_the_cluster_prefix() {
    let mut fixture = Fixture::new();
    fixture.run(create_with(vec![NicRequest::default(); 3]));
    let macs: BTreeSet<String> =
        fixture.instance().nics.iter().map(|nic| nic.mac.to_string()).collect();
    assert_eq!(macs.len(), 3);
    assert!(macs.iter().all(|mac| mac.starts_with("aa:00:00:")));
}

// covers: C221
#[test]
fn duplicate_and_multicast_macs_are_rejected() {
    let mut fixture = Fixture::new();
    let mac = |text: &str| NicRequest { mac: Some(text.into()), ..NicRequest::default() };
    fixture.run(create_with(vec![mac("AA:00:00:00:00:07")]));
    assert_eq!(fixture.instance().nics[0].mac.to_string(), "aa:00:00:00:00:07");
    let taken = "MAC address aa:00:00:00:00:07 already in use in cluster";
    assert_eq!(
        fixture.check_error(create_second(vec![mac("aa:00:00:00:00:07")])),
        (FaultCode::ResourceNotUnique, format!("interface 0: {taken}"))
    );
    let twice = Fixture::new()
        .check_error(create_with(vec![mac("aa:00:00:00:00:08"), mac("aa:00:00:00:00:08")]));
    assert_eq!(twice.0, FaultCode::ResourceNotUnique);
    let fault = crate::check_arguments(&create_with(vec![mac("ab:00:00:00:00:08")]).into())
        .expect_err("a group");
    assert!(fault.message.starts_with("interface 0: mac"), "{fault:?}");
}

// covers: C60 C221
#[test]
fn duplicate_ip_on_a_link_is_rejected_unless_conflict_check_is_off() {
    let mut fixture = Fixture::new();
    fixture.run(create_with(vec![nic_with_ip()]));
    let (code, text) = fixture.check_error(create_second(vec![nic_with_ip()]));
    assert_eq!(code, FaultCode::ResourceNotUnique);
    assert!(text.contains("instance web1 already has address 192.0.2.7"), "{text}");
    let elsewhere = NicRequest { link: Some("br7".into()), ..nic_with_ip() };
    assert!(fixture.check(&create_second(vec![elsewhere]).into()).is_ok());
    let unchecked = InstanceCreate { conflicts_check: false, ..create_second(vec![nic_with_ip()]) };
    assert!(fixture.check(&unchecked.into()).is_ok());
}

// covers: P17
#[test]
fn routed_nic_needs_an_ip_and_nic_count_is_limited() {
    let request = NicRequest { mode: Some(OrDefault::Own(NicMode::Routed)), ..Default::default() };
    let (code, text) = Fixture::new().check_error(create_with(vec![request]));
    assert_eq!(code, FaultCode::WrongInput);
    assert_eq!(text, "interface 0: Routed nic mode requires an ip address");
    let nine = crate::check_arguments(&create_with(vec![NicRequest::default(); 9]).into())
        .expect_err("too many");
    assert_eq!(nine.message, "9 interfaces, at most 8");
}

// covers: H168 D53
#[test]
fn kvm_guest_gets_a_unique_network_port() {
    let facts = Facts::default();
    let mut state = ClusterState::default();
    let kvm = HvParams::from(KvmParams::default());
    let port = allocate_display_port(&state, &kvm, &facts).expect("free").expect("one");
    assert!((PORT_FIRST..=PORT_LAST).contains(&port));
    assert_eq!(allocate_display_port(&state, &FakeParams::default().into(), &facts), Ok(None));
    state.network_ports.insert(port, crate::fixture::instance_id());
    let next = allocate_display_port(&state, &kvm, &facts).expect("free").expect("one");
    assert_ne!(next, port);
    for port in PORT_FIRST..=PORT_LAST {
        state.network_ports.insert(port, crate::fixture::instance_id());
    }
    assert_eq!(allocate_display_port(&state, &kvm, &facts), Ok(None), "it has no display");
    let vnc = KvmParams { vnc_bind_address: "0.0.0.0".into(), ..KvmParams::default() };
    let fault = allocate_display_port(&state, &vnc.into(), &facts).expect_err("it needs one");
    assert_eq!(fault.code, FaultCode::InsufficientResources);
}

#[test]
fn removing_an_instance_frees_its_macs() {
    let mut fixture = Fixture::new();
    let mac = NicRequest { mac: Some("aa:00:00:00:00:07".into()), ..NicRequest::default() };
    fixture.run(create_with(vec![mac.clone()]));
    assert_eq!(fixture.instance().name, web1());
    fixture.run(crate::samples::remove());
    assert!(fixture.check(&create_second(vec![mac]).into()).is_ok());
}
