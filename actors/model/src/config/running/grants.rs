//! What the master has let a running guest use on its node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::rules::{DISPLAY_PARAMS, has_display, may_differ};
use super::settings::{Values, shorten};
use crate::config::firewall::{AntiSpoof, Rule};
use crate::config::{GuestSpec, Nic};
use crate::ids::{NetworkUuid, NicUuid, RunEpoch};
use crate::params::{CDROM_PARAMS, HvParams};
use crate::rpc::calls::Hotplug;

/// The most digests of one instance; the oldest are dropped. With fewer, a guest with many NICs
/// could not migrate as it runs; with more, hotplug could make an instance large.
const DIGESTS_MAX: usize = 128;

/// The most removed NICs of one instance; the oldest are dropped. With fewer, hotplug could soon
/// displace a NIC that the guest still has; with more, their rules could make an instance large.
const REMOVED_NICS_MAX: usize = 16;

/// Digests of the files, devices, displays and NICs that a guest was given since it booted. The
/// source of a migration may ask the target for these, even if they are not configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Grants {
    /// The highest epoch of the guest. A start with a higher one boots another guest.
    epoch: Option<RunEpoch>,
    /// The first 128 bits of each hash, oldest first.
    digests: Vec<Uuid>,
    /// The NICs that the instance has lost since the guest booted, oldest first. Each has its last
    /// firewall settings, with the rules filled in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed_nics: Vec<Nic>,
    /// The configured NICs whose network or anti-spoofing has a pending change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_nics: Vec<FormerNic>,
}

/// What decides the firewall of a NIC until it is plugged in again or the guest restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct FormerNic {
    uuid: NicUuid,
    network: Option<NetworkUuid>,
    antispoof: Option<AntiSpoof>,
    /// The last rules of `network`, if it had rule sets and was removed.
    last_rules: Option<Vec<Rule>>,
}

