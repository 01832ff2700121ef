//! The `gantry local check-cert-expired` command, also available as `check-cert-expired`.

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use serde_json::json;

/// Check whether a certificate has expired
///
/// The exit code is 0 only if it has. It is 1 if the certificate is still valid, and also, with an
/// error message, if the file cannot be read.
///
/// Example: gantry local check-cert-expired rapi.pem
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File in PEM; its first certificate counts
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let has_expired = ctx.machine.read_certificate_expiry(&args.file)? < (ctx.io.now)();
    ctx.set_document(json!({ "has_expired": has_expired }));
    if has_expired {
        ctx.warn(&format!("{}: the certificate has expired", args.file.display()))
    } else {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
    }
}
