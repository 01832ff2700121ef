//! Typed access to the fields of JSON objects.

use super::Json;
use crate::cluster::to_f64;
use crate::limits::SIZE_MAX;

/// A JSON document is invalid. The messages follow Ganeti's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct JsonError(pub(crate) String);

/// A JSON object, with the context that prefixes its error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Object<'a> {
    context: &'a str,
    fields: &'a [(String, Json)],
}

impl<'a> Object<'a> {
    pub(crate) fn new(context: &'a str, value: &'a Json) -> Result<Self, JsonError> {
        match value {
            Json::Object(fields) => Ok(Self { context, fields }),
            _ => Err(JsonError(format!("{context}: Unable to read JSObject"))),
        }
    }

    /// Replaces the context for error messages.
    pub(crate) fn with_context(self, context: &'a str) -> Self {
        Self { context, ..self }
    }

    pub(crate) fn error(&self, key: &str, problem: &str) -> JsonError {
        JsonError(format!("{}: key '{key}': {problem}", self.context))
    }

    /// Looks up a field. A `null` field counts as present.
    pub(crate) fn find(&self, key: &str) -> Option<&'a Json> {
        self.fields.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    fn get(&self, key: &str) -> Result<&'a Json, JsonError> {
        self.find(key).ok_or_else(|| JsonError(format!("{}: key '{key}' not found", self.context)))
    }

    pub(crate) fn text(&self, key: &str) -> Result<&'a str, JsonError> {
        match self.get(key)? {
            Json::String(text) => Ok(text),
            _ => Err(self.error(key, "Unable to read String")),
        }
    }

    /// A string that may be missing or `null`.
    pub(crate) fn text_or_none(&self, key: &str) -> Result<Option<&'a str>, JsonError> {
        match self.find(key) {
            None | Some(Json::Null) => Ok(None),
            Some(_) => self.text(key).map(Some),
        }
    }

    pub(crate) fn flag(&self, key: &str) -> Result<bool, JsonError> {
        match self.get(key)? {
            Json::Bool(flag) => Ok(*flag),
            _ => Err(self.error(key, "Unable to read Bool")),
        }
    }

    pub(crate) fn flag_or(&self, key: &str, default: bool) -> Result<bool, JsonError> {
        match self.find(key) {
            None | Some(Json::Null) => Ok(default),
            Some(_) => self.flag(key),
        }
    }

    /// A finite number whose magnitude is at most [`SIZE_MAX`].
    pub(crate) fn number(&self, key: &str) -> Result<f64, JsonError> {
        let number = match self.get(key)? {
            Json::Integer(number) => to_f64(*number),
            Json::Float(number) => *number,
            _ => return Err(self.error(key, "Unable to read Double")),
        };
        if number.is_finite() && number.abs() <= to_f64(SIZE_MAX) {
            Ok(number)
        } else {
            Err(self.error(key, "the number is too large"))
        }
    }

    pub(crate) fn integer(&self, key: &str) -> Result<i64, JsonError> {
        match self.get(key)? {
            Json::Integer(number) if number.abs() <= SIZE_MAX => Ok(*number),
            Json::Integer(_) => Err(self.error(key, "the number is too large")),
            // Some programs write all numbers as floats.
            Json::Float(number) if number.fract() == 0.0 => {
                self.number(key).map(crate::cluster::floor_to_i64)
            }
            _ => Err(self.error(key, "Unable to read Int")),
        }
    }

    /// A non-negative integer.
    pub(crate) fn count(&self, key: &str) -> Result<i64, JsonError> {
        match self.integer(key)? {
            number if number < 0 => Err(self.error(key, "the number is below zero")),
            number => Ok(number),
        }
    }

    /// A non-negative number.
    pub(crate) fn size(&self, key: &str) -> Result<f64, JsonError> {
        match self.number(key)? {
            number if number < 0.0 => Err(self.error(key, "the number is below zero")),
            number => Ok(number),
        }
    }

    pub(crate) fn list(&self, key: &str) -> Result<&'a [Json], JsonError> {
        match self.get(key)? {
            Json::Array(values) => Ok(values),
            _ => Err(self.error(key, "Unable to read JSArray")),
        }
    }

    pub(crate) fn texts(&self, key: &str) -> Result<Vec<String>, JsonError> {
        let text = |value: &Json| match value {
            Json::String(text) => Ok(text.clone()),
            _ => Err(self.error(key, "Unable to read String")),
        };
        self.list(key)?.iter().map(text).collect()
    }

    pub(crate) fn object(&self, key: &str) -> Result<Self, JsonError> {
        match self.get(key)? {
            Json::Object(fields) => Ok(Self { context: self.context, fields }),
            _ => Err(self.error(key, "Unable to read JSObject")),
        }
    }

    pub(crate) fn fields(&self) -> &'a [(String, Json)] {
        self.fields
    }

    /// A string that `parse` maps to a value.
    pub(crate) fn keyword<T>(
        &self,
        key: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, JsonError> {
        let word = self.text(key)?;
        parse(word).ok_or_else(|| self.error(key, &format!("unknown value '{word}'")))
    }
}
