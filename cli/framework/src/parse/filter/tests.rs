//! Tests of the filter parser: accepted input, results and error positions.

use gantry_model::query::{Comparison, FILTER_DEPTH_MAX, FILTER_NODES_MAX, Filter, FilterValue};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn parse_to_json(text: &str) -> Value {
    let filter = parse_filter(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    serde_json::to_value(filter).expect("encodes")
}

fn parse_error(text: &str) -> FilterError {
    parse_filter(text).expect_err(text)
}

/// Pairs of a filter and the result of Ganeti 3.0.2's parser.
const ACCEPTED: &str = include_str!("accepted.jsonl");

// covers: C211 C212
#[test]
fn results_match_ganetis_parser() {
    let mut n_lines = 0;
    for line in ACCEPTED.lines() {
        let (text, expected): (String, Value) = serde_json::from_str(line).expect("a pair");
        assert_eq!(parse_to_json(&text), expected, "{text}");
        n_lines += 1;
    }
    assert!(n_lines > 50, "{n_lines}");
}

// covers: C211
#[test]
fn a_keyword_after_a_regular_expression_is_not_a_flag() {
    let expected = json!(["&", ["=~", "name", "a"], ["?", "master"]]);
    assert_eq!(parse_to_json("name =~ /a/ and master"), expected);
    assert_eq!(parse_to_json("name =~ /a/ i and master")[1], json!(["=~", "name", "(?i)a"]));
}

/// Invalid filters with the position and the message of their error.
const REJECTED: &[(&str, usize, &str)] = &[
    ("", 0, "Expected a field, a value, 'not' or '(', found end of text"),
    ("   ", 3, "Expected a field, a value, 'not' or '(', found end of text"),
    ("#invalid!filter#", 0, "Expected a field, a value or a parenthesis, found '#'"),
    ("m/x/,", 4, "Expected 'and', 'or' or the end of text, found ','"),
    ("name=~m#a#g", 6, "Unknown regular expression flags: 'g'"),
    ("name=~^[^", 6, "Invalid regular expression (unclosed character class)"),
    ("asdf =~ m|abc|I", 8, "Unknown regular expression flags: 'I'"),
    ("name =~ /foobarbaz#", 8, "Expected a regular expression with a closing delimiter, found '/'"),
    ("name =~ \"x\"", 8, "Expected a regular expression delimited by one of / # ^ |, found 'x'"),
    ("name =~ /(/", 8, "Invalid regular expression (unclosed group)"),
    ("name =* foo", 8, "Expected a quoted text"),
    ("name <> value", 6, "Expected a number or a quoted text, found '>'"),
    ("name => value", 6, "Expected a number or a quoted text, found '>'"),
    ("name =< value", 6, "Expected a number or a quoted text, found '<'"),
    ("name === 1", 7, "Expected a number or a quoted text, found '='"),
    ("name ==", 7, "Expected a number or a quoted text, found end of text"),
    ("foo==bar", 5, "Expected a number or a quoted text, found 'bar'"),
    ("foo+=1", 3, "Expected 'and', 'or' or the end of text, found '+'"),
    ("*.site", 0, "Expected a field, a value or a parenthesis, found '*'"),
    ("x == 1.5", 6, "Expected 'and', 'or' or the end of text, found '.'"),
    ("x == 99999999999999999999", 5, "Expected a number of at most 18 digits, found a number"),
    ("a == - 5", 5, "Expected digits after a sign, found '-'"),
    ("a == 5 5", 7, "Expected 'and', 'or' or the end of text, found a number"),
    ("(a", 2, "Expected 'and', 'or' or ')', found end of text"),
    ("a)", 1, "Expected 'and', 'or' or the end of text, found ')'"),
    ("a b", 2, "Expected 'and', 'or' or the end of text, found 'b'"),
    ("a and", 5, "Expected a field, a value, 'not' or '(', found end of text"),
    ("and a", 0, "Expected a field, a value, 'not' or '(', found 'and'"),
    ("a or or b", 5, "Expected a field, a value, 'not' or '(', found 'or'"),
    ("not", 3, "Expected a field, a value, 'not' or '(', found end of text"),
    ("\"x\"", 3, "Expected 'in' or 'not in', found end of text"),
    ("5 not x", 6, "Expected 'in', found 'x'"),
    ("5 in 6", 5, "Expected a field, found a number"),
    ("\"\u{e9}\" == name", 4, "Expected 'in' or 'not in', found '=='"),
    ("name == \"x", 8, "Expected a quoted text with a closing quote, found '\"'"),
    ("a == \"x\ny\"", 5, "Expected a quoted text with a closing quote, found '\"'"),
    ("_a", 0, "Expected a field, a value or a parenthesis, found '_'"),
    ("\u{e9}", 0, "Expected a field, a value or a parenthesis, found '\u{e9}'"),
    ("!a", 0, "Expected a field, a value or a parenthesis, found '!'"),
    ("a == [1]", 5, "Expected a number or a quoted text, found '['"),
    ("name\nlike \"x\"", 5, "Expected 'and', 'or' or the end of text, found 'like'"),
    ("1a", 1, "Expected 'in' or 'not in', found 'a'"),
    ("0'\\\n'", 1, "Expected 'in' or 'not in', found '\\ '"),
];

// covers: C211 C213
#[test]
fn syntax_errors_have_the_right_position_and_message() {
    for (text, at, expected) in REJECTED {
        let error = parse_error(text);
        assert_eq!((error.at, error.expected.as_str()), (*at, *expected), "{text:?}");
    }
}

// covers: C213
#[test]
fn the_caret_points_at_the_error_in_its_line() {
    let error = parse_error("a and\n\tb and ]\nor c");
    assert_eq!(error.line_with_caret(), ["\tb and ]", "\t      ^"]);
    let position = "(at char 13), (line:2, col:8)";
    assert_eq!(error.message().split_once("  ").expect("two parts").1, position);
    let error = parse_error("\u{e9}");
    assert_eq!(error.line_with_caret(), ["\u{e9}", "^"]);
    let error = parse_error("a ==");
    assert_eq!(error.line_with_caret(), ["a ==", "    ^"]);
}

#[test]
fn a_long_line_is_truncated_around_the_error() {
    let text = format!("{} ]", "a or ".repeat(100).trim_end_matches(" or "));
    let error = parse_error(&text);
    let [line, caret] = error.line_with_caret();
    assert!(line.chars().count() <= 76 && line.ends_with(" ]"), "{line}");
    assert_eq!(caret.chars().count(), line.chars().count());
    assert!(error.excerpt().ends_with("..."));
}

#[test]
fn filters_that_exceed_a_limit_are_rejected() {
    let deep = format!("{}a{}", "(".repeat(100_000), ")".repeat(100_000));
    assert_eq!(parse_error(&deep).expected, "a text of at most 65536 bytes");
    let deep = format!("{}a{}", "(".repeat(30_000), ")".repeat(30_000));
    assert_eq!(parse_error(&deep).at, FILTER_DEPTH_MAX);
    let deep = format!("{}a", "not ".repeat(FILTER_DEPTH_MAX));
    assert!(parse_error(&deep).expected.contains("levels"));
    assert!(parse_filter(&format!("{}a", "not ".repeat(FILTER_DEPTH_MAX - 1))).is_ok());
    let wide = vec!["a"; FILTER_NODES_MAX].join(" or ");
    assert_eq!(parse_error(&wide).expected, "it has more than 512 conditions");
    let long = format!("a == \"{}\"", "x".repeat(5000));
    assert_eq!(parse_error(&long).expected, "it has a text of more than 4096 bytes");
}

// covers: C208 C211
#[test]
fn arguments_are_names_globs_or_one_filter() {
    let args = |args: &[&str]| args.iter().map(|&arg| arg.to_owned()).collect::<Vec<_>>();
    let parse =
        |input: &[&str], is_filter| parse_row_selection(&args(input), is_filter, RowKey::Name);
    let names = |input: &[&str]| Ok(RowSelection::Names(args(input)));
    for name in ["node1", "n-o-d-e", "n_o_d_e", "node1.example.com", "node1.example.com."] {
        assert_eq!(parse(&[name], false), names(&[name]));
    }
    assert_eq!(parse(&[], false), names(&[]));
    assert_eq!(parse(&["web1", "web2"], false), names(&["web1", "web2"]));
    assert_eq!(parse(&["foo/bar", "a b"], false), names(&["foo/bar", "a b"]));
    let filter = |input: &[&str], is_filter| match parse(input, is_filter) {
        Ok(RowSelection::Filter(filter)) => serde_json::to_value(filter).expect("encodes"),
        other => panic!("{input:?}: {other:?}"),
    };
    assert_eq!(filter(&["foo/bar"], false), json!(["?", "foo/bar"]));
    assert_eq!(filter(&["foo=='bar'"], false), json!(["==", "foo", "bar"]));
    assert_eq!(filter(&["web1"], true), json!(["?", "web1"]));
    let globs = json!(["|", ["=~", "name", r"^[^.]*\.a(\..*)?$"], ["==", "name", "b"]]);
    assert_eq!(filter(&["*.a", "b"], false), globs);
    for input in [&[][..], &["1", "2"], &["", "", ""]] {
        assert_eq!(parse(input, true), Err(RowSelectionError::NotOneArgument));
    }
    for (input, is_filter) in [("*.site", true), ("foo==bar", false), ("foo+=1", false)] {
        assert!(matches!(parse(&[input], is_filter), Err(RowSelectionError::Filter(_))), "{input}");
    }
}

// covers: C85
#[test]
fn job_arguments_must_be_ids_or_a_filter() {
    let parse = |arg: &str| parse_row_selection(&[arg.to_owned()], false, RowKey::JobId);
    assert_eq!(parse("7"), Ok(RowSelection::Names(vec!["7".to_owned()])));
    assert!(matches!(parse("id > 7"), Ok(RowSelection::Filter(_))));
    for bad in ["x", "-1", "1*", "99999999999999999999"] {
        assert_eq!(parse(bad), Err(RowSelectionError::InvalidJobId(bad.to_owned())));
    }
}

/// Writes a filter in the syntax that the parser accepts.
fn write_filter(filter: &Filter, out: &mut String) {
    let value = |value: &FilterValue| match value {
        FilterValue::Number(number) => number.to_string(),
        FilterValue::Text(text) if text.contains('"') => format!("'{text}'"),
        FilterValue::Text(text) => format!("\"{text}\""),
    };
    let mut joined = |parts: &[Filter], word: &str| {
        for (i, part) in parts.iter().enumerate() {
            out.push_str(if i == 0 { "" } else { word });
            out.push('(');
            write_filter(part, out);
            out.push(')');
        }
    };
    match filter {
        Filter::All(parts) => joined(parts, " and "),
        Filter::Any(parts) => joined(parts, "or"),
        Filter::Not(part) => {
            out.push_str("not(");
            write_filter(part, out);
            out.push(')');
        }
        Filter::IsTrue { field } => out.push_str(field),
        Filter::Compare { field, comparison, value: operand } => {
            out.push_str(&format!("{field}{}{}", comparison.as_str(), value(operand)));
        }
        Filter::Matches { field, pattern } => {
            let text = pattern.as_str().replace('\\', r"\\").replace('/', r"\/");
            out.push_str(&format!("{field} =~ m/{text}/"));
        }
        Filter::Contains { field, value: operand } => {
            out.push_str(&format!("{} in\t{field}", value(operand)));
        }
    }
}

fn filters() -> impl Strategy<Value = Filter> {
    let field = || {
        "[a-zA-Z][a-zA-Z0-9_./]{0,8}"
            .prop_filter("a keyword", |name| !["and", "or", "not", "in"].contains(&name.as_str()))
    };
    let value = || {
        prop_oneof![
            any::<i64>().prop_map(FilterValue::Number),
            "[^\"'\\\\\n\r]{0,12}".prop_map(FilterValue::Text),
            "[a-z\"]{0,3}[a-z]".prop_map(FilterValue::Text),
        ]
    };
    let pattern = r"[a-z^$.]{0,6}(\\[dw./])?"
        .prop_map(|text| gantry_model::query::Pattern::new(&text).expect("usable"));
    let leaf = prop_oneof![
        field().prop_map(|field| Filter::IsTrue { field }),
        (field(), proptest::sample::select(Comparison::ALL.to_vec()), value())
            .prop_map(|(field, comparison, value)| Filter::Compare { field, comparison, value }),
        (field(), pattern).prop_map(|(field, pattern)| Filter::Matches { field, pattern }),
        (field(), value()).prop_map(|(field, value)| Filter::Contains { field, value }),
    ];
    leaf.prop_recursive(5, 32, 4, |inner| {
        let several = || proptest::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            several().prop_map(Filter::All),
            several().prop_map(Filter::Any),
            inner.clone().prop_map(|inner| Filter::Not(Box::new(inner))),
        ]
    })
}

