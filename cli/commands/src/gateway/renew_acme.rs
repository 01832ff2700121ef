//! `gantry gateway renew-acme`

use std::time::Duration;

use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::acme::{AcmeCommand, AcmeStatus, ORDER_TIMEOUT};

use super::show_acme::{print_status, query_status};

/// How often the master is asked whether the order has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Order a new certificate with a new key for the gateways now
///
/// The master renews the certificate automatically. Use this after you have removed the cause of a
/// failure, or to replace the key. CAs limit how many certificates they issue for the same names.
///
/// Example: gantry gateway renew-acme
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    ctx.client().await?.change_acme(AcmeCommand::Renew).await?;
    wait_for_order(ctx).await
}

/// Waits for the order that a command has requested, and prints its outcome.
pub(super) async fn wait_for_order(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let hint = "the master keeps trying; see `gantry gateway show-acme`";
    // A new master begins the order again.
    let waited = tokio::time::timeout(Duration::from(ORDER_TIMEOUT) * 2, poll(&client)).await;
    let status =
        waited.map_err(|_| CommandError::failure("the order has not ended").hint(hint))??;
    match &status.failure {
        Some(failure) => Err(CommandError::failure(failure.reason.clone()).hint(hint)),
        None => print_status(ctx, &status),
    }
}

async fn poll(client: &Client) -> Result<AcmeStatus, CommandError> {
    loop {
        let status = query_status(client).await?;
        if !status.is_order_requested || status.failure.is_some() {
            return Ok(status);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
