//! How an opcode is declared: once, with Ganeti's names and units.
//!
//! ```text
//! opcode! {
//!     /// Grows a disk of an instance (O39).
//!     InstanceGrowDisk(instance_name) {
//!         /// Which instance.
//!         instance_name: InstanceName as Existing,
//!         /// How much the disk grows.
//!         amount: MiB,
//!         /// Whether to wait until all copies are the same.
//!         wait_for_sync: bool = true,
//!     }
//!     only { forthcoming: false }
//! }
//! ```
//!
//! In parentheses stands the field that names the job in lists. `as` gives a field one of the
//! [roles](super::field::Role), `=` its value where nothing is said. `only` lists fields of
//! Ganeti's opcode that this program does not have: each is shown with the value that describes
//! what is done, and refused with any other; one that is `null` may not be given at all. `either`
//! lists those that may have any value of the same type, because it makes no difference here.

use serde_json::Value;

use super::field::Found;
use super::ganeti_json::{GanetiFields, OpJsonError};
use crate::params::SecretParams;

/// What every opcode says of its fields.
pub(super) trait Parameters: Sized {
    /// The text after the name in a job's summary.
    fn summary_detail(&self) -> Option<String> {
        None
    }

    /// Fields that Ganeti's opcode has and this one has not, with what is true of them here.
    fn lacking() -> Vec<Lacking> {
        Vec::new()
    }

    /// From fields that come from outside.
    fn read(fields: &mut GanetiFields) -> Result<Self, OpJsonError>;

    /// What its fields contain.
    fn find<'a>(&'a mut self, found: &mut Found<'a>);

    /// Its secret parameters.
    fn secret(&self) -> Option<&SecretParams> {
        None
    }

    /// Its fields, for the documentation of the API.
    fn described() -> Vec<FieldDescription>;

    /// The fields that have to be given, with some values.
    #[cfg(test)]
    fn smallest() -> serde_json::Map<String, Value>;
}

/// A field of an opcode, as the API documents it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldDescription {
    /// Its key in JSON.
    pub name: &'static str,
    /// What it means; may be empty.
    pub meaning: &'static str,
    /// What it accepts, in words.
    pub accepts: String,
    /// A valid value, whose JSON type is the field's.
    pub sample: Value,
    /// Whether it has no default.
    pub is_required: bool,
}

impl FieldDescription {
    /// Not inlined: there are hundreds of fields, and few types.
    #[inline(never)]
    pub(super) fn of<T: super::field::Field>(
        name: &'static str,
        meaning: &'static str,
        has_default: bool,
    ) -> Self {
        let is_required = !has_default && T::absent().is_none();
        Self { name, meaning, accepts: T::expected(), sample: T::sample(), is_required }
    }
}

/// A field that is not there.
pub(super) struct Lacking {
    pub(super) name: &'static str,
    /// Shown.
    pub(super) value: Value,
    /// Whether it may also have another value.
    pub(super) either: bool,
}

