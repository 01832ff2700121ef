//! The `gantry instance replace-disks` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceReplaceDisks, ReplaceMode};

/// Rebuild one side of mirrored disks, or move it to another node
///
/// The new storage gets a full copy from the other side while the guest keeps running. The old
/// storage is removed when the copy is complete. Give exactly one of -p, -s, -a, -n and -I.
///
/// Example: gantry instance replace-disks --auto web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Replace the storage on the primary node
    #[arg(short = 'p', long)]
    on_primary: bool,
    /// Replace the storage on the secondary node; this also resolves a split brain
    #[arg(short = 's', long)]
    on_secondary: bool,
    /// Replace the storage that has failed, on whichever node
    #[arg(short, long)]
    auto: bool,
    /// Make this node the secondary one
    #[arg(short = 'n', long, value_name = "NODE")]
    new_secondary: Option<NodeName>,
    /// Let an allocator choose a new secondary node: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// Numbers of the disks for -p and -s; the default is all
    #[arg(long, value_name = "N,...", value_delimiter = ',',
        value_parser = gantry_framework::parse::number::whole_number::<u32>(
            0, 15, "a number from 0 to 15"))]
    disks: Vec<u32>,
    /// Remove the old storage before the copy, for example because there is no space for both
    #[arg(long)]
    early_release: bool,
    /// Use the new node even if the policy of its group does not allow the instance
    #[arg(long)]
    ignore_ipolicy: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let modes = [
        (args.on_primary, ReplaceMode::OnPrimary),
        (args.on_secondary, ReplaceMode::OnSecondary),
        (args.auto, ReplaceMode::Auto),
        (args.new_secondary.is_some(), ReplaceMode::NewSecondary),
        (args.iallocator.is_some(), ReplaceMode::NewSecondary),
    ];
    let given: Vec<_> = modes.into_iter().filter(|(is_given, _)| *is_given).collect();
    let [(_, mode)] = given[..] else {
        return Err(CommandError::argument(
            "give exactly one of --on-primary, --on-secondary, --auto, --new-secondary and \
             --iallocator",
        ));
    };
    let op = InstanceReplaceDisks {
        instance_name: args.instance_name,
        mode,
        disks: args.disks,
        remote_node: args.new_secondary,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        early_release: args.early_release,
        ignore_ipolicy: args.ignore_ipolicy,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
