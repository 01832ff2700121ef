//! Typed access to the columns of a line in the text format.

use crate::limits::SIZE_MAX;

/// An error in a cluster file, with its line number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TextError {
    /// The line number, starting at 1.
    pub line: usize,
    /// What is wrong, with the name of the field.
    pub problem: String,
}

/// The columns of a line.
pub(super) struct Fields<'a> {
    line: usize,
    /// The record type for error messages, such as `node`.
    kind: &'static str,
    fields: Vec<&'a str>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(
        kind: &'static str,
        line: usize,
        text: &'a str,
        n_min: usize,
    ) -> Result<Self, TextError> {
        let fields: Vec<&str> = text.split('|').collect();
        let this = Self { line, kind, fields };
        match this.fields.len() {
            n if n < n_min => Err(this
                .error(format!("a {kind} needs at least {n_min} columns, but this one has {n}"))),
            _ => Ok(this),
        }
    }

    pub(super) fn error(&self, problem: String) -> TextError {
        TextError { line: self.line, problem }
    }

    fn field_error(&self, name: &str, value: &str, problem: &str) -> TextError {
        let Self { kind, .. } = self;
        self.error(format!("{name} of {kind} '{}' {problem}: '{value}'", self.fields[0]))
    }

    pub(super) fn text(&self, column: usize) -> &'a str {
        self.fields.get(column).copied().unwrap_or_default()
    }

    pub(super) fn name(&self) -> Result<String, TextError> {
        match self.text(0) {
            "" => Err(self.error(format!("a {} without a name", self.kind))),
            name => Ok(name.to_owned()),
        }
    }

    pub(super) fn list(&self, column: usize) -> Vec<String> {
        match self.text(column) {
            "" => Vec::new(),
            text => text.split(',').map(str::to_owned).collect(),
        }
    }

    /// An integer that may be negative. `default` applies if the column is missing.
    pub(super) fn signed_integer(
        &self,
        column: usize,
        name: &str,
        default: Option<i64>,
    ) -> Result<i64, TextError> {
        let value = match (self.fields.get(column), default) {
            (None, Some(default)) => return Ok(default),
            (value, _) => value.copied().unwrap_or_default(),
        };
        match value.parse::<i64>() {
            Ok(number) if number.abs() <= SIZE_MAX => Ok(number),
            Ok(_) => Err(self.field_error(name, value, "is too large")),
            Err(_) => Err(self.field_error(name, value, "is not a whole number")),
        }
    }

    pub(super) fn count(
        &self,
        column: usize,
        name: &str,
        default: Option<i64>,
    ) -> Result<i64, TextError> {
        let number = self.signed_integer(column, name, default)?;
        if number < 0 {
            return Err(self.field_error(name, self.text(column), "is below zero"));
        }
        Ok(number)
    }

    /// A finite, non-negative number.
    pub(super) fn number(
        &self,
        column: usize,
        name: &str,
        default: Option<f64>,
    ) -> Result<f64, TextError> {
        let value = match (self.fields.get(column), default) {
            (None, Some(default)) => return Ok(default),
            (value, _) => value.copied().unwrap_or_default(),
        };
        let number = value.parse::<f64>().ok().filter(|number| number.is_finite());
        let Some(number) = number else {
            return Err(self.field_error(name, value, "is not a number"));
        };
        match number {
            number if number < 0.0 => Err(self.field_error(name, value, "is below zero")),
            #[expect(clippy::cast_precision_loss, reason = "a limit may be off by one")]
            number if number > SIZE_MAX as f64 => {
                Err(self.field_error(name, value, "is too large"))
            }
            number => Ok(number),
        }
    }

    /// `Y` or `N`.
    pub(super) fn flag(
        &self,
        column: usize,
        name: &str,
        default: Option<bool>,
    ) -> Result<bool, TextError> {
        match (self.fields.get(column).copied(), default) {
            (Some("Y"), _) => Ok(true),
            (Some("N"), _) => Ok(false),
            (None, Some(default)) => Ok(default),
            (value, _) => {
                Err(self.field_error(name, value.unwrap_or_default(), "is neither Y nor N"))
            }
        }
    }

    /// A keyword that `parse` maps to a value.
    pub(super) fn keyword<T>(
        &self,
        column: usize,
        name: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, TextError> {
        let value = self.text(column);
        parse(value).ok_or_else(|| self.field_error(name, value, "is unknown"))
    }
}
