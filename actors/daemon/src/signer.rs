//! The keyring of a master candidate.
//!
//! The keyring owns the cluster key, a file with mode 0600 in the state directory. It uses the key
//! to open the sealed secrets in the replicated log, such as the CA's private key. The master
//! decides when something is sealed, signed or sent to another node.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_link::identity::{
    CertificateAuthority, ClusterKey, ClusterUuid as LinkCluster, Fingerprint, IdentityDir,
    NONCE_BYTES, Trust,
};
use gantry_master::{CertificateSigner, SignError};
use gantry_model::config::trust::{CaRecord, SealedSecret, TrustChange};
use gantry_model::ids::KeyGeneration;
use gantry_model::messages::ClusterKeyReply;
use gantry_model::names::SecretName;
use gantry_runtime::Platform;
use gantry_wire::Role;
use parking_lot::Mutex;
use uuid::Uuid;

/// How many replaced keys stay in memory. A key operation takes seconds at most, so it hardly ever
/// overlaps more than one rotation.
const REPLACED_KEYS_MAX: usize = 4;

/// The cluster keys of one master candidate.
pub struct Keyring {
    cluster: LinkCluster,
    dir: IdentityDir,
    platform: Platform,
    /// The keys by generation: the current one and, until a rotation is committed, the next one.
    keys: Mutex<BTreeMap<u64, ClusterKey>>,
    /// Keys that have been removed from the file. An operation that has waited for its thread
    /// during a rotation still has a state from before it.
    replaced_keys: Mutex<BTreeMap<u64, ClusterKey>>,
}

impl Keyring {
    /// Loads the cluster keys from `dir`.
    ///
    /// # Errors
    /// `IdentityError` if the key file cannot be read.
    pub fn open(
        cluster: LinkCluster,
        dir: IdentityDir,
        platform: Platform,
    ) -> Result<Self, gantry_link::identity::IdentityError> {
        let keys = Mutex::new(dir.load_cluster_keys()?);
        Ok(Self { cluster, dir, platform, keys, replaced_keys: Mutex::default() })
    }

    /// The generation of the newest stored cluster key.
    #[must_use]
    pub fn newest_generation(&self) -> Option<KeyGeneration> {
        let keys = self.keys.lock();
        keys.keys().next_back().copied().map(KeyGeneration)
    }

    /// Durably stores a cluster key received from the leader. Drops older keys, because the log's
    /// secrets are now sealed with this one.
    ///
    /// # Errors
    /// [`SignError`] if the key is malformed or cannot be written.
    pub fn accept_key(&self, received: &ClusterKeyReply) -> Result<(), SignError> {
        let key = ClusterKey::from_bytes(&received.key).map_err(|error| sign_error(&error))?;
        self.update_keys(|keys| {
            keys.insert(received.generation.0, key);
            keys.retain(|generation, _| *generation >= received.generation.0);
        })
    }

    fn update_keys(
        &self,
        change: impl FnOnce(&mut BTreeMap<u64, ClusterKey>),
    ) -> Result<(), SignError> {
        let mut keys = self.keys.lock();
        let mut changed = keys.clone();
        change(&mut changed);
        if *keys != changed {
            self.dir.save_cluster_keys(&changed).map_err(|error| sign_error(&error))?;
            let previous = std::mem::replace(&mut *keys, changed);
            let mut replaced = self.replaced_keys.lock();
            replaced.extend(previous.into_iter().filter(|(old, _)| !keys.contains_key(old)));
            while replaced.len() > REPLACED_KEYS_MAX {
                replaced.pop_first();
            }
        }
        Ok(())
    }

    fn key(&self, generation: KeyGeneration) -> Result<ClusterKey, SignError> {
        let keys = self.keys.lock();
        let replaced = self.replaced_keys.lock();
        let key = keys.get(&generation.0).or_else(|| replaced.get(&generation.0));
        key.cloned().ok_or_else(|| SignError {
            reason: format!("this node does not have the cluster key of generation {generation}"),
        })
    }

