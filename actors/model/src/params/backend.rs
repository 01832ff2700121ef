//! Backend parameters: the settings of a guest that do not depend on the hypervisor.
//!
//! There are only six, so their overrides are a plain struct instead of a sparse map.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::set::{ParamSpec, ParameterSet};
use super::value::{ANY_NUMBER, ParamError, ParamKind, ParamRef, ParamType};
use crate::sizes::parse_size;

/// Converts an amount of memory with a unit to MiB, and returns any other text as it is.
fn without_unit(name: &str, text: &str) -> String {
    let has_unit = matches!(name, "minmem" | "maxmem") && text.ends_with(char::is_alphabetic);
    match parse_size(text) {
        Ok(size) if has_unit => size.0.to_string(),
        _ => text.to_owned(),
    }
}

macro_rules! backend_parameters {
    ($(
        $(#[doc = $doc:literal])*
        $field:ident: $ty:ty = $variant:ident($default:expr), $kind:expr;
    )*) => {
        /// The settings of a guest that do not depend on the hypervisor.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct BackendParams { $($(#[doc = $doc])* pub $field: $ty,)* }

        impl Default for BackendParams {
            fn default() -> Self { Self { $($field: $default,)* } }
        }

        impl ParameterSet for BackendParams {
            const SPECS: &'static [ParamSpec] = &[$(ParamSpec {
                name: stringify!($field),
                default: ParamRef::$variant($default),
                kind: $kind,
                description: concat!($($doc),*),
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

        /// The backend parameters that differ from the defaults.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct BackendOverrides { $(
            $(#[doc = $doc])*
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $field: Option<$ty>,
        )* }

        impl BackendOverrides {
            /// Sets one parameter from text. An amount of memory can have a unit, as in `1G`.
            ///
            /// # Errors
            /// A [`ParamError`] if the parameter is unknown or the text is invalid.
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), ParamError> {
                let (_, spec) = super::set::require_spec::<BackendParams>(name)?;
                let parsed = spec.kind.parse(&without_unit(name, text));
                let value = parsed.ok_or_else(|| ParamError::BadValue {
                    name: spec.name,
                    value: text.to_owned(),
                    expected: spec.kind.expected(),
                })?;
                match name {
                    $(stringify!($field) => self.$field = ParamType::from_param(value.as_ref()),)*
                    other => unreachable!("{other} is in the table"),
                }
                Ok(())
            }

            /// Removes the override of one parameter.
            ///
            /// # Errors
            /// A [`ParamError`] if the parameter is unknown.
            pub fn unset(&mut self, name: &str) -> Result<(), ParamError> {
                super::set::require_spec::<BackendParams>(name)?;
                $(if name == stringify!($field) {
                    self.$field = None;
                })*
                Ok(())
            }

            /// Returns `defaults` with these overrides applied. An inherited `minmem` is lowered to
            /// `maxmem`, because scripts for Ganeti assume that it is small.
            #[must_use]
            pub fn apply_to(&self, defaults: &BackendParams) -> BackendParams {
                let mut params =
                    BackendParams { $($field: self.$field.unwrap_or(defaults.$field),)* };
                if self.minmem.is_none() && params.maxmem > 0 {
                    params.minmem = params.minmem.min(params.maxmem);
                }
                params
            }

            /// Names and values that are set.
            #[must_use]
            pub fn rows(&self) -> BTreeMap<&'static str, String> {
                let mut rows = BTreeMap::new();
                $(if let Some(value) = &self.$field {
                    rows.insert(stringify!($field), value.as_param().to_text());
                })*
                rows
            }
        }
    };
}

backend_parameters! {
    /// Never migrate, always fail over.
    always_failover: bool = Flag(false), ParamKind::Flag;
    /// May be moved when the cluster is balanced.
    auto_balance: bool = Flag(true), ParamKind::Flag;
    /// Memory at start, MiB.
    maxmem: u32 = Number(1_024), ANY_NUMBER;
    /// Memory it can be ballooned down to, MiB.
    minmem: u32 = Number(1_024), ANY_NUMBER;
    /// How many spindles the instance counts for during placement.
    spindle_use: u32 = Number(1), ANY_NUMBER;
    /// Virtual CPUs.
    vcpus: u32 = Number(1), ANY_NUMBER;
}

/// `minmem` exceeds `maxmem`. Both amounts are in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("beparams: minmem {minmem} MiB is more than maxmem {maxmem} MiB")]
pub struct MemoryRangeError {
    pub minmem: u32,
    pub maxmem: u32,
}

impl BackendParams {
    /// The first of `minmem`, `maxmem` and `vcpus` that is zero, which is never valid.
    #[must_use]
    pub fn first_zero_resource(&self) -> Option<&'static str> {
        let amounts = [("minmem", self.minmem), ("maxmem", self.maxmem), ("vcpus", self.vcpus)];
        amounts.into_iter().find_map(|(name, amount)| (amount == 0).then_some(name))
    }

    /// Checks the range of the guest's memory.
    ///
    /// # Errors
    /// If `minmem` exceeds `maxmem`.
    pub fn check_memory_range(&self) -> Result<(), MemoryRangeError> {
        if self.minmem > self.maxmem {
            return Err(MemoryRangeError { minmem: self.minmem, maxmem: self.maxmem });
        }
        Ok(())
    }
}

impl BackendOverrides {
    /// The names of all parameters.
    pub fn names() -> impl Iterator<Item = &'static str> {
        BackendParams::SPECS.iter().map(|spec| spec.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: P10
    #[test]
    fn overrides_win_over_defaults_and_nothing_else_changes() {
        let mut overrides = BackendOverrides::default();
        overrides.set("maxmem", "512").expect("valid");
        let filled = overrides.apply_to(&BackendParams::default());
        assert_eq!(filled.maxmem, 512);
        assert_eq!(filled.vcpus, BackendParams::default().vcpus);
    }

    #[test]
    fn a_wrong_type_names_the_parameter() {
        let error = BackendOverrides::default().set("vcpus", "-1").expect_err("negative");
        assert_eq!(error.to_string(), "'vcpus' (value -1) is not a valid integer (0 or more)");
    }
}
