//! `gantry filter delete`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::FilterUuid;
use gantry_model::messages::ChangeQueue;
use serde_json::json;

/// Remove a job filter; the jobs that it has held back start
///
/// Example: gantry filter delete 00000000-0000-0000-0000-000000000f11
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// UUID of the filter
    #[arg(value_name = "FILTER")]
    uuid: FilterUuid,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.client().await?.change_queue(&ChangeQueue::RemoveFilter(args.uuid)).await?;
    ctx.set_document(json!({ "uuid": args.uuid }));
    Ok(())
}
