//! Tables of nodes, instances and metrics in the format of Ganeti's htools.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::cluster::{Cluster, Layout};
use gantry_placement::index::{InstanceIdx, NodeIdx};
use gantry_placement::numbers::{format_fixed, format_shortest};
use gantry_placement::score::{Balance, METRICS};

/// The default node fields.
const NODE_FIELDS: [&str; 22] = [
    "status", "name", "tmem", "nmem", "imem", "xmem", "fmem", "umem", "rmem", "tdsk", "fdsk",
    "tcpu", "ucpu", "pcnt", "scnt", "pfmem", "pfdsk", "rcpu", "cload", "mload", "dload", "nload",
];

const UNKNOWN: &str = "<unknown field>";

/// Formats a table. Each column has a header and a flag for numbers, which are right-aligned.
/// Every line starts with `indent` and a space.
pub(super) fn format_columns(
    indent: &str,
    columns: &[(&str, bool)],
    rows: &[Vec<String>],
) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([columns[column].0.chars().count()]).max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let headers: Vec<String> = columns.iter().map(|(header, _)| (*header).to_owned()).collect();
    let mut text = String::new();
    for row in std::iter::once(&headers).chain(rows) {
        text.push_str(indent);
        for ((cell, width), (_, is_number)) in row.iter().zip(&widths).zip(columns) {
            let width = *width;
            text.push_str(&if *is_number {
                format!(" {cell:>width$}")
            } else {
                format!(" {cell:<width$}")
            });
        }
        text.push('\n');
    }
    text
}

/// Formats all metrics with their values and weights.
pub(super) fn format_metrics(balance: &Balance) -> String {
    let rows: Vec<Vec<String>> = METRICS
        .iter()
        .zip(balance.metrics())
        .map(|(metric, value)| {
            let weight = format!("x{}", format_fixed(metric.weight, 2));
            vec![metric.name.to_owned(), format_fixed(value, 8), weight]
        })
        .collect();
    format_columns("  ", &[("Field", false), ("Value", true), ("Weight", true)], &rows)
}

/// Prints the node table to standard error if `fields` is given.
pub(super) fn show_nodes(
    ctx: &mut Context<'_>,
    fields: Option<&str>,
    title: &str,
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
) -> Result<(), CommandError> {
    let Some(fields) = fields else { return Ok(()) };
    let text = format_node_table(fields, cluster, layout, nodes);
    ctx.warn(&format!("\n{title} status:\n{text}"))
}

/// Formats a node table. `fields` is comma-separated; a leading `+` adds to the default fields.
pub(super) fn format_node_table(
    fields: &str,
    cluster: &Cluster,
    layout: &Layout,
    nodes: &[NodeIdx],
) -> String {
    let split_fields = |text: &str| -> Vec<String> {
        text.split(',').filter(|field| !field.is_empty()).map(str::to_owned).collect()
    };
    let defaults = || NODE_FIELDS.map(str::to_owned).to_vec();
    let fields = match fields.strip_prefix('+') {
        Some(extra) => [defaults(), split_fields(extra)].concat(),
        None if fields.is_empty() => defaults(),
        None => split_fields(fields),
    };
    let columns: Vec<(&str, bool)> = fields.iter().map(|field| column_header(field)).collect();
    let suffix = cluster.common_suffix();
    let row = |&node: &NodeIdx| {
        fields.iter().map(|field| format_cell(cluster, layout, node, field, &suffix)).collect()
    };
    let rows: Vec<Vec<String>> = nodes.iter().map(row).collect();
    format_columns("", &columns, &rows)
}

fn column_header(field: &str) -> (&'static str, bool) {
    match field {
        "idx" => ("Index", true),
        "name" | "fqdn" => ("Name", false),
        "status" => ("F", false),
        "tmem" => ("t_mem", true),
        "nmem" => ("n_mem", true),
        "xmem" => ("x_mem", true),
        "fmem" => ("f_mem", true),
        "umem" => ("u_mem", true),
        "amem" => ("a_mem", true),
        "imem" => ("i_mem", true),
        "rmem" => ("r_mem", true),
        "tdsk" => ("t_dsk", true),
        "fdsk" => ("f_dsk", true),
        "tcpu" => ("pcpu", true),
        "ucpu" => ("vcpu", true),
        "pcnt" => ("pcnt", true),
        "scnt" => ("scnt", true),
        "plist" => ("primaries", true),
        "slist" => ("secondaries", true),
        "pfmem" => ("p_fmem", true),
        "pfdsk" => ("p_fdsk", true),
        "rcpu" => ("r_cpu", true),
        "cload" => ("lCpu", true),
        "mload" => ("lMem", true),
        "dload" => ("lDsk", true),
        "nload" => ("lNet", true),
        "ptags" => ("PrimaryTags", false),
        "peermap" => ("PeerMap", false),
        "spindle_count" => ("NodeSpindles", true),
        "hi_spindles" => ("MaxSpindles", true),
        "inst_spindles" => ("InstSpindles", true),
        _ => (UNKNOWN, false),
    }
}

