//! OS images that instances can be installed from.
//!
//! The configuration lists each image and the nodes that have a copy. The copies are raw files, so
//! that they can be cloned.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{ImageUuid, NodeUuid};
use crate::names::ImageName;
use crate::params::Firmware;
use crate::units::{MiB, Timestamp};

/// Maximum number of images. They are part of every reply that contains the cluster object.
pub const IMAGES_MAX: usize = 256;

/// Maximum length of an image's path or URL, which is stored in the configuration.
const LOCATION_BYTES_MAX: usize = 2048;

/// The OS `image:NAME` is installed from an image. In the cluster's settings, the prefix alone
/// stands for all images. Plain `image` is already the name of a Ganeti OS definition.
pub const IMAGE_OS: &str = "image:";

/// The name of the image, if this OS refers to one.
#[must_use]
pub fn image_name_of(os: &str) -> Option<&str> {
    os.strip_prefix(IMAGE_OS)
}

/// An image that instances can be installed from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Image {
    /// Also the name of the image's file on the nodes.
    pub uuid: ImageUuid,
    pub name: ImageName,
    pub content: ImageContent,
    pub kind: ImageKind,
    /// The URL, file or instance that the image came from. Only informational.
    pub source: String,
    /// When it was added.
    pub ctime: Timestamp,
    /// The nodes that have a copy.
    pub nodes: BTreeSet<NodeUuid>,
}

impl Image {
    /// The name under which the image is installed; `None` for an ISO, which is not an OS.
    #[must_use]
    pub fn os_name(&self) -> Option<String> {
        (self.kind != ImageKind::Iso).then(|| format!("{IMAGE_OS}{}", self.name))
    }

    /// The value of a CD drive that has this image, in a guest's spec.
    #[must_use]
    pub fn medium(&self) -> String {
        format!("{IMAGE_OS}{}@{}", self.name, self.uuid)
    }
}

/// What an image is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageKind {
    /// A disk whose firmware is unknown.
    Disk,
    /// The disk of a KVM guest that had this firmware, and perhaps a TPM.
    Template { firmware: Firmware, tpm: bool },
    /// A CD or DVD.
    Iso,
}

/// What every copy of an image contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImageContent {
    /// The size of the smallest disk that can hold the image.
    pub size: MiB,
    /// The hash of the raw file, in hexadecimal.
    pub sha256: String,
}

/// A change of the cluster's images.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageChange {
    /// Adds an image. Rejected if the name is taken.
    Add(Box<Image>),
    /// Records that another node has a copy. Rejected if the image no longer exists.
    Copied { image: ImageUuid, node: NodeUuid },
    /// Removes an image. Instances that were installed from it keep their disks.
    Remove(ImageUuid),
}

/// Where a new image comes from and how it is verified. Each location is a URL or an absolute path
/// on the node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImageSource {
    pub image: String,
    /// SHA-256 or SHA-512 of the file, in lowercase hexadecimal.
    pub checksum: Option<String>,
    /// A list such as `SHA256SUMS`.
    pub checksums: Option<String>,
    /// A detached OpenPGP signature: of the list if there is one, else of the image.
    pub signature: Option<String>,
    /// The keys that may have made the signature. Never a URL.
    pub keyring: Option<String>,
}

/// Whether a location is a URL and not a local path.
#[must_use]
pub fn is_download(location: &str) -> bool {
    ["https://", "http://"].iter().any(|scheme| location.starts_with(scheme))
}

/// The source of an image whose file a client has sent to the node.
#[must_use]
pub fn upload_location(upload: uuid::Uuid) -> String {
    format!("upload:{upload}")
}

/// The inverse of [`upload_location`].
#[must_use]
pub fn upload_of(location: &str) -> Option<uuid::Uuid> {
    location.strip_prefix("upload:")?.parse().ok()
}

/// Why the path or URL of an image is invalid. Each message completes the sentence "it must be".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageLocationError {
    #[error("at most {LOCATION_BYTES_MAX} bytes long")]
    TooLong,
    #[error("free of control characters")]
    ControlCharacter,
    #[error("a URL without a password, because jobs and lists show it (write any other @ as %40)")]
    Password,
    #[error("an absolute path, or an http or https URL")]
    NotAbsolute,
}

/// Checks the path or URL of an image.
///
/// # Errors
/// An [`ImageLocationError`] if it is neither, or cannot be stored and shown safely.
pub fn check_image_location(location: &str) -> Result<(), ImageLocationError> {
    if location.len() > LOCATION_BYTES_MAX {
        return Err(ImageLocationError::TooLong);
    }
    if location.contains(char::is_control) {
        return Err(ImageLocationError::ControlCharacter);
    }
    // Reject `@` anywhere: a password can contain slashes, and URL parsers accept `https:///`.
    if is_download(location) && location.contains('@') {
        return Err(ImageLocationError::Password);
    }
    if !is_download(location) && !location.starts_with('/') {
        return Err(ImageLocationError::NotAbsolute);
    }
    Ok(())
}

/// Strips the query and fragment from a URL for lists and logs, because they may contain a token.
#[must_use]
pub fn strip_query(location: &str) -> &str {
    location.split(['?', '#']).next().filter(|_| is_download(location)).unwrap_or(location)
}

/// Redacts a text for the request and command logs. If it contains a URL, even a mistyped one,
/// `***` replaces the credentials and the query. If credentials cannot be told apart from a host
/// with a path, both are replaced, so that the log never names the wrong host.
#[must_use]
pub fn redact_url(text: &str) -> String {
    let Some((_, rest)) = text.split_once(":/") else { return text.to_owned() };
    let rest = rest.trim_start_matches('/');
    let start = &text[..text.len() - rest.len()];
    let (login, rest) = match rest.rsplit_once('@') {
        Some((login, host)) if !login.contains(['/', '?', '#']) => ("***@", host),
        Some((login, _)) if login.contains(':') => ("***", ""),
        _ => ("", rest),
    };
    let (path, query) = rest.split_once('?').map_or((rest, ""), |(path, _)| (path, "?***"));
    [start, login, path, query].concat()
}

/// The last part of a path or a URL.
#[must_use]
pub fn file_name(location: &str) -> &str {
    let path = strip_query(location);
    path.rsplit('/').next().unwrap_or(path)
}

/// Whether a text is a SHA-256 or a SHA-512 in hexadecimal.
#[must_use]
pub fn is_checksum(text: &str) -> bool {
    matches!(text.len(), 64 | 128) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacting_a_url_removes_secrets_and_never_shows_a_wrong_host() {
        for (input, expected) in [
            ("s3:https://key:secr@et@host/bucket", "s3:https://***@host/bucket"),
            ("s3:https://key:se/cr@et@host/bucket", "s3:https://***"),
            ("https://token@host/", "https://***@host/"),
            ("https:///ann:secret@host/", "https:///***@host/"),
            ("https:/ann:secret@host/", "https:/***@host/"),
            ("https://ann:se://cret@host/", "https://***"),
            ("https://host:8443/image@other", "https://***"),
            ("https://host/image@2", "https://host/image@2"),
            ("os-image=https://host/a?token=secret", "os-image=https://host/a?***"),
            ("oidc:ann@example.org?", "oidc:ann@example.org?"),
        ] {
            assert_eq!(redact_url(input), expected);
        }
    }
}
