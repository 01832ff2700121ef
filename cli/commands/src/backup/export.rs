//! `gantry backup export`

use std::slice::from_ref;

use gantry_framework::confirm::{asks_more_than_ganeti, confirm};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::full_names;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::{parse_duration, parse_seconds};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{BackupExport, Compression};
use gantry_model::query::Resource;
use gantry_model::units::Millis;

/// Write the disks and parameters of an instance to a directory on a node
///
/// A running guest is shut down, and starts again as soon as snapshots of its disks are taken. Only
/// the templates plain, thin, zfs and drbd have such snapshots; others need --long-sleep. The new
/// export replaces earlier ones of the instance on all nodes, once it is complete.
///
/// Example: gantry backup export -n node1.example web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Node that keeps the export
    #[arg(short, long, value_name = "NODE")]
    node: NodeName,
    /// Take the snapshots while the guest is running
    ///
    /// Without a guest agent that freezes its file systems, the disks are as after a power failure.
    #[arg(long)]
    noshutdown: bool,
    /// Time for the guest to shut down
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Keep the guest down during the whole export if its disks have no snapshots
    #[arg(long, conflicts_with = "noshutdown")]
    long_sleep: bool,
    /// Copy whole disks, instead of running the export script of the OS
    #[arg(long)]
    raw: bool,
    /// Also write private OS parameters, in plain text
    #[arg(long)]
    include_private: bool,
    /// Compress the data on their way, for slow networks: gzip, gzip-fast or gzip-slow
    #[arg(long, value_name = "TOOL", default_value = "none")]
    transport_compression: Compression,
    /// Remove the instance after the export
    #[arg(long)]
    remove_instance: bool,
    /// Remove it even if one of its disks cannot be removed
    #[arg(long, requires = "remove_instance")]
    ignore_remove_failures: bool,
    /// Do not ask for confirmation of --remove-instance
    #[arg(short, long)]
    force: bool,
    /// First boot the cluster's zeroing image, which overwrites free space with zeros
    ///
    /// It needs both of the following options.
    #[arg(long, conflicts_with = "noshutdown",
        requires_all = ["zeroing_timeout_fixed", "zeroing_timeout_per_mib"])]
    zero_free_space: bool,
    /// Time for that guest, whatever the size of the disks
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "zero_free_space")]
    zeroing_timeout_fixed: Option<Millis>,
    /// Additional seconds for each MiB of the disks, such as 0.05
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, requires = "zero_free_space")]
    zeroing_timeout_per_mib: Option<Millis>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut names = full_names::expand_instances(ctx, from_ref(&args.instance_name)).await?;
    let name = names.pop().unwrap_or(args.instance_name);
    if args.remove_instance && !args.force && args.job.takes_effect() && asks_more_than_ganeti(ctx)
    {
        let lost =
            if args.include_private { "snapshots" } else { "snapshots and private OS parameters" };
        let question = format!(
            "This will remove instance {name} after its export. Its {lost} are lost.\nContinue?"
        );
        if !confirm(ctx, &question, &format!("Export and remove instance {name}")).await? {
            let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
            return Err(declined.hint("use --force to skip the question"));
        }
    }
    ctx.record_typed_names(Resource::Node, &[args.node.to_string()]);
    let op = BackupExport {
        instance_name: name,
        target_node: args.node,
        compress: args.transport_compression,
        shutdown: !args.noshutdown,
        shutdown_timeout: args.shutdown_timeout.into(),
        long_sleep: args.long_sleep,
        remove_instance: args.remove_instance,
        ignore_remove_failures: args.ignore_remove_failures,
        raw: args.raw,
        zero_free_space: args.zero_free_space,
        zeroing_timeout_fixed: args.zeroing_timeout_fixed.map(Into::into),
        zeroing_timeout_per_mib: args.zeroing_timeout_per_mib.map(Into::into),
        include_private: args.include_private,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
