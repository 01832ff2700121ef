//! `gantry gateway disable-acme`

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::acme::AcmeCommand;
use serde_json::json;

/// Stop using ACME, and forget its certificate and account
///
/// Within seconds, each gateway serves its own rapi.pem for all names again. The certificate is not
/// revoked.
///
/// Example: gantry gateway disable-acme
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if !args.force {
        let question = "Remove the certificate from ACME from all gateways?";
        confirm_or_abort(ctx, question, "Remove the certificate").await?;
    }
    ctx.client().await?.change_acme(AcmeCommand::Disable).await?;
    ctx.set_document(json!({ "enabled": false }));
    Ok(())
}
