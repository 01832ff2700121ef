//! Helpers for JSON values without a fixed type, such as parameter sets.

use serde_json::{Map, Value};

use crate::output::info::{Info, parameters_info};

/// Parameters by name, as queries return them.
pub type Parameters = Map<String, Value>;

/// Converts a struct or a map of parameters, without those that are not set.
pub fn to_parameters(parameters: &impl serde::Serialize) -> Parameters {
    let Value::Object(mut by_name) = serde_json::json!(parameters) else {
        return Parameters::new();
    };
    by_name.retain(|_, value| !value.is_null());
    by_name
}

/// Builds a map of the `effective` parameters. Those not in `overrides` are marked as defaults.
#[must_use]
pub fn effective_parameters(effective: &Parameters, overrides: &Parameters) -> Info {
    let rows: Vec<(String, String)> =
        effective.iter().map(|(name, value)| (name.clone(), leaf_text(value))).collect();
    parameters_info(&rows, |name| overrides.contains_key(name))
}

/// Formats a value on one line.
#[must_use]
pub fn leaf_text(value: &Value) -> String {
    match Info::json(value) {
        Info::Text(text) | Info::Padded(_, text) | Info::Inherited(text) => text,
        Info::Inline(_) | Info::List(_) | Info::Map(_) => value.to_string(),
    }
}

/// The value as text, or `None` as Ganeti prints it.
#[must_use]
pub fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| value.to_string())
}

/// The elements of an array. Empty for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The entries of an object. Empty for any other value.
pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
