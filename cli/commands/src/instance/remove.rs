//! The `gantry instance remove` command.

use std::slice::from_ref;

use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::full_names;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceRemove;
use gantry_model::units::Millis;

use crate::recycle_bin;

/// Remove an instance and its disks
///
/// In the dialect of gantry, they go to the bin first; see `gantry bin`.
///
/// Example: gantry instance remove --force web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    pub(super) instance_name: InstanceName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) force: bool,
    /// Time for the guest to shut down
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Continue if the guest cannot be stopped or a disk cannot be removed; implies --purge
    #[arg(long)]
    ignore_failures: bool,
    /// Bypass the bin, and delete the data at once
    #[arg(long)]
    purge: bool,
    #[command(flatten)]
    pub(super) job: JobArgs,
}

impl Args {
    pub(super) fn use_bin(&self, ctx: &Context<'_>) -> Option<bool> {
        recycle_bin::use_bin(ctx.dialect, self.purge).map(|uses| uses && !self.ignore_failures)
    }

    pub(super) fn to_opcode(
        &self,
        ctx: &Context<'_>,
        instance_name: InstanceName,
    ) -> InstanceRemove {
        InstanceRemove {
            instance_name,
            shutdown_timeout: self.shutdown_timeout.into(),
            ignore_failures: self.ignore_failures,
            serial: None,
            use_bin: self.use_bin(ctx),
        }
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut resolved = full_names::expand_instances(ctx, from_ref(&args.instance_name)).await?;
    let name = resolved.pop().unwrap_or_else(|| args.instance_name.clone());
    let mut request = ctx.request(args.to_opcode(ctx, name.clone()), &args.job.op_options());
    if !args.force && args.job.takes_effect() {
        let question = if recycle_bin::keeps_data(ctx, args.use_bin(ctx)).await? {
            request.require_bin();
            format!("This will stop instance {name} and put it into the bin.\nContinue?")
        } else {
            format!(
                "This will remove the disks of instance {name} and all the data on them.\nContinue?"
            )
        };
        if !confirm(ctx, &question, &format!("Remove instance {name}")).await? {
            let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
            return Err(declined.hint("use --force to skip the question"));
        }
    }
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
