//! Formats values for people, in `gantry`'s dialect: with words and units, and nothing of Python.

use gantry_model::units::MiB;
use serde_json::Value;

/// What stands for a value that is missing or empty.
pub const NOTHING: &str = "-";

/// Formats a size with its unit, such as `512 MiB`, `4 GiB` or `1.5 TiB`.
#[must_use]
pub fn format_size(size: MiB) -> String {
    let (number, unit) = match size.0 {
        ..1024 => return format!("{} MiB", size.0),
        1024..1_048_576 => (size.0 as f64 / 1024.0, "GiB"),
        _ => (size.0 as f64 / 1_048_576.0, "TiB"),
    };
    let digits = format!("{number:.1}");
    format!("{} {unit}", digits.strip_suffix(".0").unwrap_or(&digits))
}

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
    fn sizes_have_a_unit_and_no_needless_digit() {
        let sizes = [0, 1023, 4096, 1536, 3 << 19].map(|mib| format_size(MiB(mib)));
        assert_eq!(sizes, ["0 MiB", "1023 MiB", "4 GiB", "1.5 GiB", "1.5 TiB"]);
    }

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
