//! Regular expressions in query filters.
//!
//! A pattern is compiled when it is created, so an invalid one is never sent anywhere. The regex
//! engine runs in time linear in the text and limits all other resources. It rejects look-around
//! and backreferences, which Ganeti supports, with an explanation. As in Ganeti, patterns match
//! bytes; no limit would bound the time for compiling Unicode classes.

use std::fmt;
use std::hash::{Hash, Hasher};

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Maximum length of a pattern. A lower limit would reject long alternations of names; a higher one
/// would let a hostile pattern use more memory, as the syntax tree takes hundreds of bytes for each
/// byte of the pattern.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// Maximum memory for a compiled pattern, and separately for its match cache. A lower limit would
/// reject long repetitions; a higher one would let the patterns of one filter use more memory than
/// the rest of the master.
pub const PATTERN_MEMORY_BYTES_MAX: usize = 512 * 1024;

/// Maximum nesting depth of groups. Real patterns stay far below it; without it, the parser could
/// recurse as deep as the pattern is long.
pub const PATTERN_DEPTH_MAX: u32 = 50;

/// Why a pattern is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// Longer than [`PATTERN_BYTES_MAX`].
    #[error("it has {0} bytes but the limit is {PATTERN_BYTES_MAX}")]
    TooLong(usize),
    /// The compiled pattern would exceed [`PATTERN_MEMORY_BYTES_MAX`].
    #[error("it takes more than {PATTERN_MEMORY_BYTES_MAX} bytes of memory")]
    TooLarge,
    /// The syntax is invalid or unsupported.
    #[error("{0}")]
    Syntax(String),
}

/// A compiled regular expression that is within all limits.
#[derive(Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a regular expression.
    ///
    /// # Errors
    /// [`PatternError::Syntax`], [`PatternError::TooLong`] or [`PatternError::TooLarge`].
    pub fn new(text: &str) -> Result<Self, PatternError> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternError::TooLong(text.len()));
        }
        if let Ok(tree) = ast::parse::Parser::new().parse(text) {
            ast::visit(&tree, NoUnicode)?;
        }
        let compiled = RegexBuilder::new(text)
            .unicode(false)
            .size_limit(PATTERN_MEMORY_BYTES_MAX)
            .dfa_size_limit(PATTERN_MEMORY_BYTES_MAX)
            .nest_limit(PATTERN_DEPTH_MAX)
            .build();
        compiled.map(Self).map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => PatternError::TooLarge,
            other => PatternError::Syntax(extract_reason(&other.to_string())),
        })
    }

    /// Compiles a glob for names. `*` matches any characters except dots, and `?` matches one such
    /// character. The name may continue after a dot, so that short names match qualified ones.
    ///
    /// # Errors
    /// [`PatternError::TooLong`] or [`PatternError::TooLarge`].
    pub fn from_glob(glob: &str) -> Result<Self, PatternError> {
        let mut text = String::from("^");
        for c in glob.chars() {
            match c {
                '*' => text.push_str("[^.]*"),
                '?' => text.push_str("[^.]"),
                c => text.push_str(&regex::escape(c.encode_utf8(&mut [0; 4]))),
            }
        }
        text.push_str(r"(\..*)?$");
        Self::new(&text)
    }

    /// The source text of the regular expression.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Whether the pattern matches anywhere in `text`.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text.as_bytes())
    }
}

/// Rejects the flag `u`, which would turn Unicode mode back on.
struct NoUnicode;

impl ast::Visitor for NoUnicode {
    type Output = ();
    type Err = PatternError;

    fn finish(self) -> Result<(), PatternError> {
        Ok(())
    }

    fn visit_pre(&mut self, part: &Ast) -> Result<(), PatternError> {
        let flags = match part {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        match flags.and_then(|flags| flags.flag_state(ast::Flag::Unicode)) {
            Some(true) => Err(PatternError::Syntax("the flag u is not supported".to_owned())),
            _ => Ok(()),
        }
    }
}

/// Extracts the one-line reason from a regex error, which also quotes and underlines the pattern.
fn extract_reason(message: &str) -> String {
    let sentence = message.lines().rev().find_map(|line| line.strip_prefix("error: "));
    sentence.unwrap_or(message).to_owned()
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pattern").field(&self.as_str()).finish()
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Pattern {}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl Serialize for Pattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::new(&text)
            .map_err(|error| de::Error::custom(format_args!("regular expression: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C211
    #[test]
    fn globs_stop_at_dots_and_match_qualified_names() {
        for (glob, name, expected) in [
            ("web*", "web12", true),
            ("web*", "web12.example.com", true),
            ("web*", "db.web1", false),
            ("*.site", "a.site.example", true),
            ("*.site", "a.b.site", false),
            ("web?", "web1", true),
            ("web?", "web", false),
            ("web?", "web10", false),
            ("a+b", "a+b", true),
            ("a+b", "aab", false),
        ] {
            let pattern = Pattern::from_glob(glob).expect("usable");
            assert_eq!(pattern.is_match(name), expected, "{glob} {name}");
        }
    }

    #[test]
    fn patterns_that_exceed_a_limit_are_rejected() {
        let long = "a".repeat(PATTERN_BYTES_MAX + 1);
        assert_eq!(Pattern::new(&long), Err(PatternError::TooLong(PATTERN_BYTES_MAX + 1)));
        assert_eq!(Pattern::new(r"(\w{200}){200}"), Err(PatternError::TooLarge));
        let deep = format!("{}a{}", "(".repeat(60), ")".repeat(60));
        assert!(matches!(Pattern::new(&deep), Err(PatternError::Syntax(_))));
        assert!(Pattern::new(r"^\w+\.\w{4}\.\d{1,3}$").is_ok());
    }

    #[test]
    fn unicode_classes_are_rejected_but_literals_match() {
        for text in [r"\pL", r"(?u)\w", r"(?iu:a)", "[a-\u{e4}]"] {
            assert!(matches!(Pattern::new(text), Err(PatternError::Syntax(_))), "{text}");
        }
        assert!(Pattern::new("(?i)(a?u)B\u{e4}").expect("usable").is_match("ub\u{e4}"));
    }

    #[test]
    fn syntax_errors_are_one_line() {
        for text in ["(", "[a", "a{2,1}", r"(?=a)", r"(a)\1", "*"] {
            let Err(PatternError::Syntax(reason)) = Pattern::new(text) else { panic!("{text}") };
            assert!(!reason.contains('\n') && !reason.is_empty(), "{reason}");
        }
        let reason = Pattern::new("(").expect_err("unclosed").to_string();
        assert_eq!(reason, "unclosed group");
    }
}
