//! `gantry cluster revoke-certificate`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;
use uuid::Uuid;

/// Revoke a certificate created with issue-certificate
///
/// All nodes refuse it from now on. `list-certificates` shows its id. The certificates of a node
/// are revoked when it is removed from the cluster or is no longer a master candidate.
///
/// Example: gantry cluster revoke-certificate 5d3c0a52-97f5-4a1e-8d04-6b1c6d1f2e77
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Certificate id
    id: Uuid,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.client().await?.revoke_certificate(args.id).await?;
    ctx.set_document(json!({ "id": args.id.to_string() }));
    ctx.print_line(&format!("certificate {} is revoked", args.id))
}
