//! Tags: short labels on the cluster, nodes, groups, instances and networks.
//!
//! Each object has a sorted list of tags. Opcodes and commands both validate them here.

use serde::{Deserialize, Serialize};

use crate::ids::{GroupUuid, InstanceUuid, NetworkUuid, NodeUuid};
use crate::names::{GroupName, InstanceName, NetworkName, NodeName};

/// Maximum length of a tag. A lower limit would reject tags that Ganeti clusters have; a higher one
/// would make lists unreadable.
pub const TAG_BYTES_MAX: usize = 128;

/// Maximum number of tags per object. A lower limit would reject what Ganeti accepts; a higher one
/// would let an object, which is copied on every change, exceed half a MiB.
pub const TAGS_MAX: usize = 4096;

/// The characters that a tag may contain besides letters and digits.
const PUNCTUATION: &[u8] = b".+*/:@-_";

/// Why a tag or a list of tags is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TagError {
    #[error("tags cannot be empty")]
    Empty,
    /// Longer than [`TAG_BYTES_MAX`].
    #[error("tag '{start}...' is too long: it has {length} characters, at most {TAG_BYTES_MAX}")]
    TooLong { start: String, length: usize },
    /// The tag contains a character that is not allowed.
    #[error("tag {0:?} contains invalid characters, allowed are letters, digits and .+*/:@-_")]
    Characters(String),
    /// An object would have more than [`TAGS_MAX`] tags.
    #[error("too many tags: there would be {0}, at most {TAGS_MAX}")]
    TooMany(usize),
}

/// Validates a tag.
///
/// # Errors
/// [`TagError::Empty`], [`TagError::TooLong`] or [`TagError::Characters`].
pub fn check_tag(tag: &str) -> Result<(), TagError> {
    if tag.is_empty() {
        return Err(TagError::Empty);
    }
    let length = tag.chars().count();
    if length > TAG_BYTES_MAX {
        return Err(TagError::TooLong { start: tag.chars().take(20).collect(), length });
    }
    if !tag.bytes().all(|byte| byte.is_ascii_alphanumeric() || PUNCTUATION.contains(&byte)) {
        return Err(TagError::Characters(tag.to_owned()));
    }
    Ok(())
}

/// Validates the tags of one object.
///
/// # Errors
/// Those of [`check_tag`], or [`TagError::TooMany`].
pub fn check_tags(tags: &[String]) -> Result<(), TagError> {
    tags.iter().try_for_each(|tag| check_tag(tag))?;
    if tags.len() > TAGS_MAX {
        return Err(TagError::TooMany(tags.len()));
    }
    Ok(())
}

/// The object that a tag opcode refers to, by `kind` and `name` as in Ganeti.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "kind", content = "name", rename_all = "lowercase")]
pub enum TagObject {
    Cluster,
    Node(NodeName),
    Nodegroup(GroupName),
    Instance(InstanceName),
    Network(NetworkName),
}

impl std::fmt::Display for TagObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Cluster => f.pad("the cluster"),
            Self::Node(name) => write!(f, "node {name}"),
            Self::Nodegroup(name) => write!(f, "node group {name}"),
            Self::Instance(name) => write!(f, "instance {name}"),
            Self::Network(name) => write!(f, "network {name}"),
        }
    }
}

/// The object whose tags change, identified by UUID for the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TagOwner {
    Cluster,
    Node(NodeUuid),
    Nodegroup(GroupUuid),
    Instance(InstanceUuid),
    Network(NetworkUuid),
}

/// Returns the tags sorted and without duplicates, as objects store them.
#[must_use]
pub fn sorted_tags(tags: &[String]) -> Vec<String> {
    let mut sorted = tags.to_vec();
    sorted.sort();
    sorted.dedup();
    sorted
}

/// Returns the sorted `tags` with `add` added and `remove` removed. Adding an existing tag or
/// removing a missing one has no effect.
///
/// # Errors
/// [`TagError::TooMany`] if the result has more than [`TAGS_MAX`] tags.
pub fn apply_tag_changes(
    tags: &[String],
    add: &[String],
    remove: &[String],
) -> Result<Vec<String>, TagError> {
    let mut changed = sorted_tags(&[tags, add].concat());
    changed.retain(|tag| !remove.contains(tag));
    if changed.len() > TAGS_MAX {
        return Err(TagError::TooMany(changed.len()));
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: S198
    #[test]
    fn tags_are_checked_for_length_and_characters() {
        let longest = "x".repeat(TAG_BYTES_MAX);
        for good in ["a", "owner:user2", "a.b+c*d/e:f@g-h_i", "1", longest.as_str()] {
            assert_eq!(check_tag(good), Ok(()), "{good}");
        }
        let longer = "x".repeat(TAG_BYTES_MAX + 1);
        for bad in ["", " ", "a b", "a,b", "ä", "a\n", "#", longer.as_str()] {
            assert!(check_tag(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn tags_are_sorted_and_deduplicated() {
        let texts =
            |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let changed =
            apply_tag_changes(&texts(&["b"]), &texts(&["c", "a", "a", "b"]), &texts(&["c"]));
        assert_eq!(changed, Ok(texts(&["a", "b"])));
    }

    // covers: S198
    #[test]
    fn the_number_of_tags_is_limited() {
        let many: Vec<String> = (0..TAGS_MAX).map(|n| format!("t{n}")).collect();
        assert_eq!(
            apply_tag_changes(&many, &["t0".to_owned()], &[]).map(|tags| tags.len()),
            Ok(TAGS_MAX)
        );
        let one_more = apply_tag_changes(&many, &["x".to_owned()], &[]);
        assert_eq!(one_more, Err(TagError::TooMany(TAGS_MAX + 1)));
    }

    #[test]
    fn tag_objects_are_serialized_as_in_ganeti() {
        let object = TagObject::Instance(InstanceName::new("web1").expect("valid"));
        let json = serde_json::to_value(&object).expect("encodes");
        assert_eq!(json, serde_json::json!({"kind": "instance", "name": "web1"}));
        let cluster = serde_json::json!({"kind": "cluster", "name": null});
        assert_eq!(serde_json::from_value(cluster).ok(), Some(TagObject::Cluster));
    }
}
