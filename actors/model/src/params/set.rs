//! Parameter sets and overrides, and their encoding.
//!
//! [`parameter_set!`] declares a set. Sets have many parameters but few are changed, so the
//! encoding of a set contains only the values that differ from the defaults, and the encoding of
//! overrides only the overridden values. A missing parameter decodes to its default, so defaults
//! must never change.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::value::{ParamError, ParamKind, ParamRef, ParamValue};

/// The declaration of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParamSpec {
    pub name: &'static str,
    pub default: ParamRef<'static>,
    /// The values that the parameter accepts.
    pub kind: ParamKind,
    /// What it does: the comment of its declaration, with a space before each line.
    pub description: &'static str,
}

/// A parameter set in which every parameter has a value.
pub trait ParameterSet: Default + 'static {
    /// The declarations of the parameters. Overrides are stored in this order.
    const SPECS: &'static [ParamSpec];

    /// All values, in the order of [`ParameterSet::SPECS`].
    fn values(&self) -> Vec<ParamRef<'_>>;

    /// Sets a parameter. Returns `false` if the name is unknown or the value has the wrong type.
    fn put(&mut self, name: &str, value: ParamRef<'_>) -> bool;

    /// Names and values, in order of declaration.
    #[must_use]
    fn rows(&self) -> Vec<(&'static str, String)> {
        Self::SPECS
            .iter()
            .zip(self.values())
            .map(|(spec, value)| (spec.name, value.to_text()))
            .collect()
    }

    /// Checks that every parameter accepts its value.
    ///
    /// # Errors
    /// [`ParamError::BadValue`] for the first invalid value.
    fn check_values(&self) -> Result<(), ParamError> {
        let mut params = Self::SPECS.iter().zip(self.values());
        params.try_for_each(|(spec, value)| spec.check(value))
    }
}

impl ParamSpec {
    fn check(&self, value: ParamRef<'_>) -> Result<(), ParamError> {
        if self.kind.accepts(value) {
            return Ok(());
        }
        Err(self.bad_value(value.to_text()))
    }

    fn bad_value(&self, value: String) -> ParamError {
        ParamError::BadValue { name: self.name, value, expected: self.kind.expected() }
    }
}

fn find_spec<P: ParameterSet>(name: &str) -> Option<(u8, &'static ParamSpec)> {
    (0..).zip(P::SPECS).find(|(_, spec)| spec.name == name)
}

/// The values that one object overrides in the parameter set `P`. The representation is sparse
/// because most objects override few values.
pub struct Overrides<P> {
    /// Sorted by the index into [`ParameterSet::SPECS`].
    set: Vec<(u8, ParamValue)>,
    marker: PhantomData<fn() -> P>,
}

impl<P: ParameterSet> Overrides<P> {
    /// Parses `text` and overrides the parameter with it.
    ///
    /// # Errors
    /// [`ParamError::Unknown`] or [`ParamError::BadValue`].
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), ParamError> {
        let (idx, spec) = require_spec::<P>(name)?;
        let value = spec.kind.parse(text).ok_or_else(|| spec.bad_value(text.to_owned()))?;
        self.insert(idx, value);
        Ok(())
    }

    /// Removes an override, so that the parameter has its default again.
    ///
    /// # Errors
    /// [`ParamError::Unknown`] if there is no such parameter.
    pub fn unset(&mut self, name: &str) -> Result<(), ParamError> {
        let (idx, _) = require_spec::<P>(name)?;
        self.set.retain(|(spec_idx, _)| *spec_idx != idx);
        Ok(())
    }

    fn insert(&mut self, idx: u8, value: ParamValue) {
        match self.set.binary_search_by_key(&idx, |(spec_idx, _)| *spec_idx) {
            Ok(position) => self.set[position].1 = value,
            Err(position) => self.set.insert(position, (idx, value)),
        }
    }

    /// The value of a parameter, if it is overridden.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<ParamRef<'_>> {
        let (idx, _) = find_spec::<P>(name)?;
        let position = self.set.binary_search_by_key(&idx, |(spec_idx, _)| *spec_idx).ok()?;
        Some(self.set[position].1.as_ref())
    }

    /// The overridden parameters, in order of declaration.
    pub fn iter(&self) -> impl Iterator<Item = (&'static ParamSpec, ParamRef<'_>)> {
        self.set.iter().map(|(idx, value)| (&P::SPECS[usize::from(*idx)], value.as_ref()))
    }

    /// Returns `defaults` with these overrides applied.
    #[must_use]
    pub fn apply_to(&self, defaults: &P) -> P
    where
        P: Clone,
    {
        let mut filled = defaults.clone();
        for (spec, value) in self.iter() {
            let type_matches = filled.put(spec.name, value);
            debug_assert!(type_matches, "{} took a value of another type", spec.name);
        }
        filled
    }

    /// The names and values of the overridden parameters, as text.
    #[must_use]
    pub fn rows(&self) -> BTreeMap<&'static str, String> {
        self.iter().map(|(spec, value)| (spec.name, value.to_text())).collect()
    }

    /// Checks that every parameter accepts its value. Decoded overrides need this check; overrides
    /// that were parsed from text have already passed it.
    ///
    /// # Errors
    /// [`ParamError::BadValue`] for the first invalid value.
    pub fn check_values(&self) -> Result<(), ParamError> {
        self.iter().try_for_each(|(spec, value)| spec.check(value))
    }
}