impl Grants {
    /// Whether nothing is granted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.epoch.is_none() && self.digests.is_empty()
    }

    /// Records a start. It replaces all grants, unless it only resumes the guest.
    pub fn record_start(&mut self, spec: &GuestSpec) {
        if self.epoch < Some(spec.epoch) {
            self.digests.clear();
            self.removed_nics.clear();
            self.former_nics.clear();
        }
        self.record_spec(spec);
    }

    /// Adds the spec with which a node continues the guest.
    pub fn record_spec(&mut self, spec: &GuestSpec) {
        self.epoch = self.epoch.max(Some(spec.epoch));
        let params = &spec.hvparams;
        for ((name, value), declared) in params.values().into_iter().zip(params.kind().specs()) {
            if value != declared.default && !may_differ(declared, &value.to_text(), "") {
                self.add(parameter_digest(name, &shorten(&value.to_text())));
            }
        }
        if has_display(params) {
            self.add(display_digest(params));
        }
        for nic in &spec.nics {
            self.add_nic(nic);
        }
        for (network, variables) in &spec.networks {
            self.add(network_digest(*network, variables));
        }
    }

    /// Adds what a hotplug gives to the guest. A removal revokes nothing, since it may fail.
    pub fn record_hotplug(&mut self, change: &Hotplug) {
        match change {
            Hotplug::AddNic { nic, variables, .. } => {
                // A NIC is only plugged in again after the guest has released it.
                self.former_nics.retain(|former| former.uuid != nic.uuid);
                self.add_nic(nic);
                if let Some(network) = nic.network {
                    self.add(network_digest(network, variables));
                }
            }
            Hotplug::Medium { drive, medium } => {
                if let Some(name) = CDROM_PARAMS.get(*drive) {
                    self.add(parameter_digest(name, &shorten(medium)));
                }
            }
            Hotplug::AddDisk(..)
            | Hotplug::RemoveDisk(_)
            | Hotplug::RemoveNic(_)
            | Hotplug::Limits(_)
            | Hotplug::Vcpus(_)
            | Hotplug::Memory(_)
            | Hotplug::Balloon(_) => {}
        }
    }

    /// Remembers a NIC that is no longer configured, because the guest may still have it. Its rules
    /// must be filled in. Does nothing if no guest was ever started.
    pub fn record_removed_nic(&mut self, nic: Nic) {
        if self.is_empty() {
            return;
        }
        self.removed_nics.retain(|removed| removed.uuid != nic.uuid);
        if self.removed_nics.len() >= REMOVED_NICS_MAX {
            self.removed_nics.remove(0);
        }
        self.removed_nics.push(nic);
    }

    /// Records that the configured NICs change from `old` to `new`, while the guest keeps its own.
    /// Does nothing if no guest was ever started.
    pub fn record_changed_nics(&mut self, old: &[Nic], new: &[Nic]) {
        if self.is_empty() {
            return;
        }
        let mut former_nics = Vec::new();
        for new in new {
            let Some(old) = old.iter().find(|old| old.uuid == new.uuid) else { continue };
            let mut former = self.former_nic(new.uuid).cloned().unwrap_or(FormerNic {
                uuid: old.uuid,
                network: old.network,
                antispoof: old.firewall.antispoof,
                last_rules: None,
            });
            // A value that comes with another network or address is meant for that one.
            let stays = old.network == new.network && old.addresses().eq(new.addresses());
            if stays && old.firewall.antispoof != new.firewall.antispoof {
                former.antispoof = new.firewall.antispoof;
            }
            if former.network != new.network || former.antispoof != new.firewall.antispoof {
                former_nics.push(former);
            }
        }
        self.former_nics = former_nics;
    }

    /// Whether a NIC is still in `network` although it is configured for another one, or has a
    /// pending change of its anti-spoofing there.
    #[must_use]
    pub fn has_former_nic_in(&self, network: NetworkUuid) -> bool {
        self.former_nics.iter().any(|former| former.network == Some(network))
    }

    /// Keeps the `rules` of a network that is being removed for the NICs that are still in it.
    pub fn record_removed_network(&mut self, network: NetworkUuid, rules: Option<&[Rule]>) {
        for former in &mut self.former_nics {
            if former.network == Some(network) {
                former.last_rules = rules.map(<[Rule]>::to_vec);
            }
        }
    }

    /// Returns a configured NIC with the network and the anti-spoofing that its guest still has, or
    /// `None` if these are the configured ones. Its `rules` are those of a removed network.
    #[must_use]
    pub fn before_pending_change(&self, configured: &Nic) -> Option<Nic> {
        let former = self.former_nic(configured.uuid)?;
        let mut nic = configured.clone();
        nic.network = former.network;
        nic.firewall.antispoof = former.antispoof;
        nic.firewall.rules.clone_from(&former.last_rules);
        Some(nic)
    }

    fn former_nic(&self, uuid: NicUuid) -> Option<&FormerNic> {
        self.former_nics.iter().find(|former| former.uuid == uuid)
    }

    pub(super) fn removed_nic(&self, uuid: NicUuid) -> Option<&Nic> {
        self.removed_nics.iter().find(|nic| nic.uuid == uuid)
    }

    pub(super) fn has_parameter(&self, name: &str, shortened: &str) -> bool {
        self.digests.contains(&parameter_digest(name, shortened))
    }

    /// A display is granted as a whole, so that an address never loses its password.
    pub(super) fn has_display(&self, params: &HvParams) -> bool {
        self.digests.contains(&display_digest(params))
    }

    /// Whether a guest may keep a NIC that has these values on another node. `configured` is that
    /// NIC in a spec; without it, the firewall settings must be known from its removal.
    pub(super) fn allows_nic(
        &self,
        uuid: NicUuid,
        values: &Values,
        configured: Option<&Nic>,
    ) -> bool {
        let is_granted = self.digests.contains(&nic_digest(uuid.0, values));
        match configured {
            Some(nic) => is_granted || values.differs_only_in_link(&Values::from_nic(nic)),
            None => is_granted && self.removed_nic(uuid).is_some(),
        }
    }

    pub(super) fn has_network(&self, uuid: NetworkUuid, values: &BTreeMap<String, String>) -> bool {
        self.digests.contains(&network_digest(uuid, values))
    }

    fn add_nic(&mut self, nic: &Nic) {
        self.add(nic_digest(nic.uuid.0, &Values::from_nic(nic)));
    }

    fn add(&mut self, digest: Uuid) {
        if self.digests.contains(&digest) {
            return;
        }
        if self.digests.len() >= DIGESTS_MAX {
            self.digests.remove(0);
        }
        self.digests.push(digest);
    }
}

fn parameter_digest(name: &str, shortened: &str) -> Uuid {
    hash(&json!(["parameter", name, shortened]))
}

fn display_digest(params: &HvParams) -> Uuid {
    let values: Vec<Option<String>> =
        DISPLAY_PARAMS.iter().map(|name| params.get(name).map(|value| value.to_text())).collect();
    hash(&json!(["display", values]))
}

fn nic_digest(uuid: Uuid, values: &Values) -> Uuid {
    hash(&json!(["nic", uuid, values]))
}

fn network_digest(network: NetworkUuid, variables: &BTreeMap<String, String>) -> Uuid {
    hash(&json!(["network", network, variables]))
}

fn hash(value: &Value) -> Uuid {
    let hash = blake3::hash(value.to_string().as_bytes());
    Uuid::from_bytes(std::array::from_fn(|index| hash.as_bytes()[index]))
}
