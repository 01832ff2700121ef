//! Typed parameters that nodes and disks inherit from the cluster and their node group.
//!
//! [`inherited_params!`] declares a set twice: with all values, and as the overrides of one level.
//! Opcodes and options carry changes as text, which [`InheritedOverrides::apply`] parses.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// In a change, this value removes the override, so that the inherited value applies again.
pub const PARAMETER_DEFAULT: &str = "default";

/// Longest text value. Paths and options of programs are far shorter, and every snapshot of the
/// state contains the value.
const TEXT_BYTES_MAX: usize = 1024;

/// The type of an inherited parameter.
pub trait InheritedValue: Sized {
    /// The valid values, worded to follow "must be".
    const EXPECTED: &'static str;

    /// Parses what an operator has typed; `None` if it is not valid.
    fn parse(text: &str) -> Option<Self>;

    /// The text that Ganeti prints. [`Self::parse`] accepts it.
    fn to_text(&self) -> String;

    /// The value in Ganeti's JSON documents.
    fn to_json(&self) -> Value {
        Value::String(self.to_text())
    }
}

impl InheritedValue for bool {
    const EXPECTED: &'static str = "yes or no";

    fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" => Some(true),
            "false" | "no" | "n" => Some(false),
            _ => None,
        }
    }

    fn to_text(&self) -> String {
        if *self { "True" } else { "False" }.to_owned()
    }

    fn to_json(&self) -> Value {
        json!(self)
    }
}

impl InheritedValue for u64 {
    const EXPECTED: &'static str = "a whole number (0 or more)";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn to_text(&self) -> String {
        self.to_string()
    }

    fn to_json(&self) -> Value {
        json!(self)
    }
}

/// A TCP port.
impl InheritedValue for u16 {
    const EXPECTED: &'static str = "a whole number from 1 to 65535";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().filter(|port| *port > 0)
    }

    fn to_text(&self) -> String {
        self.to_string()
    }

    fn to_json(&self) -> Value {
        json!(self)
    }
}

impl InheritedValue for String {
    const EXPECTED: &'static str = "a text of at most 1024 bytes without control characters";

    fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
        is_valid.then(|| text.to_owned())
    }

    fn to_text(&self) -> String {
        self.clone()
    }
}

/// Describes one parameter to code that handles all of them alike, such as option parsers.
#[derive(Clone, Copy, Debug)]
pub struct InheritedSpec {
    /// Ganeti's name.
    pub name: &'static str,
    /// See [`InheritedValue::EXPECTED`].
    pub expected: &'static str,
    /// Returns the canonical text of a valid value, such as `True` for `yes`.
    pub normalize: fn(&str) -> Option<String>,
    /// Returns the canonical text of Ganeti's default.
    pub default: fn() -> String,
}

/// Why a parameter cannot be set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InheritedError {
    #[error("unknown parameter {name:?}")]
    Unknown { name: String },
    #[error("{name} must be {expected}, not {text:?}")]
    Invalid { name: &'static str, text: String, expected: &'static str },
}

/// The parameters that one level sets: the cluster, a node group or a node.
pub trait InheritedOverrides {
    /// All parameters of the set, sorted by name.
    fn specs(&self) -> &'static [InheritedSpec];

    /// Sets one parameter from text, or removes it if the text is [`PARAMETER_DEFAULT`].
    ///
    /// # Errors
    /// [`InheritedError::Unknown`] or [`InheritedError::Invalid`]. Nothing has changed then.
    fn set(&mut self, name: &str, text: &str) -> Result<(), InheritedError>;

    /// The parameters that are set, as canonical text by name.
    fn to_texts(&self) -> BTreeMap<String, String>;

    /// The parameters that are set, as a JSON object with Ganeti's types.
    fn to_json(&self) -> Value;

    /// Sets or removes each parameter of `changes`.
    ///
    /// # Errors
    /// The first error of [`Self::set`]. Earlier changes have been made.
    fn apply(&mut self, changes: &BTreeMap<String, String>) -> Result<(), InheritedError> {
        changes.iter().try_for_each(|(name, text)| self.set(name, text))
    }
}

