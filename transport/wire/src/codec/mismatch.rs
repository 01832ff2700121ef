//! The error of a value that does not fit its type.

use std::fmt::{self, Display, Write as _};

/// The longest text of an error. It must hold serde's list of all opcodes. The text may quote the
/// input, and is copied once for each level of nesting.
const TEXT_BYTES_MAX: usize = 4096;

/// Says how a value differs from its type, in at most 4 KiB of text.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Mismatch(Box<str>);

impl Mismatch {
    #[cold]
    fn new(message: &dyn Display) -> Self {
        let mut text = LimitedText(String::new());
        if write!(text, "{message}").is_err() {
            text.0.push_str("...");
        }
        Self(text.0.into())
    }
}

impl serde::de::Error for Mismatch {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(&message)
    }
}

/// Fails when it is full, which stops the formatting of the rest.
struct LimitedText(String);

impl fmt::Write for LimitedText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let end = part.floor_char_boundary(TEXT_BYTES_MAX - self.0.len());
        self.0.push_str(&part[..end]);
        if end == part.len() { Ok(()) } else { Err(fmt::Error) }
    }
}
