//! Applies changes to secrets, certificate authorities (CAs) and revocations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::config::trust::{
    CaRecord, ClusterTrust, IssuedCertificateRecord, RetiringCa, RevocationList, SealedSecret,
    TrustChange,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{HolderUuid, KeyGeneration, NodeUuid};
use gantry_model::names::SecretName;

use crate::state::ClusterState;
use crate::state::find::refuse;

/// Maximum number of secrets in the state. Each CA needs one, and so does each unfinished opcode
/// with secret parameters; the rest is for other keys of the cluster. The limit keeps a faulty
/// leader from filling memory, and bounds the work of resealing when the cluster key changes.
pub const SECRETS_MAX: usize = 1_000;

/// Maximum number of revoked certificate holders; the oldest are forgotten first. Every node gets
/// the whole list, at about 30 bytes per entry. Certificates are valid for a year, so the list must
/// hold all nodes that a large cluster removes in that time.
pub(crate) const REVOKED_MAX: usize = 1_000;

/// Maximum number of operator certificates on record; the oldest are forgotten first. A lower limit
/// would hide valid ones; a higher one lets a script that issues one per run bloat the state.
const ISSUED_MAX: usize = 1_000;

impl ClusterState {
    pub(in crate::state) fn change_trust(&mut self, change: &TrustChange) -> Result<(), Fault> {
        match change {
            TrustChange::SecretSet { name, secret } => self.set_secret(name, secret),
            TrustChange::SecretRemove { name } => {
                self.secrets.remove(name);
                Ok(())
            }
            TrustChange::KeyRotate { expected, secrets } => self.rotate_key(*expected, secrets),
            TrustChange::AuthorityFound(authority) => self.init_ca(authority),
            TrustChange::AuthorityAdd { authority, secret } => self.add_ca(authority, secret),
            TrustChange::AuthorityDrop { fingerprint } => self.drop_ca(fingerprint),
            TrustChange::AuthoritySwitch { fingerprint } => self.switch_ca(fingerprint),
            TrustChange::AuthorityRetire { fingerprint, pending } => {
                self.retire_ca(fingerprint, pending)
            }
            TrustChange::Issue { holder, record } => {
                self.record_issued(*holder, record);
                Ok(())
            }
            TrustChange::Revoke { holder } => {
                self.revoke(*holder);
                Ok(())
            }
            TrustChange::NodeRenewed { node } => {
                self.clear_pending_renewal(*node);
                Ok(())
            }
        }
    }

    fn record_issued(&mut self, holder: HolderUuid, record: &IssuedCertificateRecord) {
        let issued = &mut self.trust_mut().issued;
        issued.insert(holder, record.clone());
        if issued.len() > ISSUED_MAX
            && let Some(oldest) =
                issued.iter().min_by_key(|(_, record)| record.at).map(|(holder, _)| *holder)
        {
            issued.remove(&oldest);
        }
    }

    /// Revokes all current certificates of `holder`, and the unused join tokens that it may know.
    pub(in crate::state) fn revoke(&mut self, holder: HolderUuid) {
        let node = NodeUuid(holder.0);
        self.remove_tokens(|token| token.redeemed_by.is_none() && token.shown_to.contains(&node));
        let revision = self.revision;
        let revoked = &mut self.trust_mut().revoked;
        revoked.insert(holder, revision);
        if revoked.len() > REVOKED_MAX
            && let Some(oldest) =
                revoked.iter().min_by_key(|(_, at)| **at).map(|(holder, _)| *holder)
        {
            revoked.remove(&oldest);
        }
    }

    /// The peers that nodes without the log must not accept commands from.
    #[must_use]
    pub fn revocation_list(&self) -> RevocationList {
        let witnesses = self.nodes.values().filter(|node| node.is_witness());
        let witnesses = witnesses.map(|node| node.uuid).collect();
        RevocationList { revoked: self.trust.revoked.clone(), witnesses }
    }

    /// Adds all secrets of a submission, or none of them.
    pub(in crate::state) fn add_secrets(
        &mut self,
        secrets: &BTreeMap<SecretName, SealedSecret>,
    ) -> Result<(), Fault> {
        let before = self.secrets.clone();
        let added = secrets.iter().try_for_each(|(name, secret)| self.set_secret(name, secret));
        if added.is_err() {
            self.secrets = before;
        }
        added
    }

    fn set_secret(&mut self, name: &SecretName, secret: &SealedSecret) -> Result<(), Fault> {
        self.check_generation(secret.generation)?;
        if !self.secrets.contains_key(name) && self.secrets.len() >= SECRETS_MAX {
            let text = format!("there are {SECRETS_MAX} secrets already");
            return refuse(FaultCode::TempInsufficientResources, text);
        }
        self.secrets.insert(name.clone(), Arc::new(secret.clone()));
        Ok(())
    }

    fn check_generation(&self, generation: KeyGeneration) -> Result<(), Fault> {
        let current = self.trust.key_generation;
        if generation == current && current != KeyGeneration::default() {
            return Ok(());
        }
        let text = format!("the cluster key has generation {current}, not {generation}");
        Err(Fault::new(FaultCode::WrongState, text).into_retryable())
    }

