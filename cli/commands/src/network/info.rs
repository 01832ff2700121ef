//! The `gantry network info` command, with Ganeti's output layout.

use std::net::IpAddr;

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::output::json::table_document;
use gantry_framework::output::values;
use gantry_model::config::private_network::NodePort;
use gantry_model::config::{Address, AddressRange, MacPrefix, NicMode, Subnet};
use gantry_model::ids::{NetworkUuid, Serial};
use gantry_model::names::{GroupName, InstanceName, NetworkName, ProjectName};
use gantry_model::query::Resource;
use serde::Deserialize;

#[derive(Deserialize)]
struct NetworkDetails {
    name: NetworkName,
    uuid: NetworkUuid,
    serial_no: Serial,
    tags: Vec<String>,
    #[serde(rename = "network")]
    subnet: Option<Subnet>,
    gateway: Option<Address>,
    #[serde(rename = "network6")]
    subnet6: Option<Subnet>,
    gateway6: Option<Address>,
    mac_prefix: Option<MacPrefix>,
    name_servers: Vec<Address>,
    search_domains: Vec<String>,
    mtu: Option<u32>,
    pools: Vec<AddressRange>,
    free_count: u64,
    reserved_count: u64,
    /// One character for each address; `None` if the subnet is too large for that.
    map: Option<String>,
    /// The reserved addresses, separated by commas.
    external_reservations: String,
    #[serde(rename = "group_list")]
    connections: Vec<Connection>,
    /// Set for a private network.
    domain: Option<String>,
    project: Option<ProjectName>,
    forwards: Vec<Forward>,
}

/// A forwarded port. The column has these fields as a list.
#[derive(Deserialize)]
struct Forward {
    port: NodePort,
    instance: InstanceName,
    guest_port: u16,
    keeps_source: bool,
}

impl View for NetworkDetails {
    const RESOURCE: Resource = Resource::Network;
}

/// How a node group is connected to a network. The column has these fields as a list.
#[derive(Deserialize)]
struct Connection {
    group: GroupName,
    mode: NicMode,
    link: String,
    vlan: String,
}

/// The interfaces of an instance. Each list has one item per interface.
#[derive(Deserialize)]
struct InstanceNics {
    name: InstanceName,
    #[serde(rename = "nic.ips")]
    ips: Vec<Option<IpAddr>>,
    #[serde(rename = "nic.ip6s")]
    ip6s: Vec<Option<IpAddr>>,
    #[serde(rename = "nic.networks")]
    networks: Vec<Option<NetworkUuid>>,
}

impl View for InstanceNics {
    const RESOURCE: Resource = Resource::Instance;
}

/// The number of addresses per line of the usage map.
const MAP_COLUMNS: usize = 64;

/// Show networks, their free addresses, and who uses them
///
/// Example: gantry network info net1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Networks to show; the default is all
    #[arg(value_name = "NETWORK")]
    names: Vec<String>,
    #[command(flatten)]
    at: AtArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply_and_print_note(ctx).await?;
    ctx.record_typed_names(Resource::Network, &args.names);
    let client = ctx.client().await?;
    // Only the JSON document has the plain list of instances.
    let fields = [NetworkDetails::fields(), &["inst_list"]].concat();
    let table = client.query(Resource::Network, &fields, &args.names).await?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    // List all instances instead of querying by name, because one may have been removed meanwhile.
    let instances: Vec<InstanceNics> = client.list(&[]).await?;
    for network in NetworkDetails::from_table(&table)? {
        let lines = [
            address_lines(&network, ctx.dialect),
            group_lines(&network),
            instance_lines(&network, &instances, ctx.dialect),
        ]
        .concat();
        for line in &lines {
            ctx.print_line(line)?;
        }
    }
    Ok(())
}

fn or_none(value: Option<impl ToString>, dialect: Dialect) -> String {
    match (value, dialect) {
        (None, Dialect::Gantry) => "none".to_owned(),
        (value, _) => values::or_none(value),
    }
}

