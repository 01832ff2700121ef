//! The directory layout of an installation.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use gantry_framework::error::CommandError;
use gantry_framework::parse::ParseError;

use crate::installation::disk::file_error;
use crate::installation::unit;

/// The prefix for software that an administrator installs by hand (FHS 4.9).
const LOCAL_PREFIX: &str = "/usr/local";

/// Options that choose where Gantry is installed.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct LayoutArgs {
    /// Directory that contains `bin`, `share` and so on
    #[arg(long, value_name = "DIR", default_value = LOCAL_PREFIX, value_parser = parse_prefix)]
    prefix: PathBuf,
    /// Use this directory as the root of the file system, for example to build a package
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

/// A directory of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directory {
    /// Programs for everyone.
    Programs,
    /// Ganeti's administration commands. Existing scripts expect them in `sbin`.
    AdminPrograms,
    /// systemd units.
    Units,
    /// Manual pages.
    Manual,
    /// Bash completions, which are loaded on demand.
    Bash,
    /// Fish completions.
    Fish,
    /// Zsh completions.
    Zsh,
    /// The directory with the list of installed files.
    Record,
}

impl Directory {
    pub(crate) const ALL: [Self; 8] = [
        Self::Programs,
        Self::AdminPrograms,
        Self::Units,
        Self::Manual,
        Self::Bash,
        Self::Fish,
        Self::Zsh,
        Self::Record,
    ];
}

/// The directories of one installation. Paths are as the installed system sees them, so pass them
/// through [`path_under_root`](Self::path_under_root) before accessing a file.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    prefix: PathBuf,
    root: PathBuf,
}

impl Layout {
    /// Builds the layout from `--prefix` and `--root`. The root does not have to exist yet.
    ///
    /// # Errors
    /// Returns `Failure::File` if the root is invalid or inaccessible.
    pub(crate) fn new(args: &LayoutArgs) -> Result<Self, CommandError> {
        let unusable = || file_error("use the root", &args.root);
        let root = std::path::absolute(&args.root).map_err(unusable())?;
        match root.symlink_metadata() {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(unusable()(error)),
            _ => Ok(Self { prefix: args.prefix.clone(), root }),
        }
    }

    pub(crate) fn prefix(&self) -> &Path {
        &self.prefix
    }

    /// Whether the files are staged below another root, for example to build a package.
    pub(crate) fn is_staged(&self) -> bool {
        self.root != Path::new("/")
    }

    /// Maps a path of the installed system to its actual location below the root.
    pub(crate) fn path_under_root(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Returns the path of a directory on the installed system.
    pub(crate) fn path(&self, directory: Directory) -> PathBuf {
        let relative = match directory {
            Directory::Programs => "bin",
            Directory::AdminPrograms => "sbin",
            Directory::Units => "lib/systemd/system",
            Directory::Manual => "share/man/man8",
            Directory::Bash => "share/bash-completion/completions",
            // Fish only searches /usr/local/share if XDG_DATA_DIRS names it.
            Directory::Fish if self.prefix == Path::new(LOCAL_PREFIX) => {
                return "/etc/fish/completions".into();
            }
            Directory::Fish => "share/fish/vendor_completions.d",
            Directory::Zsh => "share/zsh/site-functions",
            Directory::Record => "share/gantry",
        };
        self.prefix.join(relative)
    }

    /// Returns the path of the daemon's systemd unit.
    pub(crate) fn daemon_unit_path(&self) -> PathBuf {
        self.path(Directory::Units).join(unit::DAEMON_UNIT)
    }

    /// Whether `file` lies directly in one of this installation's directories.
    pub(crate) fn may_contain(&self, file: &Path) -> bool {
        let is_in = |&directory: &Directory| file.parent() == Some(&self.path(directory));
        // `file_name` rejects paths such as `bin/..`.
        file.file_name().is_some() && Directory::ALL.iter().any(is_in)
    }

    /// Whether `dir` is one of this installation's directories, or an ancestor of one.
    pub(crate) fn uses_directory(&self, dir: &Path) -> bool {
        Directory::ALL.iter().any(|&directory| self.path(directory).starts_with(dir))
    }

    /// Whether the unit directory is in systemd's search path.
    pub(crate) fn is_in_unit_search_path(&self) -> bool {
        [LOCAL_PREFIX, "/usr"].iter().any(|known| self.prefix == Path::new(known))
    }
}

/// Parses `--prefix`. The path must be absolute, because links and units contain it.
fn parse_prefix(text: &str) -> Result<PathBuf, ParseError> {
    let path = Path::new(text);
    let is_plain = |part| matches!(part, Component::RootDir | Component::Normal(_));
    if !path.is_absolute() || !path.components().all(is_plain) || text.contains(char::is_control) {
        return Err(ParseError::new("directory", text, "an absolute path without .."));
    }
    // This removes trailing and doubled slashes.
    Ok(path.components().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_an_absolute_path() {
        assert_eq!(parse_prefix("/opt//gantry/"), Ok(PathBuf::from("/opt/gantry")));
        for bad in ["", "gantry", "./gantry", "/opt/../gantry", "/opt/a\nb"] {
            parse_prefix(bad).expect_err(bad);
        }
    }

    #[test]
    fn a_file_belongs_to_an_installation_if_its_directory_does() {
        let layout = Layout { prefix: "/home/ann/.local".into(), root: "/".into() };
        assert!(layout.may_contain(Path::new("/home/ann/.local/bin/gantry")));
        for other in ["/etc/shadow", "/home/ann/.local/bin/sub/x", "/home/ann/.local/bin/..", "/"] {
            assert!(!layout.may_contain(Path::new(other)), "{other}");
        }
    }
}
