//! Instances that another cluster may read if it knows their secret.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_link::identity::{Fingerprint, JoinToken};
use gantry_model::config::Volume;
use gantry_model::config::exports::{ExportConfig, HANDSHAKE_SECRET_KEY};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::PrivateParams;
use parking_lot::{Mutex, MutexGuard};

pub(crate) struct Offer {
    secret_hash: [u8; 32],
    pub(crate) config: ExportConfig,
    pub(crate) disks: Vec<Volume>,
}

/// The secret of a request matches no offer.
#[derive(Debug, thiserror::Error)]
#[error("no instance is offered with this secret; its daemon may have restarted")]
pub(crate) struct UnknownSecret;

/// The open offers. They are lost when the daemon stops, which fails the move.
#[derive(Default)]
pub(crate) struct CrossClusterOffers(Mutex<BTreeMap<InstanceUuid, Arc<Offer>>>);

impl CrossClusterOffers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, Arc<Offer>>> {
        self.0.lock()
    }

    pub(crate) fn add(
        &self,
        instance: InstanceUuid,
        secret: &PrivateParams,
        config: ExportConfig,
        disks: Vec<Volume>,
    ) {
        let offer = secret.reveal(HANDSHAKE_SECRET_KEY).map(|secret| {
            Arc::new(Offer {
                secret_hash: Fingerprint::from_der(secret.as_bytes()).0,
                config,
                disks,
            })
        });
        self.lock().extend(offer.map(|offer| (instance, offer)));
    }

    pub(crate) fn withdraw(&self, instance: InstanceUuid) {
        self.lock().remove(&instance);
    }

    pub(crate) fn check(&self, secret: &str) -> Result<Arc<Offer>, UnknownSecret> {
        let matches_secret =
            |offer: &&Arc<Offer>| JoinToken::secret_matches(secret.as_bytes(), &offer.secret_hash);
        self.lock().values().find(matches_secret).cloned().ok_or(UnknownSecret)
    }
}
