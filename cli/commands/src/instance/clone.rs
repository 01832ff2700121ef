//! The `gantry instance clone` command.

use std::collections::BTreeMap;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_framework::parse::disk::parse_ext_params;
use gantry_framework::parse::nic::{NicOption, collect_nics, parse_nic};
use gantry_framework::parse::node_pair::{NodePair, parse_node_pair};
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceClone;

use super::snapshot::parse_snapshot_name;

/// Create an independent copy of an instance or of its snapshot
///
/// The source may be running: all its disks are captured at one moment. The clone shares their
/// blocks if the storage can, and is a sparse copy otherwise. It has the source's parameters and
/// tags, gets new MAC addresses and addresses from the pools of its networks, and stays stopped
/// without --start.
///
/// Example: gantry instance clone web1 web2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance to copy
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Name of the clone
    #[arg(value_name = "NEWNAME")]
    new_name: InstanceName,
    /// Copy this snapshot instead of the current content
    #[arg(long, value_name = "SNAPSHOT", value_parser = parse_snapshot_name)]
    snapshot: Option<String>,
    /// Node of the clone, and its secondary node for mirrored disks; the default is the source's
    #[arg(short, long, value_name = "NODE[:NODE]", value_parser = parse_node_pair)]
    node: Option<NodePair>,
    /// Let this allocator choose the nodes; a dot is the cluster's allocator
    #[arg(short = 'I', long, value_name = "NAME", conflicts_with = "node",
        value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Disk template of the clone; the default is the source's
    #[arg(short = 't', long, value_name = "NAME", value_parser = parse_template)]
    disk_template: Option<DiskTemplate>,
    /// Provider and parameters for disks of template ext
    #[arg(short = 'e', long, value_name = "provider=NAME,KEY=VALUE,...",
        value_parser = parse_ext_params)]
    ext_params: Option<BTreeMap<String, String>>,
    /// Change these keys of the source's network interface N, or add an interface
    #[arg(long, value_name = "N:KEY=VALUE,...", value_parser = parse_nic)]
    net: Vec<NicOption>,
    /// Create the clone without network interfaces
    #[arg(long)]
    no_nics: bool,
    /// Give the clone an empty TPM instead of a copy of the source's keys
    #[arg(long)]
    new_tpm: bool,
    /// Start the clone; without cloud-init it has the host name and keys of its source
    #[arg(long)]
    start: bool,
    /// Create the clone even if this violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Do not wait until the replicas of mirrored disks are in sync
    #[arg(long)]
    no_wait_for_sync: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let has_own_nics = args.no_nics || !args.net.is_empty();
    let nics = has_own_nics.then(|| collect_nics(args.no_nics, &args.net)).transpose()?;
    // Without an allocator's name, the clone would stay on the source's nodes.
    let iallocator =
        args.iallocator.map(|allocator| allocator.into_name().unwrap_or_else(|| ".".to_owned()));
    let op = InstanceClone {
        instance_name: args.instance_name,
        new_name: args.new_name,
        snapshot_name: args.snapshot,
        pnode: args.node.as_ref().map(|pair| pair.primary.clone()),
        snode: args.node.and_then(|pair| pair.secondary),
        iallocator,
        disk_template: args.disk_template,
        ext_params: args.ext_params.unwrap_or_default(),
        nics,
        new_tpm: args.new_tpm,
        start: args.start,
        ignore_ipolicy: args.ignore_ipolicy,
        wait_for_sync: !args.no_wait_for_sync,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
