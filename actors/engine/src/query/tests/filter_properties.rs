//! Property tests that compare filters with a naive reference implementation on random rows.

use std::collections::BTreeMap;

use gantry_model::query::{Cell, Comparison, FieldKind, Filter, FilterValue, Pattern};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::{CompareAs, CompiledFilter, FilterField};

type Row = BTreeMap<&'static str, Cell>;

const FIELDS: [(&str, FieldKind, CompareAs); 5] = [
    ("name", FieldKind::Text, CompareAs::Name),
    ("size", FieldKind::Unit, CompareAs::Plain),
    ("up", FieldKind::Bool, CompareAs::Plain),
    ("tags", FieldKind::Other, CompareAs::Plain),
    ("start", FieldKind::Other, CompareAs::Seconds),
];

fn evaluate(filter: &Filter, row: &Row) -> Result<bool, ()> {
    let find = |name: &str| {
        let (column, kind, compare) = FIELDS.into_iter().find(|(field, ..)| *field == name)?;
        Some(FilterField { column, kind, compare })
    };
    let compiled = CompiledFilter::new(filter, &find).map_err(drop)?;
    compiled.matches(&|column| row[*column].clone()).map_err(drop)
}

/// The reference implementation: it evaluates the JSON form directly, without type-checking first.
fn evaluate_naively(filter: &Value, row: &Row) -> Result<bool, ()> {
    let parts = filter.as_array().ok_or(())?;
    let operator = parts[0].as_str().ok_or(())?;
    match operator {
        "&" => {
            for part in &parts[1..] {
                if !evaluate_naively(part, row)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        "|" => {
            for part in &parts[1..] {
                if evaluate_naively(part, row)? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        "!" => return Ok(!evaluate_naively(&parts[1], row)?),
        "!=" => {
            let equal = json!(["==", parts[1], parts[2]]);
            return Ok(!evaluate_naively(&equal, row)?);
        }
        _ => {}
    }
    let field = parts[1].as_str().ok_or(())?;
    let Cell::Value(value) = &row[field] else { return Ok(true) };
    if operator == "?" {
        return value.as_bool().ok_or(());
    }
    let operand = &parts[2];
    match operator {
        "=~" => {
            let pattern = Pattern::new(operand.as_str().ok_or(())?).map_err(drop)?;
            return value.as_str().map(|text| pattern.is_match(text)).ok_or(());
        }
        "=[]" => return value.as_array().map(|items| items.contains(operand)).ok_or(()),
        _ => {}
    }
    let value = if field == "start" { &value[0] } else { value };
    let is_prefix =
        |name: &str, prefix: &str| name == prefix || name.starts_with(&format!("{prefix}."));
    match (value, operand) {
        (Value::String(left), Value::String(right)) => Ok(match operator {
            "==" if field == "name" => is_prefix(left, right),
            "==" => left == right,
            "<" => left < right,
            "<=" => left <= right,
            ">" => left > right,
            _ => left >= right,
        }),
        (Value::Number(left), Value::Number(right)) => {
            let left = left.as_i64().ok_or(())?;
            let right = right.as_i64().ok_or(())?;
            Ok(match operator {
                "==" => left == right,
                "<" => left < right,
                "<=" => left <= right,
                ">" => left > right,
                _ => left >= right,
            })
        }
        _ => Err(()),
    }
}

fn missing() -> impl Strategy<Value = Cell> {
    prop_oneof![Just(Cell::NoData), Just(Cell::Unavailable), Just(Cell::Offline)]
}

fn or_missing(values: impl Strategy<Value = Value> + 'static) -> impl Strategy<Value = Cell> {
    prop_oneof![4 => values.prop_map(Cell::Value), 1 => missing()]
}

fn rows() -> impl Strategy<Value = Row> {
    let name = prop_oneof![Just("a"), Just("a.b"), Just("a.b.c"), Just("ab")].prop_map(Value::from);
    let tags = proptest::collection::vec("[ab]", 0..3).prop_map(|tags| json!(tags));
    let start = (-2_i64..3, 0_u32..2).prop_map(|(seconds, micros)| json!([seconds, micros]));
    let size = (-2_i64..3).prop_map(Value::from);
    let up = any::<bool>().prop_map(Value::from);
    (or_missing(name), or_missing(size), or_missing(up), or_missing(tags), or_missing(start))
        .prop_map(|(name, size, up, tags, start)| {
            [("name", name), ("size", size), ("up", up), ("tags", tags), ("start", start)].into()
        })
}

fn leaves() -> impl Strategy<Value = Filter> {
    let field = || proptest::sample::select(FIELDS.map(|field| field.0.to_owned()).to_vec());
    let value = || {
        prop_oneof![
            (-2_i64..3).prop_map(FilterValue::Number),
            proptest::sample::select(vec!["a", "a.b", "b", ""])
                .prop_map(|text| FilterValue::Text(text.to_owned())),
        ]
    };
    let pattern = proptest::sample::select(vec!["^a", r"\.b$", "(?i)A", ""])
        .prop_map(|text| Pattern::new(text).expect("usable"));
    prop_oneof![
        field().prop_map(|field| Filter::IsTrue { field }),
        (field(), proptest::sample::select(Comparison::ALL.to_vec()), value())
            .prop_map(|(field, comparison, value)| Filter::Compare { field, comparison, value }),
        (field(), pattern).prop_map(|(field, pattern)| Filter::Matches { field, pattern }),
        (field(), value()).prop_map(|(field, value)| Filter::Contains { field, value }),
    ]
}

fn filters() -> impl Strategy<Value = Filter> {
    leaves().prop_recursive(4, 24, 4, |inner| {
        let several = || proptest::collection::vec(inner.clone(), 0..4);
        prop_oneof![
            several().prop_map(Filter::All),
            several().prop_map(Filter::Any),
            inner.clone().prop_map(|inner| Filter::Not(Box::new(inner))),
        ]
    })
}

proptest! {
    // covers: C211 C212
    #[test]
    fn filters_agree_with_the_reference(filter in filters(), row in rows()) {
        let json = serde_json::to_value(&filter).expect("encodes");
        match evaluate(&filter, &row) {
            Ok(matched) => prop_assert_eq!(evaluate_naively(&json, &row), Ok(matched), "{}", json),
            // The type check can reject a filter that the reference accepts for this row. In that
            // case one of the conditions must really have a type error.
            Err(()) => prop_assert!(has_type_error(&filter), "{} {:?}", json, row),
        }
    }

    // covers: C212
    #[test]
    fn filters_survive_a_serialization_round_trip(filter in filters()) {
        let text = serde_json::to_string(&filter).expect("encodes");
        prop_assert_eq!(&serde_json::from_str::<Filter>(&text).expect("a filter"), &filter);
        let wire = gantry_wire::encode(&filter).expect("encodes");
        prop_assert_eq!(&gantry_wire::decode::<Filter>(&wire).expect("a filter"), &filter);
    }
}

/// Whether a condition uses an operator that some value of its field does not support.
fn has_type_error(filter: &Filter) -> bool {
    let is_one_of = |field: &str, fields: &[&str]| fields.contains(&field);
    match filter {
        Filter::All(parts) | Filter::Any(parts) => parts.iter().any(has_type_error),
        Filter::Not(part) => has_type_error(part),
        Filter::IsTrue { field } => !is_one_of(field, &["up"]),
        Filter::Compare { field, value: FilterValue::Text(_), .. } => !is_one_of(field, &["name"]),
        Filter::Compare { field, value: FilterValue::Number(_), .. } => {
            !is_one_of(field, &["size", "start"])
        }
        Filter::Matches { field, .. } => !is_one_of(field, &["name"]),
        Filter::Contains { field, .. } => !is_one_of(field, &["tags", "start"]),
    }
}
