//! The `gantry instance reboot` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::opcodes::{InstanceReboot, RebootType};
use gantry_model::units::Millis;

use super::many::submit_for_each;
use super::selection::InstanceSelectionArgs;

/// Restart instances
///
/// Instances that are not running are started.
///
/// Example: gantry instance reboot --type full web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    instances: InstanceSelectionArgs,
    /// Restart type: `hard` shuts the guest down and starts it with the current parameters, `full`
    /// also sets up its disks again, `soft` resets it at once without asking it
    #[arg(short = 't', long = "type", value_name = "TYPE", default_value = "hard",
        value_parser = parse_reboot_type)]
    reboot_type: RebootType,
    /// Time for the guest to shut down before it is killed; 0 kills it at once. Not used by `soft`
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Start even if the secondary node's disks are unreachable
    #[arg(long)]
    ignore_secondaries: bool,
    #[command(flatten)]
    job: JobArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("unknown type; valid types: {}", RebootType::ALL.map(RebootType::as_str).join(", "))]
struct UnknownRebootType;

fn parse_reboot_type(text: &str) -> Result<RebootType, UnknownRebootType> {
    RebootType::ALL.into_iter().find(|kind| kind.as_str() == text).ok_or(UnknownRebootType)
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let reboot_type = args.reboot_type;
    let shutdown_timeout = args.shutdown_timeout.into();
    let ignore_secondaries = args.ignore_secondaries;
    submit_for_each(ctx, "reboot", &args.instances, args.job, |target| {
        let instance_name = target.name.clone();
        let op =
            InstanceReboot { instance_name, reboot_type, shutdown_timeout, ignore_secondaries };
        Ok(op.into())
    })
    .await
}
