//! Builds the root file system of a small Linux guest from files of this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::{Command, CommandError, CommandRunner as _, RealRunner};

const MODE_DIRECTORY: usize = 0o040_755;
const MODE_PROGRAM: usize = 0o100_755;

/// Why a program cannot be added to an [`Initramfs`].
#[derive(Debug, thiserror::Error)]
pub enum InitramfsError {
    /// The program or one of its libraries is unreadable.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// `ldd` did not run.
    #[error("cannot list the libraries of a program")]
    Libraries(#[source] CommandError),
}

/// Files by their absolute paths. All of them are executable and belong to root.
#[derive(Clone, Debug, Default)]
pub struct Initramfs {
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Initramfs {
    /// Adds or replaces a file.
    pub fn add(&mut self, path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) {
        self.files.insert(path.into(), content.into());
    }

    /// Adds the program `source` as `path`, with the libraries that it needs.
    ///
    /// # Errors
    /// If it or one of its libraries cannot be read.
    pub async fn add_program(&mut self, path: &str, source: &Path) -> Result<(), InitramfsError> {
        let read = |path: &Path| {
            std::fs::read(path).map_err(|source| InitramfsError::Read { path: path.into(), source })
        };
        self.add(path, read(source)?);
        let listing = match RealRunner.run(Command::new("/usr/bin/ldd").arg(source)).await {
            Ok(output) => output.text(),
            // That is how ldd reports a static program.
            Err(CommandError::Failed { .. }) => String::new(),
            Err(error) => return Err(InitramfsError::Libraries(error)),
        };
        for library in listing.split_whitespace().filter(|word| word.starts_with('/')) {
            self.add(library, read(Path::new(library))?);
        }
        Ok(())
    }

    /// The paths and contents of the files.
    pub fn files(&self) -> impl Iterator<Item = (&Path, &[u8])> {
        self.files.iter().map(|(path, content)| (path.as_path(), content.as_slice()))
    }

    /// Builds the archive that a kernel takes as its initrd.
    #[must_use]
    pub fn to_cpio(&self) -> Vec<u8> {
        // The kernel creates no parents, and the order of a set puts them before their children.
        let directories: BTreeSet<&Path> =
            self.files().flat_map(|(path, _)| path.ancestors().skip(1)).collect();
        let mut archive = Vec::new();
        for directory in directories {
            append(&mut archive, &format!(".{}", directory.display()), MODE_DIRECTORY, &[]);
        }
        for (path, content) in self.files() {
            append(&mut archive, &format!(".{}", path.display()), MODE_PROGRAM, content);
        }
        append(&mut archive, "TRAILER!!!", 0, &[]);
        archive
    }
}

/// Appends an entry in cpio's format `newc`, which the kernel documents in `buffer-format.rst`.
fn append(archive: &mut Vec<u8>, name: &str, mode: usize, content: &[u8]) {
    // Inode, mode, user, group, links, time, size, four device numbers, size of the name, checksum.
    let fields = [0, mode, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, name.len() + 1, 0];
    let header = fields.map(|field| format!("{field:08x}")).concat();
    for part in [format!("070701{header}{name}\0").as_bytes(), content] {
        archive.extend(part);
        archive.resize(archive.len().next_multiple_of(4), 0);
    }
}
