//! Formats values as Python does, because Ganeti prints them that way and scripts parse them.

use serde_json::Value;

/// `repr()` of a value.
#[must_use]
pub fn python_repr(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::Bool(true) => "True".to_owned(),
        Value::Bool(false) => "False".to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => quote_string(text),
        Value::Array(values) => {
            let values: Vec<String> = values.iter().map(python_repr).collect();
            format!("[{}]", values.join(", "))
        }
        Value::Object(entries) => {
            let entries: Vec<String> = entries
                .iter()
                .map(|(key, value)| format!("{}: {}", quote_string(key), python_repr(value)))
                .collect();
            format!("{{{}}}", entries.join(", "))
        }
    }
}

/// `str()` of a value. Unlike in `repr()`, a string has no quotes.
pub fn python_str(value: &Value) -> String {
    value.as_str().map_or_else(|| python_repr(value), str::to_owned)
}

/// Quotes a string with single quotes, or with double quotes if that avoids escaping.
fn quote_string(text: &str) -> String {
    let quote = if text.contains('\'') && !text.contains('"') { '"' } else { '\'' };
    let mut out = String::from(quote);
    for c in text.chars() {
        match c {
            '\\' => out.push_str(r"\\"),
            '\n' => out.push_str(r"\n"),
            '\r' => out.push_str(r"\r"),
            '\t' => out.push_str(r"\t"),
            c if c == quote => {
                out.push('\\');
                out.push(c);
            }
            c if c.is_control() => out.push_str(&format!(r"\x{:02x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push(quote);
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // covers: C206 C218
    #[test]
    fn values_match_python_repr() {
        for (value, text) in [
            (json!(["loop", "/srv/d"]), "['loop', '/srv/d']"),
            (
                json!({"maxmem": 128, "auto_balance": true, "x": null}),
                "{'auto_balance': True, 'maxmem': 128, 'x': None}",
            ),
            (json!("it's"), "\"it's\""),
            (json!("it's \"so\""), r#"'it\'s "so"'"#),
            (json!("a\nb\u{1}"), r"'a\nb\x01'"),
            (json!([]), "[]"),
            (json!({}), "{}"),
        ] {
            assert_eq!(python_repr(&value), text);
        }
    }
}
