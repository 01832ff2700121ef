//! Tests of the serialization and the limits of filters.

use serde_json::{Value, json};

use super::*;

fn parse(value: &Value) -> Result<Filter, String> {
    serde_json::from_value(value.clone()).map_err(|error| error.to_string())
}

fn parse_error(value: &Value) -> String {
    parse(value).expect_err("refused")
}

// covers: C212
#[test]
fn every_operator_round_trips_in_ganetis_format() {
    for form in [
        json!(["&"]),
        json!(["|"]),
        json!(["&", ["?", "master"], ["|", ["==", "name", "a"], ["!", ["?", "offline"]]]]),
        json!(["==", "serial_no", 5]),
        json!(["!=", "name", "web1"]),
        json!(["<", "ctime", -1]),
        json!(["<=", "ctime", 1]),
        json!([">", "mfree", 512]),
        json!([">=", "mfree", 512]),
        json!(["=~", "name", "(?i)^node.*example.com$"]),
        json!(["=[]", "tags", "web"]),
        json!(["=[]", "disk.sizes", 1024]),
    ] {
        let filter = parse(&form).expect("a filter");
        assert_eq!(serde_json::to_value(&filter).expect("encodes"), form);
        let wire = gantry_wire::encode(&filter).expect("encodes");
        assert_eq!(gantry_wire::decode::<Filter>(&wire).expect("decodes"), filter);
    }
}

// covers: C212
#[test]
fn a_single_equals_sign_is_an_alias() {
    assert_eq!(parse(&json!(["=", "name", "a"])), parse(&json!(["==", "name", "a"])));
}

#[test]
fn malformed_filters_are_rejected_with_a_reason() {
    for (form, expected) in [
        (json!("name"), "expected a filter"),
        (json!([]), "lacks an operator"),
        (json!(["~", "name", 1]), "unknown variant `~`"),
        (json!(["!"]), "lacks a filter after \"!\""),
        (json!(["!", ["?", "a"], ["?", "b"]]), "more operands than it takes"),
        (json!(["?"]), "lacks the name of a field"),
        (json!(["?", "a", "b"]), "more operands than it takes"),
        (json!(["==", "name"]), "lacks a number or text"),
        (json!(["==", "name", 1.5]), "did not match any variant"),
        (json!(["==", "name", null]), "did not match any variant"),
        (json!(["==", 5, "name"]), "expected a string"),
        (json!(["=~", "name", "("]), "regular expression: unclosed group"),
        (json!(["&", "name"]), "expected a filter"),
    ] {
        let error = parse_error(&form);
        assert!(error.contains(expected), "{form}: {error}");
    }
}

#[test]
fn limits_apply_to_parsed_and_constructed_filters() {
    let leaf = json!(["?", "a"]);
    let nested = |n: usize| (0..n).fold(leaf.clone(), |inner, _| json!(["!", inner]));
    assert!(parse(&nested(FILTER_DEPTH_MAX - 1)).is_ok());
    assert!(parse_error(&nested(FILTER_DEPTH_MAX)).contains("nested deeper"));

    let wide = |part: &Value, n: usize| {
        let parts = std::iter::once(json!("|")).chain(std::iter::repeat_n(part.clone(), n));
        Value::Array(parts.collect())
    };
    assert!(parse(&wide(&leaf, FILTER_NODES_MAX - 1)).is_ok());
    assert!(parse_error(&wide(&leaf, FILTER_NODES_MAX)).contains("conditions"));

    let pattern = json!(["=~", "a", "x"]);
    assert!(parse(&wide(&pattern, FILTER_PATTERNS_MAX)).is_ok());
    assert!(parse_error(&wide(&pattern, FILTER_PATTERNS_MAX + 1)).contains("regular expressions"));

    let long = "x".repeat(FILTER_TEXT_BYTES_MAX + 1);
    assert!(parse_error(&json!(["==", "a", long])).contains("bytes"));
    assert!(parse_error(&json!(["?", long])).contains("bytes"));

    let leaf = Filter::IsTrue { field: "a".into() };
    let exceeded_limit = |filter: Filter| filter.check_limits().expect_err("exceeds a limit");
    let deep = (0..FILTER_DEPTH_MAX).fold(leaf.clone(), |inner, _| Filter::Not(Box::new(inner)));
    assert_eq!(exceeded_limit(deep), FilterLimit::Depth);
    assert_eq!(exceeded_limit(Filter::All(vec![leaf; FILTER_NODES_MAX])), FilterLimit::Nodes);
    assert_eq!(exceeded_limit(Filter::IsTrue { field: long.clone() }), FilterLimit::Text);
    assert_eq!(exceeded_limit(Filter::one_of("a", [FilterValue::Text(long)])), FilterLimit::Text);
    let pattern = Pattern::new("x").expect("usable");
    let pattern = Filter::Matches { field: "a".into(), pattern };
    let patterns = Filter::Any(vec![pattern; FILTER_PATTERNS_MAX + 1]);
    assert_eq!(exceeded_limit(patterns), FilterLimit::Patterns);
}

// covers: C208
#[test]
fn filters_that_only_list_names_are_recognized() {
    let names = |form: Value| {
        let filter = parse(&form).expect("a filter");
        filter
            .requested_values("name")
            .map(|values| values.into_iter().cloned().collect::<Vec<_>>())
    };
    let text = |text: &str| FilterValue::Text(text.into());
    assert_eq!(names(json!(["==", "name", "a"])), Some(vec![text("a")]));
    let two = json!(["|", ["==", "name", "a"], ["|", ["=", "name", "b"]]]);
    assert_eq!(names(two), Some(vec![text("a"), text("b")]));
    assert_eq!(names(json!(["|"])), Some(Vec::new()));
    assert_eq!(names(json!(["|", ["==", "name", "a"], ["?", "master"]])), None);
    assert_eq!(names(json!(["==", "uuid", "a"])), None);
    assert_eq!(names(json!(["&", ["==", "name", "a"]])), None);
    assert_eq!(names(json!(["!=", "name", "a"])), None);
}
