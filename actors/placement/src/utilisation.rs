//! Parser for instance utilisation files (`-U`).

use crate::cluster::Utilisation;

/// A line of a utilisation file is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UtilisationError {
    /// The line does not have five fields.
    #[error("line {line}: Cannot parse line {text}")]
    FieldCount {
        /// The line number, starting at 1.
        line: usize,
        /// The whole line.
        text: String,
    },
    /// A field is not a finite, non-negative number.
    #[error("line {line}: {name}: cannot parse string '{text}'")]
    Number {
        /// The line number, starting at 1.
        line: usize,
        /// The instance name.
        name: String,
        /// The invalid field.
        text: String,
    },
}

/// Parses lines with an instance name and its CPU, memory, disk and network load. The units are
/// arbitrary but must be the same for all instances.
///
/// # Errors
/// [`UtilisationError::FieldCount`] or [`UtilisationError::Number`] for the first invalid line.
pub fn read(text: &str) -> Result<Utilisation, UtilisationError> {
    let mut used = Utilisation::new();
    for (index, text) in text.lines().enumerate() {
        let line = index + 1;
        let words: Vec<&str> = text.split(' ').collect();
        let &[name, ref numbers @ ..] = words.as_slice() else { continue };
        if numbers.len() != 4 {
            return Err(UtilisationError::FieldCount { line, text: text.to_owned() });
        }
        let mut values = [0.0; 4];
        for (value, text) in values.iter_mut().zip(numbers) {
            let number = text.parse::<f64>().ok();
            let number = number.filter(|number| number.is_finite() && *number >= 0.0);
            *value = number.ok_or_else(|| UtilisationError::Number {
                line,
                name: name.to_owned(),
                text: (*text).to_owned(),
            })?;
        }
        used.insert(name.to_owned(), values);
    }
    Ok(used)
}
