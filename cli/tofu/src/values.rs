//! Converts and compares the values of attributes. Unlike JSON, they can be unknown during a plan.

use serde_json::Value;
use tf_provider::value::ValueAny;

use crate::schema::{Role, Shape};

/// The value of an attribute; null if `object` has none.
pub(crate) fn get<'a>(object: &'a ValueAny, name: &str) -> &'a ValueAny {
    match object {
        ValueAny::Map(entries) => entries.get(name).unwrap_or(&ValueAny::Null),
        _ => &ValueAny::Null,
    }
}

pub(crate) fn has_unknowns(value: &ValueAny) -> bool {
    match value {
        ValueAny::Unknown => true,
        ValueAny::List(items) => items.iter().any(has_unknowns),
        ValueAny::Map(entries) => entries.values().any(has_unknowns),
        _ => false,
    }
}

/// Leaves out the attributes that are null or unknown.
pub(crate) fn to_json(value: &ValueAny) -> Value {
    match value {
        ValueAny::String(text) => text.as_str().into(),
        ValueAny::Number(number) => (*number).into(),
        ValueAny::Bool(flag) => (*flag).into(),
        ValueAny::List(items) => items.iter().map(to_json).collect(),
        ValueAny::Map(entries) => {
            let converted = entries.iter().map(|(name, value)| (name.as_str(), to_json(value)));
            converted.filter(|(_, value)| !value.is_null()).collect()
        }
        ValueAny::Null | ValueAny::Unknown => Value::Null,
    }
}

/// Takes from `json` what `shape` has. What it lacks is null.
pub(crate) fn from_json(shape: &Shape, json: &Value) -> ValueAny {
    match (shape, json) {
        (Shape::Text, Value::String(text)) => ValueAny::String(text.clone()),
        (Shape::Number, Value::Number(number)) => {
            ValueAny::Number(number.as_i64().unwrap_or(i64::MAX))
        }
        (Shape::Flag, Value::Bool(flag)) => ValueAny::Bool(*flag),
        (Shape::Map, Value::Object(entries)) => {
            let texts =
                entries.iter().map(|(name, text)| (name.clone(), from_json(&Shape::Text, text)));
            ValueAny::Map(texts.collect())
        }
        (Shape::List(item) | Shape::Set(item), Value::Array(items)) => {
            ValueAny::List(items.iter().map(|json| from_json(item, json)).collect())
        }
        (Shape::Object(fields), Value::Object(_)) => {
            let values = fields
                .iter()
                .map(|(name, field)| (name.clone(), from_json(&field.shape, &json[name])));
            ValueAny::Map(values.collect())
        }
        _ => ValueAny::Null,
    }
}

/// Whether `actual` has all that `wanted` says, in the same spelling.
pub(crate) fn covers(shape: &Shape, actual: &ValueAny, wanted: &ValueAny) -> bool {
    match (shape, actual, wanted) {
        (Shape::Map, ValueAny::Map(_), ValueAny::Map(entries)) => {
            entries.iter().all(|(name, text)| *text == ValueAny::Null || get(actual, name) == text)
        }
        (Shape::List(item), ValueAny::List(actual), ValueAny::List(wanted)) => {
            actual.len() == wanted.len()
                && actual.iter().zip(wanted).all(|(actual, wanted)| covers(item, actual, wanted))
        }
        (Shape::Set(_), ValueAny::List(actual), ValueAny::List(wanted)) => {
            actual.len() == wanted.len() && wanted.iter().all(|item| actual.contains(item))
        }
        (Shape::Object(fields), ValueAny::Map(_), ValueAny::Map(_)) => {
            fields.iter().all(|(name, field)| {
                let wanted = get(wanted, name);
                (*wanted == ValueAny::Null && field.role != Role::Nullable)
                    || covers(&field.shape, get(actual, name), wanted)
            })
        }
        _ => actual == wanted,
    }
}

/// Marks what the cluster will choose as unknown.
pub(crate) fn with_unknowns(shape: &Shape, wanted: &ValueAny) -> ValueAny {
    match (shape, wanted) {
        (Shape::List(item), ValueAny::List(items)) => {
            ValueAny::List(items.iter().map(|wanted| with_unknowns(item, wanted)).collect())
        }
        (Shape::Object(fields), ValueAny::Map(_)) => {
            let values = fields.iter().map(|(name, field)| match get(wanted, name) {
                ValueAny::Null if field.role != Role::Nullable && !field.is_block() => {
                    (name.clone(), ValueAny::Unknown)
                }
                given => (name.clone(), with_unknowns(&field.shape, given)),
            });
            ValueAny::Map(values.collect())
        }
        _ => wanted.clone(),
    }
}

/// Takes the unknown values from `actual`. OpenTofu insists that all others stay as planned.
pub(crate) fn complete(planned: &ValueAny, actual: &ValueAny) -> ValueAny {
    match (planned, actual) {
        (ValueAny::Unknown, _) => actual.clone(),
        (ValueAny::Map(entries), _) => {
            let values = entries
                .iter()
                .map(|(name, value)| (name.clone(), complete(value, get(actual, name))));
            ValueAny::Map(values.collect())
        }
        (ValueAny::List(items), ValueAny::List(actual)) => {
            ValueAny::List(complete_items(items, actual))
        }
        (ValueAny::List(items), _) => ValueAny::List(complete_items(items, &[])),
        _ => planned.clone(),
    }
}

fn complete_items(planned: &[ValueAny], actual: &[ValueAny]) -> Vec<ValueAny> {
    let pairs = planned.iter().zip(pair_items(planned, actual).0);
    pairs.map(|(item, actual)| complete(item, actual.unwrap_or(&ValueAny::Null))).collect()
}

/// The cluster keeps its own order of disks and interfaces. Returns the most similar of `actual`
/// for each of `known`, and the others.
pub(crate) fn pair_items<'a>(
    known: &[ValueAny],
    actual: &'a [ValueAny],
) -> (Vec<Option<&'a ValueAny>>, Vec<&'a ValueAny>) {
    let mut unused = Vec::from_iter(actual);
    let take_best = |item| {
        let best = (0..unused.len()).rev().max_by_key(|index| count_equal(item, unused[*index]));
        best.map(|index| unused.remove(index))
    };
    (known.iter().map(take_best).collect(), unused)
}

fn count_equal(planned: &ValueAny, actual: &ValueAny) -> usize {
    let ValueAny::Map(entries) = planned else { return 0 };
    entries.iter().filter(|(name, value)| get(actual, name) == *value).count()
}
