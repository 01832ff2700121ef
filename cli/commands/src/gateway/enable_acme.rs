//! `gantry gateway enable-acme`

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::acme::{AcmeCommand, AcmeSettings, Contact, DirectoryUrl, Domain};
use gantry_model::notifications::CA_CERTIFICATES_BYTES_MAX;

use super::renew_acme::wait_for_order;
use crate::repository::read_short_file;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Get one certificate for all gateways from an ACME CA, and keep renewing it
///
/// The CA must reach port 80 of each name, where a gateway with --acme-listen answers. The command
/// replaces all earlier settings, and waits for the certificate. If the order fails, the master
/// keeps trying.
///
/// Example: gantry gateway enable-acme --agree-to-terms --email ops@example.org gantry.example.org
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Names at which clients reach the gateways
    #[arg(value_name = "DOMAIN", required = true)]
    domains: Vec<Domain>,
    /// Agree to the CA's terms of service
    #[arg(long, required = true)]
    agree_to_terms: bool,
    /// Mail address that the CA may write to
    #[arg(long, value_name = "ADDRESS")]
    email: Option<Contact>,
    /// URL of the CA's ACME directory
    #[arg(long, value_name = "URL", default_value = LETS_ENCRYPT)]
    url: DirectoryUrl,
    /// PEM file with the CAs of that URL, which the cluster stores; by default the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let read =
        |path: PathBuf| read_short_file("--ca-file", &path, CA_CERTIFICATES_BYTES_MAX as u64);
    let settings = AcmeSettings {
        domains: args.domains.into_iter().collect(),
        directory: args.url,
        contact: args.email,
        ca_certificates: args.ca_file.map(read).transpose()?,
    };
    ctx.client().await?.change_acme(AcmeCommand::Enable(settings)).await?;
    wait_for_order(ctx).await
}
