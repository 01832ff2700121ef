//! The `ext` template: volumes that the scripts of an external storage provider manage.

use std::collections::BTreeMap;

use super::{Backing, DiskAccess, DiskKind, DiskLocation, Features, Lookup, NewDisk, Reach, Rules};
use crate::params::inherited_params;
use crate::search_paths::is_program_name;

/// The key of the provider's name among the parameters of a new disk.
pub const PROVIDER: &str = "provider";

/// The pool of the template as a whole. The pool of a disk is its provider, whose name cannot
/// contain a blank.
pub const EXT_POOL: &str = "external storage";

inherited_params! {
    /// The parameters of new `ext` disks.
    ExtParams, ExtOverrides {
        access "access": DiskAccess = DiskAccess::Kernelspace;
    }
}

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::Provider,
        userspace_access: true,
        lookup: Lookup::Attach,
        ..Features::NONE
    },
    ganeti_name: "ext",
    reach: Reach::Everywhere,
    kind: DiskKind::BlockDevice,
    pool: |_| EXT_POOL,
    locate,
    pool_of: |location| location.provider().unwrap_or_default(),
    id,
};

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let mut parameters = new.ext_params.clone();
    let provider = parameters.remove(PROVIDER).unwrap_or_default();
    parameters.remove(super::ACCESS);
    let name = format!("{}.ext.disk{}", new.uuid, new.index);
    DiskLocation::Ext {
        provider,
        name,
        parameters,
        userspace: new.is_userspace(new.defaults.disk_overrides().ext().filled().access),
        label: None,
    }
}

fn id(location: &DiskLocation) -> Vec<(&'static str, String)> {
    let DiskLocation::Ext { provider, name, .. } = location else { return Vec::new() };
    vec![("DRIVER", provider.clone()), ("ID", name.clone())]
}

/// Why the parameters of an `ext` disk are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExtParamsError {
    #[error("template ext needs provider=NAME")]
    NoProvider,
    #[error("{name:?} is no provider's name")]
    InvalidProvider { name: String },
    #[error("parameter {key:?} cannot be passed to a script")]
    InvalidParameter { key: String },
}

impl DiskLocation {
    /// The name of its external provider, if it has one.
    #[must_use]
    pub fn provider(&self) -> Option<&str> {
        if let Self::Ext { provider, .. } = self { Some(provider) } else { None }
    }

    /// The options that give a new disk the same provider and parameters. Empty without a provider.
    #[must_use]
    pub fn provider_options(&self) -> BTreeMap<String, String> {
        let Self::Ext { provider, parameters, .. } = self else { return BTreeMap::new() };
        let mut options = parameters.clone();
        options.insert(PROVIDER.to_owned(), provider.clone());
        options
    }
}

/// Checks that the parameters name a provider and can be passed to its scripts as variables.
///
/// # Errors
/// An [`ExtParamsError`] if the provider is missing or invalid, or a parameter is invalid.
pub fn check_ext_params(parameters: &BTreeMap<String, String>) -> Result<(), ExtParamsError> {
    let is_word = |key: &str| key.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let is_bad = |(key, value): &(&String, &String)| {
        key.is_empty() || !is_word(key) || value.len() > 4096 || value.contains('\0')
    };
    match (parameters.get(PROVIDER), parameters.iter().find(is_bad)) {
        (None, _) => Err(ExtParamsError::NoProvider),
        (Some(name), _) if !is_program_name(name) => {
            Err(ExtParamsError::InvalidProvider { name: name.clone() })
        }
        (_, Some((key, _))) => Err(ExtParamsError::InvalidParameter { key: key.clone() }),
        _ => Ok(()),
    }
}
