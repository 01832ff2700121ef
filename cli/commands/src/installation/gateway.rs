//! The account and the directory of the gateway's service.

use std::path::PathBuf;

/// The account of the service, and its directory below /var/lib.
pub(crate) const USER: &str = "gantry-gateway";

pub(crate) const DIRECTORY: &str = "/var/lib/gantry-gateway";

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DirectoryArgs {
    /// Directory with the gateway's users, keys and audit log
    #[arg(
        long, value_name = "DIR", value_hint = clap::ValueHint::DirPath,
        env = "GANTRY_GATEWAY_DIRECTORY", default_value = DIRECTORY
    )]
    pub(crate) directory: PathBuf,
}
