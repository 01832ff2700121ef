//! The network configuration in cloud-init's seed.
//!
//! It has version 1, because the renderers of cloud-init disagree about version 2.

use std::collections::BTreeMap;
use std::net::IpAddr;

use gantry_model::config::machine::{Attachment, Board, PciAddress};
use gantry_model::config::{
    Address, GuestSpec, LinkKind, Nic, ROUTED_GATEWAY, ROUTED_GATEWAY6, Subnet,
};
use serde_json::{Value, json};

/// The script variables of a network.
type Variables = BTreeMap<String, String>;

/// An address that the guest configures without asking a server.
struct StaticAddress {
    ip: IpAddr,
    prefix_len: u8,
    gateway: Option<IpAddr>,
    is_gateway_in_subnet: bool,
}

/// Builds the configuration. `dns` replaces the name servers of the networks, unless it is empty.
/// Only the first gateway of each address family is used.
pub(super) fn network_config(spec: &GuestSpec, dns: &[IpAddr]) -> Value {
    let mut has_v4_route = false;
    let mut has_v6_route = false;
    let mut interfaces = Vec::new();
    for (index, nic) in spec.nics.iter().enumerate() {
        let network = nic.network.and_then(|network| spec.networks.get(&network));
        let mut subnets = Vec::new();
        for mut address in nic.addresses().filter_map(|ip| static_address(nic, network, ip)) {
            let has_route =
                if address.ip.is_ipv6() { &mut has_v6_route } else { &mut has_v4_route };
            if *has_route {
                address.gateway = None;
            }
            *has_route |= address.gateway.is_some();
            subnets.push(static_subnet(&address));
        }
        match subnets.first_mut() {
            // Some images, such as those with ifupdown, only learn name servers from DHCP.
            Some(subnet) if can_use_dhcp(nic, subnet, dns) => *subnet = json!({ "type": "dhcp" }),
            Some(subnet) => add_resolver(subnet, network, dns),
            None => subnets.push(json!({ "type": dynamic_type(index, network) })),
        }
        let stored = spec.machine.devices.nics.get(&nic.uuid);
        let board = &spec.machine.board;
        let name = stored.map_or(format!("eth{index}"), |nic| nic_name(board, nic.attachment));
        let mut interface =
            json!({ "type": "physical", "name": name, "mac_address": nic.mac, "subnets": subnets });
        if let Some(mtu) = nic.mtu {
            interface["mtu"] = json!(mtu);
        }
        interfaces.push(interface);
    }
    if interfaces.is_empty() {
        json!({ "config": "disabled" })
    } else {
        json!({ "version": 1, "config": interfaces })
    }
}

/// Returns the name that udev gives a NIC at this address. Version 1 requires a name, and
/// cloud-init applies it at every boot, so any other would rename a NIC that was hot-plugged.
fn nic_name(board: &Board, attachment: Attachment) -> String {
    match attachment.pci {
        // Only slots with hotplug have the numbers that `ens` needs.
        Some(PciAddress::Slot(slot)) if board.has_q35_bridges() => format!("enp0s{slot}"),
        Some(PciAddress::Slot(slot)) => format!("ens{slot}"),
        Some(PciAddress::Bridged { bus, slot }) => {
            format!("enp{}s{slot}", board.guest_bus_number(bus))
        }
        None => format!("eth{}", attachment.position),
    }
}

/// Returns `None` if the prefix of `ip` is not known, as on a bridge without a network.
fn static_address(nic: &Nic, network: Option<&Variables>, ip: IpAddr) -> Option<StaticAddress> {
    let Some(network) = network else {
        return nic.is_routed().then_some(StaticAddress {
            ip,
            prefix_len: if ip.is_ipv6() { 128 } else { 32 },
            gateway: Some(if ip.is_ipv6() { ROUTED_GATEWAY6 } else { ROUTED_GATEWAY }),
            is_gateway_in_subnet: false,
        });
    };
    let family = if ip.is_ipv6() { "6" } else { "" };
    let subnet: Subnet = network.get(&format!("NETWORK_SUBNET{family}"))?.parse().ok()?;
    let gateway: Option<IpAddr> =
        network.get(&format!("NETWORK_GATEWAY{family}")).and_then(|text| text.parse().ok());
    let is_gateway_in_subnet = gateway.is_some_and(|ip| subnet.range().covers(Address(ip)));
    Some(StaticAddress { ip, prefix_len: subnet.prefix_len(), gateway, is_gateway_in_subnet })
}

fn static_subnet(address: &StaticAddress) -> Value {
    let kind = if address.ip.is_ipv6() { "static6" } else { "static" };
    let cidr = format!("{}/{}", address.ip, address.prefix_len);
    let mut subnet = json!({ "type": kind, "address": cidr });
    if let Some(gateway) = address.gateway {
        subnet["gateway"] = json!(gateway);
        // Some renderers drop `on-link`, but all of them accept a route to the gateway itself.
        if gateway.is_ipv4() && !address.is_gateway_in_subnet {
            let destination = format!("{gateway}/32");
            subnet["routes"] = json!([{ "network": destination, "gateway": "0.0.0.0" }]);
        }
    }
    subnet
}

/// Whether Gantry's own DHCP server would say the same as this static subnet. It always names a
/// gateway, and knows nothing of `dns`.
fn can_use_dhcp(nic: &Nic, subnet: &Value, dns: &[IpAddr]) -> bool {
    let is_private = nic.nicparams.mode.is_some_and(|mode| mode.link_kind() == LinkKind::OwnBridge);
    is_private && dns.is_empty() && subnet["type"] == "static" && subnet.get("gateway").is_some()
}

fn add_resolver(subnet: &mut Value, network: Option<&Variables>, dns: &[IpAddr]) {
    for (key, variable) in
        [("dns_nameservers", "NETWORK_NAME_SERVERS"), ("dns_search", "NETWORK_SEARCH_DOMAINS")]
    {
        if let Some(text) = network.and_then(|network| network.get(variable)) {
            subnet[key] = text.split(' ').collect();
        }
    }
    if !dns.is_empty() {
        subnet["dns_nameservers"] = json!(dns);
    }
}

/// Returns how a NIC without a static address is configured. Only the first one asks the network,
/// because the boot waits for the reply.
fn dynamic_type(nic_idx: usize, network: Option<&Variables>) -> &'static str {
    let has = |variable: &str| network.is_some_and(|network| network.contains_key(variable));
    if nic_idx > 0 {
        "manual"
    } else if has("NETWORK_SUBNET6") && !has("NETWORK_SUBNET") {
        "ipv6_slaac"
    } else {
        "dhcp"
    }
}
