//! The guests that have the metadata service, and the data that it serves to each.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use gantry_model::config::GuestSpec;
use gantry_model::config::metadata::Metadata;
use gantry_model::params::{PrivateParams, SecretParams};
use parking_lot::Mutex;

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

/// The running services, by the interface index of their tap device, which Linux does not reuse.
#[derive(Default)]
pub(crate) struct MetadataServices(Mutex<BTreeMap<u32, Weak<GuestMetadata>>>);

impl MetadataServices {
    /// Registers a service. Returns false if the tap device already has one.
    pub(crate) fn add(&self, index: u32, guest_data: &Arc<GuestMetadata>) -> bool {
        let mut services = self.0.lock();
        services.retain(|_, guest_data| guest_data.strong_count() > 0);
        let added = Arc::downgrade(guest_data);
        services.entry(index).or_insert_with(|| added.clone()).ptr_eq(&added)
    }
}
