//! Declares the options of NICs and disks once.
//!
//! The keys of `--net` and `--disk` with their help and completion, the fields of the opcodes and
//! their schema, the keys in exports and the lines of `instance info` are derived from that.

/// One key of `--net` or `--disk`.
#[derive(Clone, Copy, Debug)]
pub struct DeviceOption {
    pub key: &'static str,
    /// The valid values. It completes "… is not", such as `off, mac or ip`.
    pub expected: &'static str,
    /// What it means, in whole sentences.
    pub help: &'static str,
}

/// Why an option cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeviceOptionError {
    #[error("there is no such option")]
    UnknownKey,
    #[error("the value is not {expected}")]
    InvalidValue { expected: &'static str },
}

/// Declares structs that have their own fields, and an optional field for each option.
///
/// An option is `key: Type = "valid values";`, and its comment becomes its help. The type must
/// implement `FromStr` and `Display`.
macro_rules! device_options {
    (options $options:tt $($(#[$meta:meta])* pub struct $name:ident $fields:tt)+) => {
        $(device_options!(@struct $(#[$meta])* $name $fields $options);)+
    };
    (@struct $(#[$meta:meta])* $name:ident { $($field:tt)* } {
        $($(#[doc = $help:literal])+ $key:ident: $type:ty = $expected:expr;)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            $($field)*
            $(
                $(#[doc = $help])+
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $key: Option<$type>,
            )*
        }

        impl $name {
            /// The declared options.
            pub const OPTIONS: &[DeviceOption] = &[$(
                DeviceOption {
                    key: stringify!($key),
                    expected: $expected,
                    help: concat!($($help),+),
                },
            )*];

            /// Parses the value of an option, and sets it.
            ///
            /// # Errors
            /// If the key is unknown, or the value is invalid.
            pub fn set_option(&mut self, key: &str, text: &str) -> Result<(), DeviceOptionError> {
                match key {
                    $(stringify!($key) => {
                        let invalid = |_| DeviceOptionError::InvalidValue { expected: $expected };
                        self.$key = Some(text.parse::<$type>().map_err(invalid)?);
                    })*
                    _ => return Err(DeviceOptionError::UnknownKey),
                }
                Ok(())
            }

            /// The options that are set, as text, in the order of their declaration.
            #[must_use]
            pub fn options(&self) -> Vec<(&'static str, String)> {
                let all = [$((stringify!($key), self.$key.as_ref().map(ToString::to_string)),)*];
                all.into_iter().filter_map(|(key, text)| Some((key, text?))).collect()
            }

            /// Takes the options that are not set from `inherited`.
            #[must_use]
            pub fn with_defaults(mut self, inherited: Self) -> Self {
                $(self.$key = self.$key.or(inherited.$key);)*
                self
            }
        }
    };
}
pub(super) use device_options;
