//! Writes the objects of a cluster as a `config.data`.
//!
//! The configuration that was adopted supplies what only Ganeti has: its keys, its master
//! candidates, and the names of the parameters that its version knows.

mod instances;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::disks::{PORT_FIRST, PORT_LAST};
use gantry_model::config::job_filters::{FilterAction, JobFilter};
use gantry_model::config::{Address, Instance, Network, NicOverrides, Node, NodeGroup};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::ClusterInventory;
use gantry_model::params::InheritedOverrides;
use gantry_model::units::Timestamp;
use serde_json::json;

use self::settings::to_parameters;
use super::format::{self, Config};
use crate::report::Finding;

struct Exporter<'a> {
    inventory: &'a ClusterInventory,
    adopted: &'a Config,
    now: Timestamp,
    used_ports: BTreeSet<u16>,
    /// The ports whose number, as an offset, is a minor that some node uses.
    minor_ports: BTreeSet<u16>,
    disks: BTreeMap<gantry_model::ids::DiskUuid, format::Disk>,
}

/// Returns the configuration with which Ganeti continues on `master`.
pub(crate) fn export(
    inventory: &ClusterInventory,
    adopted: &Config,
    master: NodeUuid,
    now: Timestamp,
) -> Result<Config, Finding> {
    let attached = inventory.instances.iter().flat_map(|instance| &instance.disks);
    let disks = attached.chain(inventory.detached.iter().map(|detached| &detached.disk));
    let links: Vec<_> = disks.filter_map(|disk| disk.location.link()).collect();
    let displays = inventory.instances.iter().filter_map(|instance| instance.network_port);
    let mut exporter = Exporter {
        inventory,
        adopted,
        now,
        used_ports: displays.chain(links.iter().map(|link| link.port)).collect(),
        minor_ports: links.iter().flat_map(|link| link.minor_ports()).collect(),
        disks: BTreeMap::new(),
    };
    let mut instances = BTreeMap::new();
    for instance in &inventory.instances {
        instances.insert(instance.uuid, exporter.export_instance(instance)?);
    }
    for detached in &inventory.detached {
        exporter.export_disk(&detached.disk, &detached.nodes, false)?;
    }
    let mut nodes = BTreeMap::new();
    for node in &inventory.nodes {
        nodes.insert(node.uuid, export_node(node, adopted)?);
    }
    let mut networks = BTreeMap::new();
    for network in &inventory.networks {
        networks.insert(network.uuid, export_network(network, &inventory.instances)?);
    }

    let mut cluster = settings::export_cluster(inventory, &adopted.cluster);
    cluster.master_node = master;
    cluster
        .candidate_certs
        .retain(|uuid, _| nodes.get(uuid).is_some_and(|node| node.master_candidate));
    cluster.highest_used_port =
        exporter.used_ports.last().map_or(0, |port| *port).max(cluster.highest_used_port);
    cluster.tcpudp_port_pool = (PORT_FIRST..=cluster.highest_used_port)
        .filter(|port| !exporter.used_ports.contains(port))
        .collect();
    Ok(Config {
        version: adopted.version,
        cluster,
        nodes,
        nodegroups: inventory
            .groups
            .iter()
            .map(|group| (group.uuid, export_group(group)))
            .collect(),
        instances,
        networks,
        disks: exporter.disks,
        filters: inventory
            .filters
            .iter()
            .map(|filter| (filter.uuid, export_filter(filter)))
            .collect(),
        ctime: adopted.ctime,
        mtime: now.into(),
        serial_no: adopted.serial_no + 1,
    })
}

impl Exporter<'_> {
    /// Takes a port for what has none in Gantry. Its offset is free as a minor on all nodes.
    fn take_port(&mut self) -> Result<u16, Finding> {
        let mut ports = (PORT_FIRST..=PORT_LAST).filter(|port| !self.minor_ports.contains(port));
        let free = ports.find(|port| self.used_ports.insert(*port));
        free.ok_or_else(|| {
            Finding::new("cluster", format!("all ports up to {PORT_LAST} are in use"))
        })
    }
}

