//! Parameters of an OS that nobody is shown (rows P14, X74, Q13).
//!
//! They are kept with the instance, for the scripts of its OS. The master encrypts their values
//! before they reach the log, and decrypts them for each call of a node. Views show [`REDACTED`].
//! [`SecretParams`](super::SecretParams) differ in that they end with their job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What stands for a value that nobody is shown.
pub const REDACTED: &str = "<redacted>";

/// Parameters by name.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct PrivateParams(BTreeMap<String, PrivateValue>);

/// The value of one of the [`PrivateParams`].
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "the value of a hidden parameter must be a string")]
pub enum PrivateValue {
    /// On its way to the master, or to a node.
    Plain(String),
    /// In the log.
    Sealed {
        /// The nonce and the ciphertext, in Base64.
        sealed: String,
    },
}

impl PrivateValue {
    fn plain(&self) -> Option<&str> {
        match self {
            Self::Plain(text) => Some(text),
            Self::Sealed { .. } => None,
        }
    }
}

impl PrivateParams {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Their names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Whether there is one of this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// The value of one; `None` if it is missing or sealed.
    #[must_use]
    pub fn reveal(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.plain()
    }

    /// The values, to seal or to open them.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut PrivateValue> {
        self.0.values_mut()
    }

    /// Whether a value is sealed.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.0.values().any(|value| value.plain().is_none())
    }

    /// Only those whose names are wanted.
    #[must_use]
    pub fn filter(mut self, is_wanted: impl Fn(&str) -> bool) -> Self {
        self.0.retain(|name, _| is_wanted(name));
        self
    }

    /// These with others in addition, or in place of those of the same name.
    #[must_use]
    pub fn with(&self, others: &Self) -> Self {
        let mut all = self.0.clone();
        all.extend(others.0.clone());
        Self(all)
    }

    /// Only those with these names.
    #[must_use]
    pub fn only(self, names: &[&str]) -> Self {
        self.filter(|name| names.contains(&name))
    }

    /// These without the ones that have this value.
    #[must_use]
    pub fn without_value(mut self, value: &str) -> Self {
        self.0.retain(|_, own| own.plain() != Some(value));
        self
    }

    /// Their names without the values.
    #[must_use]
    pub fn redacted(&self) -> Self {
        self.names().map(|name| (name.to_owned(), REDACTED.to_owned())).collect()
    }

    /// Whether a value was taken out, so that these are not the parameters.
    #[must_use]
    pub fn is_redacted(&self) -> bool {
        self.0.values().any(|value| value.plain() == Some(REDACTED))
    }
}

impl FromIterator<(String, String)> for PrivateParams {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(parameters: I) -> Self {
        Self(parameters.into_iter().map(|(name, text)| (name, PrivateValue::Plain(text))).collect())
    }
}

impl std::fmt::Debug for PrivateParams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.names().map(|name| (name, REDACTED))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: Q13
    #[test]
    fn nothing_prints_a_value() {
        let params: PrivateParams =
            [("key".to_owned(), "hunter2".to_owned())].into_iter().collect();
        let view = serde_json::to_string(&params.redacted()).expect("encodes");
        for text in [format!("{params:?}"), view] {
            assert!(text.contains("key") && !text.contains("hunter2"), "{text}");
        }
        assert!(params.redacted().is_redacted() && !params.is_redacted());
        assert_eq!(params.reveal("key"), Some("hunter2"));
    }
}
