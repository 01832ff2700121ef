//! OS definitions: directories of scripts that install guests. See ganeti-os-interface(7).

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::images::{IMAGE_OS, image_name_of};
use crate::params::{HvOverrides, HypervisorDefaults};

/// The OS parameter that names an image for disk 0.
pub const OS_IMAGE: &str = "os-image";

/// The versions of Ganeti's OS interface that Gantry supports, lowest first.
pub const API_VERSIONS: [u32; 3] = [10, 15, 20];

/// The highest version that Gantry supports, which the cluster reports as its OS API version.
pub const API_NEWEST: u32 = API_VERSIONS[API_VERSIONS.len() - 1];

/// The first version with variants.
pub const API_WITH_VARIANTS: u32 = 15;

/// The first version with parameters and a `verify` script.
pub const API_WITH_PARAMETERS: u32 = 20;

/// A directory in a node's search path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OsDefinition {
    /// The name of the directory.
    pub name: String,
    /// Its absolute path.
    pub path: String,
    /// A human-readable reason why the definition cannot be used.
    pub problem: Option<String>,
    /// All versions that it declares.
    pub api_versions: Vec<u32>,
    /// If there are any, an instance must name one.
    pub variants: Vec<String>,
    /// Names and descriptions.
    pub parameters: Vec<(String, String)>,
    /// False if it has a script `create_untrusted`.
    pub trusted: bool,
}

impl OsDefinition {
    /// The highest version that both Gantry and the definition support; 0 if there is none.
    #[must_use]
    pub fn api_version(&self) -> u32 {
        API_VERSIONS
            .into_iter()
            .rfind(|version| self.api_versions.contains(version))
            .unwrap_or_default()
    }
}

/// The name and the variant of `name+variant`; the variant is empty if there is none.
#[must_use]
pub fn split_variant(os: &str) -> (&str, &str) {
    os.split_once('+').unwrap_or((os, ""))
}

/// Why a node cannot use an OS.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OsError {
    #[error("OS {name:?} is not in the search path; see `gnt-os diagnose`")]
    NotFound { name: String },
    #[error("OS {name:?} is invalid: {problem}")]
    Invalid {
        name: String,
        /// What the node has reported in [`OsDefinition::problem`].
        problem: String,
    },
}

/// Finds the definition that a node uses for `os`, which may have a variant. `definitions` is in
/// search path order. The name is only compared, never used as a path, so it cannot escape.
///
/// # Errors
/// [`OsError::NotFound`], or [`OsError::Invalid`] if the first match is invalid.
pub fn find_usable<'a>(
    definitions: &'a [OsDefinition],
    os: &str,
) -> Result<&'a OsDefinition, OsError> {
    let name = split_variant(os).0;
    let Some(definition) = definitions.iter().find(|definition| definition.name == name) else {
        return Err(OsError::NotFound { name: name.to_owned() });
    };
    match &definition.problem {
        Some(problem) => Err(OsError::Invalid { name: name.to_owned(), problem: problem.clone() }),
        None => Ok(definition),
    }
}

/// The environment variable that passes an OS parameter to the scripts.
#[must_use]
pub fn parameter_variable(parameter: &str) -> String {
    format!("OSP_{}", parameter.to_uppercase().replace('-', "_"))
}

/// A script of a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OsScript {
    /// Checks the parameters.
    Verify,
    /// Installs the guest.
    Create,
    /// Changes the host name in the guest.
    Rename,
    /// Writes a disk to its output.
    Export,
    /// Restores a disk from its input.
    Import,
}

impl OsScript {
    /// The name of its file.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Verify => "verify",
            Self::Create => "create",
            Self::Rename => "rename",
            Self::Export => "export",
            Self::Import => "import",
        }
    }
}

/// Cluster-wide settings for operating systems. An OS name may include a variant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OsSettings {
    /// Operating systems that `gnt-os list` leaves out.
    pub hidden: Vec<String>,
    /// Operating systems that new instances must not use.
    pub blacklisted: Vec<String>,
    /// Default OS parameters, by OS.
    pub parameters: BTreeMap<String, BTreeMap<String, String>>,
    /// Default hypervisor parameters by OS, with at most one entry for each hypervisor.
    pub hvparams: BTreeMap<String, Vec<HvOverrides>>,
}

/// An OS without its variant. Each image counts as a variant of [`IMAGE_OS`].
#[must_use]
pub fn base_os_name(os: &str) -> &str {
    image_name_of(os).map_or(split_variant(os).0, |_| IMAGE_OS)
}

impl OsSettings {
    /// The effective OS parameters of an instance: `own` overrides the variant's defaults, which
    /// override the OS's.
    #[must_use]
    pub fn effective_parameters(
        &self,
        os: &str,
        own: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let levels = [self.parameters.get(base_os_name(os)), self.parameters.get(os), Some(own)];
        levels.into_iter().flatten().flat_map(Clone::clone).collect()
    }

    /// The default hypervisor parameters for `os`: the variant's override the OS's, which override
    /// the cluster's.
    #[must_use]
    pub fn hypervisor_defaults<'a>(
        &self,
        os: &str,
        cluster: &'a HypervisorDefaults,
    ) -> Cow<'a, HypervisorDefaults> {
        let mut defaults = Cow::Borrowed(cluster);
        for overrides in
            [base_os_name(os), os].into_iter().filter_map(|name| self.hvparams.get(name)).flatten()
        {
            let params = overrides.apply_to(&defaults);
            defaults.to_mut().put(params);
        }
        defaults
    }

    /// The hypervisor parameters as Ganeti's `os_hvp` has them: by OS and hypervisor.
    #[must_use]
    pub fn hvparams_tree(&self) -> BTreeMap<&str, BTreeMap<&str, BTreeMap<&str, String>>> {
        let by_hypervisor = |entries: &[HvOverrides]| {
            entries.iter().map(|entry| (entry.kind().as_str(), entry.rows())).collect()
        };
        self.hvparams.iter().map(|(os, entries)| (os.as_str(), by_hypervisor(entries))).collect()
    }

    /// Whether `os`, or all of its variants, are blacklisted.
    #[must_use]
    pub fn is_blacklisted(&self, os: &str) -> bool {
        self.blacklisted.iter().any(|entry| entry == os || entry == base_os_name(os))
    }
}

/// A change to an entry of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ListChange {
    /// Adds the entry unless it is already present.
    Add,
    /// Removes the entry if it is present.
    Remove,
}
