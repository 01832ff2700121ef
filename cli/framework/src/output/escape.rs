//! Keeps text from other users, such as a project's members, from controlling the terminal.

/// Escapes all control characters except tabs, and those that reverse the direction of the text.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let reverses = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (character.is_control() && character != '\t') || reverses {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Escapes the control characters that JSON allows in strings. The document keeps its value.
#[must_use]
pub fn escape_json_controls(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character.is_control() && character > ' ' {
            escaped.push_str(&format!(r"\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_loses_its_c1_controls_but_not_its_layout() {
        assert_eq!(escape_json_controls("[\n\"ä\u{9b}\"]"), "[\n\"ä\\u009b\"]");
    }
}
