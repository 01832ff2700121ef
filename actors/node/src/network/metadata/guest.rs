//! The data that the metadata service serves to a guest.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use gantry_model::config::GuestSpec;
use gantry_model::config::metadata::Metadata;
use gantry_model::params::{PrivateParams, SecretParams};

/// The data that the metadata service serves to one guest.
pub(crate) struct GuestMetadata {
    pub(crate) metadata: Metadata,
    pub(crate) secret: PrivateParams,
    /// The OS definition for a helper guest.
    pub(crate) package: Option<PathBuf>,
    /// Whether the guest has made a successful request.
    pub(crate) was_fetched: AtomicBool,
}

impl GuestMetadata {
    pub(crate) fn new(spec: &GuestSpec) -> Self {
        let metadata = spec.metadata.as_deref().cloned().unwrap_or_default();
        let (secret, package, was_fetched) = Default::default();
        Self { metadata, secret, package, was_fetched }
    }

    pub(crate) fn for_helper(spec: &GuestSpec, secret: &SecretParams, package: PathBuf) -> Self {
        let secret = match secret {
            SecretParams::Given(values) => values.clone(),
            SecretParams::Sealed { .. } => PrivateParams::default(),
        };
        Self { secret, package: Some(package), ..Self::new(spec) }
    }

    pub(crate) fn was_fetched(&self) -> bool {
        self.was_fetched.load(Ordering::Relaxed)
    }
}
