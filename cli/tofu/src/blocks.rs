//! Converts between the blocks of OpenTofu and the fields of the API.
//!
//! A field without a block is null, and is not managed. OpenTofu demands that a plan has as many
//! blocks as the configuration, so such a field stays out of the state too.

use tf_provider::value::ValueAny;

use crate::schema::{Field, Fields, Role, Shape, block_name};
use crate::values::{get, pair_items};

pub(crate) fn to_fields(fields: &Fields, object: ValueAny) -> ValueAny {
    let ValueAny::Map(mut entries) = object else { return object };
    for (name, field) in fields.iter().filter(|(_, field)| field.is_block()) {
        let value = match entries.remove(block_name(name)).unwrap_or_default() {
            ValueAny::List(items) if items.is_empty() && field.role != Role::Required => {
                ValueAny::Null
            }
            ValueAny::List(mut items) if matches!(field.shape, Shape::Object(_)) => {
                items.pop().unwrap_or_default()
            }
            other => other,
        };
        entries.insert(name.clone(), value);
    }
    ValueAny::Map(entries)
}

pub(crate) fn to_blocks(fields: &Fields, object: ValueAny) -> ValueAny {
    let ValueAny::Map(mut entries) = object else { return object };
    for (name, _) in fields.iter().filter(|(_, field)| field.is_block()) {
        let blocks = match entries.remove(name).unwrap_or_default() {
            ValueAny::Null => ValueAny::List(Vec::new()),
            single @ ValueAny::Map(_) => ValueAny::List(vec![single]),
            other => other,
        };
        entries.insert(block_name(name).to_owned(), blocks);
    }
    ValueAny::Map(entries)
}

/// Leaves the blocks that `previous` has, with its order of devices. Without a previous state, it
/// leaves those that say anything.
pub(crate) fn arrange(fields: &Fields, current: ValueAny, previous: Option<&ValueAny>) -> ValueAny {
    let ValueAny::Map(mut entries) = current else { return current };
    for (name, value) in entries.iter_mut().filter(|(name, _)| fields[*name].is_block()) {
        let field = &fields[name];
        match (previous.map(|previous| get(previous, name)), &*value) {
            (Some(ValueAny::Null), _) => *value = ValueAny::Null,
            (None, _) if is_empty(value) => *value = ValueAny::Null,
            (Some(ValueAny::List(old)), ValueAny::List(new)) if !has_fixed_order(field) => {
                let (paired, others) = pair_items(old, new);
                *value =
                    ValueAny::List(paired.into_iter().flatten().chain(others).cloned().collect());
            }
            _ => {}
        }
    }
    ValueAny::Map(entries)
}

/// The only required list holds the rules, of which the first match decides.
fn has_fixed_order(field: &Field) -> bool {
    field.role == Role::Required
}

fn is_empty(value: &ValueAny) -> bool {
    match value {
        ValueAny::List(items) => items.is_empty(),
        ValueAny::Map(entries) => entries.values().all(is_empty),
        other => *other == ValueAny::Null,
    }
}

/// Whether OpenTofu lets a plan keep `old`, although the configuration has `new`.
pub(crate) fn may_keep(shape: &Shape, old: &ValueAny, new: &ValueAny) -> bool {
    match (shape, old, new) {
        (Shape::List(item), ValueAny::List(old), ValueAny::List(new))
            if item.fields().is_some() =>
        {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| may_keep(item, old, new))
        }
        (Shape::Object(fields), ValueAny::Map(_), _) => {
            fields.iter().all(|(name, field)| match (get(old, name), get(new, name)) {
                (old, ValueAny::Null) => field.role != Role::Nullable || *old == ValueAny::Null,
                (old, _) => *old != ValueAny::Null,
            })
        }
        _ => *old != ValueAny::Null,
    }
}
