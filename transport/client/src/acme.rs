//! Reads and changes the certificate that the master orders for the gateways.

use std::collections::BTreeMap;

use gantry_model::acme::{AcmeCommand, AcmeStatus, KeyAndChain};
use gantry_model::messages::{
    ChangeAcme, FetchAcmeKey, QueryAcme, QueryAcmeChallenges, cluster_path,
};

use crate::client::flatten_reply;
use crate::{Client, ClientError, READ_TIMEOUT};

impl Client {
    /// Returns the settings and the certificate; `None` if ACME is not enabled.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_acme(&self) -> Result<Option<AcmeStatus>, ClientError> {
        self.read(&cluster_path(), &QueryAcme {}).await
    }

    /// Returns the answers to the challenges of the running order, by token.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_acme_challenges(&self) -> Result<BTreeMap<String, String>, ClientError> {
        self.read(&cluster_path(), &QueryAcmeChallenges {}).await
    }

    /// Returns the certificate with its key, if there is one. Only an administrator may ask.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the master cannot unseal the key, and [`ClientError::GaveUp`] if
    /// there is no reply.
    pub async fn fetch_acme_key(&self) -> Result<Option<KeyAndChain>, ClientError> {
        self.read(&cluster_path(), &FetchAcmeKey {}).await
    }

    /// Stores a command. It does not wait for the order that may follow.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if it is refused. [`ClientError::Ask`] if there is no reply; it may
    /// then have been stored.
    pub async fn change_acme(&self, command: AcmeCommand) -> Result<(), ClientError> {
        let message = ChangeAcme { command };
        self.ask(&cluster_path(), &message, READ_TIMEOUT).await.and_then(flatten_reply)
    }
}
