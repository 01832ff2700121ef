//! Options that read the OS parameters of an image from files.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use gantry_framework::error::CommandError;
use gantry_model::config::cloud_init::{CLOUD_INIT_BYTES_MAX, CloudInit, SSH_KEYS, USER_DATA};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CloudInitArgs {
    /// For a cloud image, a file with public keys that may log in; can be repeated
    #[arg(long, value_name = "FILE")]
    ssh_key: Vec<PathBuf>,
    /// For a cloud image, a file with cloud-init's user data, which all readers can see
    #[arg(long, value_name = "FILE")]
    user_data: Option<PathBuf>,
}

/// Reads and validates the file for parameter `name`. The client validates it too, so that a
/// private key never ends up in a job.
pub(crate) fn read_parameter(name: &str, path: &Path) -> Result<String, CommandError> {
    let invalid = |reason: String| CommandError::argument(format!("{}: {reason}", path.display()));
    let mut text = String::new();
    let file = std::fs::File::open(path).map(|file| file.take(CLOUD_INIT_BYTES_MAX as u64 + 1));
    file.and_then(|mut file| file.read_to_string(&mut text))
        .map_err(|error| invalid(error.to_string()))?;
    if name == SSH_KEYS && text.trim().is_empty() {
        return Err(invalid("it has no key".to_owned()));
    }
    let checked = CloudInit::from_parameters(&[(name.to_owned(), text.clone())].into());
    checked.map(|_| text).map_err(|error| invalid(error.to_string()))
}

impl CloudInitArgs {
    /// Adds the parameters from the files, replacing any that have the same names.
    pub(crate) fn add_to(
        &self,
        parameters: &mut BTreeMap<String, String>,
    ) -> Result<(), CommandError> {
        let keys =
            self.ssh_key.iter().map(|path| Ok(read_parameter(SSH_KEYS, path)?.trim().to_owned()));
        let keys = keys.collect::<Result<Vec<_>, CommandError>>()?;
        if !keys.is_empty() {
            parameters.insert(SSH_KEYS.to_owned(), keys.join("\n"));
        }
        if let Some(path) = &self.user_data {
            parameters.insert(USER_DATA.to_owned(), read_parameter(USER_DATA, path)?);
        }
        Ok(())
    }
}
