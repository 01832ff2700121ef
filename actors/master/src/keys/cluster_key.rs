//! Bootstraps and rotates the cluster key, which seals the secrets in the log.
//!
//! The sealing itself is done by the daemon's [`CertificateSigner`](crate::CertificateSigner).

use gantry_link::identity::CLUSTER_KEY_BYTES;
use gantry_model::errors::Fault;
use gantry_model::ids::KeyGeneration;

use crate::context::MasterContext;
use crate::keys::data_key::DataKeys;

/// Moves keys that exist only in this node's files into the log, at the start of a master term.
/// A failure is only logged: the master can do everything except issue certificates and use
/// secrets.
pub(crate) async fn bootstrap(context: &MasterContext) {
    if let Err(fault) = try_bootstrap(context).await {
        tracing::error!(
            fault = fault.one_line(),
            "the cluster's CA cannot be used; no certificates can be issued"
        );
    }
}

async fn try_bootstrap(context: &MasterContext) -> Result<(), Fault> {
    let changes = context
        .with_signer("look for the cluster's CA", |keys, state| keys.bootstrap_changes(state))
        .await?;
    if !changes.is_empty() {
        context.change_trust(changes).await?;
        tracing::info!("the CA's key was sealed into the log");
    }
    DataKeys::create_if_missing(context).await?;
    context
        .with_signer("remove keys that are in the log", |keys, state| {
            keys.remove_obsolete_keys(state)
        })
        .await
}

/// Reseals every secret with a new cluster key, so that the old key can open none of them. Called
/// after a master candidate has left the Raft group, and before a new CA key is sealed.
pub(crate) async fn rotate(context: &MasterContext) -> Result<KeyGeneration, Fault> {
    let mut data_key = [0; CLUSTER_KEY_BYTES];
    context.system.platform().fill_random(&mut data_key);
    let change = context
        .with_signer("re-encrypt the secrets", move |keys, state| {
            keys.create_next_cluster_key(&DataKeys::state_with_new_key(state, keys, data_key)?)
        })
        .await?;
    context.change_trust(vec![change]).await?;
    context
        .with_signer("forget the old cluster key", |keys, state| keys.remove_obsolete_keys(state))
        .await?;
    Ok(context.state().trust.key_generation)
}
