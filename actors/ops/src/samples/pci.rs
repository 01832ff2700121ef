//! Sample opcodes for pools of PCI devices, and the devices of the fixture's nodes.

use std::collections::BTreeMap;

use gantry_model::config::pci::{HostFunction, HostPciAddress, HostUse, VirtualFunction};
use gantry_model::names::InstanceName;
use serde_json::json;

use super::Sample;
use super::model::op;
use crate::fixture::Fixture;

/// What every node has: two graphics cards on buses 3 and 4, and a network card on bus 5 with two
/// virtual functions.
pub(crate) fn host_functions(guests: &BTreeMap<HostPciAddress, InstanceName>) -> Vec<HostFunction> {
    let function = |address: &str, class, group| HostFunction {
        address: address.parse().expect("valid"),
        ids: "8086:10c9/8086:0000".parse().expect("valid"),
        class,
        driver: None,
        iommu_group: Some(group),
        interface: None,
        is_interface_up: false,
        virtual_function: None,
        has_reset: true,
        is_behind_bridge: true,
        host_use: None,
        guest: guests.get(&address.parse().expect("valid")).cloned(),
    };
    let card = HostFunction {
        is_interface_up: true,
        host_use: Some(HostUse::VirtualFunctions),
        ..function("05:00.0", 0x02_0000, 5)
    };
    let virtual_functions = [("05:10.0", 0), ("05:10.2", 1)].map(|(address, index)| HostFunction {
        virtual_function: Some(VirtualFunction { physical_function: card.address, index }),
        ..function(address, 0x02_0000, 10 + index)
    });
    let whole = [function("03:00.0", 0x03_0000, 3), function("04:00.0", 0x03_0000, 4), card];
    whole.into_iter().chain(virtual_functions).collect()
}

/// Adds the pools `gpu`, with one card on nodes 2 and 3 each, and `fast`, with node 2's functions.
pub(crate) fn with_pools(mut fixture: Fixture) -> Fixture {
    let devices = ["node2=03:00.0", "node3=03:00.0"];
    fixture.run(op("PCI_POOL_ADD", json!({ "name": "gpu", "devices": devices })));
    let cards = ["node2=05:00.0"];
    fixture.run(op("PCI_POOL_ADD", json!({ "name": "fast", "virtual_functions_of": cards })));
    fixture
}

pub(super) fn all() -> Vec<Sample> {
    let fixture = with_pools(Fixture::new());
    let sample = |name, fields| Sample { name, op: op(name, fields), fixture: fixture.clone() };
    vec![
        sample("PCI_POOL_ADD", json!({ "name": "new", "devices": ["node1=03:00.0"] })),
        sample("PCI_POOL_SET_PARAMS", json!({ "name": "gpu", "add_devices": ["node2=04:00.0"] })),
        sample("PCI_POOL_REMOVE", json!({ "name": "gpu" })),
        sample("PCI_POOL_QUERY", json!({})),
        sample("PCI_SCAN", json!({})),
    ]
}
