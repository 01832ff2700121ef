//! Tests of the notation, and of the rules for giving a device to a guest.

use super::*;

fn address(text: &str) -> HostPciAddress {
    text.parse().expect("a valid address")
}

/// A graphics function that nothing uses.
fn function(at: &str, group: u32) -> HostFunction {
    HostFunction {
        address: address(at),
        ids: "10de:2684/1043:889d".parse().expect("valid ids"),
        class: 0x03_0000,
        driver: None,
        iommu_group: Some(group),
        interface: None,
        is_interface_up: false,
        virtual_function: None,
        has_reset: true,
        is_behind_bridge: true,
        host_use: None,
        guest: None,
    }
}

fn check_first(all: &[HostFunction]) -> Result<(), PciObstacle> {
    all[0].whole_device(all).check(all)
}

#[test]
fn the_domain_of_an_address_is_optional_and_may_be_wide() {
    assert_eq!(address("3:0.1").to_string(), "0000:03:00.1");
    assert_eq!(address("10000:E1:1f.7").to_string(), "10000:e1:1f.7");
}

#[test]
fn malformed_addresses_are_refused() {
    for bad in ["", "03:00", "03:20.0", "03:00.8", "100:00.0", "+3:00.0", "0:0:3:0.0", "../3:0.0"] {
        assert!(bad.parse::<HostPciAddress>().is_err(), "{bad}");
    }
}

#[test]
fn a_device_has_the_functions_of_its_slot_that_share_its_group() {
    let all = [function("03:00.1", 7), function("03:00.0", 7), function("03:00.2", 8)];
    assert_eq!(all[0].whole_device(&all).to_string(), "0000:03:00.0+0000:03:00.1");
    assert_eq!(check_first(&all), Ok(()));
}

#[test]
fn only_a_bridge_may_share_the_group_of_a_device() {
    let mut all = [function("03:00.0", 7), function("04:00.0", 7)];
    assert!(matches!(check_first(&all), Err(PciObstacle::SharedGroup { group: 7, .. })));
    all[1].class = 0x06_0400;
    assert_eq!(check_first(&all), Ok(()));
}

#[test]
fn a_device_is_refused_if_the_node_uses_any_of_its_functions() {
    let sound = HostFunction { host_use: Some(HostUse::Driver), ..function("03:00.1", 7) };
    let all = [function("03:00.0", 7), sound];
    assert_eq!(check_first(&all), Err(PciObstacle::Used(all[1].address, HostUse::Driver)));
}

#[test]
fn another_card_with_the_same_chip_is_refused() {
    let mut all = [function("03:00.0", 7)];
    let device = all[0].whole_device(&all);
    all[0].ids.subsystem_vendor = 0x1458;
    assert!(matches!(device.check(&all), Err(PciObstacle::Changed { .. })));
}

#[test]
fn a_function_without_a_reset_needs_a_bus_of_its_own() {
    let card = HostFunction { has_reset: false, ..function("03:00.0", 7) };
    let refusal = Err(PciObstacle::NoReset(card.address));
    assert_eq!(check_first(std::slice::from_ref(&card)), Ok(()));
    assert_eq!(check_first(&[card.clone(), function("03:01.0", 8)]), refusal);
    assert_eq!(check_first(&[HostFunction { is_behind_bridge: false, ..card }]), refusal);
}

#[test]
fn virtual_functions_that_share_a_group_are_refused() {
    let origin = VirtualFunction { physical_function: address("03:00.0"), index: 0 };
    let all = ["03:10.0", "03:10.2"]
        .map(|at| HostFunction { virtual_function: Some(origin), ..function(at, 7) });
    assert!(matches!(check_first(&all), Err(PciObstacle::SharedGroup { .. })));
}