/// Declares a set of parameters. Each line has the form `field "name": Type = default;`.
macro_rules! inherited_params {
    (
        $(#[$set_doc:meta])*
        $params:ident, $overrides:ident {
            $($(#[$doc:meta])* $field:ident $name:literal: $type:ty = $default:expr;)*
        }
    ) => {
        $(#[$set_doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $params {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Default for $params {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl $params {
            /// All parameters, sorted by name.
            pub const SPECS: &'static [$crate::params::InheritedSpec] = &[$(
                $crate::params::InheritedSpec {
                    name: $name,
                    expected: <$type as $crate::params::InheritedValue>::EXPECTED,
                    normalize: |text| {
                        let value = <$type as $crate::params::InheritedValue>::parse(text)?;
                        Some($crate::params::InheritedValue::to_text(&value))
                    },
                    default: || <$type as $crate::params::InheritedValue>::to_text(&$default),
                },
            )*];

            /// All values, as a JSON object with Ganeti's names and types.
            #[must_use]
            pub fn to_json(&self) -> serde_json::Value {
                serde_json::Value::from_iter([
                    $(($name, $crate::params::InheritedValue::to_json(&self.$field)),)*
                ])
            }
        }

        #[doc = concat!("The [`", stringify!($params), "`] that one level sets.")]
        #[derive(
            Clone, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize,
        )]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(deny_unknown_fields)]
        pub struct $overrides {$(
            $(#[$doc])*
            #[serde(rename = $name, default, skip_serializing_if = "Option::is_none")]
            pub $field: Option<$type>,
        )*}

        impl $overrides {
            /// Whether no parameter is set.
            #[must_use]
            pub fn is_empty(&self) -> bool {
                *self == Self::default()
            }

            /// These values, and those of `parent` for the parameters that are not set here.
            #[must_use]
            pub fn apply_to(&self, parent: &Self) -> Self {
                Self { $($field: self.$field.as_ref().or(parent.$field.as_ref()).cloned(),)* }
            }

            /// These values, and Ganeti's defaults for the parameters that are not set.
            #[must_use]
            pub fn filled(&self) -> $params {
                let defaults = $params::default();
                $params { $($field: self.$field.as_ref().cloned().unwrap_or(defaults.$field),)* }
            }
        }

        impl $crate::params::InheritedOverrides for $overrides {
            fn specs(&self) -> &'static [$crate::params::InheritedSpec] {
                $params::SPECS
            }

            fn set(
                &mut self,
                name: &str,
                text: &str,
            ) -> Result<(), $crate::params::InheritedError> {
                match name {
                    $($name => self.$field = $crate::params::parse_override($name, text)?,)*
                    _ => {
                        let name = name.to_owned();
                        return Err($crate::params::InheritedError::Unknown { name });
                    }
                }
                Ok(())
            }

            fn to_texts(&self) -> std::collections::BTreeMap<String, String> {
                let mut texts = std::collections::BTreeMap::new();
                $(if let Some(value) = &self.$field {
                    texts.insert($name.to_owned(), $crate::params::InheritedValue::to_text(value));
                })*
                texts
            }

            fn to_json(&self) -> serde_json::Value {
                let mut object = serde_json::Map::new();
                $(if let Some(value) = &self.$field {
                    object.insert($name.to_owned(), $crate::params::InheritedValue::to_json(value));
                })*
                serde_json::Value::Object(object)
            }
        }
    };
}
pub(crate) use inherited_params;

/// Parses the new value of an override; `None` removes it.
pub(crate) fn parse_override<T: InheritedValue>(
    name: &'static str,
    text: &str,
) -> Result<Option<T>, InheritedError> {
    if text == PARAMETER_DEFAULT {
        return Ok(None);
    }
    match T::parse(text) {
        Some(value) => Ok(Some(value)),
        None => Err(InheritedError::Invalid { name, text: text.to_owned(), expected: T::EXPECTED }),
    }
}
