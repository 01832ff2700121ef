//! The `gantry local start` command.

use gantry_framework::confirm::confirm_by_name;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::output::time::format_time;
use gantry_model::errors::FaultCode;
use gantry_model::messages::{LocalGuest, LocalGuests};
use serde_json::json;

use super::guests::{
    MASTER_INFORMED_LATER, check_no_master, fault_error, fetch_guests, find_guest,
};

/// Start a guest on this machine without the master, with the parameters of its last start here
///
/// Without the master, Gantry cannot check whether another node runs the instance. Two guests that
/// write to the same disks destroy the data, so make sure that no other machine runs this instance
/// or will start it. To confirm this, type the name of the instance. The command refuses if the
/// master is reachable, or if the guest is already running.
///
/// When the cluster starts the instance again, this guest becomes outdated. It is then shown as an
/// error, and you must stop it.
///
/// Example: gantry local start web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Guest name, as shown by `gantry local list`
    #[arg(value_name = "GUEST")]
    name: String,
    /// Do it even if the master is reachable
    #[arg(short, long)]
    force: bool,
    /// Confirm the start without typing the name
    #[arg(long)]
    yes_do_it: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let local = fetch_guests(ctx, true).await?;
    let guest = find_guest(&local, &args.name)?;
    let job_command = format!("gantry instance startup {}", guest.name);
    check_no_master(&local, args.force, &job_command)?;
    if !guest.startable {
        let text = format!("node {} has no record of how to start {}", local.node, guest.name);
        return Err(fault_error(FaultCode::WrongState, text));
    }
    if !args.yes_do_it {
        let warning = risk_warning(ctx, &local, &guest);
        if !confirm_by_name(ctx, &warning, "instance", guest.name.as_str()).await? {
            return Err(CommandError::new(CommandErrorKind::Declined, Failure::Declined));
        }
    }
    let notes = ctx.client().await?.start_locally(guest.instance, args.force).await?;
    ctx.set_document(json!({"instance": guest.name, "node": local.node, "notes": notes}));
    for note in &notes {
        ctx.warn(note)?;
    }
    ctx.print_line(&format!("Instance {} was started on {}.", guest.name, local.node))?;
    ctx.print_line(MASTER_INFORMED_LATER)
}

fn risk_warning(ctx: &Context<'_>, local: &LocalGuests, guest: &LocalGuest) -> String {
    let name = &guest.name;
    let node = &local.node;
    let epoch = guest.epoch;
    let since = guest.since.map(|since| format_time(since, &(ctx.io.time_zone)()));
    let at = since.map_or_else(String::new, |since| format!(" at {since}"));
    format!(
        "{name} was last started on {node}{at} (epoch {epoch}).\n\
         Without a master, Gantry cannot tell whether it has been started on another node since.\n\
         If it runs there, two guests write to the same disks and destroy them."
    )
}
