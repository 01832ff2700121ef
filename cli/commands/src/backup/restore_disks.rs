//! `gantry backup restore-disks`

use std::slice::from_ref;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::full_names;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::backups::BackupId;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupRestoreDisks;

use crate::repository::RepositoryArg;

/// Overwrite disks of a stopped instance with those of a backup
///
/// The backup is verified first. The parameters of the instance do not change.
///
/// Example: gantry backup restore-disks -f --disks 1 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Only these disks, such as 0,2
    #[arg(long, value_name = "INDEXES", value_delimiter = ',')]
    disks: Vec<u32>,
    /// Full name of the instance whose backup is used; the default is the same instance
    #[arg(long, value_name = "INSTANCE")]
    from: Option<InstanceName>,
    /// ID of the backup; the default is the latest
    #[arg(long, value_name = "ID")]
    backup: Option<BackupId>,
    #[command(flatten)]
    of: RepositoryArg,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut names = full_names::expand_instances(ctx, from_ref(&args.instance_name)).await?;
    let instance_name = names.pop().unwrap_or(args.instance_name);
    if !args.force && args.job.takes_effect() {
        let disks = if args.disks.is_empty() {
            "all disks".into()
        } else {
            format!("disks {:?}", args.disks)
        };
        let backup = args.backup.map_or("the latest backup".into(), |id| format!("backup {id}"));
        let source = args.from.as_ref().unwrap_or(&instance_name);
        let question = format!(
            "This will overwrite {disks} of instance {instance_name} with {backup} of {source}. \
             Continue?"
        );
        confirm_or_abort(ctx, &question, "Restore the disks").await?;
    }
    let op = BackupRestoreDisks {
        instance_name,
        repository: args.of.repository,
        source: args.from,
        backup: args.backup.map(|id| id.to_string()),
        disks: args.disks,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
