//! `gantry cluster getmaster`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

/// Print the name of the master node
///
/// Example: gantry cluster getmaster
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let info = ctx.client().await?.query_cluster().await?;
    if ctx.json() {
        ctx.set_document(json!({"master": info.master.name}));
        return Ok(());
    }
    ctx.print_line(info.master.name.as_str())
}
