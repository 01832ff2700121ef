//! The tree format that the `info` commands print, which is also valid YAML.
//!
//! ```text
//! - Instance name: web1
//!   Nodes:
//!     - primary: node1
//! ```
//!
//! A space follows every colon, even at the end of a line, because scripts compare whole lines.

use gantry_model::units::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::escape::escape_controls;
use super::python::python_repr;
use super::roman::to_roman;
use super::time::format_time;

const INDENT: &str = "  ";

/// A node of the output tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Info {
    /// A leaf.
    Text(String),
    /// A leaf after this many spaces, which align it with its neighbours.
    Padded(usize, String),
    /// A leaf whose value is not set on the object itself, written as `default (VALUE)`.
    Inherited(String),
    /// A short list on one line, as Python prints it: `['loop', '/srv/disk0']`.
    Inline(Vec<String>),
    /// Items, each printed after a dash.
    List(Vec<Info>),
    /// Key-value entries, printed in order.
    Map(Vec<(String, Info)>),
}

impl Info {
    /// A leaf with the `Display` form of `text`.
    pub fn text(text: impl ToString) -> Self {
        Self::Text(text.to_string())
    }

    /// A leaf with `True` or `False`.
    #[must_use]
    pub fn flag(value: bool) -> Self {
        Self::Text(if value { "True" } else { "False" }.to_owned())
    }

    /// A leaf with a timestamp.
    #[must_use]
    pub fn time(at: Timestamp, zone: &TimeZone) -> Self {
        Self::Text(format_time(at, zone))
    }

    /// A map that keeps the order of `entries`.
    #[must_use]
    pub fn map<K: Into<String>>(entries: Vec<(K, Self)>) -> Self {
        Self::Map(entries.into_iter().map(|(key, value)| (key.into(), value)).collect())
    }

    /// A leaf with a comma-separated list, or `(none)` if the list is empty.
    #[must_use]
    pub fn words(words: &[String]) -> Self {
        if words.is_empty() { Self::text("(none)") } else { Self::Text(words.join(", ")) }
    }

    /// Converts any JSON value. Object keys are sorted.
    #[must_use]
    pub fn json(value: &Value) -> Self {
        match value {
            Value::Null => Self::text("None"),
            Value::Bool(value) => Self::flag(*value),
            Value::Number(number) => Self::text(number),
            Value::String(text) => Self::text(text),
            Value::Array(items) => Self::List(items.iter().map(Self::json).collect()),
            Value::Object(entries) => {
                let mut entries: Vec<_> =
                    entries.iter().map(|(key, value)| (key.clone(), Self::json(value))).collect();
                entries.sort_by(|(a, _), (b, _)| a.cmp(b));
                Self::Map(entries)
            }
        }
    }

    /// Converts integers to Roman numerals, including inherited values. Values whose key ends in
    /// `name` stay unchanged.
    #[must_use]
    pub fn into_roman(self) -> Self {
        match self {
            Self::Text(text) => Self::Text(roman_text(text)),
            Self::Inherited(value) => Self::Inherited(roman_text(value)),
            Self::Padded(..) | Self::Inline(_) => self,
            Self::List(items) => Self::List(items.into_iter().map(Self::into_roman).collect()),
            Self::Map(entries) => {
                let roman = |(key, value): (String, Self)| {
                    if key.ends_with("name") { (key, value) } else { (key, value.into_roman()) }
                };
                Self::Map(entries.into_iter().map(roman).collect())
            }
        }
    }

    /// Replaces Python's spellings, such as `None` and `['a']`, with plain words.
    #[must_use]
    pub fn into_plain_words(self) -> Self {
        let plain = |text: String| match text.as_str() {
            "True" => "yes".to_owned(),
            "False" => "no".to_owned(),
            "None" | "" => "none".to_owned(),
            _ => text,
        };
        match self {
            Self::Text(text) | Self::Padded(_, text) => Self::Text(plain(text)),
            Self::Inherited(value) => Self::Inherited(plain(value)),
            Self::Inline(items) => Self::Text(plain(items.join(", "))),
            Self::List(items) => {
                Self::List(items.into_iter().map(Self::into_plain_words).collect())
            }
            Self::Map(entries) => Self::Map(
                entries.into_iter().map(|(key, value)| (key, value.into_plain_words())).collect(),
            ),
        }
    }

    /// Renders the tree. Every line ends with a newline.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, 0, false);
        out
    }

    /// `after_key` means that the current line already has a key, so a block must start a new line.
    fn write(&self, out: &mut String, level: usize, after_key: bool) {
        match self {
            Self::Text(text) => write_leaf(out, text),
            Self::Padded(spaces, text) => {
                out.push_str(&" ".repeat(*spaces));
                write_leaf(out, text);
            }
            Self::Inherited(value) => write_leaf(out, &format!("default ({value})")),
            Self::Inline(items) => {
                out.push_str(&python_repr(&Value::from(items.clone())));
                out.push('\n');
            }
            Self::List(items) => {
                let lines = items.iter().map(|item| ("- ".to_owned(), item, false));
                write_block(out, level, after_key, lines);
            }
            Self::Map(entries) => {
                let lines = entries.iter().map(|(key, value)| (format!("{key}: "), value, true));
                write_block(out, level, after_key, lines);
            }
        }
    }
}

