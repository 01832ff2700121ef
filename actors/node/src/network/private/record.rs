//! What the master has told this node about private networks. It is stored before it is applied.

use std::collections::{BTreeMap, BTreeSet};

use gantry_host::fs::durable;
use gantry_hv::network::private::{Peer, TOPOLOGY_FILE, Topology, resolve_host};
use gantry_model::config::private_network::Vni;
use gantry_model::errors::Fault;
use gantry_model::ids::{MasterTerm, NetworkUuid, NodeUuid, Revision};
use gantry_model::messages::{NetworkPeer, SyncNetworks, Versioned};
use serde::{Deserialize, Serialize};

use crate::env::NodeEnv;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(flatten)]
    pub(super) topology: Topology,
    pub(super) peers_version: Option<u64>,
    pub(super) versions: BTreeMap<NetworkUuid, u64>,
    /// Networks that are gone, but may have left something on the machine.
    pub(super) obsolete: BTreeSet<Vni>,
    /// The newest message. Older ones can only arrive on a connection of the same daemon.
    #[serde(skip)]
    newest: Option<(MasterTerm, Revision)>,
}

impl Record {
    pub(super) fn empty(node: NodeUuid) -> Self {
        Self {
            topology: Topology::empty(node),
            peers_version: None,
            versions: BTreeMap::new(),
            obsolete: BTreeSet::new(),
            newest: None,
        }
    }

    /// A damaged record counts as an empty one, because the master sends everything again.
    pub(super) async fn read(env: &NodeEnv) -> Result<Self, Fault> {
        let path = env.state_dir.join(TOPOLOGY_FILE);
        let bytes =
            env.run_path_io("read the record of the networks", &path, durable::read).await?;
        let parsed = bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        let parsed = parsed.inspect_err(|error| {
            tracing::warn!(path = %path.display(), %error, "the record of the networks is damaged");
        });
        Ok(parsed.ok().flatten().unwrap_or_else(|| Self::empty(env.node)))
    }

    pub(super) async fn write(&self, env: &NodeEnv) -> Result<(), Fault> {
        let record = (!self.is_empty()).then(|| self.clone());
        let path = env.state_dir.join(TOPOLOGY_FILE);
        env.run_path_io("write the record of the networks", &path, move |path| match record {
            Some(record) => durable::write(path, &serde_json::to_vec(&record)?),
            None => durable::remove(path),
        })
        .await
    }

    /// Whether there is nothing to set up or to remove.
    pub(super) fn is_empty(&self) -> bool {
        self.topology.networks.is_empty() && self.obsolete.is_empty()
    }

    /// Keeps only these networks.
    pub(super) fn retain(&mut self, networks: &BTreeSet<NetworkUuid>) {
        let gone = self.topology.networks.extract_if(.., |uuid, _| !networks.contains(uuid));
        self.obsolete.extend(gone.map(|(_, spec)| spec.vni));
        self.versions.retain(|uuid, _| networks.contains(uuid));
    }

    /// Applies a message. Returns whether anything has changed that is stored.
    pub(super) async fn update(&mut self, message: SyncNetworks) -> bool {
        let position = Some((message.term, message.revision));
        if position < self.newest {
            return false;
        }
        self.newest = position;
        let before = (self.peers_version, self.versions.clone());
        self.retain(&message.networks);
        if let Some(peers) = message.peers {
            self.set_peers(peers).await;
        }
        if let Some(Versioned { version, value: spec }) = message.network {
            self.obsolete.remove(&spec.vni);
            self.versions.insert(spec.uuid, version);
            self.topology.networks.insert(spec.uuid, spec);
        }
        before.0 != self.peers_version || before.1 != self.versions
    }

    async fn set_peers(&mut self, peers: Versioned<Vec<NetworkPeer>>) {
        let lookups = peers.value.iter().map(|peer| resolve_host(&peer.host));
        let addresses = futures_util::future::join_all(lookups).await;
        let mut known = std::mem::take(&mut self.topology.peers);
        for (new, address) in peers.value.into_iter().zip(addresses) {
            let old = known.remove(&new.node).unwrap_or_default();
            let peer = Peer {
                address: address.or(old.address),
                has_tunnels: new.has_tunnels,
                configured_addresses: new.configured_addresses,
                reported_addresses: new.reported_addresses.unwrap_or(old.reported_addresses),
            };
            self.topology.peers.insert(new.node, peer);
        }
        self.peers_version = Some(peers.version);
    }
}
