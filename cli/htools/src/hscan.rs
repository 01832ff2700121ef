//! `gantry placement hscan`, also installed as `hscan`: saves clusters to text files.

use std::path::PathBuf;

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_placement::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use gantry_placement::description::Description;
use gantry_placement::index::NodeIdx;
use gantry_placement::numbers::format_fixed;
use gantry_placement::score::Balance;
use gantry_placement::text;
use gantry_wire::ErrorChain;
use serde_json::{Value, json};

use super::arguments::VerbosityArgs;
use super::http::{TrustArgs, strip_credentials};
use super::source::{KVM_NODE_MEMORY_MIB, load_remote};
use super::tables::format_node_table;
use crate::output::{error, file_error, print_line, print_text};

/// Save clusters to files that the other tools can read
///
/// The command uses the remote API of the clusters. Without arguments, it saves the cluster of this
/// node as LOCAL.data.
///
/// Example: gantry placement hscan --output-dir /tmp cluster.example
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names or URLs of clusters
    #[arg(value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// Directory for the files; the short form is -d
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, default_value = ".")]
    output_dir: PathBuf,
    /// Show the nodes, with these fields; with + in front, they are added to the default fields
    #[arg(
        short = 'p', long, value_name = "FIELD,...",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    print_nodes: Option<String>,
    /// Ignored: without arguments, the cluster of this node is saved anyway
    #[arg(
        short = 'L', long, value_name = "SOCKET",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    luxi: Option<String>,
    #[command(flatten)]
    verbosity: VerbosityArgs,
    #[command(flatten)]
    trust: TrustArgs,
    /// Do not print the header line
    #[arg(long)]
    no_headers: bool,
    /// Memory that the system of a KVM node uses, in MiB; 0 means what the nodes report. The
    /// default is 4096, and 0 for the cluster of this node.
    #[arg(long, value_name = "N")]
    static_kvm_node_memory: Option<i64>,
}

/// Base name of the file for the local cluster.
const LOCAL_CLUSTER_NAME: &str = "LOCAL";

/// The error kind, and thus the exit code, if a cluster could not be queried.
const SCAN_FAILED: CommandErrorKind = CommandErrorKind::Usage;

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let names = args.clusters.iter().map(|name| strip_credentials(name).chars().count());
    let width = names.max().unwrap_or(LOCAL_CLUSTER_NAME.len());
    if !args.no_headers {
        print_line(
            ctx,
            &format!(
                "{:<width$} {:>5} {:>5} {:>5} {:>5} {:>6} {:>6} {:>6} {:>6} {:>10}",
                "Name",
                "Nodes",
                "Inst",
                "BNode",
                "BInst",
                "t_mem",
                "f_mem",
                "t_disk",
                "f_disk",
                "Score"
            ),
        )?;
    }
    let mut written = Vec::new();
    let mut n_failed = 0;
    if args.clusters.is_empty() {
        let description = crate::local_cluster::query_description(ctx).await?;
        written.push(save_cluster(ctx, &args, LOCAL_CLUSTER_NAME, width, description, 0)?);
    }
    for address in &args.clusters {
        let name = strip_credentials(address);
        match load_remote(address, &args.trust).await {
            Ok(description) => {
                written.push(save_cluster(
                    ctx,
                    &args,
                    &name,
                    width,
                    description,
                    KVM_NODE_MEMORY_MIB,
                )?);
            }
            Err(error) => {
                let reason = ErrorChain(&error).to_string();
                written.push(json!({"name": name, "error": reason}));
                print_line(
                    ctx,
                    &format!("\nError for {name}: failed to load data. Details:\n{reason}"),
                )?;
                n_failed += 1;
            }
        }
    }
    ctx.set_document(json!({"clusters": written}));
    match n_failed {
        0 => Ok(()),
        _ => Err(CommandError::new(SCAN_FAILED, Failure::Checks { n_failed })),
    }
}

fn save_cluster(
    ctx: &mut Context<'_>,
    args: &Args,
    name: &str,
    width: usize,
    description: Description,
    kvm_node_memory_mib: i64,
) -> Result<Value, CommandError> {
    let kvm_node_memory_mib = args.static_kvm_node_memory.unwrap_or(kvm_node_memory_mib);
    let preparation = PrepareOptions { kvm_node_memory_mib, ..PrepareOptions::default() };
    let cluster = Cluster::new(description, &preparation).map_err(error)?;
    let layout = Layout::from_description(&cluster, N1Rules::default());
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let (bad_nodes, bad_instances) = cluster.find_n1_failures(&layout, &nodes);
    let described = &cluster.description.nodes;
    let total = |field: fn(&gantry_placement::description::Node) -> f64| {
        described.iter().map(field).fold(0.0, |sum, value| sum + value)
    };
    let score = Balance::new(&cluster, &layout, &nodes).score();
    let free_disk: i64 = described.iter().map(|node| node.free_disk_mib).sum();
    print_line(
        ctx,
        &format!(
            "{name:<width$} {:>5} {:>5} {:>5} {:>5} {:>6} {:>6} {:>6} {:>6} {}",
            nodes.len(),
            cluster.instances().len(),
            bad_nodes.len(),
            bad_instances.len(),
            format_fixed(total(|node| node.total_memory_mib), 0),
            described.iter().map(|node| node.free_memory_mib).sum::<i64>(),
            format_fixed(total(|node| node.total_disk_mib) / 1024.0, 0),
            free_disk.div_euclid(1024),
            format_fixed(score, 8),
        ),
    )?;
    if let Some(fields) = &args.print_nodes {
        print_text(ctx, &format_node_table(fields, &cluster, &layout, &nodes))?;
    }
    let path = args.output_dir.join(format!("{}.data", name.replace('/', "_")));
    std::fs::write(&path, text::write(&cluster.description))
        .map_err(|source| file_error("write", &path, source))?;
    Ok(json!({
        "name": name,
        "file": path,
        "nodes": nodes.len(),
        "instances": cluster.instances().len(),
        "bad_nodes": bad_nodes.len(),
        "bad_instances": bad_instances.len(),
        "score": score,
    }))
}
