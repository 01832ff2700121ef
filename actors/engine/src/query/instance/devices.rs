//! Query fields for an instance's disks and NICs, both as lists and by index.

use gantry_model::config::{Disk, Instance, Nic, NicParams};
use gantry_model::names::NetworkName;
use gantry_model::query::{Cell, FieldKind};
use serde_json::{Value, json};

use super::super::column::{Column, column, count, list, number, text};
use crate::state::ClusterState;

fn list_disks(instance: &Instance, value: fn(&Disk) -> Value) -> Cell {
    list(instance.disks.iter().map(value))
}

fn list_nics(instance: &Instance, value: fn(&Nic) -> Value) -> Cell {
    list(instance.nics.iter().map(value))
}

/// Returns the ID of the disk in its storage backend, in Ganeti's `logical_id` format.
fn logical_id(disk: &Disk) -> Value {
    let parts: Vec<String> = disk.location.id().into_iter().map(|(_, part)| part).collect();
    if parts.is_empty() { Value::Null } else { json!(parts) }
}

/// Returns the effective parameters of a NIC on the instance's primary node.
pub(super) fn nicparams(state: &ClusterState, instance: &Instance, nic: &Nic) -> NicParams {
    match state.defaults_on(instance.primary) {
        Some(defaults) => defaults.nic_parameters(nic),
        None => nic.nicparams.apply_to(&NicParams::default()),
    }
}

pub(super) fn network_name(state: &ClusterState, nic: &Nic) -> Option<NetworkName> {
    state.networks.get(&nic.network?).map(|network| network.name.clone())
}

/// Lists one effective parameter for each NIC.
fn list_nicparams(
    state: &ClusterState,
    instance: &Instance,
    value: fn(NicParams) -> Value,
) -> Cell {
    list(instance.nics.iter().map(|nic| value(nicparams(state, instance, nic))))
}

/// Returns the link if the NIC is bridged.
fn bridge(params: NicParams) -> Option<String> {
    params.mode.link_kind().is_linux_bridge().then_some(params.link)
}

/// Returns the parameters that are set on the NIC itself.
fn custom_nicparams(nic: &Nic) -> Value {
    serde_json::to_value(&nic.nicparams).expect("a struct of plain values is JSON")
}

fn optional_text(value: Option<String>) -> Cell {
    value.map_or(Cell::Unavailable, text)
}

fn nic_param(
    state: &ClusterState,
    instance: &Instance,
    idx: usize,
    value: fn(NicParams) -> Option<String>,
) -> Cell {
    instance
        .nics
        .get(idx)
        .map_or(Cell::Unavailable, |nic| optional_text(value(nicparams(state, instance, nic))))
}

fn mode(disk: &Disk) -> &'static str {
    disk.mode.as_str()
}

fn disk_at(instance: &Instance, idx: usize, value: fn(&Disk) -> Cell) -> Cell {
    instance.disks.get(idx).map_or(Cell::Unavailable, value)
}

fn nic_at(instance: &Instance, idx: usize, value: fn(&Nic) -> Cell) -> Cell {
    instance.nics.get(idx).map_or(Cell::Unavailable, value)
}

