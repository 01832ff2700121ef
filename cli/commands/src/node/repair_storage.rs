//! The `gantry node repair-storage` command.

use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::NodeName;
use gantry_model::opcodes::RepairNodeStorage;
use gantry_model::storage_units::StorageKind;

use super::list_storage::parse_storage_kind;

/// Remove missing devices from an LVM volume group
///
/// LVM refuses to create or grow volumes while a device is missing. If volumes have data on it, the
/// command lists them with their instances and changes nothing.
///
/// Example: gantry node repair-storage node1.example lvm-vg xenvg
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node with the volume group
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Type of storage; only lvm-vg can be repaired
    #[arg(value_name = "TYPE", value_parser = parse_storage_kind)]
    storage_type: StorageKind,
    /// Volume group
    #[arg(value_name = "VG")]
    name: String,
    /// Also remove all volumes that have data on a missing device
    #[arg(long)]
    ignore_consistency: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.ignore_consistency && !args.force && args.job.takes_effect() {
        let question = format!(
            "This will remove every volume in {} on node {} that has data on a missing device.\n\
             Continue?",
            args.name, args.node_name
        );
        if !confirm(ctx, &question, "Remove the volumes").await? {
            let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
            return Err(declined.hint("use --force to skip the question"));
        }
    }
    let op = RepairNodeStorage {
        node_name: args.node_name,
        storage_type: args.storage_type,
        name: args.name,
        ignore_consistency: args.ignore_consistency,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