fn address_lines(network: &NetworkDetails, dialect: Dialect) -> Vec<String> {
    let free = network.free_count;
    let size = free.saturating_add(network.reserved_count);
    let mut lines = vec![
        format!("Network name: {}", network.name),
        format!("UUID: {}", network.uuid),
        format!("Serial number: {}", network.serial_no),
        format!("  Subnet: {}", or_none(network.subnet, dialect)),
        format!("  Gateway: {}", or_none(network.gateway, dialect)),
        format!("  IPv6 Subnet: {}", or_none(network.subnet6, dialect)),
        format!("  IPv6 Gateway: {}", or_none(network.gateway6, dialect)),
        format!("  Mac Prefix: {}", or_none(network.mac_prefix, dialect)),
        format!("  Size: {size}"),
        format!("  Free: {free} ({:.2}%)", 100.0 * free as f64 / size.max(1) as f64),
    ];
    if !network.tags.is_empty() {
        lines.push(format!("  Tags: {}", network.tags.join(", ")));
    }
    lines.extend(network.name_servers.iter().map(|server| format!("  Name server: {server}")));
    lines.extend(network.search_domains.iter().map(|domain| format!("  Search domain: {domain}")));
    lines.extend(network.mtu.map(|mtu| format!("  MTU: {mtu}")));
    lines.extend(network.pools.iter().map(|pool| format!("  Pool: {pool}")));
    if let Some(domain) = &network.domain {
        lines.push(format!("  Private, with names in: {domain}"));
        lines.extend(network.project.iter().map(|project| format!("  Project: {project}")));
        for Forward { port, instance, guest_port, keeps_source } in &network.forwards {
            let note = if *keeps_source { ", only on its node" } else { "" };
            lines.push(format!("  Forward: {port} to port {guest_port} of {instance}{note}"));
        }
    } else if let Some(map) = &network.map {
        lines.push("  Usage map:".into());
        for (first, line) in (0..).step_by(MAP_COLUMNS).zip(map.as_bytes().chunks(MAP_COLUMNS)) {
            let line = String::from_utf8_lossy(line);
            let last = first + MAP_COLUMNS - 1;
            lines.push(format!("     {first:>4} {line:<MAP_COLUMNS$} {last}"));
        }
        lines.push("         (X) used    (.) free".into());
    }
    let reserved: Vec<&str> = network.external_reservations.split_inclusive(", ").collect();
    if !reserved.is_empty() {
        lines.push("  externally reserved IPs:".to_owned());
    }
    lines.extend(reserved.chunks(4).map(|chunk| format!("    {}", chunk.concat().trim_end())));
    lines
}

fn group_lines(network: &NetworkDetails) -> Vec<String> {
    let groups = &network.connections;
    let title = if groups.is_empty() {
        "not connected to any node group"
    } else {
        "connected to node groups:"
    };
    let lines = groups.iter().map(|Connection { group, mode, link, vlan }| {
        format!("    {group} (mode:{mode} link:{link} vlan:{vlan})")
    });
    std::iter::once(format!("  {title}")).chain(lines).collect()
}

fn instance_lines(
    network: &NetworkDetails,
    instances: &[InstanceNics],
    dialect: Dialect,
) -> Vec<String> {
    let line = |instance: &InstanceNics| {
        let nics = instance.ips.iter().zip(&instance.networks).enumerate();
        let nics = nics.filter(|(_, (_, id))| **id == Some(network.uuid));
        let nics = nics.map(|(index, (ip, _))| match instance.ip6s.get(index).copied().flatten() {
            Some(ip6) => format!("{index}:{} {ip6}", or_none(*ip, dialect)),
            None => format!("{index}:{}", or_none(*ip, dialect)),
        });
        let nics: Vec<String> = nics.collect();
        (!nics.is_empty()).then(|| format!("    {}: {}", instance.name, nics.join(", ")))
    };
    let mut lines: Vec<String> = instances.iter().filter_map(line).collect();
    let title = match lines.len() {
        0 => "  not used by any instances".to_owned(),
        n_instances => format!("  used by {n_instances} instances:"),
    };
    lines.insert(0, title);
    lines
}
