//! `gantry network info` (S122), in Ganeti's layout.

use gantry_model::query::{Resource, Table};

use crate::context::Context;
use crate::error::CommandError;
use crate::output::json::table_document;
use crate::past::AtArgs;
use crate::records::{Record, leaf, records};

const FIELDS: [&str; 15] = [
    "name",
    "uuid",
    "serial_no",
    "network",
    "gateway",
    "network6",
    "gateway6",
    "mac_prefix",
    "pools",
    "free_count",
    "reserved_count",
    "map",
    "external_reservations",
    "group_list",
    "inst_list",
];

/// Addresses in one line of the map.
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
    args.at.announce(ctx).await?;
    ctx.typed(Resource::Network, &args.names);
    let client = ctx.client().await?;
    let table = client.query(Resource::Network, &FIELDS, &args.names).await?;
    if ctx.json() {
        ctx.set_document(table_document(&table));
        return Ok(());
    }
    // Not by their names: one may have been removed meanwhile.
    let instances =
        client.query(Resource::Instance, &["name", "nic.ips", "nic.networks"], &[]).await?;
    for network in records(&table) {
        let lines = [addresses(&network), groups(&network), users(&network, &instances)].concat();
        lines.iter().try_for_each(|line| ctx.say(line))?;
    }
    Ok(())
}

fn addresses(network: &Record<'_>) -> Vec<String> {
    let shown = |field| network.value(field).map_or("None".to_owned(), leaf);
    let free = network.number("free_count").unwrap_or_default();
    let size = free.saturating_add(network.number("reserved_count").unwrap_or_default());
    let mut lines = vec![
        format!("Network name: {}", shown("name")),
        format!("UUID: {}", shown("uuid")),
        format!("Serial number: {}", shown("serial_no")),
        format!("  Subnet: {}", shown("network")),
        format!("  Gateway: {}", shown("gateway")),
        format!("  IPv6 Subnet: {}", shown("network6")),
        format!("  IPv6 Gateway: {}", shown("gateway6")),
        format!("  Mac Prefix: {}", shown("mac_prefix")),
        format!("  Size: {size}"),
        format!("  Free: {free} ({:.2}%)", 100.0 * free as f64 / size.max(1) as f64),
    ];
    lines.extend(network.items("pools").iter().map(|pool| format!("  Pool: {}", leaf(pool))));
    if network.value("map").is_some() {
        lines.push("  Usage map:".into());
        let map = network.text("map");
        for (first, line) in (0..).step_by(MAP_COLUMNS).zip(map.as_bytes().chunks(MAP_COLUMNS)) {
            let (line, last) = (String::from_utf8_lossy(line), first + MAP_COLUMNS - 1);
            lines.push(format!("     {first:>4} {line:<MAP_COLUMNS$} {last}"));
        }
        lines.push("         (X) used    (.) free".into());
    }
    let reserved = network.text("external_reservations");
    let reserved: Vec<&str> = reserved.split_inclusive(", ").collect();
    lines.extend((!reserved.is_empty()).then(|| "  externally reserved IPs:".to_owned()));
    lines.extend(reserved.chunks(4).map(|some| format!("    {}", some.concat().trim_end())));
    lines
}

fn groups(network: &Record<'_>) -> Vec<String> {
    let groups = network.items("group_list");
    let title = if groups.is_empty() {
        "not connected to any node group"
    } else {
        "connected to node groups:"
    };
    let lines = groups.iter().map(|group| {
        let [name, mode, link, vlan] = [0, 1, 2, 3].map(|at| leaf(&group[at]));
        format!("    {name} (mode:{mode} link:{link} vlan:{vlan})")
    });
    std::iter::once(format!("  {title}")).chain(lines).collect()
}

fn users(network: &Record<'_>, instances: &Table) -> Vec<String> {
    let line = |instance: Record<'_>| {
        let nics = instance.items("nic.ips").iter().zip(instance.items("nic.networks")).enumerate();
        let nics = nics.filter(|(_, (_, id))| network.value("uuid") == Some(*id));
        let nics: Vec<String> = nics.map(|(at, (ip, _))| format!("{at}:{}", leaf(ip))).collect();
        (!nics.is_empty()).then(|| format!("    {}: {}", instance.text("name"), nics.join(", ")))
    };
    let mut lines: Vec<String> = records(instances).filter_map(line).collect();
    let title = match lines.len() {
        0 => "  not used by any instances".to_owned(),
        n_instances => format!("  used by {n_instances} instances:"),
    };
    lines.insert(0, title);
    lines
}
