//! The list of files and directories that `gantry install` has created.
//!
//! An upgrade replaces exactly these files, and `gantry uninstall` removes them.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use gantry_framework::error::CommandError;

use crate::installation::contents::Content;
use crate::installation::disk::{file_error, write_atomically};
use crate::installation::layout::{Directory, Layout};

const FILE_NAME: &str = "installed-files";

/// The first line of the record file.
const HEADER: &str = "# Created by `gantry install`. `gantry uninstall` removes these files.\n";

/// The paths that an installation created, as the installed system sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// Files and links.
    pub(crate) files: BTreeSet<PathBuf>,
    /// Directories that did not exist before. Parents come first.
    pub(crate) directories: BTreeSet<PathBuf>,
}

impl Record {
    /// Returns the path of the record file on the installed system.
    pub(crate) fn path(layout: &Layout) -> PathBuf {
        layout.path(Directory::Record).join(FILE_NAME)
    }

    /// Reads the record, or returns `None` if nothing is installed.
    ///
    /// # Errors
    /// Returns `Failure::File` if the record cannot be read, and an argument error if it lists a
    /// path outside the installation.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Self>, CommandError> {
        let file = layout.path_under_root(&Self::path(layout));
        let text = match std::fs::read_to_string(&file) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            text => text.map_err(file_error("read", &file))?,
        };
        let mut record = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            // Check each path: another user may own the prefix, and root deletes what is listed.
            let (path, is_ours) = match line.strip_suffix('/') {
                Some(directory) => {
                    let path = Path::new(if directory.is_empty() { "/" } else { directory });
                    record.directories.insert(path.to_owned());
                    (path, layout.uses_directory(path))
                }
                None => {
                    record.files.insert(line.into());
                    (Path::new(line), layout.may_contain(Path::new(line)))
                }
            };
            if !is_ours {
                let record = file.display();
                let foreign_path = path.display();
                return Err(CommandError::argument(format!(
                    "{record} is damaged: {foreign_path} does not belong to Gantry"
                )));
            }
        }
        Ok(Some(record))
    }

    /// Writes the record file atomically.
    ///
    /// # Errors
    /// Returns `Failure::File` if the file cannot be written.
    pub(crate) fn write(&self, layout: &Layout) -> Result<(), CommandError> {
        let directories = self.directories.iter().map(|path| match path.parent() {
            Some(_) => format!("{}/\n", path.display()),
            None => "/\n".to_owned(),
        });
        let files = self.files.iter().map(|path| format!("{}\n", path.display()));
        let lines = std::iter::once(HEADER.to_owned()).chain(directories).chain(files);
        let content = Content::Text(lines.collect::<String>().into());
        write_atomically(&layout.path_under_root(&Self::path(layout)), &content, Path::new(""))
    }
}
