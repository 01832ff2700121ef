//! Envelope encryption of the secrets that are part of an instance or an opcode.
//!
//! There can be thousands of them, so they are sealed where they stand, with one data key. Only
//! that key is sealed with the cluster key, and has to be encrypted again when that one changes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gantry_link::identity::{CLUSTER_KEY_BYTES, ClusterKey, NONCE_BYTES};
use gantry_model::disks::SharedSecret;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::PARAMETER_DEFAULT;
use gantry_model::params::{PrivateParams, PrivateValue};
use gantry_model::trust::{SecretName, TrustChange};

use crate::context::MasterContext;

/// The key, decrypted. A cluster keeps it for life.
pub(crate) struct DataKey(Vec<u8>);

impl DataKey {
    /// Gives a new cluster its key.
    pub(crate) async fn create_if_missing(context: &MasterContext) -> Result<(), Fault> {
        let name = SecretName::data_key();
        if context.state().secrets.contains_key(&name) {
            return Ok(());
        }
        let mut bytes = [0; CLUSTER_KEY_BYTES];
        context.system.platform().fill_random(&mut bytes);
        let change = context.keys("create the data key", move |keys, state| {
            let secret = keys.seal(state, &name, &bytes)?;
            Ok(TrustChange::SecretSet { name, secret })
        });
        context.change_trust(vec![change.await?]).await
    }

    /// Fails on a node that lacks the cluster key.
    pub(crate) async fn of(context: &MasterContext) -> Result<&Self, Fault> {
        let open = || {
            context.keys("open the data key", |keys, state| {
                keys.unseal(state, &SecretName::data_key()).map(Self)
            })
        };
        context.data_key.get_or_try_init(open).await
    }

    /// The secret of a DRBD link: 128 bits in hexadecimal. DRBD takes 63 characters at most.
    pub(crate) fn link_secret(&self, salt: &SharedSecret) -> SharedSecret {
        let key = blake3::derive_key("gantry drbd link", &self.0);
        SharedSecret(blake3::keyed_hash(&key, salt.0.as_bytes()).to_hex()[..32].to_owned())
    }

    fn cipher(&self) -> ClusterKey {
        ClusterKey::new(blake3::derive_key("gantry private parameters", &self.0))
    }

    fn encrypt(&self, nonce: [u8; NONCE_BYTES], text: &str) -> Result<String, Fault> {
        let ciphertext = self.cipher().seal(nonce, &[], text.as_bytes()).map_err(|error| {
            Fault::from_error(FaultCode::InternalError, "seal a private parameter", &error)
        })?;
        Ok(STANDARD.encode([&nonce[..], &ciphertext].concat()))
    }

    fn decrypt(&self, sealed: &str) -> Option<String> {
        let bytes = STANDARD.decode(sealed).ok()?;
        let (nonce, ciphertext) = bytes.split_at_checked(NONCE_BYTES)?;
        String::from_utf8(self.cipher().open(nonce, &[], ciphertext).ok()?).ok()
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

/// Encrypts the plain values, except for the word that removes a parameter.
pub(crate) async fn seal_private(
    context: &MasterContext,
    params: &mut PrivateParams,
) -> Result<(), Fault> {
    for value in params.values_mut() {
        if let PrivateValue::Plain(text) = value
            && text != PARAMETER_DEFAULT
        {
            let mut nonce = [0; NONCE_BYTES];
            context.system.platform().fill_random(&mut nonce);
            let sealed = DataKey::of(context).await?.encrypt(nonce, text)?;
            *value = PrivateValue::Sealed { sealed };
        }
    }
    Ok(())
}

/// Decrypts the values that are sealed. Without any, it needs no key.
pub(crate) async fn open_private(
    context: &MasterContext,
    params: &mut PrivateParams,
) -> Result<(), Fault> {
    if params.is_sealed() { DataKey::of(context).await?.open(params) } else { Ok(()) }
}
