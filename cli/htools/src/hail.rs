//! `gantry placement hail`, also installed as `hail`: the instance allocator.

use std::path::{Path, PathBuf};

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::allocate::AllocateOptions;
use gantry_placement::cluster::{Layout, PrepareOptions};
use gantry_placement::description::InstanceStatus;
use gantry_placement::index::NodeIdx;
use gantry_placement::request::{AllocatorInput, read, run as answer};
use gantry_placement::text::DuplicateNames;
use tokio::io::AsyncReadExt as _;

use super::arguments::{RulesArg, VerbosityArgs};
use super::monitoring::MonitoringArgs;
use super::source::{KVM_NODE_MEMORY_MIB, build_cluster, read_bytes, read_text};
use super::tables::show_nodes;
use crate::dump::save;
use crate::output::error;

/// Answer an allocation request
///
/// This is an iallocator. It reads the request from a file, or from standard input if the file is
/// `-`, and prints the answer. If there is no suitable node, the answer says so, and the exit code
/// is still 0.
///
/// Example: gantry placement hail request.json
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// File with the request
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    requests: Vec<PathBuf>,
    /// Read the cluster from this file instead of the request
    #[arg(short = 't', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    text_data: Option<PathBuf>,
    /// Simulate a cluster, for example p,20,8t,64g,16; repeat the option for further groups
    #[arg(long, value_name = "SPEC")]
    simulate: Vec<String>,
    /// Show the nodes before and after, with these fields; with + in front, they are added to the
    /// default fields
    #[arg(
        short = 'p', long, value_name = "FIELD,...",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    print_nodes: Option<String>,
    /// Save the cluster to FILE.pre-ialloc and FILE.post-ialloc
    #[arg(short = 'S', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    save: Option<PathBuf>,
    #[command(flatten)]
    verbosity: VerbosityArgs,
    /// Ignore the load of instances
    #[arg(long)]
    ignore_dynu: bool,
    #[command(flatten)]
    monitoring: MonitoringArgs,
    /// Allow moves that should be avoided but are possible
    #[arg(long)]
    ignore_soft_errors: bool,
    /// Do not check whether the cluster can survive the loss of a node
    #[arg(long)]
    no_capacity_checks: bool,
    /// Only use these nodes
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    restrict_allocation_to: Option<Vec<String>>,
    /// Memory that the system of a KVM node uses, in MiB; 0 means what the nodes report
    #[arg(long, value_name = "N", default_value_t = KVM_NODE_MEMORY_MIB)]
    static_kvm_node_memory: i64,
    /// Use the rules of this Ganeti version
    #[arg(long, value_name = "VERSION", value_enum, default_value_t)]
    rules: RulesArg,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let request = match args.requests.as_slice() {
        [] => return Err(error("This program needs an input file.")),
        [path] if path == Path::new("-") => {
            let mut bytes = Vec::new();
            ctx.io.stdin.read_to_end(&mut bytes).await?;
            bytes
        }
        [path] => read_bytes(path)?,
        _ => return Err(error("Only one argument is accepted (the input file)")),
    };
    let AllocatorInput { mut description, request } = read(&request).map_err(error)?;
    let verbosity = args.verbosity.level();
    if let Some(path) = &args.text_data {
        let text = read_text(path)?;
        description = gantry_placement::text::read(&text, DuplicateNames::Reject)
            .map_err(|reason| error(format_args!("{}: {reason}", path.display())))?;
    } else if !args.simulate.is_empty() {
        let groups: Vec<String> = args.simulate.iter().rev().cloned().collect();
        description = gantry_placement::simulated::simulate_cluster(&groups).map_err(error)?;
    }
    let mut preparation = PrepareOptions {
        ignore_utilisation: args.ignore_dynu,
        kvm_node_memory_mib: args.static_kvm_node_memory,
        ..PrepareOptions::default()
    };
    args.monitoring.apply_to(ctx, &description, &mut preparation).await?;
    let mut cluster = build_cluster(ctx, description, &preparation, verbosity)?;
    let mut layout = Layout::from_description(&cluster, args.rules.into());
    if verbosity > 1 {
        ctx.warn(&format!("Received request: {request:?}"))?;
    }
    if verbosity > 2 {
        ctx.warn("Received cluster data:")?;
        for instance in &cluster.description.instances {
            let state = status_name(instance.status);
            ctx.warn(&format!("  {} runSt = {state}", instance.name))?;
        }
    }
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let fields = args.print_nodes.as_deref();
    show_nodes(ctx, fields, "Initial cluster", &cluster, &layout, &nodes)?;
    save(ctx, args.save.as_deref(), "pre-ialloc", "before iallocator run", &cluster.description)?;
    let options = AllocateOptions {
        ignore_soft_errors: args.ignore_soft_errors,
        capacity_checks: !args.no_capacity_checks,
        restrict_to: args.restrict_allocation_to.clone(),
        ..AllocateOptions::default()
    };
    let answer = answer(&mut cluster, &mut layout, &request, &options);
    let text = serde_json::to_string(&answer).map_err(error)?;
    if ctx.json() {
        ctx.set_document(serde_json::to_value(&answer).map_err(error)?);
    } else {
        ctx.print(&format!("{text}\n"))?;
    }
    show_nodes(ctx, fields, "Final cluster", &cluster, &layout, &nodes)?;
    if args.save.is_some() {
        let after = cluster.describe(&layout, None);
        save(ctx, args.save.as_deref(), "post-ialloc", "after iallocator run", &after)?;
    }
    Ok(())
}

/// Ganeti's name for the status, which scripts search the output for.
fn status_name(status: InstanceStatus) -> &'static str {
    match status {
        InstanceStatus::AdminDown => "StatusDown",
        InstanceStatus::AdminOffline => "StatusOffline",
        InstanceStatus::ErrorDown => "ErrorDown",
        InstanceStatus::ErrorUp => "ErrorUp",
        InstanceStatus::NodeDown => "NodeDown",
        InstanceStatus::NodeOffline => "NodeOffline",
        InstanceStatus::Running => "Running",
        InstanceStatus::UserDown => "UserDown",
        InstanceStatus::WrongNode => "WrongNode",
    }
}
