//! `gantry token revoke`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::AccountChange;
use serde_json::json;
use uuid::Uuid;

/// Revoke a token; every gateway refuses it from its next request on
///
/// Example: gantry token revoke 00000000-0000-0000-0000-000000000a11
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the token, from `gantry token list`
    #[arg(value_name = "ID")]
    id: Uuid,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.client().await?.change_accounts(vec![AccountChange::RevokeToken(args.id)]).await?;
    ctx.set_document(json!({ "id": args.id }));
    Ok(())
}
