//! `gantry cluster version`
//!
//! It prints Ganeti's six lines, which scripts split at the colon. In Gantry they mean:
//!
//! - Software version: the version of the master's binary.
//! - Internode protocol: the newest handshake version that the master offers to other nodes.
//! - Configuration format: the committed level of the replicated state. It rises only when every
//!   Raft member supports the new level.
//! - OS api version: the highest supported version of ganeti-os-interface(7).
//! - Export interface: the version of the export format, which is 0 as in Ganeti.
//! - VCS version: `GANTRY_VCS_VERSION` at build time, or else the release.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

/// Print the versions of the master's daemon
///
/// `gantry --version` prints the version of this program.
///
/// Example: gantry cluster version
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let info = ctx.client().await?.query_cluster().await?;
    let vcs = info.vcs_version();
    let versions = &info.versions;
    if ctx.json() {
        ctx.set_document(json!({
            "software_version": info.software_version,
            "protocol_version": versions.protocol,
            "config_version": versions.configuration,
            "state_level": info.level,
            "os_api_version": versions.os_api,
            "export_version": versions.export,
            "vcs_version": vcs,
            "client_version": env!("CARGO_PKG_VERSION"),
        }));
        return Ok(());
    }
    ctx.print_line(&format!("Software version: {}", info.software_version))?;
    ctx.print_line(&format!("Internode protocol: {}", versions.protocol))?;
    ctx.print_line(&format!("Configuration format: {}", versions.configuration))?;
    ctx.print_line(&format!("OS api version: {}", versions.os_api))?;
    ctx.print_line(&format!("Export interface: {}", versions.export))?;
    ctx.print_line(&format!("VCS version: {vcs}"))
}
