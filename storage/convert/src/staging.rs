//! A hidden directory in which a result is built, so that it appears complete or not at all.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use tempfile::TempDir;

use crate::error::ConvertError;

/// The staging directory. Dropping it removes everything that was not published.
pub(crate) struct Staging {
    hidden: TempDir,
    output: PathBuf,
    // Declared after `hidden`, which must be dropped first.
    _created: CreatedDirs,
}

/// Directories that did not exist before, innermost first.
struct CreatedDirs(Vec<PathBuf>);

impl Drop for CreatedDirs {
    fn drop(&mut self) {
        // This fails, as intended, if the directories contain a published result.
        let _in_use = self.0.iter().try_for_each(fs::remove_dir);
    }
}

impl Staging {
    pub(crate) fn new(output: &Path) -> Result<Self, ConvertError> {
        let failed = ConvertError::io("create a directory in", output);
        let output = std::path::absolute(output).map_err(&failed)?;
        let missing = output.ancestors().take_while(|dir| !dir.exists());
        let created = CreatedDirs(missing.map(Path::to_owned).collect());
        durable::create_dir(&output).map_err(&failed)?;
        let mut builder = tempfile::Builder::new();
        let hidden = builder.prefix(".ovf-").permissions(Permissions::from_mode(0o700));
        let hidden = hidden.tempdir_in(&output).map_err(&failed)?;
        Ok(Self { hidden, output, _created: created })
    }

    /// The absolute path of the staging directory.
    pub(crate) fn dir(&self) -> &Path {
        self.hidden.path()
    }

    /// Fails early if publishing `name` would fail because it already exists.
    pub(crate) fn check_free(&self, name: &str) -> Result<(), ConvertError> {
        let path = self.output.join(name);
        if path.symlink_metadata().is_ok() { Err(ConvertError::Exists { path }) } else { Ok(()) }
    }

    /// Moves either all of these entries to the output directory or none. Returns the path of the
    /// last one.
    pub(crate) fn publish(self, names: &[String]) -> Result<PathBuf, ConvertError> {
        let mut path = PathBuf::new();
        for (n_moved, name) in names.iter().enumerate() {
            path = self.output.join(name);
            if let Err(error) = rename_no_replace(&self.dir().join(name), &path) {
                for name in &names[..n_moved] {
                    let _best_effort = fs::rename(self.output.join(name), self.dir().join(name));
                }
                return Err(match error.kind() {
                    ErrorKind::AlreadyExists => ConvertError::Exists { path },
                    _ => ConvertError::io("create", &path)(error),
                });
            }
        }
        durable::sync_parent(&path).map_err(ConvertError::io("flush", &self.output))?;
        Ok(path)
    }
}

/// Renames without replacing. It creates `to` first, because NFS lacks `RENAME_NOREPLACE`.
fn rename_no_replace(from: &Path, to: &Path) -> io::Result<()> {
    File::open(from)?.sync_all()?;
    let is_dir = from.is_dir();
    if is_dir { fs::create_dir(to) } else { File::create_new(to).map(drop) }?;
    fs::rename(from, to).inspect_err(|_| {
        let _best_effort = if is_dir { fs::remove_dir(to) } else { fs::remove_file(to) };
    })
}