/// A node gets its old role, because Ganeti has given out ssh keys and certificates by role.
fn export_node(node: &Node, adopted: &Config) -> Result<format::Node, Finding> {
    let refuse = |text| Finding::new(format!("node {}", node.name), text);
    let old = adopted.nodes.get(&node.uuid).ok_or_else(|| refuse("Ganeti does not know it"))?;
    let primary_ip = node.host().parse().map_err(|_| refuse("its address is not an IP address"))?;
    let master_candidate = old.master_candidate && !node.offline;
    Ok(format::Node {
        uuid: node.uuid,
        name: node.name.clone(),
        primary_ip,
        secondary_ip: node.secondary_ip.unwrap_or(primary_ip),
        group: node.group,
        master_candidate,
        offline: node.offline,
        drained: node.drained && !master_candidate,
        master_capable: old.master_capable,
        vm_capable: node.vm_capable,
        powered: node.powered,
        ndparams: to_parameters(node.ndparams.to_json()),
        ctime: node.ctime.into(),
        mtime: node.mtime.into(),
        serial_no: node.serial.0,
        tags: node.tags.clone(),
    })
}

fn export_group(group: &NodeGroup) -> format::Group {
    let settings = &group.settings;
    let mut networks = BTreeMap::new();
    for (network, params) in group.networks.clone() {
        networks.insert(
            network,
            NicOverrides {
                mode: Some(params.mode),
                link: Some(params.link),
                vlan: Some(params.vlan),
            },
        );
    }
    let diskparams = settings
        .diskparams
        .iter()
        .map(|(template, level)| (template.to_owned(), to_parameters(level.to_json())));
    format::Group {
        uuid: group.uuid,
        name: group.name.clone(),
        members: Vec::new(),
        alloc_policy: settings.alloc_policy,
        ndparams: to_parameters(settings.ndparams.to_json()),
        diskparams: diskparams.collect(),
        ipolicy: settings.policy.clone(),
        networks,
        ctime: group.ctime.into(),
        mtime: group.mtime.into(),
        serial_no: group.serial.0,
        tags: group.tags.clone(),
    }
}

fn export_network(network: &Network, instances: &[Instance]) -> Result<format::Network, Finding> {
    let subnet = network.subnet.ok_or_else(|| {
        Finding::new(format!("network {}", network.name), "it has no IPv4 subnet")
    })?;
    let used: BTreeSet<_> = instances.iter().flat_map(Instance::addresses).collect();
    let external = network.external_addresses();
    let to_bits = |is_set: &dyn Fn(Address) -> bool| {
        subnet.range().addresses().map(|address| if is_set(address) { '1' } else { '0' }).collect()
    };
    Ok(format::Network {
        uuid: network.uuid,
        name: network.name.clone(),
        network: subnet,
        gateway: network.gateway,
        network6: network.subnet6,
        gateway6: network.gateway6,
        mac_prefix: network.mac_prefix,
        reservations: to_bits(&|address| used.contains(&(network.uuid, address))),
        ext_reservations: to_bits(&|address| external.contains(address)),
        ctime: network.ctime.into(),
        mtime: network.mtime.into(),
        serial_no: network.serial.0,
        tags: network.tags.clone(),
    })
}

fn export_filter(filter: &JobFilter) -> format::Filter {
    let trail = filter.reason.iter().cloned();
    format::Filter {
        uuid: filter.uuid,
        watermark: filter.watermark.0,
        priority: filter.priority,
        predicates: json!(filter.predicates.0),
        action: match filter.action {
            FilterAction::RateLimit(limit) => json!(["RATE_LIMIT", limit]),
            action => json!(action.to_string()),
        },
        reason_trail: trail.map(|reason| (reason.source, reason.text, reason.at_ns)).collect(),
    }
}
