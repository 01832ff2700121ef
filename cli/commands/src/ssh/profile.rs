//! The user's files for one cluster: a key from `gantry launch`, and the host keys of guests.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::ClusterUuid;

use crate::installation::disk::file_error;

/// The keys in `~/.ssh` that ssh tries by default, in order of preference.
const DEFAULT_KEYS: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

/// The directory `$XDG_DATA_HOME/gantry/<cluster UUID>`.
pub(crate) struct Profile {
    pub(crate) dir: PathBuf,
    /// The user's own keys that have both halves, as paths of the private ones.
    pub(crate) default_keys: Vec<PathBuf>,
}

/// The directory that has the profiles of all clusters.
pub(crate) fn data_dir(ctx: &Context<'_>) -> Result<PathBuf, CommandError> {
    let base = ctx.io.xdg_dir("XDG_DATA_HOME", ".local/share");
    let base =
        base.ok_or_else(|| CommandError::argument("neither HOME nor XDG_DATA_HOME is set"))?;
    Ok(base.join("gantry"))
}

/// Creates a directory and its parents, which only the user can read.
pub(crate) fn create_private_dir(dir: &Path) -> Result<(), CommandError> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(file_error("create", dir))
}

impl Profile {
    pub(crate) fn new(ctx: &Context<'_>, cluster: ClusterUuid) -> Result<Self, CommandError> {
        let home = ctx.io.var("HOME").map(PathBuf::from);
        let keys = home.iter().flat_map(|home| DEFAULT_KEYS.map(|key| home.join(".ssh").join(key)));
        let default_keys =
            keys.filter(|key| key.exists() && key.with_extension("pub").exists()).collect();
        Ok(Self { dir: data_dir(ctx)?.join(cluster.to_string()), default_keys })
    }

    /// The private key that `launch` creates for a user who has none.
    pub(crate) fn own_key(&self) -> PathBuf {
        self.dir.join("id_ed25519")
    }
}
