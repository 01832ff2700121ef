//! Checks of the OS parameters that an instance may have.
//!
//! The OS definition checks them again before its scripts run (see the `os` module).

use std::collections::BTreeMap;

use gantry_model::config::cloud_init;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::PARAMETER_DEFAULT;
use gantry_model::params::{PrivateParams, SecretParams};

use crate::steps::os_parameters::OS_IMAGE;

fn refuse(text: String) -> Result<(), Fault> {
    Err(Fault::new(FaultCode::WrongInput, text))
}

/// Checks a value of [`OS_IMAGE`].
pub(crate) fn check_image(location: &str) -> Result<(), Fault> {
    gantry_model::config::images::check_image_location(location)
        .or_else(|accepted| refuse(format!("{OS_IMAGE} must be {accepted}")))
}

/// Checks the new value of [`OS_IMAGE`], unless the change removes the parameter.
pub(crate) fn check_new_image(changes: &BTreeMap<String, String>) -> Result<(), Fault> {
    match changes.get(OS_IMAGE) {
        Some(location) if location != PARAMETER_DEFAULT => check_image(location),
        _ => Ok(()),
    }
}

/// Returns the private parameters after a change. A private parameter is also removed if its
/// removal is requested among the public parameters.
pub(crate) fn apply_private_changes<'a>(
    old: &PrivateParams,
    public: impl Iterator<Item = (&'a String, &'a String)>,
    private: &PrivateParams,
) -> PrivateParams {
    let removed = public.filter(|(_, value)| *value == PARAMETER_DEFAULT);
    let removed = removed.map(|(name, value)| (name.clone(), value.clone())).collect();
    old.merged_with(&removed).merged_with(private).without_value(PARAMETER_DEFAULT)
}

/// The public, private and secret OS parameters of an instance or an opcode.
pub(crate) struct OsParams<'a> {
    public: &'a BTreeMap<String, String>,
    private: &'a PrivateParams,
    secret: &'a SecretParams,
}

impl<'a> OsParams<'a> {
    pub(crate) fn new(
        public: &'a BTreeMap<String, String>,
        private: &'a PrivateParams,
        secret: &'a SecretParams,
    ) -> Self {
        Self { public, private, secret }
    }

    /// Checks that [`OS_IMAGE`] is public and that no name appears in more than one kind.
    pub(crate) fn check(&self) -> Result<(), Fault> {
        let hidden = || {
            let private = self.private.names().map(|name| (name, "private"));
            private.chain(self.secret.names().map(|name| (name, "secret")))
        };
        if let Some((name, kind)) = hidden().find(|(name, _)| *name == OS_IMAGE) {
            return refuse(format!(
                "OS parameter {name} cannot be {kind}: jobs show which image they copy"
            ));
        }
        let mut seen: BTreeMap<&str, &str> =
            self.public.keys().map(|name| (name.as_str(), "public")).collect();
        for (name, kind) in hidden() {
            if let Some(before) = seen.insert(name, kind) {
                return refuse(format!(
                    "Cannot assign multiple values to OS parameters: {name:?} is given as a \
                     {before} and as a {kind} one"
                ));
            }
        }
        Ok(())
    }

    /// Checks that an instance without an OS has only the parameters that an image accepts.
    pub(crate) fn check_allowed_for_os(&self, os: &str) -> Result<(), Fault> {
        let has_image = self.public.contains_key(OS_IMAGE);
        let is_for_cloud_init = |name: &&str| has_image && cloud_init::PARAMETERS.contains(name);
        let public = self.public.keys().map(String::as_str).filter(|name| !is_for_cloud_init(name));
        let is_seed = |name: &&str| has_image && *name == cloud_init::HOST_KEY_SEED;
        let private = self.private.names().filter(|name| !is_seed(name));
        let mut names = public.chain(private).chain(self.secret.names());
        match names.find(|name| os.is_empty() && *name != OS_IMAGE) {
            Some(name) => refuse(format!(
                "unknown OS parameter {name:?}: unless you name an OS with -o, only {OS_IMAGE} is \
                 allowed, and with it the public parameters of cloud-init"
            )),
            None => Ok(()),
        }
    }
}
