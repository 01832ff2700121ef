//! Compares two versions of a JSON schema to check that each can read what the other writes.
//!
//! This handles the schemas that schemars generates from serde types. Annotations (titles,
//! descriptions, defaults) are ignored; unknown keywords must be equal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Map, Value};

/// One incompatible difference between the old and the new schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Incompatibility {
    /// The dot-separated names of the fields and variants, starting at the root.
    pub(super) path: String,
    pub(super) change: Change,
}

/// The kind of an incompatibility.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A field was removed or renamed.
    FieldRemoved,
    /// A required field was added, which old writers do not write.
    RequiredFieldAdded,
    /// A field that old writers may omit is now required.
    BecameRequired,
    /// A variant was removed or renamed.
    VariantRemoved,
    /// A variant was added, which old readers do not know.
    VariantAdded,
    /// The value has a different type.
    TypeChanged,
    /// The set of allowed values has changed.
    ConstraintChanged,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let change = match self.change {
            Change::FieldRemoved => "field removed or renamed",
            Change::RequiredFieldAdded => "required field added",
            Change::BecameRequired => "field became required",
            Change::VariantRemoved => "variant removed or renamed",
            Change::VariantAdded => "variant added",
            Change::TypeChanged => "type changed",
            Change::ConstraintChanged => "allowed values changed",
        };
        write!(f, "{}: {change}", self.path)
    }
}

/// Lists the incompatibilities between the old and the new version of `format`. The list is empty
/// if only annotations changed or optional fields were added.
pub(super) fn compare(old: &Value, new: &Value, format: &str) -> Vec<Incompatibility> {
    let mut walk = Comparison { old, new, seen: BTreeSet::new(), incompatibilities: Vec::new() };
    walk.compare_schemas("$", &old["formats"][format]["schema"], &new["formats"][format]["schema"]);
    walk.incompatibilities
}

/// Keywords that do not affect validation.
const ANNOTATION_KEYWORDS: [&str; 9] = [
    "$schema",
    "$defs",
    "$comment",
    "title",
    "description",
    "default",
    "examples",
    "deprecated",
    "readOnly",
];

/// Keywords that are compared structurally, not by equality.
const STRUCTURAL_KEYWORDS: [&str; 11] = [
    "type",
    "properties",
    "required",
    "items",
    "prefixItems",
    "additionalProperties",
    "oneOf",
    "anyOf",
    "enum",
    "const",
    "$ref",
];

struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    /// Pairs of definitions that have been compared, or are being compared further up.
    seen: BTreeSet<(String, String)>,
    incompatibilities: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    fn report(&mut self, path: &str, change: Change) {
        self.incompatibilities.push(Incompatibility { path: path.to_owned(), change });
    }

    fn compare_schemas(&mut self, path: &str, old: &'a Value, new: &'a Value) {
        let old_name = reference(old);
        let new_name = reference(new);
        if let (Some(old_name), Some(new_name)) = (old_name, new_name)
            && !self.seen.insert((old_name.to_owned(), new_name.to_owned()))
        {
            return;
        }
        let old = resolve(self.old, old);
        let new = resolve(self.new, new);
        match (old, new) {
            (Value::Object(old), Value::Object(new)) => self.compare_objects(path, old, new),
            (old, new) if old == new => {}
            _ => self.report(path, Change::TypeChanged),
        }
    }

    fn compare_objects(
        &mut self,
        path: &str,
        old: &'a Map<String, Value>,
        new: &'a Map<String, Value>,
    ) {
        let old_variants = self.parse_variants(true, old);
        let new_variants = self.parse_variants(false, new);
        match (old_variants, new_variants) {
            (Some(old), Some(new)) => return self.compare_variants(path, &old, &new),
            (None, None) => {}
            _ => return self.report(path, Change::TypeChanged),
        }
        if allowed_types(old) != allowed_types(new) {
            return self.report(path, Change::TypeChanged);
        }
        self.compare_fields(path, old, new);
        self.compare_lists(path, "anyOf", old, new);
        self.compare_lists(path, "prefixItems", old, new);
        self.compare_subschemas(path, "items", "[]", old, new);
        self.compare_subschemas(path, "additionalProperties", "{}", old, new);
        let constraints = |schema: &Map<String, Value>| -> BTreeMap<String, Value> {
            schema
                .iter()
                .filter(|(key, _)| !ANNOTATION_KEYWORDS.contains(&key.as_str()))
                .filter(|(key, _)| !STRUCTURAL_KEYWORDS.contains(&key.as_str()))
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect()
        };
        if constraints(old) != constraints(new) {
            self.report(path, Change::ConstraintChanged);
        }
    }

    fn compare_fields(
        &mut self,
        path: &str,
        old: &'a Map<String, Value>,
        new: &'a Map<String, Value>,
    ) {
        let old_fields = properties(old);
        let new_fields = properties(new);
        let old_required = required_fields(old);
        let new_required = required_fields(new);
        for (name, old_field) in &old_fields {
            let field_path = format!("{path}.{name}");
            let Some(new_field) = new_fields.get(name) else {
                self.report(&field_path, Change::FieldRemoved);
                continue;
            };
            if new_required.contains(name) && !old_required.contains(name) {
                self.report(&field_path, Change::BecameRequired);
            }
            self.compare_schemas(&field_path, old_field, new_field);
        }
        for name in new_fields.keys().filter(|name| !old_fields.contains_key(*name)) {
            if new_required.contains(name) {
                self.report(&format!("{path}.{name}"), Change::RequiredFieldAdded);
            }
        }
    }

    fn compare_lists(
        &mut self,
        path: &str,
        key: &str,
        old: &'a Map<String, Value>,
        new: &'a Map<String, Value>,
    ) {
        match (old.get(key), new.get(key)) {
            (None, None) => {}
            (Some(Value::Array(old)), Some(Value::Array(new))) if old.len() == new.len() => {
                for (i, (old, new)) in old.iter().zip(new).enumerate() {
                    self.compare_schemas(&format!("{path}.{i}"), old, new);
                }
            }
            _ => self.report(path, Change::TypeChanged),
        }
    }

    fn compare_subschemas(
        &mut self,
        path: &str,
        key: &str,
        suffix: &str,
        old: &'a Map<String, Value>,
        new: &'a Map<String, Value>,
    ) {
        match (old.get(key), new.get(key)) {
            (None, None) => {}
            (Some(old), Some(new)) => self.compare_schemas(&format!("{path}{suffix}"), old, new),
            _ => self.report(path, Change::TypeChanged),
        }
    }

    fn compare_variants(&mut self, path: &str, old: &Variants<'a>, new: &Variants<'a>) {
        for (name, old_variant) in old {
            let variant_path = format!("{path}.{name}");
            match (old_variant, new.get(name)) {
                (_, None) => self.report(&variant_path, Change::VariantRemoved),
                (None, Some(None)) => {}
                (Some(old), Some(Some(new))) => self.compare_schemas(&variant_path, old, new),
                _ => self.report(&variant_path, Change::TypeChanged),
            }
        }
        for name in new.keys().filter(|name| !old.contains_key(*name)) {
            self.report(&format!("{path}.{name}"), Change::VariantAdded);
        }
    }

    /// Returns the variants of an enum as serde writes it: each is a plain name, or an object whose
    /// only field is the name. Returns `None` if `schema` is not an enum.
    fn parse_variants(&self, is_old: bool, schema: &'a Map<String, Value>) -> Option<Variants<'a>> {
        let root = if is_old { self.old } else { self.new };
        let mut variants = BTreeMap::new();
        for option in schema.get("oneOf")?.as_array()? {
            let option = resolve(root, option).as_object()?;
            if let Some(names) = constant_names(option) {
                variants.extend(names.into_iter().map(|name| (name, None)));
            } else {
                let fields = properties(option);
                let (name, inner) = fields.into_iter().next()?;
                variants.insert(name, Some(inner));
            }
        }
        Some(variants)
    }
}

/// The schema of each variant's payload, if it has one, by variant name.
type Variants<'a> = BTreeMap<String, Option<&'a Value>>;

fn reference(schema: &Value) -> Option<&str> {
    schema.get("$ref")?.as_str()
}

/// Follows `$ref`s. A dangling reference is returned unchanged.
fn resolve<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    let target = reference(schema)
        .and_then(|name| name.strip_prefix('#'))
        .and_then(|pointer| root.pointer(pointer));
    match target {
        Some(target) if !std::ptr::eq(target, schema) => resolve(root, target),
        Some(_) | None => schema,
    }
}

fn constant_names(schema: &Map<String, Value>) -> Option<Vec<String>> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    match (schema.get("const"), schema.get("enum")) {
        (Some(name), _) => text(name).map(|name| vec![name]),
        (None, Some(names)) => names.as_array()?.iter().map(text).collect(),
        (None, None) => None,
    }
}

/// Returns the types and constant values that `schema` allows.
fn allowed_types(schema: &Map<String, Value>) -> BTreeSet<String> {
    ["type", "enum", "const"]
        .into_iter()
        .filter_map(|key| schema.get(key))
        .flat_map(|value| match value {
            Value::Array(values) => values.iter().map(Value::to_string).collect(),
            value => vec![value.to_string()],
        })
        .collect()
}

fn properties(schema: &Map<String, Value>) -> BTreeMap<String, &Value> {
    let fields = schema.get("properties").and_then(Value::as_object);
    fields.into_iter().flatten().map(|(name, value)| (name.clone(), value)).collect()
}

fn required_fields(schema: &Map<String, Value>) -> BTreeSet<String> {
    let names = schema.get("required").and_then(Value::as_array);
    names.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}