fn roman_text(text: String) -> String {
    text.parse().ok().and_then(to_roman).unwrap_or(text)
}

/// Quotes only what a YAML parser would misread, because other scripts expect Ganeti's lines.
fn write_leaf(out: &mut String, text: &str) {
    let text = escape_controls(text);
    if needs_quotes(&text) {
        out.push_str(&format!("'{}'", text.replace('\'', "''")));
    } else {
        out.push_str(&text);
    }
    out.push('\n');
}

fn needs_quotes(text: &str) -> bool {
    let mut words = text.split([' ', '\t']);
    text.starts_with(|first| "[]{},&*!|>'\"%@`".contains(first))
        || matches!(words.clone().next(), Some("-" | "?" | "=" | "<<"))
        || text != text.trim()
        || words.any(|word| word.ends_with(':') || word.starts_with('#'))
}

fn write_block<'a>(
    out: &mut String,
    level: usize,
    after_key: bool,
    lines: impl ExactSizeIterator<Item = (String, &'a Info, bool)>,
) {
    if after_key || lines.len() == 0 {
        out.push('\n');
    }
    for (index, (prefix, value, is_key)) in lines.enumerate() {
        if after_key || index > 0 {
            out.push_str(&INDENT.repeat(level));
        }
        out.push_str(&prefix);
        value.write(out, level + 1, is_key);
    }
}

/// Builds a sorted map of parameters. Those for which `is_set` is false appear as `default (X)`.
#[must_use]
pub fn parameters_info(filled: &[(String, String)], is_set: impl Fn(&str) -> bool) -> Info {
    let mut entries: Vec<(String, Info)> = filled
        .iter()
        .map(|(name, value)| {
            let value = value.clone();
            let leaf = if is_set(name) { Info::Text(value) } else { Info::Inherited(value) };
            (name.clone(), leaf)
        })
        .collect();
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    Info::Map(entries)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // covers: C218
    #[test]
    fn blocks_start_below_their_key_and_empty_ones_leave_a_space() {
        let info = Info::map(vec![
            ("Name", Info::text("x")),
            ("Empty", Info::Map(Vec::new())),
            ("Nothing", Info::text("")),
            ("Inner", Info::map(vec![("a", Info::text(1))])),
        ]);
        assert_eq!(info.to_text(), "Name: x\nEmpty: \nNothing: \nInner: \n  a: 1\n");
    }

    // covers: C218
    #[test]
    fn list_items_continue_below_their_first_key() {
        let nic = Info::map(vec![("nic/0", Info::text("")), ("MAC", Info::text("aa"))]);
        let info = Info::List(vec![Info::map(vec![
            ("Instance", Info::text("i")),
            ("NICs", Info::List(vec![nic.clone(), nic])),
        ])]);
        let nic = "    - nic/0: \n      MAC: aa\n";
        let expected = format!("- Instance: i\n  NICs: \n{nic}{nic}");
        assert_eq!(info.to_text(), expected);
    }

    #[test]
    fn lists_in_lists_share_a_line() {
        let info = Info::map(vec![("reason", Info::json(&json!([["gnt", "info", 7]])))]);
        assert_eq!(info.to_text(), "reason: \n  - - gnt\n    - info\n    - 7\n");
    }

    #[test]
    fn json_scalars_use_python_spelling() {
        let info = Info::json(&json!({"b": null, "a": true, "c": {"d": [1.5]}}));
        assert_eq!(info.to_text(), "a: True\nb: None\nc: \n  d: \n    - 1.5\n");
    }

    // covers: C19 C66
    #[test]
    fn roman_numbers_are_for_amounts_and_not_for_names() {
        let info = Info::map(vec![
            ("Instance name", Info::text("12")),
            ("vcpus", Info::text(2)),
            ("maxmem", Info::Inherited("128".to_owned())),
            ("size", Info::text("64M")),
            ("sizes", Info::List(vec![Info::text(0), Info::text(9)])),
        ]);
        let expected = "Instance name: 12\nvcpus: II\nmaxmem: default (CXXVIII)\nsize: 64M\n\
                        sizes: \n  - 0\n  - IX\n";
        assert_eq!(info.into_roman().to_text(), expected);
    }

    #[test]
    fn a_leaf_stays_one_line() {
        assert_eq!(Info::text("a\nb: c").to_text(), "'a\\nb: c'\n");
    }

    // covers: C218
    #[test]
    fn defaults_are_marked() {
        let filled = [("b".to_owned(), "1".to_owned()), ("a".to_owned(), "2".to_owned())];
        let info = parameters_info(&filled, |name| name == "b");
        assert_eq!(info.to_text(), "a: default (2)\nb: 1\n");
    }

    #[test]
    fn a_yaml_parser_reads_each_value_as_it_is() {
        for text in ["a: b", "a #b", "#a", "a:", "- a", "-", "*", "[a", "'a", "it's", " a", "a:b"] {
            let document = Info::map(vec![("notes", Info::text(text))]).to_text();
            let parsed = yaml_rust2::YamlLoader::load_from_str(&document).expect("valid");
            assert_eq!(parsed[0]["notes"].as_str(), Some(text));
        }
    }
}