    /// Replaces all secrets at once: a secret left under the old key would be lost with that key.
    fn rotate_key(
        &mut self,
        expected: KeyGeneration,
        secrets: &BTreeMap<SecretName, SealedSecret>,
    ) -> Result<(), Fault> {
        let current = self.trust.key_generation;
        if expected != current {
            let text = format!("the cluster key has generation {current}, not {expected}");
            return refuse(FaultCode::WrongState, text);
        }
        let next = current.next();
        if let Some(missing) = self.secrets.keys().find(|name| !secrets.contains_key(*name)) {
            let text = format!("secret {missing} is not sealed with the new key");
            return refuse(FaultCode::WrongState, text);
        }
        if let Some((name, _)) = secrets.iter().find(|(_, secret)| secret.generation != next) {
            let text = format!("secret {name} is not of generation {next}");
            return refuse(FaultCode::WrongState, text);
        }
        let sealed = secrets.iter().map(|(name, secret)| (name.clone(), Arc::new(secret.clone())));
        self.secrets = sealed.collect();
        let trust = self.trust_mut();
        trust.key_generation = next;
        trust.key_is_known = false;
        Ok(())
    }

    fn init_ca(&mut self, authority: &CaRecord) -> Result<(), Fault> {
        if self.trust.signing.is_some() {
            return refuse(FaultCode::AlreadyExists, "the cluster already has a CA");
        }
        self.check_ca_key(&authority.fingerprint)?;
        self.trust_mut().signing = Some(authority.clone());
        self.publish_bundle();
        Ok(())
    }

    fn check_ca_key(&self, fingerprint: &str) -> Result<(), Fault> {
        if self.secrets.contains_key(&SecretName::ca_key(fingerprint)) {
            return Ok(());
        }
        refuse(FaultCode::WrongState, format!("the key of CA {fingerprint} is not sealed"))
    }

    fn add_ca(&mut self, authority: &CaRecord, secret: &SealedSecret) -> Result<(), Fault> {
        if self.trust.signing.is_none() {
            return refuse(FaultCode::WrongState, "the cluster has no CA yet");
        }
        if self.trust.other.is_some() || self.trust.retiring.is_some() {
            let text = "the CA is already being replaced";
            return refuse(FaultCode::WrongState, text);
        }
        self.set_secret(&SecretName::ca_key(&authority.fingerprint), secret)?;
        self.trust_mut().other = Some(authority.clone());
        self.publish_bundle();
        Ok(())
    }

    /// Removes a CA that does not sign. This is also how the addition of a CA is rolled back, so it
    /// must succeed if the CA was never added.
    fn drop_ca(&mut self, fingerprint: &str) -> Result<(), Fault> {
        if self.trust.signing.as_ref().is_some_and(|signing| signing.fingerprint == fingerprint) {
            return refuse(FaultCode::WrongState, "the signing CA cannot be dropped");
        }
        if self.trust.other.as_ref().is_some_and(|other| other.fingerprint == fingerprint) {
            self.trust_mut().other = None;
            self.secrets.remove(&SecretName::ca_key(fingerprint));
            self.publish_bundle();
        }
        Ok(())
    }

    fn switch_ca(&mut self, fingerprint: &str) -> Result<(), Fault> {
        if self.trust.trusted_ca(fingerprint).is_none() {
            let text = format!("CA {fingerprint} is not known");
            return refuse(FaultCode::UnknownEntity, text);
        }
        self.check_ca_key(fingerprint)?;
        let trust = self.trust_mut();
        if trust.other.as_ref().is_some_and(|other| other.fingerprint == fingerprint) {
            std::mem::swap(&mut trust.signing, &mut trust.other);
        }
        self.publish_bundle();
        Ok(())
    }

    fn retire_ca(&mut self, fingerprint: &str, pending: &BTreeSet<NodeUuid>) -> Result<(), Fault> {
        let old = self.trust.other.clone().filter(|other| other.fingerprint == fingerprint);
        let Some(authority) = old else {
            let text = format!("CA {fingerprint} cannot be retired");
            return refuse(FaultCode::WrongState, text);
        };
        let members = pending.iter().filter(|node| self.nodes.contains_key(*node));
        let pending: BTreeSet<NodeUuid> = members.copied().collect();
        let trust = self.trust_mut();
        trust.other = None;
        trust.retiring = Some(RetiringCa { authority, pending });
        self.secrets.remove(&SecretName::ca_key(fingerprint));
        self.remove_tokens(|token| token.redeemed_by.is_none());
        self.forget_retired_ca();
        self.publish_bundle();
        Ok(())
    }

    /// Records that a node no longer needs the retiring CA, because it renewed or was removed.
    pub(in crate::state) fn clear_pending_renewal(&mut self, node: NodeUuid) {
        let is_pending =
            self.trust.retiring.as_ref().is_some_and(|retiring| retiring.pending.contains(&node));
        if is_pending {
            if let Some(retiring) = &mut self.trust_mut().retiring {
                retiring.pending.remove(&node);
            }
            self.forget_retired_ca();
        }
    }

    fn forget_retired_ca(&mut self) {
        if self.trust.retiring.as_ref().is_some_and(|retiring| retiring.pending.is_empty()) {
            self.trust_mut().retiring = None;
        }
    }

    /// Updates the CA bundle that nodes and clients see.
    fn publish_bundle(&mut self) {
        let bundle = self.trust.bundle();
        if let Some(cluster) = &mut self.cluster {
            Arc::make_mut(cluster).ca_certificate = bundle;
        }
    }

    pub(in crate::state) fn trust_mut(&mut self) -> &mut ClusterTrust {
        Arc::make_mut(&mut self.trust)
    }
}
