//! The `gantry instance stop` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::units::Millis;

use crate::instance::shutdown;

/// Stop instances
///
/// The guest is asked to shut down, and its power is cut if it has not done so in time. --force
/// also ends a shutdown that is under way. To let the guest run, cancel the job.
///
/// Example: gantry instance stop web1
///
/// Example: gantry instance stop web1 --force
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("force", |arg| arg.long("even-if-offline").short(None)))]
pub(crate) struct Args {
    /// Cut the power at once; what the guest has not written is lost
    #[arg(short = 'f', long = "force", conflicts_with = "timeout")]
    cuts_power: bool,
    #[command(flatten)]
    shutdown: shutdown::Args,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { cuts_power, mut shutdown } = args;
    if cuts_power {
        // Ganeti's users know --force as an option that leaves the guest its time.
        if shutdown.job.takes_effect() {
            let question = "This cuts the power at once, and unwritten data is lost. Continue?";
            confirm_or_abort(ctx, question, "Cut the power").await?;
        }
        shutdown.timeout = Millis(0);
    }
    shutdown::run(ctx, shutdown).await
}
