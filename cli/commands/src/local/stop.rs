//! The `gantry local stop` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::units::Millis;
use serde_json::json;

use super::guests::{MASTER_INFORMED_LATER, check_no_master, fetch_guests, find_guest};

/// Stop a guest on this machine without the master
///
/// The guest is asked to shut down, and killed if it does not do so in time. If it is already
/// shutting down, the timeout can only shorten the time it has left.
///
/// The cluster still expects the instance to run. It shows an error until you stop or start the
/// instance with the master.
///
/// Example: gantry local stop --timeout 30 web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Guest name, as shown by `gantry local list`
    #[arg(value_name = "GUEST")]
    name: String,
    /// Time for the guest to shut down before it is killed; 0 kills it at once
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    timeout: Millis,
    /// Do it even if the master is reachable; this does not shorten the timeout
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let local = fetch_guests(ctx, true).await?;
    let guest = find_guest(&local, &args.name)?;
    let job_command = format!("gantry instance shutdown {}", guest.name);
    check_no_master(&local, args.force, &job_command)?;
    if args.timeout.0 > 0 {
        let name = &guest.name;
        let seconds = args.timeout.0 / 1000;
        ctx.warn(&format!(
            "Asking {name} to shut down; after {seconds} s it is killed. --timeout 0 kills it now."
        ))?;
    }
    let client = ctx.client().await?;
    let notes = client.stop_locally(guest.instance, args.timeout, args.force).await?;
    ctx.set_document(json!({"instance": guest.name, "node": local.node, "notes": notes}));
    for note in &notes {
        ctx.warn(note)?;
    }
    ctx.print_line(&format!("Instance {} was stopped on {}.", guest.name, local.node))?;
    ctx.print_line(MASTER_INFORMED_LATER)
}
