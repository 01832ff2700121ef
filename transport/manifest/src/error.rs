//! Errors in a description, and parsers that name the field.

use std::fmt::Display;

use serde::de::DeserializeOwned;

/// A field of a description is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", pointer.trim_start_matches('/'))]
pub struct InputError {
    /// The JSON pointer to the field, such as `/disks/0/size_mib`.
    pub pointer: String,
    /// What is wrong with it.
    pub problem: String,
}

impl InputError {
    pub(crate) fn new(pointer: &str, problem: impl Display) -> Self {
        Self { pointer: pointer.to_owned(), problem: problem.to_string() }
    }

    /// The same error, as seen from the description that has this one at `parent`.
    #[must_use]
    pub fn below(self, parent: &str) -> Self {
        Self { pointer: format!("{parent}{}", self.pointer), ..self }
    }
}

/// Parses the text at `pointer` into a name, an address or a word of the cluster.
///
/// # Errors
/// If it is not a valid `T`.
pub fn parse<T: DeserializeOwned>(pointer: &str, text: &str) -> Result<T, InputError> {
    serde_json::from_value(text.into()).map_err(|error| InputError::new(pointer, error))
}

/// Like [`parse`], for a field that may be left out.
///
/// # Errors
/// If it is not a valid `T`.
pub fn parse_optional<T: DeserializeOwned>(
    pointer: &str,
    text: Option<impl AsRef<str>>,
) -> Result<Option<T>, InputError> {
    text.map(|text| parse(pointer, text.as_ref())).transpose()
}

/// Like [`parse`], for each item of a list.
///
/// # Errors
/// If an item is not a valid `T`.
pub fn parse_list<T: DeserializeOwned, C: FromIterator<T>>(
    pointer: &str,
    texts: &[String],
) -> Result<C, InputError> {
    let items = texts.iter().enumerate();
    items.map(|(index, text)| parse(&format!("{pointer}/{index}"), text)).collect()
}