/// Random sequences of tokens, which get further into the parser than random characters.
fn token_soup() -> impl Strategy<Value = String> {
    let pieces = [
        "a", "name", "not", "and", "or", "in", "(", ")", "=", "==", "!=", "=~", "!~", "=*", "!*",
        "<", "<=", "/", "m/x/", "#", "^", "|", "\"", "'", "\\", "5", "-1", "+", " ", "\t", "\n",
        "\u{e9}", "[", "i", "\"x\"", "/(/",
    ];
    proptest::collection::vec(proptest::sample::select(pieces.to_vec()), 0..24)
        .prop_map(|pieces| pieces.concat())
}

proptest! {
    // covers: C211
    #[test]
    fn filters_round_trip_through_text(filter in filters()) {
        let mut text = String::new();
        write_filter(&filter, &mut text);
        prop_assert_eq!(parse_filter(&text), Ok(filter), "{}", text);
    }

    // covers: C213
    #[test]
    fn any_text_parses_or_fails_at_a_valid_position(
        text in prop_oneof![token_soup(), any::<String>()],
    ) {
        match parse_filter(&text) {
            Ok(filter) => prop_assert_eq!(filter.check_limits(), Ok(())),
            Err(error) => {
                prop_assert!(error.at <= text.chars().count());
                let [line, mark] = error.line_with_caret();
                prop_assert!(!line.contains('\n') && mark.ends_with('^'));
                prop_assert!(!error.message().contains('\n'));
            }
        }
    }
}
