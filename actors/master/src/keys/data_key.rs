//! Envelope encryption of the secrets that are part of an instance or an opcode.
//!
//! There can be thousands of them, so they are encrypted in place with a data key. Only the data
//! keys are sealed with the cluster key and must be resealed when it is rotated. Each rotation also
//! adds a data key, so that the old cluster key gives no access to values that are set later.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gantry_engine::state::ClusterState;
use gantry_link::identity::{CLUSTER_KEY_BYTES, ClusterKey, NONCE_BYTES};
use gantry_model::config::disks::SharedSecret;
use gantry_model::config::trust::{SealedText, TrustChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::KeyGeneration;
use gantry_model::names::SecretName;
use gantry_model::opcodes::PARAMETER_DEFAULT;
use gantry_model::params::{PrivateParams, PrivateValue};

use crate::context::MasterContext;
use crate::{CertificateSigner, SignError};

/// All data keys that the cluster has had, decrypted.
pub(crate) struct DataKeys {
    /// The cluster key that they were sealed with.
    generation: KeyGeneration,
    /// The oldest comes first. Never empty.
    keys: Vec<[u8; CLUSTER_KEY_BYTES]>,
}

impl DataKeys {
    /// Creates the first data key of a new cluster.
    pub(crate) async fn create_if_missing(context: &MasterContext) -> Result<(), Fault> {
        let name = SecretName::data_key();
        if context.state().secrets.contains_key(&name) {
            return Ok(());
        }
        let mut bytes = [0; CLUSTER_KEY_BYTES];
        context.system.platform().fill_random(&mut bytes);
        let change = context.with_signer("create the data key", move |keys, state| {
            let secret = keys.seal(state, &name, &bytes)?;
            Ok(TrustChange::SecretSet { name, secret })
        });
        context.change_trust(vec![change.await?]).await
    }

    /// A copy of the state with one more data key, from which to compute a rotation. The key then
    /// enters the log together with the new cluster key, and never under the old one.
    pub(crate) fn state_with_new_key(
        state: &ClusterState,
        signer: &dyn CertificateSigner,
        key: [u8; CLUSTER_KEY_BYTES],
    ) -> Result<ClusterState, SignError> {
        let name = SecretName::data_key();
        let mut extended = state.clone();
        if state.secrets.contains_key(&name) {
            let mut bytes = signer.unseal(state, &name)?;
            bytes.extend(key);
            let secret = signer.seal(state, &name, &bytes)?;
            extended.secrets.insert(name, Arc::new(secret));
        }
        Ok(extended)
    }

    /// Returns the cached keys, or unseals them. Fails on a node that lacks the cluster key.
    pub(crate) async fn load(context: &MasterContext) -> Result<Arc<Self>, Fault> {
        let generation = context.state().trust.key_generation;
        if let Some(cached) = Self::cached(context).filter(|keys| keys.generation == generation) {
            return Ok(cached);
        }
        let opened = context
            .with_signer("open the data keys", |signer, state| {
                let keys = signer.unseal(state, &SecretName::data_key())?.as_chunks().0.to_vec();
                if keys.is_empty() {
                    return Err(SignError { reason: "the log has no data key".to_owned() });
                }
                Ok(Arc::new(Self { generation: state.trust.key_generation, keys }))
            })
            .await?;
        *context.data_keys.lock() = Some(Arc::clone(&opened));
        Ok(opened)
    }

    fn cached(context: &MasterContext) -> Option<Arc<Self>> {
        context.data_keys.lock().clone()
    }

    /// The secret of a DRBD link: 128 bits in hexadecimal. DRBD takes 63 characters at most.
    ///
    /// It always comes from the oldest key, because both ends must agree whenever each was set up.
    pub(crate) async fn derive_link_secret(
        context: &MasterContext,
        salt: &SharedSecret,
    ) -> Result<SharedSecret, Fault> {
        let data_keys = match Self::cached(context) {
            Some(cached) => cached,
            None => Self::load(context).await?,
        };
        let key = blake3::derive_key("gantry drbd link", &data_keys.keys[0]);
        Ok(SharedSecret(blake3::keyed_hash(&key, salt.0.as_bytes()).to_hex()[..32].to_owned()))
    }

    fn encrypt(&self, nonce: [u8; NONCE_BYTES], text: &str) -> Result<String, Fault> {
        let newest = self.keys.last().expect("there is a data key");
        let ciphertext = cipher(newest).seal(nonce, &[], text.as_bytes()).map_err(|error| {
            Fault::from_error(FaultCode::InternalError, "seal a private parameter", &error)
        })?;
        Ok(STANDARD.encode([&nonce[..], &ciphertext].concat()))
    }

    fn decrypt(&self, sealed: &str) -> Option<String> {
        let bytes = STANDARD.decode(sealed).ok()?;
        let (nonce, ciphertext) = bytes.split_at_checked(NONCE_BYTES)?;
        let open = |key| cipher(key).open(nonce, &[], ciphertext).ok();
        String::from_utf8(self.keys.iter().rev().find_map(open)?).ok()
    }

    /// Decrypts the values that are sealed.
    pub(crate) fn open(&self, params: &mut PrivateParams) -> Result<(), Fault> {
        for value in params.values_mut() {
            if let PrivateValue::Sealed { sealed } = value {
                let text = self.decrypt(sealed).ok_or_else(|| {
                    let text = "a private parameter was sealed with another key; set it again";
                    Fault::new(FaultCode::WrongState, text)
                })?;
                *value = PrivateValue::Plain(text);
            }
        }
        Ok(())
    }
}

fn cipher(key: &[u8; CLUSTER_KEY_BYTES]) -> ClusterKey {
    ClusterKey::new(blake3::derive_key("gantry private parameters", key))
}

pub(crate) async fn seal_text(context: &MasterContext, text: &str) -> Result<SealedText, Fault> {
    let mut nonce = [0; NONCE_BYTES];
    context.system.platform().fill_random(&mut nonce);
    DataKeys::load(context).await?.encrypt(nonce, text).map(SealedText)
}

/// `what` names the secret in the fault.
pub(crate) async fn unseal_text(
    context: &MasterContext,
    what: &str,
    sealed: &SealedText,
) -> Result<String, Fault> {
    DataKeys::load(context).await?.decrypt(&sealed.0).ok_or_else(|| {
        Fault::new(FaultCode::WrongState, format!("{what} was sealed with another cluster key"))
    })
}

/// Encrypts the plain values, except for the keyword that removes a parameter.
pub(crate) async fn seal_private(
    context: &MasterContext,
    params: &mut PrivateParams,
) -> Result<(), Fault> {
    for value in params.values_mut() {
        if let PrivateValue::Plain(text) = value
            && text != PARAMETER_DEFAULT
        {
            let SealedText(sealed) = seal_text(context, text).await?;
            *value = PrivateValue::Sealed { sealed };
        }
    }
    Ok(())
}

/// Decrypts the sealed values. Needs no key if there are none.
pub(crate) async fn unseal_private(
    context: &MasterContext,
    params: &mut PrivateParams,
) -> Result<(), Fault> {
    if params.is_sealed() { DataKeys::load(context).await?.open(params) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(count: u8) -> DataKeys {
        let keys = (0..count).map(|byte| [byte; CLUSTER_KEY_BYTES]).collect();
        DataKeys { generation: KeyGeneration(count.into()), keys }
    }

    #[test]
    fn a_value_can_be_decrypted_after_a_rotation() {
        let sealed = keys(1).encrypt([0; NONCE_BYTES], "old").expect("sealed");
        assert_eq!(keys(3).decrypt(&sealed).as_deref(), Some("old"));
    }

    #[test]
    fn old_keys_cannot_decrypt_a_value_sealed_after_a_rotation() {
        let sealed = keys(3).encrypt([0; NONCE_BYTES], "new").expect("sealed");
        assert_eq!(keys(2).decrypt(&sealed), None);
    }
}
