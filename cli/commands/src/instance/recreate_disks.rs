//! The `gantry instance recreate-disks` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_framework::parse::disk::parse_recreated_disk;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceRecreateDisks, RecreatedDisk};

/// Create empty disks for a stopped instance that has lost them
///
/// This fails if a disk still exists. Reinstall the instance or restore a backup afterwards.
///
/// Example: gantry instance recreate-disks -n node3 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Only this disk, optionally with another size, mode or number of spindles; can be repeated
    #[arg(long = "disk", value_name = "N[:size=SIZE,mode=MODE]")]
    #[arg(value_parser = parse_recreated_disk)]
    disks: Vec<RecreatedDisk>,
    /// Create all disks on these nodes, for example because the old ones are gone
    #[arg(short = 'n', long = "node", value_name = "PRIMARY[:SECONDARY]", value_delimiter = ':')]
    nodes: Vec<NodeName>,
    /// Let an allocator choose the nodes: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, disks, nodes, iallocator, job } = args;
    let iallocator =
        iallocator.map(|allocator| allocator.into_name().unwrap_or_else(|| ".".to_owned()));
    let op = InstanceRecreateDisks { instance_name, disks, nodes, iallocator };
    let request = ctx.request(op, &job.op_options());
    run_one(ctx, request, job.submit).await.map(drop)
}
