//! `gantry backup create`

use std::slice::from_ref;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::full_names;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupCreate;

use crate::repository::RepositoryArg;

/// Back up an instance to a repository, without stopping it
///
/// Only new data are sent. Of a running KVM guest, only the changes since its last backup are
/// read, unless it was started or migrated since. Without a guest agent that freezes its file
/// systems, the disks of a running guest are as after a power failure.
///
/// Example: gantry backup create web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    #[command(flatten)]
    to: RepositoryArg,
    /// Read and send everything; this also repairs older backups that share the data
    #[arg(long)]
    full: bool,
    /// Keep this backup until `gantry backup unprotect`, whatever the repository's rules say
    #[arg(long)]
    protect: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut names = full_names::expand_instances(ctx, from_ref(&args.instance_name)).await?;
    let instance_name = names.pop().unwrap_or(args.instance_name);
    let op = BackupCreate {
        instance_name,
        repository: args.to.repository,
        full: args.full,
        protect: args.protect,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
