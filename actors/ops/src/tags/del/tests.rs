//! Tests of OP_TAGS_DEL.

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::TagsDel;

use crate::samples::{del_tags, with_tags};

// covers: O65
#[test]
fn locks_the_tagged_object() {
    let locks = with_tags().locks(del_tags());
    assert_eq!(locks, [["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"]]);
}

// covers: O65 S201
#[test]
fn tags_are_removed() {
    let mut fixture = with_tags();
    let before = fixture.instance().tags.clone();
    fixture.run(del_tags());
    let remaining: Vec<String> =
        before.into_iter().filter(|tag| !del_tags().tags.contains(tag)).collect();
    assert!(!remaining.is_empty());
    assert_eq!(fixture.instance().tags, remaining);
}

// covers: S201
#[test]
fn missing_tag_is_an_error_and_nothing_is_removed() {
    let fixture = with_tags();
    let mut tags = del_tags().tags;
    tags.extend(["y".to_owned(), "x".to_owned()]);
    let error = fixture.check_error(TagsDel { tags, ..del_tags() });
    let text = "Tag(s) 'x', 'y' not found on instance web1";
    assert_eq!(error, (FaultCode::UnknownEntity, text.into()));
}
