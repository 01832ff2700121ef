//! Disk parameters by template, which Ganeti calls `diskparams`. Each template declares its own.
//! See "--disk-parameters" in gnt-cluster(8).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DISK_PARAMETERS, DiskOverrides};
use crate::params::{InheritedSpec, InheritedValue};

/// How a guest reaches a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DiskAccess {
    /// Through a block device or a mount of its node.
    Kernelspace,
    /// The hypervisor connects to the storage.
    Userspace,
}

impl InheritedValue for DiskAccess {
    const EXPECTED: &'static str = "kernelspace or userspace";

    fn parse(text: &str) -> Option<Self> {
        match text {
            "kernelspace" => Some(Self::Kernelspace),
            "userspace" => Some(Self::Userspace),
            _ => None,
        }
    }

    fn to_text(&self) -> String {
        match self {
            Self::Kernelspace => "kernelspace".to_owned(),
            Self::Userspace => "userspace".to_owned(),
        }
    }
}

/// The parameters of a template; `None` if `--disk-parameters` does not take this name.
#[must_use]
pub fn disk_parameters_of(template: &str) -> Option<&'static [InheritedSpec]> {
    DISK_PARAMETERS.iter().find_map(|(name, specs)| (*name == template).then_some(*specs))
}

pub(super) fn is_default<T: Default + PartialEq>(overrides: &T) -> bool {
    *overrides == T::default()
}

/// The disk parameters that the disks in a node group inherit. The levels are combined for one
/// template at a time, so reading a template does not copy the others.
#[derive(Clone, Copy, Debug)]
pub struct DiskDefaults<'a> {
    pub(crate) cluster: &'a DiskOverrides,
    pub(crate) group: Option<&'a DiskOverrides>,
}

/// Declares [`DiskOverrides`] with one field per template, and one method of [`DiskDefaults`] per
/// template. Both are named after the template.
macro_rules! disk_overrides {
    ($($template:ident: $overrides:ty,)*) => {
        /// The disk parameters that the cluster or a node group sets.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct DiskOverrides {$(
            #[serde(default, skip_serializing_if = "is_default")]
            pub $template: $overrides,
        )*}

        impl DiskOverrides {
            /// The overrides of each template that has any.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, &dyn InheritedOverrides)> {
                let mut all: Vec<(&'static str, &dyn InheritedOverrides)> = Vec::new();
                $(if !self.$template.is_empty() {
                    all.push((stringify!($template), &self.$template));
                })*
                all.into_iter()
            }

            /// The overrides of one template; `None` if it has no parameters.
            pub fn get_mut(&mut self, template: &str) -> Option<&mut dyn InheritedOverrides> {
                match template {
                    $(stringify!($template) => Some(&mut self.$template),)*
                    _ => None,
                }
            }

            /// All parameters of one template, with defaults, as a JSON object.
            #[must_use]
            pub fn filled_json(&self, template: &str) -> Value {
                match template {
                    $(stringify!($template) => self.$template.filled().to_json(),)*
                    _ => json!({}),
                }
            }
        }

        impl DiskDefaults<'_> {
            $(
                /// The parameters of this template that the group or the cluster sets.
                #[must_use]
                pub fn $template(self) -> $overrides {
                    let cluster_level = &self.cluster.$template;
                    match self.group {
                        Some(group) => group.$template.apply_to(cluster_level),
                        None => cluster_level.clone(),
                    }
                }
            )*

            /// All effective parameters of one template, as a JSON object.
            #[must_use]
            pub fn filled_json(self, template: &str) -> Value {
                match template {
                    $(stringify!($template) => self.$template().filled().to_json(),)*
                    _ => json!({}),
                }
            }
        }
    };
}

pub(super) use disk_overrides;

impl DiskOverrides {
    /// The parameters that are set, as canonical text by template and name.
    #[must_use]
    pub fn to_texts(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        self.iter()
            .map(|(template, overrides)| (template.to_owned(), overrides.to_texts()))
            .collect()
    }
}
