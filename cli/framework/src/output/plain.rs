//! Formats values for people, in `gantry`'s dialect: with words and units, and nothing of Python.

use serde_json::Value;

/// What stands for a value that is missing or empty.
pub const NOTHING: &str = "-";

/// Formats any value on one line. A list is joined by commas, without its missing items.
#[must_use]
pub fn format_value(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::Bool(is_so) => format_flag(*is_so).to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.replace(['\n', '\r'], " "),
        Value::Array(items) => {
            let items = items.iter().filter(|item| !item.is_null());
            items.map(format_item).collect::<Vec<_>>().join(",")
        }
        Value::Object(entries) => {
            let pair = |(key, value)| format!("{key}={}", format_item(value));
            entries.iter().map(pair).collect::<Vec<_>>().join(",")
        }
    };
    if text.is_empty() { NOTHING.to_owned() } else { text }
}

fn format_item(item: &Value) -> String {
    match item {
        Value::Array(_) | Value::Object(_) => format!("({})", format_value(item)),
        _ => format_value(item),
    }
}

#[must_use]
pub fn format_flag(is_so: bool) -> &'static str {
    if is_so { "yes" } else { "no" }
}

/// Turns a title such as `MaxMemory` or `Primary_node` into a heading in capitals.
#[must_use]
pub fn format_heading(title: &str) -> String {
    let mut heading = String::new();
    let mut is_in_word = false;
    for c in title.chars() {
        if c.is_uppercase() && is_in_word {
            heading.push(' ');
        }
        heading.push(if c == '_' { ' ' } else { c });
        is_in_word = c.is_lowercase();
    }
    heading.to_uppercase()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_value_looks_like_python() {
        for (mut value, text) in [
            (json!(null), "-"),
            (json!([]), "-"),
            (json!([null, "lan", "dmz"]), "lan,dmz"),
            (json!({"ovs": false, "link": ""}), "link=-,ovs=no"),
            (json!([["a", 1], ["b", 2]]), "(a,1),(b,2)"),
        ] {
            value.sort_all_objects();
            assert_eq!(format_value(&value), text);
        }
    }

    #[test]
    fn headings_are_separate_words() {
        let headings = ["MaxVCPUs", "Primary_node", "OS"].map(format_heading);
        assert_eq!(headings, ["MAX VCPUS", "PRIMARY NODE", "OS"]);
    }
}
