//! The `gantry node modify-storage` command.

use std::collections::BTreeMap;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Choice, JobArgs};
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeModifyStorage;
use gantry_model::storage_units::StorageKind;

use super::list_storage::parse_storage_kind;

/// Allow or forbid new data on a device that LVM uses
///
/// Example: gantry node modify-storage --allocatable no node1.example lvm-pv /dev/sdb
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node with the device
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// Type of storage; only lvm-pv can be changed
    #[arg(value_name = "TYPE", value_parser = parse_storage_kind)]
    storage_type: StorageKind,
    /// Device
    #[arg(value_name = "DEVICE")]
    name: String,
    /// Whether LVM may put new data on the device
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    allocatable: Option<Choice>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Some(allocatable) = args.allocatable else {
        return ctx.warn("No changes to perform, exiting.");
    };
    let op = NodeModifyStorage {
        node_name: args.node_name,
        storage_type: args.storage_type,
        name: args.name,
        changes: BTreeMap::from([("allocatable".to_owned(), allocatable == Choice::Yes)]),
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