pub(super) const COLUMNS: &[Column<Instance>] = &[
    column!("disk_template", "Disk_template", Text, "Instance disk template", |_, _, instance| {
        text(instance.disk_template.as_str())
    }),
    column!(
        "disk_usage",
        "DiskUsage",
        Unit,
        "Total disk space used by instance on each of its nodes; this is not the disk size visible \
         to the instance, but the usage on the node",
        |_, _, instance| number(instance.disk_sizes().map(|size| size.0).sum::<u64>())
    ),
    column!("disk.count", "Disks", Number, "Number of disks", |_, _, instance| count(
        instance.disk_sizes().count()
    )),
    column!("disk.sizes", "Disk_sizes", Other, "List of disk sizes", |_, _, instance| {
        list(instance.disk_sizes().map(|size| json!(size)))
    }),
    column!("disk.names", "Disk_names", Other, "List of disk names", |_, _, instance| {
        list_disks(instance, |disk| json!(disk.name))
    }),
    column!(
        "disk.options",
        "Disk_options",
        Other,
        "List containing each disk's options, as in --disk",
        |_, _, instance| {
            list_disks(instance, |disk| Value::from_iter(disk.to_request().options()))
        }
    ),
    column!("disk.uuids", "Disk_UUIDs", Other, "List of disk UUIDs", |_, _, instance| {
        list_disks(instance, |disk| json!(disk.uuid))
    }),
    column!("disk.spindles", "Disk_spindles", Other, "List of disk spindles", |_, _, instance| {
        let existing = instance.disks.iter().map(|disk| json!(disk.location.spindles()));
        list(existing.chain(instance.planned_disks().map(|disk| json!(disk.spindles))))
    }),
    column!(
        "disk.modes",
        "Disk_modes",
        Other,
        "List of access modes of disks",
        |_, _, instance| { list_disks(instance, |disk| json!(mode(disk))) }
    ),
    column!(
        "disk.logical_ids",
        "Disk_logical_ids",
        Other,
        "Location of each disk",
        |_, _, instance| { list_disks(instance, logical_id) }
    ),
    column!("nic.count", "NICs", Number, "Number of network interfaces", |_, _, instance| {
        count(instance.nics.len())
    }),
    column!(
        "nic.macs",
        "NIC_MACs",
        Other,
        "List containing each network interface's MAC address",
        |_, _, instance| list_nics(instance, |nic| json!(nic.mac))
    ),
    column!(
        "nic.uuids",
        "NIC_UUIDs",
        Other,
        "List containing each network interface's UUID",
        |_, _, instance| list_nics(instance, |nic| json!(nic.uuid))
    ),
    column!(
        "nic.ips",
        "NIC_IPs",
        Other,
        "List containing each network interface's IP address",
        |_, _, instance| list_nics(instance, |nic| json!(nic.ip))
    ),
    column!(
        "nic.ip6s",
        "NIC_IP6s",
        Other,
        "List containing each network interface's additional IPv6 address",
        |_, _, instance| list_nics(instance, |nic| json!(nic.ip6))
    ),
    column!(
        "nic.names",
        "NIC_Names",
        Other,
        "List containing each network interface's name",
        |_, _, instance| list_nics(instance, |nic| json!(nic.name))
    ),
    column!(
        "nic.modes",
        "NIC_modes",
        Other,
        "List containing each network interface's mode",
        |state, _, instance| list_nicparams(state, instance, |params| json!(params.mode))
    ),
    column!(
        "nic.links",
        "NIC_links",
        Other,
        "List containing each network interface's link",
        |state, _, instance| list_nicparams(state, instance, |params| json!(params.link))
    ),
    column!(
        "nic.vlans",
        "NIC_VLANs",
        Other,
        "List containing each network interface's VLAN",
        |state, _, instance| list_nicparams(state, instance, |params| json!(params.vlan))
    ),
    column!(
        "nic.antispoof",
        "NIC_antispoof",
        Other,
        "List containing each network interface's protection against spoofing",
        |_, _, instance| list_nics(instance, |nic| json!(nic.firewall.antispoof))
    ),
    column!(
        "nic.firewalls",
        "NIC_firewalls",
        Other,
        "List containing each network interface's own rule sets",
        |_, _, instance| list_nics(instance, |nic| json!(nic.firewall.rule_sets))
    ),
    column!(
        "nic.options",
        "NIC_options",
        Other,
        "List containing each network interface's options, as in --net",
        |state, _, instance| {
            list(
                instance.nics.iter().map(|nic| {
                    Value::from_iter(nic.to_request(network_name(state, nic)).options())
                }),
            )
        }
    ),
    column!(
        "nic.bridges",
        "NIC_bridges",
        Other,
        "List containing each network interface's bridge",
        |state, _, instance| list_nicparams(state, instance, |params| json!(bridge(params)))
    ),
    column!(
        "nic.networks",
        "NIC_networks",
        Other,
        "List containing each interface's network",
        |_, _, instance| list_nics(instance, |nic| json!(nic.network))
    ),
    column!(
        "nic.networks.names",
        "NIC_networks_names",
        Other,
        "List containing the name of each interface's network",
        |state, _, instance| list(instance.nics.iter().map(|nic| json!(network_name(state, nic))))
    ),
    column!(
        "custom_nicparams",
        "CustomNicParameters",
        Other,
        "Custom network interface parameters",
        |_, _, instance| list_nics(instance, custom_nicparams)
    ),
    column!(
        "network_port",
        "Network_port",
        Other,
        "Instance network port if available (e.g. for VNC console)",
        |_, _, instance| instance.network_port.map_or(Cell::Unavailable, number)
    ),
];

