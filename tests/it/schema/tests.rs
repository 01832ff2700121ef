//! Tests of the schema comparison and of the rules for updating the lock file.

use std::fs;

use schemars::JsonSchema;
use serde_json::Value;

use super::compare::{Change, compare};
use super::lock::{CURRENT_FILE, Formats, RELEASED_FILE, verify};

fn formats_of<T: JsonSchema>(version: u32) -> Value {
    Formats::default().with::<T>("test", version).into_document()
}

fn find_changes<A: JsonSchema, B: JsonSchema>() -> Vec<(String, Change)> {
    let found = compare(&formats_of::<A>(1), &formats_of::<B>(1), "test");
    found
        .into_iter()
        .map(|incompatibility| (incompatibility.path, incompatibility.change))
        .collect()
}

/// Declares several versions of the same types, each version in its own module.
macro_rules! versions {
    ($($version:ident { $($item:item)* })*) => { $(
        #[expect(dead_code, reason = "only their schemas are looked at")]
        mod $version {
            use schemars::JsonSchema;
            use serde::Deserialize;
            $(#[derive(JsonSchema, Deserialize)] $item)*
        }
    )* };
}

versions! {
    base {
        pub(super) struct Outer { id: u64, inner: Inner, list: Vec<Inner>, kind: Kind }
        pub(super) struct Inner { text: String, maybe: Option<u32> }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { name: String }, Tuple(u8) }
    }
    optional_field_added {
        pub(super) struct Outer {
            id: u64, inner: Inner, list: Vec<Inner>, kind: Kind,
            #[serde(default)] more: u64,
        }
        pub(super) struct Inner { text: String, maybe: Option<u32>, later: Option<String> }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { name: String }, Tuple(u8) }
    }
    required_field_added {
        pub(super) struct Outer { id: u64, inner: Inner, list: Vec<Inner>, kind: Kind }
        pub(super) struct Inner { text: String, maybe: Option<u32>, must: bool }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { name: String }, Tuple(u8) }
    }
    field_renamed {
        pub(super) struct Outer { uuid: u64, inner: Inner, list: Vec<Inner>, kind: Kind }
        pub(super) struct Inner { text: String, maybe: Option<u32> }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { name: String }, Tuple(u8) }
    }
    field_retyped {
        pub(super) struct Outer { id: u32, inner: Inner, list: Vec<Inner>, kind: Kind }
        pub(super) struct Inner { text: Vec<u8>, maybe: Option<u32> }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { name: String }, Tuple(u16) }
    }
    variants_changed {
        pub(super) struct Outer { id: u64, inner: Inner, list: Vec<Inner>, kind: Kind }
        pub(super) struct Inner { text: String, maybe: Option<u32> }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { title: String }, Other(u8) }
    }
    became_required {
        pub(super) struct Outer { id: u64, inner: Inner, list: Vec<Inner>, kind: Kind }
        pub(super) struct Inner { text: String, maybe: u32 }
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind { Plain, Named { name: String }, Tuple(u8) }
    }
}

#[test]
fn an_added_optional_field_is_compatible() {
    assert_eq!(find_changes::<base::Outer, optional_field_added::Outer>(), []);
}

#[test]
fn a_removed_optional_field_is_incompatible() {
    let found = find_changes::<optional_field_added::Outer, base::Outer>();
    assert!(found.contains(&("$.more".into(), Change::FieldRemoved)), "{found:?}");
    assert!(found.contains(&("$.inner.later".into(), Change::FieldRemoved)), "{found:?}");
}

#[test]
fn an_added_required_field_is_reported_once_per_type() {
    let found = find_changes::<base::Outer, required_field_added::Outer>();
    assert_eq!(found, [("$.inner.must".into(), Change::RequiredFieldAdded)]);
}

#[test]
fn a_renamed_field_is_removed_and_required() {
    let found = find_changes::<base::Outer, field_renamed::Outer>();
    assert!(found.contains(&("$.id".into(), Change::FieldRemoved)), "{found:?}");
    assert!(found.contains(&("$.uuid".into(), Change::RequiredFieldAdded)), "{found:?}");
}

#[test]
fn a_retyped_field_is_incompatible_even_between_numbers() {
    let found = find_changes::<base::Outer, field_retyped::Outer>();
    for (path, change) in [
        ("$.id", Change::ConstraintChanged),
        ("$.inner.text", Change::TypeChanged),
        ("$.kind.tuple", Change::ConstraintChanged),
    ] {
        assert!(found.contains(&(path.into(), change)), "{path}: {found:?}");
    }
}

#[test]
fn added_removed_or_changed_variants_are_incompatible() {
    let found = find_changes::<base::Outer, variants_changed::Outer>();
    for (path, change) in [
        ("$.kind.tuple", Change::VariantRemoved),
        ("$.kind.other", Change::VariantAdded),
        ("$.kind.named.name", Change::FieldRemoved),
    ] {
        assert!(found.contains(&(path.into(), change)), "{path}: {found:?}");
    }
}

#[test]
fn a_field_that_becomes_required_is_incompatible() {
    let found = find_changes::<base::Outer, became_required::Outer>();
    assert!(found.contains(&("$.inner.maybe".into(), Change::BecameRequired)), "{found:?}");
}

#[test]
fn doc_comments_are_not_locked() {
    /// Some words.
    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is looked at")]
    struct Documented {
        /// A field with the name of a keyword.
        description: String,
    }
    let schema = &formats_of::<Documented>(1)["$defs"]["Documented"];
    assert!(schema["properties"]["description"]["type"].is_string(), "{schema}");
    assert!(!schema.to_string().contains("keyword") && !schema.to_string().contains("words"));
}

#[test]
fn before_a_release_every_change_only_has_to_be_blessed() {
    let dir = tempfile::tempdir().expect("a directory");
    for formats in [formats_of::<base::Outer>(1), formats_of::<required_field_added::Outer>(1)] {
        let error = verify(dir.path(), &formats, false).expect_err("not blessed");
        assert!(error.contains("GANTRY_BLESS=1"), "{error}");
        verify(dir.path(), &formats, true).expect("written");
        verify(dir.path(), &formats, false).expect("the same");
    }
}

#[test]
fn after_a_release_an_incompatible_change_needs_a_higher_version() {
    let dir = tempfile::tempdir().expect("a directory");
    verify(dir.path(), &formats_of::<base::Outer>(2), true).expect("written");
    fs::copy(dir.path().join(CURRENT_FILE), dir.path().join(RELEASED_FILE)).expect("released");

    verify(dir.path(), &formats_of::<optional_field_added::Outer>(2), true).expect("compatible");
    let result = verify(dir.path(), &formats_of::<required_field_added::Outer>(2), true);
    let error = result.expect_err("even if it is blessed");
    assert!(error.contains("$.inner.must: required field added"), "{error}");
    verify(dir.path(), &formats_of::<optional_field_added::Outer>(2), false)
        .expect("nothing was written");
    verify(dir.path(), &formats_of::<required_field_added::Outer>(3), true)
        .expect("another version");
    let error =
        verify(dir.path(), &formats_of::<base::Outer>(1), true).expect_err("a lower version");
    assert!(error.contains("was released with version"), "{error}");
}

#[test]
fn a_field_has_a_line_of_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    verify(dir.path(), &formats_of::<base::Outer>(1), true).expect("written");
    let text = fs::read_to_string(dir.path().join(CURRENT_FILE)).expect("there");
    assert!(text.lines().all(|line| line.len() <= 100), "{text}");
    assert!(text.contains("\n    \"inner\": {\"$ref\":\"#/$defs/Inner\"},\n"), "{text}");
}
