//! `gantry filter replace`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::FilterUuid;

use super::add::RuleArgs;

/// Replace a job filter, or add one with this UUID
///
/// Nothing of the old rule stays, and its watermark becomes the number of the last job.
///
/// Example: gantry filter replace --action 'RATE_LIMIT 2' 00000000-0000-0000-0000-000000000f11
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// UUID of the filter
    #[arg(value_name = "FILTER")]
    uuid: FilterUuid,
    #[command(flatten)]
    rule: RuleArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.rule.store(ctx, args.uuid).await
}
