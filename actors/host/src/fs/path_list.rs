//! Lists of paths that only the administrator of a node writes, so that nobody who commands the
//! cluster decides which programs run on a node or which of its directories are used.
//!
//! One absolute path per line; empty lines and lines that begin with `#` mean nothing.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::fs::durable;

/// A list in a file, which is read at every use: a change counts at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathList {
    file: PathBuf,
}

impl PathList {
    /// The list in this file.
    pub fn new(file: impl Into<PathBuf>) -> Self {
        Self { file: file.into() }
    }

    /// Where it is.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// What is in it; `None` if there is no such file. A line that is not absolute, or is only the
    /// root, is left out.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(&self) -> io::Result<Option<Vec<PathBuf>>> {
        let Some(bytes) = durable::read(&self.file)? else { return Ok(None) };
        let text = String::from_utf8(bytes)
            .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        let lines = text.lines().map(|line| PathBuf::from(line.trim()));
        Ok(Some(lines.filter(|path| path.is_absolute() && path.parent().is_some()).collect()))
    }
}

/// Paths of a list for a message; `nothing` if there are none.
#[must_use]
pub fn listed(paths: &[PathBuf]) -> String {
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
        listed(&list.read().expect("reads").expect("is there"))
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
