//! The wire name of a message, as an envelope carries it.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Maximum length of a wire name in bytes. Our longest name has fewer than 40. A lower limit could
/// reject legitimate names; a higher one would let a hostile peer fill tables and logs.
pub const WIRE_NAME_BYTES_MAX: usize = 100;

/// A wire name: either a constant or a string received from a peer. Cloning is cheap.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct WireName(Text);

#[derive(Clone)]
enum Text {
    Static(&'static str),
    Owned(Arc<str>),
}

impl WireName {
    /// The name as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Text::Static(text) => text,
            Text::Owned(text) => text,
        }
    }
}

impl Deref for WireName {
    type Target = str;
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl From<&'static str> for WireName {
    fn from(text: &'static str) -> Self {
        Self(Text::Static(text))
    }
}

impl From<String> for WireName {
    fn from(text: String) -> Self {
        Self(Text::Owned(text.into()))
    }
}

impl From<WireName> for String {
    fn from(name: WireName) -> Self {
        name.as_str().to_owned()
    }
}

impl std::fmt::Display for WireName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self)
    }
}

impl std::fmt::Debug for WireName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self.as_str(), f)
    }
}

impl PartialEq for WireName {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for WireName {}

impl PartialOrd for WireName {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for WireName {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.as_str().cmp(other.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_and_received_names_compare_by_text() {
        let constant = WireName::from("job.submit");
        let received = WireName::from("job.submit".to_owned());
        assert_eq!(constant, received);
        let bytes = crate::encode(&constant).expect("encodes");
        assert_eq!(crate::decode::<WireName>(&bytes).expect("decodes"), received);
    }
}
