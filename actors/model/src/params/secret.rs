//! Secret OS parameters, which are stored only until their job ends.
//!
//! The client submits them as plaintext. Before the leader records the job, it seals them with the
//! cluster key and stores them as a secret in the Raft log. The opcode keeps only the parameter
//! names and the name of that secret, which is erased when the job ends. Sealing and unsealing need
//! the cluster key, so they are not implemented here.

use serde::{Deserialize, Serialize};

use super::PrivateParams;
use crate::names::SecretName;

/// The secret parameters of one opcode.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SecretParams {
    /// Plaintext, as submitted. It exists only in transit and is never stored.
    Given(PrivateParams),
    /// Encrypted, as stored in the Raft log.
    Sealed {
        /// The cluster secret that holds the [`PrivateParams`], as msgpack, until the job ends.
        secret: SecretName,
        /// The parameter names, with redacted values.
        names: PrivateParams,
    },
}

impl Default for SecretParams {
    fn default() -> Self {
        Self::Given(PrivateParams::default())
    }
}

impl SecretParams {
    /// The parameter names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        match self {
            Self::Given(params) | Self::Sealed { names: params, .. } => params.names(),
        }
    }

    /// The parameters with redacted values.
    #[must_use]
    pub fn redacted(&self) -> PrivateParams {
        match self {
            Self::Given(params) | Self::Sealed { names: params, .. } => params.redacted(),
        }
    }

    /// The plaintext of a parameter; `None` if it is missing or sealed.
    #[must_use]
    pub fn reveal(&self, name: &str) -> Option<&str> {
        match self {
            Self::Given(params) => params.reveal(name),
            Self::Sealed { .. } => None,
        }
    }

    /// The name of the secret that holds the values, once they are sealed.
    #[must_use]
    pub fn secret(&self) -> Option<&SecretName> {
        match self {
            Self::Given(_) => None,
            Self::Sealed { secret, .. } => Some(secret),
        }
    }

    /// Takes the plaintext out, so that the caller can seal it as `secret`. Returns `None` if there
    /// is nothing to seal.
    pub fn take_plaintext(&mut self, secret: SecretName) -> Option<PrivateParams> {
        let Self::Given(params) = self else { return None };
        if params.is_empty() {
            return None;
        }
        let sealed = Self::Sealed { secret, names: params.redacted() };
        match std::mem::replace(self, sealed) {
            Self::Given(params) => Some(params),
            Self::Sealed { .. } => None,
        }
    }
}

impl From<PrivateParams> for SecretParams {
    fn from(params: PrivateParams) -> Self {
        Self::Given(params)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: P14 Q13
    #[test]
    fn take_leaves_no_plaintext_behind() {
        let plaintext: PrivateParams =
            [("key".to_owned(), "hunter2".to_owned())].into_iter().collect();
        let mut params = SecretParams::from(plaintext.clone());
        let name = SecretName("x".to_owned());
        assert_eq!(params.take_plaintext(name.clone()), Some(plaintext));
        assert_eq!(params.secret(), Some(&name));
        assert_eq!(params.names().collect::<Vec<_>>(), ["key"]);
        assert!(!serde_json::to_string(&params).expect("encodes").contains("hunter2"));
        assert_eq!(params.take_plaintext(name), None, "they are sealed once");
        assert_eq!(SecretParams::default().take_plaintext(SecretName("y".to_owned())), None);
    }
}
