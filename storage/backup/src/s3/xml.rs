//! Reads the parts of S3's XML documents that `object_store` ignores.

use gantry_model::units::Timestamp;
use roxmltree::{Document, Node, ParsingOptions};

use super::error::S3Error;
use super::versions::Version;

/// Limits the memory for a document. A full page of a listing has at most 40,000 nodes.
const NODES_MAX: u32 = 200_000;

/// The longest error code of AWS has about 50 characters.
const CODE_CHARS_MAX: usize = 64;

/// What follows a page of a listing.
#[derive(Clone, Debug)]
pub(super) enum Continuation {
    End,
    /// The token that requests the next page.
    Token(String),
}

fn parse(text: &str) -> Option<Document<'_>> {
    let options = ParsingOptions { nodes_limit: NODES_MAX, ..ParsingOptions::default() };
    Document::parse_with_options(text.trim_start(), options).ok()
}

/// Returns the text of a child element, or an empty string if there is none.
fn child_text<'a>(parent: Node<'a, '_>, name: &str) -> &'a str {
    let child = parent.children().find(|child| child.has_tag_name(name));
    child.and_then(|child| child.text()).unwrap_or_default().trim()
}

/// Extracts only the error code, because the rest of the document may repeat the signed request.
/// Returns an empty string if there is no code.
pub(super) fn read_error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let Some(document) = parse(&text) else { return String::new() };
    let code = child_text(document.root_element(), "Code");
    code.chars().take_while(char::is_ascii_alphanumeric).take(CODE_CHARS_MAX).collect()
}

/// Checks that `body` is a page of a listing, and returns what follows it.
///
/// `object_store` takes any other XML document for an empty listing, and ignores `IsTruncated`.
/// Either would hide backups from a prune, which would then remove their blobs.
pub(super) fn read_continuation(body: &[u8]) -> Result<Continuation, S3Error> {
    let text = String::from_utf8_lossy(body);
    let document = parse(&text).ok_or(S3Error::NotAListing)?;
    let root = document.root_element();
    if !root.has_tag_name("ListBucketResult") {
        return Err(S3Error::NotAListing);
    }
    if lacks_entries(root) {
        return Err(S3Error::TruncatedListing);
    }
    match (child_text(root, "IsTruncated"), child_text(root, "NextContinuationToken")) {
        ("false", _) => Ok(Continuation::End),
        ("true", "") => Err(S3Error::TruncatedListing),
        ("true", token) => Ok(Continuation::Token(token.to_owned())),
        _ => Err(S3Error::NotAListing),
    }
}

/// Whether a page has fewer entries than its `KeyCount` says. More are accepted: AWS and Ceph count
/// common prefixes, but other servers do not, and old versions of SeaweedFS report 0.
fn lacks_entries(page: Node<'_, '_>) -> bool {
    let entries = page
        .children()
        .filter(|child| child.has_tag_name("Contents") || child.has_tag_name("CommonPrefixes"));
    let n_entries = entries.count();
    child_text(page, "KeyCount").parse::<usize>().is_ok_and(|n_keys| n_keys > n_entries)
}

/// The texts of some children of the root. Those that are missing are empty.
pub(super) fn read_fields<const N: usize>(body: &[u8], names: [&str; N]) -> [String; N] {
    let text = String::from_utf8_lossy(body);
    let document = parse(&text);
    let root = document.as_ref().map(Document::root_element);
    names.map(|name| root.map(|root| child_text(root, name)).unwrap_or_default().to_owned())
}

pub(super) fn parse_time(text: &str) -> Option<Timestamp> {
    u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_microsecond()).ok().map(Timestamp)
}

/// A page of a listing of versions.
pub(super) struct VersionPage {
    /// Each with its key.
    pub(super) versions: Vec<(String, Version)>,
    /// The key and the version after which the next page begins.
    pub(super) next: Option<[String; 2]>,
}

pub(super) fn read_versions(body: &[u8]) -> Result<VersionPage, S3Error> {
    let text = String::from_utf8_lossy(body);
    let document = parse(&text).ok_or(S3Error::NotAListing)?;
    let root = document.root_element();
    if !root.has_tag_name("ListVersionsResult") {
        return Err(S3Error::NotAListing);
    }
    let mut versions = Vec::new();
    for entry in root.children() {
        let is_delete_marker = entry.has_tag_name("DeleteMarker");
        if is_delete_marker || entry.has_tag_name("Version") {
            let version = Version {
                id: child_text(entry, "VersionId").to_owned(),
                modified: parse_time(child_text(entry, "LastModified"))
                    .ok_or(S3Error::NotAListing)?,
                is_latest: child_text(entry, "IsLatest") == "true",
                is_delete_marker,
            };
            versions.push((child_text(entry, "Key").to_owned(), version));
        }
    }
    let markers =
        ["NextKeyMarker", "NextVersionIdMarker"].map(|name| child_text(root, name).to_owned());
    match child_text(root, "IsTruncated") {
        "false" => Ok(VersionPage { versions, next: None }),
        "true" if !markers[0].is_empty() => Ok(VersionPage { versions, next: Some(markers) }),
        _ => Err(S3Error::TruncatedListing),
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn any_error_code_is_one_short_word() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let body = [&b"<Error><Code>"[..], bytes, &b"</Code></Error>"[..]].concat();
            let code = read_error_code(&body);
            assert!(code.len() <= CODE_CHARS_MAX);
            assert!(code.bytes().all(|byte| byte.is_ascii_alphanumeric()));
            assert!(read_continuation(&body).is_err());
            assert!(read_versions(&body).is_err());
        });
    }
}
