//! Reads and shows JSON values that have no fixed type, such as sets of parameters.

use serde_json::{Map, Value};

use crate::output::info::{Info, parameters};

/// Parameters by name, as queries return them.
pub type Parameters = Map<String, Value>;

/// Shows `all` parameters; those that are not the object's `own` are marked as defaults (C218).
#[must_use]
pub fn filled(all: &Parameters, own: &Parameters) -> Info {
    let rows: Vec<(String, String)> =
        all.iter().map(|(name, value)| (name.clone(), leaf(value))).collect();
    parameters(&rows, |name| own.contains_key(name))
}

/// A value in one line.
#[must_use]
pub fn leaf(value: &Value) -> String {
    match Info::json(value) {
        Info::Text(text) | Info::Inherited(text) => text,
        Info::List(_) | Info::Map(_) => value.to_string(),
    }
}

/// The value as text, or `None` as Ganeti prints it.
#[must_use]
pub fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| value.to_string())
}

/// The elements of a list; none if it is something else.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The entries of an object; none if it is something else.
pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
