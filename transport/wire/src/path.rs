//! Paths of actors: `/cluster`, `/node/<uuid>`, `/instance/<uuid>/disk/0`.

use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Maximum length of a path in bytes. Paths are logged with each message and kept in each flight
/// recorder; the longest real one has fewer than 60 bytes. A lower limit would rule out nested
/// entities; a higher one would let a hostile peer fill logs.
pub const PATH_BYTES_MAX: usize = 200;

/// The address of an actor in a cluster. It does not say on which node the actor runs.
///
/// A path has at least one segment and at most [`PATH_BYTES_MAX`] bytes. Segments consist of
/// lowercase letters, digits, `-`, `_` and `.`. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct ActorPath(Arc<str>);

/// An error from parsing an [`ActorPath`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid actor path {path:?}: {reason}")]
pub struct PathError {
    /// The rejected path, truncated to the limit.
    pub path: String,
    /// The rule that the path violates.
    pub reason: &'static str,
}

impl ActorPath {
    /// Validates and creates a path.
    ///
    /// # Errors
    /// [`PathError`] if `path` does not start with `/`, has an empty segment or an invalid
    /// character, or is too long.
    pub fn new(path: &str) -> Result<Self, PathError> {
        let invalid = |reason| {
            let truncated = path.chars().take(PATH_BYTES_MAX).collect();
            Err(PathError { path: truncated, reason })
        };
        if path.len() > PATH_BYTES_MAX {
            return invalid("too long");
        }
        let Some(rest) = path.strip_prefix('/') else {
            return invalid("must start with /");
        };
        for segment in rest.split('/') {
            if segment.is_empty() {
                return invalid("empty segment");
            }
            if !segment
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_.".contains(&b))
            {
                return invalid("only a-z, 0-9, '-', '_', '.' and '/' are allowed");
            }
        }
        Ok(Self(path.into()))
    }

    /// The path as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The segments, without the slashes.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        self.0[1..].split('/')
    }

    /// The first segment: the kind of actor.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.segments().next().unwrap_or_default()
    }
}

impl FromStr for ActorPath {
    type Err = PathError;
    fn from_str(path: &str) -> Result<Self, PathError> {
        Self::new(path)
    }
}

impl TryFrom<String> for ActorPath {
    type Error = PathError;
    fn try_from(path: String) -> Result<Self, PathError> {
        Self::new(&path)
    }
}

impl From<ActorPath> for String {
    fn from(path: ActorPath) -> Self {
        path.0.as_ref().to_owned()
    }
}

impl std::fmt::Display for ActorPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_valid_paths() {
        for path in ["/cluster", "/job/17", "/instance/0b5e-11/disk/0", "/node/a.b_c"] {
            assert_eq!(ActorPath::new(path).map(String::from).as_deref(), Ok(path));
        }
    }

    #[test]
    fn rejects_invalid_paths() {
        let long = format!("/{}", "a".repeat(PATH_BYTES_MAX));
        for path in ["", "cluster", "/", "//", "/a/", "/A", "/a b", "/ä", long.as_str()] {
            assert!(ActorPath::new(path).is_err(), "{path:?}");
        }
    }

    #[test]
    fn kind_is_the_first_segment() {
        let path = ActorPath::new("/instance/7/disk/0").expect("valid");
        assert_eq!(path.kind(), "instance");
        assert_eq!(path.segments().collect::<Vec<_>>(), ["instance", "7", "disk", "0"]);
    }
}
