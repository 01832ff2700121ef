//! The record of an installation: what `gantry install` has created, so that the next version
//! replaces exactly that and `gantry uninstall` removes it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use gantry_framework::error::CommandError;

use crate::installation::contents::Content;
use crate::installation::disk::{failed, put};
use crate::installation::layout::{Directory, Layout};

/// Its file.
const NAME: &str = "installed-files";

/// The first line of that file.
const HEADER: &str = "# Created by `gantry install`. `gantry uninstall` removes these files.\n";

/// Paths of the installed system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// Files and links.
    pub(crate) files: BTreeSet<PathBuf>,
    /// Directories that did not exist before. Parents come first.
    pub(crate) directories: BTreeSet<PathBuf>,
}

impl Record {
    /// Where it is on the installed system.
    pub(crate) fn path(layout: &Layout) -> PathBuf {
        layout.path(Directory::Record).join(NAME)
    }

    /// The record of what is installed; `None` if nothing is.
    ///
    /// # Errors
    /// When it cannot be read, or names files that are not Gantry's.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Self>, CommandError> {
        let file = layout.on_disk(&Self::path(layout));
        let text = match std::fs::read_to_string(&file) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            text => text.map_err(failed("read", &file))?,
        };
        let mut record = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            // Somebody else may own the prefix, and root removes whatever is named here.
            let (path, is_ours) = match line.strip_suffix('/') {
                Some(directory) => {
                    let path = Path::new(if directory.is_empty() { "/" } else { directory });
                    record.directories.insert(path.to_owned());
                    (path, layout.leads_through(path))
                }
                None => {
                    record.files.insert(line.into());
                    (Path::new(line), layout.may_hold(Path::new(line)))
                }
            };
            if !is_ours {
                let record = file.display();
                let named = path.display();
                return Err(CommandError::argument(format!(
                    "{record} is damaged: {named} does not belong to Gantry"
                )));
            }
        }
        Ok(Some(record))
    }

    /// Writes it.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(crate) fn write(&self, layout: &Layout) -> Result<(), CommandError> {
        let directories = self.directories.iter().map(|path| match path.parent() {
            Some(_) => format!("{}/\n", path.display()),
            None => "/\n".to_owned(),
        });
        let files = self.files.iter().map(|path| format!("{}\n", path.display()));
        let lines = std::iter::once(HEADER.to_owned()).chain(directories).chain(files);
        let content = Content::Text(lines.collect::<String>().into());
        put(&layout.on_disk(&Self::path(layout)), &content, Path::new(""))
    }
}