fn format_instance_list(instances: impl Iterator<Item = InstanceIdx>) -> String {
    let numbers: Vec<String> = instances.map(|instance| instance.0.to_string()).collect();
    format!("[{}]", numbers.join(","))
}

fn format_cell(
    cluster: &Cluster,
    layout: &Layout,
    node: NodeIdx,
    field: &str,
    suffix: &str,
) -> String {
    let described = cluster.description.node(node);
    let capacity = cluster.capacity(node);
    let load = layout.load(node);
    let [cpu, memory, disk, network] = load.utilisation;
    let ratios = load.ratios(capacity);
    match field {
        "idx" => format!("{:>4}", node.0),
        "name" => described.name.strip_suffix(suffix).unwrap_or(&described.name).to_owned(),
        "fqdn" => described.name.clone(),
        "status" if capacity.is_offline => "-".to_owned(),
        "status" => if load.fails_n1 { "*" } else { " " }.to_owned(),
        "tmem" => format!("{:>5}", format_fixed(capacity.total_memory_mib, 0)),
        "nmem" => format!("{:>5}", described.own_memory_mib),
        "xmem" => format!("{:>5}", capacity.missing_memory_mib),
        "fmem" => format!("{:>5}", described.free_memory_mib),
        "umem" => format!("{:>5}", load.unallocated_memory_mib(capacity)),
        "imem" => format!("{:>5}", load.instance_memory_mib),
        "rmem" => format!("{:>5}", load.reserved_memory_mib),
        "amem" => format!("{:>5}", load.available_memory_mib(capacity)),
        "tdsk" => format!("{:>5}", format_fixed(capacity.total_disk_mib / 1024.0, 0)),
        "fdsk" => format!("{:>5}", load.real.free_disk_mib.div_euclid(1024)),
        "tcpu" => format!("{:>4}", format_fixed(capacity.n_cpus, 0)),
        "ucpu" => format!("{:>4}", load.real.n_vcpus),
        "pcnt" => format!("{:>3}", load.n_primaries),
        "scnt" => format!("{:>3}", load.n_secondaries),
        "plist" => format_instance_list(layout.primaries(node)),
        "slist" => format_instance_list(layout.secondaries(node)),
        "pfmem" => format!("{:>6}", format_fixed(ratios.free_memory, 4)),
        "pfdsk" => format!("{:>6}", format_fixed(ratios.free_disk, 4)),
        "rcpu" => format!("{:>5}", format_fixed(ratios.vcpus, 2)),
        "cload" => format!("{:>5}", format_fixed(cpu, 3)),
        "mload" => format!("{:>5}", format_fixed(memory, 3)),
        "dload" => format!("{:>5}", format_fixed(disk, 3)),
        "nload" => format!("{:>5}", format_fixed(network, 3)),
        "ptags" => {
            let tags = cluster.exclusion_tags(layout, node);
            tags.iter().map(|(tag, n)| format!("{tag}={n}")).collect::<Vec<_>>().join(",")
        }
        "peermap" => {
            let peers = layout.peers(node).map(|(peer, memory)| format!("({},{memory})", peer.0));
            format!("[{}]", peers.collect::<Vec<_>>().join(","))
        }
        "spindle_count" => capacity.n_spindles.to_string(),
        "hi_spindles" => format_shortest(capacity.spindle_use_policy),
        "inst_spindles" => format!("{}.0", load.real.spindle_use),
        _ => UNKNOWN.to_owned(),
    }
}

/// Prints the instance table to standard error if `enabled` is set.
pub(super) fn show_instances(
    ctx: &mut Context<'_>,
    enabled: bool,
    title: &str,
    cluster: &Cluster,
    layout: &Layout,
    instances: &[InstanceIdx],
) -> Result<(), CommandError> {
    if !enabled {
        return Ok(());
    }
    let name = |node: NodeIdx| cluster.description.node(node).name.clone();
    let row = |&idx: &InstanceIdx| {
        let instance = cluster.description.instance(idx);
        let location = layout.placement(idx);
        let mut row = vec![
            if instance.status.is_running() { "R" } else { " " }.to_owned(),
            instance.name.clone(),
            name(location.primary),
            location.secondary.map(name).unwrap_or_default(),
            if instance.auto_balance { "Y" } else { "N" }.to_owned(),
            format!("{:>3}", instance.n_vcpus),
            format!("{:>5}", instance.memory_mib),
            format!("{:>5}", instance.disk_mib.div_euclid(1024)),
        ];
        row.extend(
            cluster.demand(idx).utilisation.map(|used| format!("{:>5}", format_fixed(used, 3))),
        );
        row
    };
    let columns = [
        ("F", false),
        ("Name", false),
        ("Pri_node", false),
        ("Sec_node", false),
        ("Auto_bal", false),
        ("vcpu", true),
        ("mem", true),
        ("dsk", true),
        ("lCpu", true),
        ("lMem", true),
        ("lDsk", true),
        ("lNet", true),
    ];
    let rows: Vec<Vec<String>> = instances.iter().map(row).collect();
    let text = format_columns("", &columns, &rows);
    ctx.warn(&format!("\n{title} instance map:\n{}", text.trim_end_matches('\n')))
}
