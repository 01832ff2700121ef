//! The user account and the state directory of the gateway service.

use std::path::PathBuf;

/// The service's user account. Its directory below /var/lib has the same name.
pub(crate) const USER: &str = "gantry-gateway";

pub(crate) const DIRECTORY: &str = gantry_framework::machine::tools::GATEWAY_DIRECTORY;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DirectoryArgs {
    /// Directory with the gateway's users, keys and audit log
    #[arg(
        long, value_name = "DIR", value_hint = clap::ValueHint::DirPath,
        env = "GANTRY_GATEWAY_DIRECTORY", default_value = DIRECTORY
    )]
    pub(crate) directory: PathBuf,
}
