//! The cluster's images. The configuration names each one and the nodes that have a copy; the
//! copies are raw files, so that they can be cloned.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{ImageUuid, NodeUuid};
use crate::names::ImageName;
use crate::units::{MiB, Timestamp};

/// Most images of a cluster. Higher makes every answer with the cluster's configuration longer.
pub const IMAGES_MAX: usize = 256;

/// The OS `image:NAME` is installed from an image. This prefix alone stands for all of them in the
/// cluster's settings. `image` is the name of an OS definition for Ganeti.
pub const IMAGE_OS: &str = "image:";

/// The name of the image, if this OS is one.
#[must_use]
pub fn image_of(os: &str) -> Option<&str> {
    os.strip_prefix(IMAGE_OS)
}

/// An image that instances can be installed from.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Image {
    /// Names its file on the nodes.
    pub uuid: ImageUuid,
    pub name: ImageName,
    pub content: ImageContent,
    /// The URL, file or instance that it came from, for people.
    pub source: String,
    /// When it was added.
    pub ctime: Timestamp,
    /// The nodes that have a copy.
    pub nodes: BTreeSet<NodeUuid>,
}

/// What every copy of an image contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImageContent {
    /// The smallest disk that holds it.
    pub size: MiB,
    /// Of the raw file, in hexadecimal.
    pub sha256: String,
}

/// A change of the cluster's images.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageChange {
    /// Refused if its name is taken.
    Add(Box<Image>),
    /// Another node has a copy. Refused if the image is gone.
    Copied { image: ImageUuid, node: NodeUuid },
    /// Instances keep their disks.
    Remove(ImageUuid),
}

/// Where a new image comes from, and what vouches for it. Each place is a URL or an absolute path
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

/// Whether a place has to be downloaded.
#[must_use]
pub fn is_download(place: &str) -> bool {
    ["https://", "http://", "ftp://"].iter().any(|scheme| place.starts_with(scheme))
}

/// Checks the path or URL of an image. The error is what it must be.
pub fn check_place(place: &str) -> Result<(), &'static str> {
    let has_user = || place.split('/').nth(2).is_some_and(|host| host.contains('@'));
    Err(match is_download(place) {
        // The configuration keeps it.
        _ if place.len() > 2048 => "at most 2048 bytes long",
        _ if place.contains(char::is_control) => "free of control characters",
        true if has_user() => "a URL without a password, because jobs and lists show it",
        false if !place.starts_with('/') => "an absolute path, or an http, https or ftp URL",
        _ => return Ok(()),
    })
}

/// A place as lists and logs show it: the query of a URL may contain a token.
#[must_use]
pub fn without_query(place: &str) -> &str {
    place.split(['?', '#']).next().filter(|_| is_download(place)).unwrap_or(place)
}

/// The last part of a path or a URL.
#[must_use]
pub fn file_name(place: &str) -> &str {
    let path = without_query(place);
    path.rsplit('/').next().unwrap_or(path)
}

/// Whether a text is a SHA-256 or a SHA-512 in hexadecimal.
#[must_use]
pub fn is_checksum(text: &str) -> bool {
    matches!(text.len(), 64 | 128) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