macro_rules! opcode {
    (
        $(#[$meta:meta])*
        $name:ident $(($summary:ident))? {
            $(
                $(#[doc = $doc:literal])*
                $field:ident: $ty:ty $(as $role:ident)? $(= $default:expr)?,
            )*
        }
        $(only { $($only:ident: $only_value:expr,)* })?
        $(either { $($either:ident: $either_value:expr,)* })?
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct $name {
            $($(#[doc = $doc])* pub $field: $ty,)*
        }

        impl crate::opcodes::declare::Parameters for $name {
            $(fn summary_detail(&self) -> Option<String> {
                Some(self.$summary.to_string())
            })?

            fn lacking() -> Vec<crate::opcodes::declare::Lacking> {
                vec![
                    $($(crate::opcodes::declare::Lacking {
                        name: stringify!($only),
                        value: serde_json::json!($only_value),
                        either: false,
                    },)*)?
                    $($(crate::opcodes::declare::Lacking {
                        name: stringify!($either),
                        value: serde_json::json!($either_value),
                        either: true,
                    },)*)?
                ]
            }

            fn read(
                fields: &mut crate::opcodes::ganeti_json::GanetiFields,
            ) -> Result<Self, crate::opcodes::ganeti_json::OpJsonError> {
                // An opcode may have no fields, here and below.
                _ = &fields;
                Ok(Self {
                    $($field: {
                        type Is = crate::opcodes::declare::role!($($role)?);
                        let name = stringify!($field);
                        let read = <Is as crate::opcodes::field::Role<$ty>>::read(fields, name)?;
                        let absent = crate::opcodes::declare::absent!($ty $(, $default)?);
                        fields.needed(stringify!($field), read.or(absent))?
                    },)*
                })
            }

            fn find<'a>(&'a mut self, found: &mut crate::opcodes::field::Found<'a>) {
                _ = &found;
                $({
                    type Is = crate::opcodes::declare::role!($($role)?);
                    let (name, field) = (stringify!($field), &mut self.$field);
                    <Is as crate::opcodes::field::Role<$ty>>::find(name, field, found);
                })*
            }

            fn secret(&self) -> Option<&crate::params::SecretParams> {
                let all: &[Option<&crate::params::SecretParams>] = &[$({
                    type Is = crate::opcodes::declare::role!($($role)?);
                    <Is as crate::opcodes::field::Role<$ty>>::secret(&self.$field)
                },)*];
                all.iter().copied().flatten().next()
            }

            fn described() -> Vec<crate::opcodes::FieldDescription> {
                vec![$(crate::opcodes::FieldDescription::of::<$ty>(
                    stringify!($field),
                    concat!($($doc),*),
                    !stringify!($($default)?).is_empty(),
                ),)*]
            }

            #[cfg(test)]
            fn smallest() -> serde_json::Map<String, serde_json::Value> {
                let all: &[(&str, bool, serde_json::Value)] = &[$((
                    stringify!($field),
                    crate::opcodes::declare::absent!($ty $(, $default)?).is_none(),
                    <$ty as crate::opcodes::field::Field>::sample(),
                ),)*];
                let needed = all.iter().filter(|(_, is_needed, _)| *is_needed);
                needed.map(|(name, _, sample)| ((*name).to_owned(), sample.clone())).collect()
            }
        }

        impl $name {
            fn put_into<M: serde::ser::SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
                _ = &map;
                $(if !crate::opcodes::field::Field::is_silent(&self.$field) {
                    map.serialize_entry(stringify!($field), &self.$field)?;
                })*
                Ok(())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                let said: &[bool] =
                    &[$(!crate::opcodes::field::Field::is_silent(&self.$field),)*];
                let n_said = said.iter().filter(|is_said| **is_said).count();
                let mut map = to.serialize_map(Some(n_said))?;
                self.put_into(&mut map)?;
                serde::ser::SerializeMap::end(map)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                #[derive(serde::Deserialize)]
                #[serde(deny_unknown_fields)]
                struct Given {
                    $(#[serde(default)] $field: Option<$ty>,)*
                }
                let given = Given::deserialize(from)?;
                _ = &given;
                Ok(Self {
                    $($field: given
                        .$field
                        .or(crate::opcodes::declare::absent!($ty $(, $default)?))
                        .ok_or_else(|| serde::de::Error::missing_field(stringify!($field)))?,)*
                })
            }
        }
    };
}

/// The role of a field.
macro_rules! role {
    () => {
        crate::opcodes::field::Plain
    };
    ($role:ident) => {
        crate::opcodes::field::$role
    };
}

/// The value of a field where nothing is said.
macro_rules! absent {
    ($ty:ty) => {
        <$ty as crate::opcodes::field::Field>::absent()
    };
    ($ty:ty, $default:expr) => {
        Some::<$ty>($default)
    };
}

pub(super) use absent;
pub(super) use opcode;
pub(super) use role;
