//! The certificate authority of a simulated cluster.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_link::identity::Fingerprint;
use gantry_master::{CertificateSigner, SignError};
use gantry_model::config::trust::{CaRecord, SealedSecret, TrustChange};
use gantry_model::ids::KeyGeneration;
use gantry_model::messages::ClusterKeyReply;
use gantry_model::names::SecretName;
use gantry_wire::Role;
use sha2::{Digest, Sha256};
use uuid::Uuid;

/// A fake CA whose certificates are derived from the request and whose keys are derived from their
/// generation. The simulated network trusts roles without certificates, and real signatures vary in
/// length, which would make runs nondeterministic.
#[derive(Clone, Copy, Debug, Default)]
pub struct SimAuthority;

fn digest(parts: &[&[u8]]) -> Vec<u8> {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().to_vec()
}

fn authority_record(number: usize, cross_certificate: String) -> CaRecord {
    let certificate = format!("authority {number}\n");
    let fingerprint = Fingerprint::from_der(certificate.as_bytes()).to_string();
    CaRecord { fingerprint, certificate, cross_certificate }
}

/// Inverts all bits, so it is its own inverse. It only keeps tests from finding secrets in the log.
fn mask(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| !byte).collect()
}

fn seal(generation: KeyGeneration, secret: &[u8]) -> SealedSecret {
    SealedSecret { generation, nonce: vec![0; 12], sealed: mask(secret) }
}

impl CertificateSigner for SimAuthority {
    fn bootstrap_changes(&self, state: &ClusterState) -> Result<Vec<TrustChange>, SignError> {
        if state.trust.signing.is_some() {
            return Ok(Vec::new());
        }
        let authority = authority_record(1, String::new());
        let name = SecretName::ca_key(&authority.fingerprint);
        let expected = state.trust.key_generation;
        let secrets = BTreeMap::from([(name.clone(), seal(expected.next(), name.0.as_bytes()))]);
        let sealing = TrustChange::KeyRotate { expected, secrets };
        Ok(vec![sealing, TrustChange::AuthorityFound(authority)])
    }

    fn remove_obsolete_keys(&self, _state: &ClusterState) -> Result<(), SignError> {
        Ok(())
    }

    fn sign(
        &self,
        state: &ClusterState,
        role: Role,
        id: Uuid,
        csr_der: &[u8],
    ) -> Result<Vec<Vec<u8>>, SignError> {
        if csr_der.is_empty() {
            return Err(SignError { reason: "the certificate request is empty".into() });
        }
        let Some(signing) = &state.trust.signing else {
            return Err(SignError { reason: "the cluster has no CA".into() });
        };
        let issuer = signing.fingerprint.as_bytes();
        let role = role.as_str().as_bytes();
        Ok(vec![digest(&[issuer, role, id.as_bytes(), csr_der])])
    }

    fn create_authority(
        &self,
        state: &ClusterState,
    ) -> Result<(CaRecord, SealedSecret), SignError> {
        let current = state.trust.signing.as_ref().map(|signing| signing.certificate.clone());
        let cross = current.ok_or_else(|| SignError { reason: "there is no CA".into() })?;
        let number = 1 + state.revision.0 as usize;
        let authority = authority_record(number, cross);
        let name = SecretName::ca_key(&authority.fingerprint);
        Ok((authority, seal(state.trust.key_generation, name.0.as_bytes())))
    }

    fn cluster_key(&self, state: &ClusterState) -> Result<ClusterKeyReply, SignError> {
        let generation = state.trust.key_generation;
        let key = digest(&[b"key", &generation.0.to_be_bytes()]);
        Ok(ClusterKeyReply { generation, key })
    }

    fn unseal(&self, state: &ClusterState, name: &SecretName) -> Result<Vec<u8>, SignError> {
        let missing = || SignError { reason: format!("there is no secret {name}") };
        Ok(mask(&state.secrets.get(name).ok_or_else(missing)?.sealed))
    }

    fn seal(
        &self,
        state: &ClusterState,
        _name: &SecretName,
        secret: &[u8],
    ) -> Result<SealedSecret, SignError> {
        Ok(seal(state.trust.key_generation, secret))
    }

    fn create_next_cluster_key(&self, state: &ClusterState) -> Result<TrustChange, SignError> {
        let expected = state.trust.key_generation;
        let resealed = state
            .secrets
            .iter()
            .map(|(name, old)| (name.clone(), seal(expected.next(), &mask(&old.sealed))));
        Ok(TrustChange::KeyRotate { expected, secrets: resealed.collect() })
    }
}