    /// Returns the key of a future generation, and creates and stores it on first use. Repeated
    /// calls must return the same key, because an entry sealed with it may still be committed.
    fn get_or_create_key(&self, generation: KeyGeneration) -> Result<ClusterKey, SignError> {
        let mut bytes = [0; gantry_link::identity::CLUSTER_KEY_BYTES];
        self.platform.fill_random(&mut bytes);
        self.update_keys(|keys| {
            keys.entry(generation.0).or_insert_with(|| ClusterKey::new(bytes));
        })?;
        self.key(generation)
    }

    fn seal_with_generation(
        &self,
        generation: KeyGeneration,
        name: &SecretName,
        secret: &[u8],
    ) -> Result<SealedSecret, SignError> {
        let mut nonce = [0; NONCE_BYTES];
        self.platform.fill_random(&mut nonce);
        let associated_data = self.associated_data(generation, name);
        let sealed = self.key(generation)?.seal(nonce, &associated_data, secret);
        let sealed = sealed.map_err(|error| sign_error(&error))?;
        Ok(SealedSecret { generation, nonce: nonce.to_vec(), sealed })
    }

    fn open_secret(&self, state: &ClusterState, name: &SecretName) -> Result<Vec<u8>, SignError> {
        let secret = state
            .secrets
            .get(name)
            .ok_or_else(|| SignError { reason: format!("there is no secret {name} in the log") })?;
        let associated_data = self.associated_data(secret.generation, name);
        self.key(secret.generation)?
            .open(&secret.nonce, &associated_data, &secret.sealed)
            .map_err(|error| SignError { reason: format!("secret {name}: {error}") })
    }

    /// The AEAD associated data, which binds a secret to its cluster, key generation and name.
    fn associated_data(&self, generation: KeyGeneration, name: &SecretName) -> Vec<u8> {
        format!("gantry/{}/{generation}/{name}", self.cluster).into_bytes()
    }

    fn unseal_signing_authority(
        &self,
        state: &ClusterState,
    ) -> Result<(CertificateAuthority, CaRecord), SignError> {
        let record =
            state.trust.signing.clone().ok_or_else(|| SignError {
                reason: "the cluster has no CA in its log".to_owned(),
            })?;
        let pem = self.open_secret(state, &SecretName::ca_key(&record.fingerprint))?;
        let pem = String::from_utf8(pem).map_err(|error| sign_error(&error))?;
        let authority = CertificateAuthority::from_pem(self.cluster, &pem);
        let authority = authority.map_err(|error| sign_error(&error))?;
        Ok((authority.with_revision(state.revision.0), record))
    }

    fn now_unix_s(&self) -> u64 {
        self.platform.clock().wall().as_secs()
    }
}

impl CertificateSigner for Keyring {
    fn bootstrap_changes(&self, state: &ClusterState) -> Result<Vec<TrustChange>, SignError> {
        if state.trust.signing.is_some() {
            return Ok(Vec::new());
        }
        let stored = self.dir.load_authority(self.cluster).map_err(|error| sign_error(&error))?;
        let authority = stored.ok_or_else(|| SignError {
            reason: format!(
                "neither the log nor {} holds the cluster's CA",
                self.dir.path().display()
            ),
        })?;
        let record = authority_record(&authority, String::new());
        let name = SecretName::ca_key(&record.fingerprint);
        let pem = authority.to_pem();
        let current = state.trust.key_generation;
        let sealing = if current == KeyGeneration::default() {
            let next = current.next();
            self.get_or_create_key(next)?;
            let secrets = BTreeMap::from([(
                name.clone(),
                self.seal_with_generation(next, &name, pem.as_bytes())?,
            )]);
            TrustChange::KeyRotate { expected: current, secrets }
        } else {
            let secret = self.seal_with_generation(current, &name, pem.as_bytes())?;
            TrustChange::SecretSet { name, secret }
        };
        Ok(vec![sealing, TrustChange::AuthorityFound(record)])
    }

