//! Splits a text into words like a shell, with quotes and backslash escapes.
//!
//! Variables and globs are not expanded, and the text is never passed to a real shell.

/// Splits `text` into words. Returns `None` for an unclosed quote, a trailing backslash, or an
/// unquoted `#` at the start of a word, where shlex would silently drop the rest of the line.
pub(crate) fn split(text: &str) -> Option<Vec<String>> {
    let words = shlex::split(text)?;
    let without_comments = shlex::split(&text.replace('#', "x"))?;
    (words.len() == without_comments.len()).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: H62
    #[test]
    fn quotes_and_backslashes_preserve_whitespace() {
        let cases: [(&str, &[&str]); 6] = [
            ("", &[]),
            ("  -a  b ", &["-a", "b"]),
            (r#"-smbios 'type=1,serial=a b'"#, &["-smbios", "type=1,serial=a b"]),
            (r#"x"y z"'' "" \ "#, &["xy z", "", " "]),
            (r#""a\"b\n""#, &[r#"a"b\n"#]),
            (r"a\\b", &[r"a\b"]),
        ];
        for (text, words) in cases {
            let expected = words.iter().map(ToString::to_string).collect::<Vec<_>>();
            assert_eq!(split(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn a_comment_is_rejected_and_not_dropped() {
        assert_eq!(split("-name #1 -no-reboot"), None);
        assert_eq!(split("-name '#1' a#b"), Some(vec!["-name".into(), "#1".into(), "a#b".into()]));
    }

    #[test]
    fn unterminated_quotes_and_escapes_are_rejected() {
        for bad in ["'a", "\"a", "a\\", "\"a\\"] {
            assert_eq!(split(bad), None, "{bad}");
        }
    }
}
