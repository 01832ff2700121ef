//! The `opcode!` macro, which declares an opcode with Ganeti's field names and units.
//!
//! ```text
//! opcode! {
//!     /// Grows a disk of an instance.
//!     InstanceGrowDisk(instance_name) {
//!         instance_name: InstanceName as Existing,
//!         /// How much the disk grows.
//!         amount: MiB,
//!         /// Whether to wait until the replicas are in sync.
//!         wait_for_sync: bool = true,
//!     }
//!     only { forthcoming: false }
//! }
//! ```
//!
//! - The field in parentheses appears in the job's summary.
//! - `as` gives a field a [role](super::field::Role), and `=` gives it a default.
//! - `only` lists Ganeti's fields that Gantry does not support, each with the value that describes
//!   Gantry's behavior. That value is displayed, and any other is refused. A field whose value is
//!   `null` must not be set at all.
//! - `either` lists fields that are ignored, and so accept any value of the same type.

use serde_json::Value;

use super::field::FieldRefs;
use super::ganeti_json::{GanetiFields, OpJsonError};
use crate::params::SecretParams;

/// Access to the fields of an opcode struct.
pub(super) trait Parameters: Sized {
    /// The text after the name in a job's summary.
    fn summary_detail(&self) -> Option<String> {
        None
    }

    /// The fields of Ganeti's opcode that Gantry does not support.
    fn unsupported_fields() -> Vec<UnsupportedField> {
        Vec::new()
    }

    /// Parses the opcode from a client's document.
    fn read(fields: &mut GanetiFields) -> Result<Self, OpJsonError>;

    /// Adds references to the object names and confidential parameters in the fields to `refs`.
    fn collect_refs<'a>(&'a mut self, refs: &mut FieldRefs<'a>);

    /// Its secret parameters.
    fn secret(&self) -> Option<&SecretParams> {
        None
    }

    /// The required fields, with sample values.
    #[cfg(test)]
    fn required_fields() -> serde_json::Map<String, Value>;
}

/// A field of Ganeti's opcode that Gantry does not support.
pub(super) struct UnsupportedField {
    pub(super) name: &'static str,
    /// The value that is displayed.
    pub(super) value: Value,
    /// Whether other values of the same type are accepted too.
    pub(super) accepts_any: bool,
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

            fn unsupported_fields() -> Vec<crate::opcodes::declare::UnsupportedField> {
                vec![
                    $($(crate::opcodes::declare::UnsupportedField {
                        name: stringify!($only),
                        value: serde_json::json!($only_value),
                        accepts_any: false,
                    },)*)?
                    $($(crate::opcodes::declare::UnsupportedField {
                        name: stringify!($either),
                        value: serde_json::json!($either_value),
                        accepts_any: true,
                    },)*)?
                ]
            }

            fn read(
                fields: &mut crate::opcodes::ganeti_json::GanetiFields,
            ) -> Result<Self, crate::opcodes::ganeti_json::OpJsonError> {
                // Avoids an unused-variable warning for opcodes without fields, here and below.
                _ = &fields;
                Ok(Self {
                    $($field: {
                        type FieldRole = crate::opcodes::declare::role!($($role)?);
                        let name = stringify!($field);
                        let value =
                            <FieldRole as crate::opcodes::field::Role<$ty>>::read(fields, name)?;
                        let default = crate::opcodes::declare::default_value!($ty $(, $default)?);
                        fields.require(stringify!($field), value.or(default))?
                    },)*
                })
            }

            fn collect_refs<'a>(&'a mut self, refs: &mut crate::opcodes::field::FieldRefs<'a>) {
                _ = &refs;
                $({
                    type FieldRole = crate::opcodes::declare::role!($($role)?);
                    let name = stringify!($field);
                    let field = &mut self.$field;
                    <FieldRole as crate::opcodes::field::Role<$ty>>::collect_refs(
                        name, field, refs,
                    );
                })*
            }

            fn secret(&self) -> Option<&crate::params::SecretParams> {
                let secrets: &[Option<&crate::params::SecretParams>] = &[$({
                    type FieldRole = crate::opcodes::declare::role!($($role)?);
                    <FieldRole as crate::opcodes::field::Role<$ty>>::secret(&self.$field)
                },)*];
                secrets.iter().copied().flatten().next()
            }

            #[cfg(test)]
            fn required_fields() -> serde_json::Map<String, serde_json::Value> {
                let fields: &[(&str, bool, serde_json::Value)] = &[$((
                    stringify!($field),
                    crate::opcodes::declare::default_value!($ty $(, $default)?).is_none(),
                    <$ty as crate::opcodes::field::Field>::sample(),
                ),)*];
                let required = fields.iter().filter(|(_, is_required, _)| *is_required);
                required.map(|(name, _, sample)| ((*name).to_owned(), sample.clone())).collect()
            }
        }

        impl $name {
            fn serialize_fields<M: serde::ser::SerializeMap>(
                &self,
                map: &mut M,
            ) -> Result<(), M::Error> {
                _ = &map;
                $(if !crate::opcodes::field::Field::is_omitted(&self.$field) {
                    map.serialize_entry(stringify!($field), &self.$field)?;
                })*
                Ok(())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let present: &[bool] =
                    &[$(!crate::opcodes::field::Field::is_omitted(&self.$field),)*];
                let n_present = present.iter().filter(|is_present| **is_present).count();
                let mut map = serializer.serialize_map(Some(n_present))?;
                self.serialize_fields(&mut map)?;
                serde::ser::SerializeMap::end(map)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                #[derive(serde::Deserialize)]
                #[serde(deny_unknown_fields)]
                struct OptionalFields {
                    $(#[serde(default)] $field: Option<$ty>,)*
                }
                let optional = OptionalFields::deserialize(deserializer)?;
                _ = &optional;
                Ok(Self {
                    $($field: optional
                        .$field
                        .or(crate::opcodes::declare::default_value!($ty $(, $default)?))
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

/// The default value of a field, or `None` if the field is required.
macro_rules! default_value {
    ($ty:ty) => {
        <$ty as crate::opcodes::field::Field>::default_value()
    };
    ($ty:ty, $default:expr) => {
        Some::<$ty>($default)
    };
}

pub(super) use default_value;
pub(super) use opcode;
pub(super) use role;