    fn remove_obsolete_keys(&self, state: &ClusterState) -> Result<(), SignError> {
        // Verify that the sealed copies can be opened before deleting any other copy.
        for name in state.secrets.keys() {
            self.open_secret(state, name)?;
        }
        self.unseal_signing_authority(state)?;
        self.dir.remove_authority().map_err(|error| sign_error(&error))?;
        let current = state.trust.key_generation;
        self.update_keys(|keys| keys.retain(|generation, _| *generation >= current.0))
    }

    fn sign(
        &self,
        state: &ClusterState,
        role: Role,
        id: Uuid,
        csr_der: &[u8],
    ) -> Result<Vec<Vec<u8>>, SignError> {
        let (authority, record) = self.unseal_signing_authority(state)?;
        let issued = authority.issue(csr_der, role, id, self.now_unix_s());
        let mut chain = issued.map_err(|error| sign_error(&error))?;
        let is_rotating = state.trust.other.is_some() || state.trust.retiring.is_some();
        if is_rotating && !record.cross_certificate.is_empty() {
            let cross = Trust::from_pem(self.cluster, &record.cross_certificate);
            let cross = cross.map_err(|error| sign_error(&error))?.authorities;
            // Insert the cross-certificate before the CA's own, which comes last by convention.
            let index = chain.len().saturating_sub(1);
            chain.splice(index..index, cross.iter().map(|der| der.to_vec()));
        }
        Ok(chain)
    }

    fn create_authority(
        &self,
        state: &ClusterState,
    ) -> Result<(CaRecord, SealedSecret), SignError> {
        let (current, _) = self.unseal_signing_authority(state)?;
        let now = self.now_unix_s();
        let successor =
            CertificateAuthority::create(self.cluster, now).map_err(|error| sign_error(&error))?;
        let cross = current.cross_certify(&successor, now).map_err(|error| sign_error(&error))?;
        let cross = Trust { cluster: self.cluster, authorities: vec![cross], retiring: None };
        let record = authority_record(&successor, cross.to_pem());
        let name = SecretName::ca_key(&record.fingerprint);
        let pem = successor.to_pem();
        let secret =
            self.seal_with_generation(state.trust.key_generation, &name, pem.as_bytes())?;
        Ok((record, secret))
    }

    fn cluster_key(&self, state: &ClusterState) -> Result<ClusterKeyReply, SignError> {
        let generation = state.trust.key_generation;
        let key = self.key(generation)?.bytes().to_vec();
        Ok(ClusterKeyReply { generation, key })
    }

    fn unseal(&self, state: &ClusterState, name: &SecretName) -> Result<Vec<u8>, SignError> {
        self.open_secret(state, name)
    }

    fn seal(
        &self,
        state: &ClusterState,
        name: &SecretName,
        secret: &[u8],
    ) -> Result<SealedSecret, SignError> {
        self.seal_with_generation(state.trust.key_generation, name, secret)
    }

    fn create_next_cluster_key(&self, state: &ClusterState) -> Result<TrustChange, SignError> {
        let expected = state.trust.key_generation;
        let next = expected.next();
        self.get_or_create_key(next)?;
        let mut secrets = BTreeMap::new();
        for name in state.secrets.keys() {
            let secret = self.open_secret(state, name)?;
            secrets.insert(name.clone(), self.seal_with_generation(next, name, &secret)?);
        }
        Ok(TrustChange::KeyRotate { expected, secrets })
    }
}

fn authority_record(authority: &CertificateAuthority, cross_certificate: String) -> CaRecord {
    CaRecord {
        fingerprint: Fingerprint::from_der(authority.certificate()).to_string(),
        certificate: authority.trust().to_pem(),
        cross_certificate,
    }
}

fn sign_error(error: &(dyn std::error::Error + 'static)) -> SignError {
    SignError { reason: gantry_wire::ErrorChain(error).to_string() }
}

#[cfg(test)]
mod tests;
