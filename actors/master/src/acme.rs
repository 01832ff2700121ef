//! The master's way out to the CA that issues the certificate of the gateways.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::acme::{AcmeSettings, KeyAndChain, KeyText};
use gantry_model::errors::Fault;
use parking_lot::Mutex;

/// Speaks ACME. The caller sets the deadlines, and the futures must not block.
pub trait AcmeClient: Send + Sync + 'static {
    /// Checks that the settings lead to an ACME directory. This changes nothing at the CA.
    fn check_directory(&self, settings: AcmeSettings) -> BoxFuture<'static, Result<(), Fault>>;

    /// Generates the key of an account.
    ///
    /// # Errors
    /// If the system provides no random numbers.
    fn generate_account_key(&self) -> Result<KeyText, Fault>;

    /// Makes one attempt to get a certificate for a new key. Creates the account if necessary.
    fn order(&self, order: AcmeOrder) -> BoxFuture<'static, Result<KeyAndChain, Fault>>;
}

/// One attempt to get a certificate.
#[derive(Debug)]
pub struct AcmeOrder {
    pub settings: AcmeSettings,
    pub account_key: KeyText,
    pub challenges: Challenges,
}

/// The answers to the challenges of the running order. They are not in the log, because a new
/// master begins a new order.
#[derive(Clone, Debug, Default)]
pub struct Challenges(Arc<Mutex<BTreeMap<String, String>>>);

impl Challenges {
    /// Makes all gateways answer `token` from now until the order ends.
    pub fn publish(&self, token: String, answer: String) {
        self.0.lock().insert(token, answer);
    }

    pub(crate) fn answers(&self) -> BTreeMap<String, String> {
        self.0.lock().clone()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
