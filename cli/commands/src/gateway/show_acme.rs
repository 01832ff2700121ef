//! `gantry gateway show-acme`

use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::info::Info;
use gantry_model::acme::{AcmeSettings, AcmeStatus};
use gantry_model::units::Timestamp;
use serde_json::json;

/// Show the gateways' certificate from ACME, its next renewal and the last failure
///
/// Example: gantry gateway show-acme
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let status = query_status(&ctx.client().await?).await?;
    print_status(ctx, &status)
}

pub(super) async fn query_status(client: &Client) -> Result<AcmeStatus, CommandError> {
    client.query_acme().await?.ok_or_else(|| {
        CommandError::failure("ACME is not enabled").hint("`gantry gateway enable-acme` does that")
    })
}

pub(super) fn print_status(ctx: &mut Context<'_>, status: &AcmeStatus) -> Result<(), CommandError> {
    let AcmeSettings { domains, directory, contact, .. } = &status.settings;
    let expires = status.certificate.as_ref().map(|certificate| certificate.expires);
    let next_order = status.next_order();
    let failure = status.failure.as_ref();
    if ctx.json() {
        ctx.set_document(json!({
            "domains": domains,
            "url": directory,
            "email": contact,
            "expires": expires.map(Timestamp::to_rfc3339),
            "next_order": next_order.map(Timestamp::to_rfc3339),
            "n_failures": failure.map_or(0, |failure| failure.n_attempts),
            "failure": failure.map(|failure| &failure.reason),
        }));
        return Ok(());
    }
    let zone = (ctx.io.time_zone)();
    let time_or = |time: Option<Timestamp>, otherwise: &str| {
        time.map_or_else(|| Info::text(otherwise), |time| Info::time(time, &zone))
    };
    let mut entries = vec![
        ("Names", Info::words(&Vec::from_iter(domains.iter().map(ToString::to_string)))),
        ("Directory", Info::text(directory)),
    ];
    entries.extend(contact.as_ref().map(|contact| ("Email", Info::text(contact))));
    entries.push(("Expires", time_or(expires, "there is no certificate yet")));
    entries.push(("Next order", time_or(next_order, "now")));
    if let Some(failure) = failure {
        entries.push(("Failed orders", Info::text(failure.n_attempts)));
        entries.push(("Last failure", Info::text(&failure.reason)));
    }
    ctx.print_info(Info::map(entries))
}
