//! `gantry cluster master-ping`

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_model::messages::ClusterInfo;
use serde_json::json;

/// Check whether the master answers
///
/// The command prints nothing. The exit code is 0 if the master answers, and 1 if it does not;
/// --debug shows the reason. You can ask any node.
///
/// Example: gantry cluster master-ping
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    match query_master(ctx).await {
        Ok(info) => {
            ctx.set_document(json!({"master": info.master.name}));
            Ok(())
        }
        // Fail silently whatever the reason, as in Ganeti. Scripts rely on that.
        Err(error) => {
            tracing::debug!(error = %gantry_wire::ErrorChain(error.error.as_ref()), "no answer");
            Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
        }
    }
}

async fn query_master(ctx: &mut Context<'_>) -> Result<ClusterInfo, CommandError> {
    Ok(ctx.client().await?.query_cluster().await?)
}
