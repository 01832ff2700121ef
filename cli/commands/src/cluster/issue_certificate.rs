//! `gantry cluster issue-certificate`

use std::path::PathBuf;

use clap::ValueEnum;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_wire::Role;
use serde_json::json;

/// What the holder may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum HolderRole {
    /// Full access.
    Admin,
    /// Read-only access.
    Reader,
    /// Read-only access, and the serial consoles of guests.
    Console,
}

/// Create a certificate for commands on another machine
///
/// The command writes a key, a certificate and the trusted authorities to a directory that only its
/// owner can read. Copy this directory to the other machine, and name it there with --state-dir,
/// together with --endpoint. The certificate is valid for one year, or until you revoke it with
/// `gantry cluster revoke-certificate`.
///
/// Example: gantry cluster issue-certificate --role reader --out /root/for-monitoring monitoring
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the holder, shown by `list-certificates`
    holder: String,
    /// Permissions of the holder
    #[arg(long, value_enum)]
    role: HolderRole,
    /// Directory for the files
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { holder, role, out } = args;
    let role = match role {
        HolderRole::Admin => Role::Admin,
        HolderRole::Reader => Role::Reader,
        HolderRole::Console => Role::Console,
    };
    // Overwriting an existing certificate would lose it while it remains valid.
    if std::fs::read_dir(&out).is_ok_and(|mut entries| entries.next().is_some()) {
        let text = format!("{} is not empty: give another directory with --out", out.display());
        return Err(CommandError::argument(&text));
    }
    let issued = ctx.client().await?.issue_certificate(role, &holder, &out).await?;
    ctx.set_document(json!({
        "role": role.as_str(),
        "id": issued.id.to_string(),
        "directory": out.display().to_string(),
        "endpoint": issued.endpoint,
    }));
    ctx.print_line(&format!("certificate {} of role {role} is in {}", issued.id, out.display()))?;
    ctx.print_line(&format!(
        "  gantry --state-dir {} --endpoint {} node list",
        out.display(),
        issued.endpoint
    ))
}
