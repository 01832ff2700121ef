//! The `gantry instance grow-disk` command.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::{JobArgs, parse_size_argument};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceGrowDisk;
use gantry_model::units::MiB;

const MAY_HAVE_GROWN_HINT: &str = "the disk may have its new size already; to repeat this safely, \
                              give the whole size with --absolute";

#[derive(Debug, thiserror::Error)]
#[error("expected the number of the disk, as in `instance info`")]
struct NotADiskNumber;

fn parse_disk_index(text: &str) -> Result<u32, NotADiskNumber> {
    text.parse().map_err(|_| NotADiskNumber)
}

/// Make a disk of an instance larger
///
/// A running guest sees the new size without a restart; its partitions and file systems stay as
/// they are. A disk never shrinks. If the job fails halfway, the same command finishes it.
///
/// Example: gantry instance grow-disk web1 0 10g
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Number of the disk, from 0
    #[arg(value_name = "DISK", value_parser = parse_disk_index)]
    disk: u32,
    /// Size to add, in MiB or with the unit m, g or t
    #[arg(value_name = "AMOUNT", value_parser = parse_size_argument)]
    amount: MiB,
    /// Take AMOUNT as the new size of the disk
    #[arg(long)]
    absolute: bool,
    /// Return before the replicas of the disk are in sync
    #[arg(long)]
    no_wait_for_sync: bool,
    /// Grow the disk even if the instance policy does not allow the new size
    #[arg(long)]
    ignore_ipolicy: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = InstanceGrowDisk {
        instance_name: args.instance_name,
        disk: args.disk,
        amount: args.amount,
        absolute: args.absolute,
        wait_for_sync: !args.no_wait_for_sync,
        ignore_ipolicy: args.ignore_ipolicy,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop).map_err(|error| {
        let has_started =
            matches!(&*error.error, Failure::Job { fault, .. } if !fault.prerequisite);
        if has_started && !args.absolute { error.hint(MAY_HAVE_GROWN_HINT) } else { error }
    })
}