/// `by_index!(disks 0 "1st", …; nics 0 "1st", …)` defines the columns of each disk and NIC.
macro_rules! by_index {
    (disks $($d:literal $dth:literal),*; nics $($n:literal $nth:literal),*) => {
        &[
            $(
                column!(concat!("disk.size/", $d), concat!("Disk/", $d), Unit,
                    concat!("Disk size of ", $dth, " disk"),
                    |_, _, instance| disk_at(instance, $d, |disk| number(disk.size.0))),
                column!(concat!("disk.name/", $d), concat!("DiskName/", $d), Text,
                    concat!("Name of ", $dth, " disk"),
                    |_, _, instance| disk_at(instance, $d, |disk| {
                        disk.name.as_deref().map_or(Cell::Unavailable, text)
                    })),
                column!(concat!("disk.spindles/", $d), concat!("DiskSpindles/", $d), Number,
                    concat!("Spindles of ", $dth, " disk"),
                    |_, _, instance| disk_at(instance, $d, |disk| {
                        disk.location.spindles().map_or(Cell::Unavailable, number)
                    })),
                column!(concat!("disk.uuid/", $d), concat!("DiskUUID/", $d), Text,
                    concat!("UUID of ", $dth, " disk"),
                    |_, _, instance| disk_at(instance, $d, |disk| text(disk.uuid.to_string()))),
            )*
            $(
                column!(concat!("nic.mac/", $n), concat!("NicMAC/", $n), Text,
                    concat!("MAC address of ", $nth, " network interface"),
                    |_, _, instance| nic_at(instance, $n, |nic| text(nic.mac.to_string()))),
                column!(concat!("nic.uuid/", $n), concat!("NicUUID/", $n), Text,
                    concat!("UUID address of ", $nth, " network interface"),
                    |_, _, instance| nic_at(instance, $n, |nic| text(nic.uuid.to_string()))),
                column!(concat!("nic.ip/", $n), concat!("NicIP/", $n), Text,
                    concat!("IP address of ", $nth, " network interface"),
                    |_, _, instance| nic_at(instance, $n, |nic| {
                        optional_text(nic.ip.map(|ip| ip.to_string()))
                    })),
                column!(concat!("nic.ip6/", $n), concat!("NicIP6/", $n), Text,
                    concat!("Additional IPv6 address of ", $nth, " network interface"),
                    |_, _, instance| nic_at(instance, $n, |nic| {
                        optional_text(nic.ip6.map(|ip| ip.to_string()))
                    })),
                column!(concat!("nic.name/", $n), concat!("NicName/", $n), Text,
                    concat!("Name address of ", $nth, " network interface"),
                    |_, _, instance| nic_at(instance, $n, |nic| optional_text(nic.name.clone()))),
                column!(concat!("nic.mode/", $n), concat!("NicMode/", $n), Text,
                    concat!("Mode of ", $nth, " network interface"),
                    |state, _, instance| nic_param(state, instance, $n, |params| {
                        Some(params.mode.to_string())
                    })),
                column!(concat!("nic.link/", $n), concat!("NicLink/", $n), Text,
                    concat!("Link of ", $nth, " network interface"),
                    |state, _, instance| nic_param(state, instance, $n, |params| {
                        Some(params.link)
                    })),
                column!(concat!("nic.vlan/", $n), concat!("NicVLAN/", $n), Text,
                    concat!("VLAN of ", $nth, " network interface"),
                    |state, _, instance| nic_param(state, instance, $n, |params| {
                        Some(params.vlan).filter(|vlan| !vlan.is_empty())
                    })),
                column!(concat!("nic.bridge/", $n), concat!("NicBridge/", $n), Text,
                    concat!("Bridge of ", $nth, " network interface"),
                    |state, _, instance| nic_param(state, instance, $n, bridge)),
                column!(concat!("nic.network/", $n), concat!("NicNetwork/", $n), Text,
                    concat!("Network of ", $nth, " network interface"),
                    |_, _, instance| nic_at(instance, $n, |nic| {
                        optional_text(nic.network.map(|id| id.to_string()))
                    })),
                column!(concat!("nic.network.name/", $n), concat!("NicNetworkName/", $n), Text,
                    concat!("Network name of ", $nth, " network interface"),
                    |state, _, instance| {
                        let nic = instance.nics.get($n);
                        let name = nic.and_then(|nic| network_name(state, nic));
                        optional_text(name.map(|name| name.to_string()))
                    }),
            )*
        ]
    };
}

/// The columns for as many disks and NICs as Ganeti has fields for.
pub(super) const INDEXED_COLUMNS: &[Column<Instance>] = by_index!(
    disks
    0 "1st", 1 "2nd", 2 "3rd", 3 "4th",
    4 "5th", 5 "6th", 6 "7th", 7 "8th",
    8 "9th", 9 "10th", 10 "11th", 11 "12th",
    12 "13th", 13 "14th", 14 "15th", 15 "16th";
    nics
    0 "1st", 1 "2nd", 2 "3rd", 3 "4th",
    4 "5th", 5 "6th", 6 "7th", 7 "8th"
);
