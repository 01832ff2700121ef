//! Images of disks and CDs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// An image. Unless it is an ISO, it is installed as the OS `image:NAME`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    pub name: String,
    pub kind: ImageKind,
    /// The size of the smallest disk that can hold it.
    pub size_mib: u64,
    /// Of its raw form.
    pub sha256: String,
    /// Where it came from. Members do not see that.
    pub source: Option<String>,
    pub created: Time,
}

/// A `template` was made from an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageKind {
    Disk,
    Template,
    Iso,
}

/// An image that the master downloads or reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewImage {
    pub name: String,
    /// A URL, or an absolute path on the master.
    pub source: String,
    /// The SHA-256 or SHA-512 of the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// The URL of a list such as `SHA256SUMS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksums: Option<String>,
    /// Accepts a download without a checksum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_verify: bool,
}

/// An image of the first disk of a stopped instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTemplate {
    pub name: String,
}
