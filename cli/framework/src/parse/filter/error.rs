//! Syntax errors in filters, with their position.

/// A syntax error in a filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct FilterError {
    /// The whole filter text.
    pub text: String,
    /// The position of the error, in characters from the start.
    pub at: usize,
    /// Describes what was expected at that position.
    pub expected: String,
}

/// Maximum length of an excerpt. A longer line would wrap on a terminal, and the caret would point
/// at the wrong character.
const EXCERPT_CHARS_MAX: usize = 76;

/// Maximum number of characters shown before the error position.
const CONTEXT_CHARS_MAX: usize = 60;

impl FilterError {
    /// Returns an excerpt of the line with the error, and a line with a caret under the position.
    #[must_use]
    pub fn line_with_caret(&self) -> [String; 2] {
        let (start, column) = self.line_start();
        let line = self.text[start..].lines().next().unwrap_or_default();
        let n_skipped = column.saturating_sub(CONTEXT_CHARS_MAX);
        let excerpt: String = line.chars().skip(n_skipped).take(EXCERPT_CHARS_MAX).collect();
        let blanks = excerpt.chars().map(|c| if c == '\t' { '\t' } else { ' ' });
        let before = blanks.chain(std::iter::repeat(' ')).take(column - n_skipped);
        let caret = before.chain(std::iter::once('^')).collect();
        [excerpt, caret]
    }

    /// The error message with its position, in Ganeti's format.
    #[must_use]
    pub fn message(&self) -> String {
        let (start, column) = self.line_start();
        let line = self.text[..start].matches('\n').count() + 1;
        format!("{}  (at char {}), (line:{line}, col:{})", self.expected, self.at, column + 1)
    }

    /// The filter text on one line, truncated to fit into a message.
    #[must_use]
    pub fn excerpt(&self) -> String {
        let blank = |c: char| if c.is_control() { ' ' } else { c };
        let mut excerpt: String = self.text.chars().take(EXCERPT_CHARS_MAX).map(blank).collect();
        if self.text.chars().nth(EXCERPT_CHARS_MAX).is_some() {
            excerpt.push_str("...");
        }
        excerpt
    }

    /// Returns the byte offset of the line with the error, and the error's column in characters.
    fn line_start(&self) -> (usize, usize) {
        let offset = self.text.char_indices().nth(self.at).map_or(self.text.len(), |(at, _)| at);
        let start = self.text[..offset].rfind('\n').map_or(0, |line_feed| line_feed + 1);
        (start, self.text[start..offset].chars().count())
    }
}
