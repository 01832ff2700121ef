//! Path allowlists that only a node's administrator can edit.
//!
//! They keep cluster users from choosing which programs run on a node and which of its directories
//! are used. The format is one absolute path per line. Empty lines and `#` comments are ignored.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::fs::durable;

/// A list of paths in a file. The file is read on every use, so changes take effect at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathList {
    file: PathBuf,
}

impl PathList {
    /// Creates a list that is backed by `file`.
    pub fn new(file: impl Into<PathBuf>) -> Self {
        Self { file: file.into() }
    }

    /// The path of the list file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Reads the paths; `None` if the file does not exist. Relative paths and `/` are skipped.
    ///
    /// # Errors
    /// The OS error, or `InvalidData` if the file is not UTF-8.
    pub fn read(&self) -> io::Result<Option<Vec<PathBuf>>> {
        let Some(bytes) = durable::read(&self.file)? else { return Ok(None) };
        let text = String::from_utf8(bytes)
            .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        let lines = text.lines().map(|line| PathBuf::from(line.trim()));
        Ok(Some(lines.filter(|path| path.is_absolute() && path.parent().is_some()).collect()))
    }
}

/// Formats paths for a message: separated by commas, or `nothing` if there are none.
#[must_use]
pub fn format_paths(paths: &[PathBuf]) -> String {
    let paths: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    if paths.is_empty() { "nothing".to_owned() } else { paths.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        let dir = tempfile::tempdir().expect("tempdir");
        let list = PathList::new(dir.path().join("list"));
        std::fs::write(list.file(), text).expect("writes");
        format_paths(&list.read().expect("reads").expect("is there"))
    }

    #[test]
    fn only_absolute_paths_below_the_root_count() {
        assert_eq!(read("# /a\n\n b\n/\n//\n /usr/bin/x \n/srv/y/\n"), "/usr/bin/x, /srv/y/");
        assert_eq!(read(""), "nothing");
    }

    #[test]
    fn a_list_that_cannot_be_read_is_not_taken_for_a_missing_one() {
        let dir = tempfile::tempdir().expect("tempdir");
        assert_eq!(PathList::new(dir.path().join("none")).read().expect("no error"), None);
        PathList::new(dir.path()).read().expect_err("a directory");
    }
}
