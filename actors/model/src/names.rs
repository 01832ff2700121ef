//! Validated names of clusters, nodes, instances and other objects.
//!
//! As in Ganeti, names are case-insensitive host names, but a single label is allowed too. Names
//! become part of file names, command lines and certificates, so they are validated when they are
//! parsed, and all other code can trust them.

use std::str::FromStr;

use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};

/// Longest name: the limit of DNS (RFC 1035), which scripts and hooks rely on.
pub const NAME_BYTES_MAX: usize = 253;

/// Longest label of a name (RFC 1035).
pub const LABEL_BYTES_MAX: usize = 63;

/// Maximum length of a disk or NIC name, in bytes. It is long enough for a name derived from a DNS
/// name; longer names would only bloat listings and the log.
const DEVICE_NAME_BYTES_MAX: usize = 255;

/// Describes a valid disk or NIC name, for error messages.
pub const DEVICE_NAME_EXPECTED: &str = "a name of at most 255 bytes other than a number, or none";

/// Whether `text` is a valid name for a disk or NIC.
#[must_use]
pub fn is_device_name(text: &str) -> bool {
    let is_short = text.len() <= DEVICE_NAME_BYTES_MAX;
    // A number would be taken for a device index.
    is_short
        && !text.is_empty()
        && text.parse::<i64>().is_err()
        && !text.chars().any(char::is_control)
}

/// Maximum number of names in a message. More would bury the advice that follows.
const LISTED_NAMES_MAX: usize = 20;

/// Joins names for a message, sorted: the first few, and the number of the others.
#[must_use]
pub fn join_names(names: impl IntoIterator<Item = impl Ord + ToString>) -> String {
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    match names.split_at(names.len().min(LISTED_NAMES_MAX)) {
        (listed, []) => listed.join(", "),
        (listed, others) => format!("{} and {} more", listed.join(", "), others.len()),
    }
}

/// Why a text is not a valid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what} {name:?}: {reason}")]
pub struct NameError {
    /// Which kind of name.
    pub what: &'static str,
    /// The text, truncated to 80 characters.
    pub name: String,
    /// The rule that it breaks.
    pub reason: &'static str,
}

pub(crate) fn validate_name(what: &'static str, text: &str) -> Result<String, NameError> {
    let name = text.to_ascii_lowercase();
    let invalid = |reason| Err(NameError { what, name: text.chars().take(80).collect(), reason });
    if name.is_empty() {
        return invalid("empty");
    }
    if name.len() > NAME_BYTES_MAX {
        return invalid("longer than 253 bytes");
    }
    for label in name.split('.') {
        if label.is_empty() || label.len() > LABEL_BYTES_MAX {
            return invalid("each part between dots must have 1 to 63 characters");
        }
        if label.starts_with('-') || label.ends_with('-') {
            return invalid("no part may start or end with a hyphen");
        }
        if !label
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_".contains(&b))
        {
            return invalid("only letters, digits, '-', '_' and '.' are allowed");
        }
    }
    Ok(name)
}

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident = $what:literal)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(try_from = "String", into = "String")]
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        pub struct $name(String);

        impl $name {
            /// Validates `text` and converts it to lower case.
            ///
            /// # Errors
            /// [`NameError`] if the text is not a valid host name.
            pub fn new(text: &str) -> Result<Self, NameError> {
                validate_name($what, text).map(Self)
            }

            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = NameError;
            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(&text)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }
    )* };
}

names! {
    /// Name of a cluster.
    ClusterName = "cluster name"
    /// Name of a node.
    NodeName = "node name"
    /// Name of an instance.
    InstanceName = "instance name"
    /// Name of a node group.
    GroupName = "group name"
    /// Name of a network.
    NetworkName = "network name"
    /// Name of an image.
    ImageName = "image name"
    /// Name of a repository of backups.
    RepositoryName = "repository name"
    /// Name of a set of firewall rules.
    RuleSetName = "rule set name"
    /// Name of a pool of PCI devices.
    PciPoolName = "pool name"
    /// Name of a rule that keeps instances together or apart.
    AffinityName = "rule name"
    /// Name of a receiver of notifications.
    ReceiverName = "receiver name"
    /// Name of a project.
    ProjectName = "project name"
    /// Name of a file that `gantry apply` reads. It stays the same if the file is renamed.
    ManifestName = "manifest name"
}

/// The name of a secret: `authority/<fingerprint>` for the key of a CA, or
/// `submission/<request id>/<job index>/<opcode index>` for the secret parameters of an opcode.
/// The name is authenticated with the ciphertext, so one secret cannot be passed off as another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct SecretName(pub String);

impl SecretName {
    /// The name of a CA's private key, from the fingerprint of its certificate.
    #[must_use]
    pub fn ca_key(fingerprint: &str) -> Self {
        Self(format!("authority/{fingerprint}"))
    }

    /// The name of the key that seals values in place, such as private parameters.
    #[must_use]
    pub fn data_key() -> Self {
        Self("data-key".to_owned())
    }

    /// The name of an opcode's secret parameters. It uses indexes within the submission, because
    /// job IDs are assigned later.
    #[must_use]
    pub fn parameters(submission: RequestId, job: usize, op: usize) -> Self {
        Self(format!("submission/{submission}/{job}/{op}"))
    }

    /// The name of the command lines of the workflow that this request has started.
    #[must_use]
    pub fn workflow_commands(request: RequestId) -> Self {
        Self(format!("workflow/{request}"))
    }

    /// The name of the S3 credentials that were submitted with the repository key of this name.
    /// They are a separate secret, so that replacing one of the two erases its old value.
    #[must_use]
    pub fn credentials(&self) -> Self {
        Self(format!("{self}/credentials"))
    }
}

impl std::fmt::Display for SecretName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_names_is_sorted_and_truncated() {
        assert_eq!(join_names(["b", "a"]), "a, b");
        assert!(join_names(1..=22).ends_with("19, 20 and 2 more"));
    }

    #[test]
    fn case_does_not_matter() {
        assert_eq!(
            NodeName::new("Node1.Example").map(String::from).as_deref(),
            Ok("node1.example")
        );
    }

    #[test]
    fn names_that_could_leave_a_directory_or_an_argument_are_refused() {
        for bad in ["", ".", "..", "a/b", "-a", "a-", "a..b", "a b", "ä", "a\nb", "a,b", "a:b"] {
            assert!(InstanceName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn dns_length_limits_are_enforced() {
        assert!(NodeName::new(&"a".repeat(63)).is_ok());
        assert!(NodeName::new(&"a".repeat(64)).is_err());
        assert!(NodeName::new(&"ab.".repeat(90)).is_err());
    }
}