/// Looks up a parameter's index and declaration by name.
///
/// # Errors
/// [`ParamError::Unknown`], which lists the valid names.
pub(super) fn require_spec<P: ParameterSet>(
    name: &str,
) -> Result<(u8, &'static ParamSpec), ParamError> {
    find_spec::<P>(name).ok_or_else(|| {
        let known: Vec<&str> = P::SPECS.iter().map(|spec| spec.name).collect();
        ParamError::Unknown { name: name.to_owned(), known: known.join(", ") }
    })
}

impl<P> Clone for Overrides<P> {
    fn clone(&self) -> Self {
        Self { set: self.set.clone(), marker: PhantomData }
    }
}

impl<P> Default for Overrides<P> {
    fn default() -> Self {
        Self { set: Vec::new(), marker: PhantomData }
    }
}

impl<P> PartialEq for Overrides<P> {
    fn eq(&self, other: &Self) -> bool {
        self.set == other.set
    }
}

impl<P> Eq for Overrides<P> {}

impl<P> Hash for Overrides<P> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.set.hash(state);
    }
}

impl<P: ParameterSet> fmt::Debug for Overrides<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.rows()).finish()
    }
}

impl<P: ParameterSet> Serialize for Overrides<P> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries: Vec<_> = self.iter().map(|(spec, value)| (spec.name, value)).collect();
        serializer.collect_map(entries)
    }
}

/// Encodes a filled set.
pub(super) fn serialize_filled<P: ParameterSet, S: Serializer>(
    set: &P,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let params = P::SPECS.iter().zip(set.values());
    let differing: Vec<_> = params
        .filter(|(spec, value)| *value != spec.default)
        .map(|(spec, value)| (spec.name, value))
        .collect();
    serializer.collect_map(differing)
}

impl<'de, P: ParameterSet> Deserialize<'de> for Overrides<P> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut overrides = Self::default();
        let set = |idx, value| overrides.insert(idx, value);
        deserializer.deserialize_map(ParamsVisitor::<P, _> { set, marker: PhantomData })?;
        Ok(overrides)
    }
}

/// Decodes a filled set. Missing parameters get their defaults.
pub(super) fn deserialize_filled<'de, P: ParameterSet, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<P, D::Error> {
    let mut filled = P::default();
    let set = |idx, value: ParamValue| {
        let type_matches = filled.put(P::SPECS[usize::from(idx)].name, value.as_ref());
        debug_assert!(type_matches, "the decoder has compared the types");
    };
    deserializer.deserialize_map(ParamsVisitor::<P, _> { set, marker: PhantomData })?;
    Ok(filled)
}

/// Passes each parameter of a map to a callback. Skips unknown names, which come from newer
/// versions of Gantry.
struct ParamsVisitor<P, F> {
    set: F,
    marker: PhantomData<P>,
}

impl<'de, P: ParameterSet, F: FnMut(u8, ParamValue)> Visitor<'de> for ParamsVisitor<P, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object of parameters")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<(), A::Error> {
        while let Some(name) = object.next_key::<Cow<'de, str>>()? {
            let Some((idx, spec)) = find_spec::<P>(&name) else {
                let _from_newer_version: IgnoredAny = object.next_value()?;
                continue;
            };
            let type_error =
                |_| A::Error::custom(format_args!("parameter {name} is not of its type"));
            let value = match spec.default {
                ParamRef::Flag(_) => {
                    object.next_value::<Option<bool>>().map_err(type_error)?.map(ParamValue::Flag)
                }
                ParamRef::Number(_) => {
                    object.next_value::<Option<u32>>().map_err(type_error)?.map(ParamValue::Number)
                }
                ParamRef::Text(_) => object
                    .next_value::<Option<Box<str>>>()
                    .map_err(type_error)?
                    .map(ParamValue::Text),
            };
            if let Some(value) = value {
                // Check words right away, because an enum field cannot hold an invalid one.
                if let ParamKind::Word(_) = spec.kind {
                    spec.check(value.as_ref()).map_err(A::Error::custom)?;
                }
                (self.set)(idx, value);
            }
        }
        Ok(())
    }
}

/// Declares a parameter set:
/// `parameter_set! { /// doc struct { /// doc name: type = Type(default), kind; … } }`.
macro_rules! parameter_set {
    ($(#[$doc:meta])* $set:ident {
        $(
            $(#[doc = $fdoc:literal])*
            $field:ident: $ty:ty = $variant:ident($default:expr), $kind:expr;
        )*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        pub struct $set { $($(#[doc = $fdoc])* pub $field: $ty,)* }

        impl Default for $set {
            fn default() -> Self {
                let message = "a default has the type of its field";
                Self {
                    $($field: <$ty as ParamType>::from_param(ParamRef::$variant($default))
                        .expect(message),)*
                }
            }
        }

        impl ParameterSet for $set {
            const SPECS: &'static [ParamSpec] = &[$(ParamSpec {
                name: stringify!($field),
                default: ParamRef::$variant($default),
                kind: $kind,
                description: concat!($($fdoc),*),
            },)*];

            fn values(&self) -> Vec<ParamRef<'_>> { vec![$(self.$field.as_param(),)*] }

            fn put(&mut self, name: &str, value: ParamRef<'_>) -> bool {
                match name {
                    $(stringify!($field) => match <$ty as ParamType>::from_param(value) {
                        Some(value) => { self.$field = value; true }
                        None => false,
                    },)*
                    _ => false,
                }
            }
        }

        impl serde::Serialize for $set {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                crate::params::set::serialize_filled(self, serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $set {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                crate::params::set::deserialize_filled(deserializer)
            }
        }

        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for $set {
            fn schema_name() -> std::borrow::Cow<'static, str> { stringify!($set).into() }
            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                crate::params::schema::object_schema::<Self>()
            }
        }
    };
}
pub(super) use parameter_set;

#[cfg(test)]
mod tests;
