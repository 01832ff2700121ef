//! Several stores on one simulated network, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::STATE_LEVELS;
use gantry_model::ids::{MasterTerm, NodeUuid, Revision};
use gantry_model::levels::Levels;
use gantry_store::disk::FaultyDisk;
use gantry_store::{Compaction, DiskKind, Leadership, OpenError, Store, StoreConfig};

use crate::fixtures::{TIMEOUT, bootstrap, clock, node, simulated_config};
use crate::network::Network;

/// Interval for polling a condition, in virtual time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) struct TestCluster {
    pub(crate) network: Network,
    pub(crate) stores: BTreeMap<NodeUuid, Store>,
    pub(crate) disks: BTreeMap<NodeUuid, FaultyDisk>,
    pub(crate) compaction: Compaction,
    pub(crate) seed: u64,
    /// Supported state levels of the nodes that simulate another release.
    pub(crate) levels: BTreeMap<NodeUuid, Levels>,
    clock: gantry_store::Clock,
}

impl TestCluster {
    pub(crate) fn ids(&self) -> Vec<NodeUuid> {
        self.disks.keys().copied().collect()
    }

    /// Starts a cluster of `n` voters with the first node as leader.
    pub(crate) async fn with_voters(
        n: u128,
        seed: u64,
        compaction: Compaction,
    ) -> (Self, MasterTerm) {
        Self::with_levels(n, seed, compaction, BTreeMap::new()).await
    }

    /// Like [`TestCluster::with_voters`], but the nodes in `levels` simulate another release.
    pub(crate) async fn with_levels(
        n: u128,
        seed: u64,
        compaction: Compaction,
        levels: BTreeMap<NodeUuid, Levels>,
    ) -> (Self, MasterTerm) {
        let mut cluster = Self {
            network: Network::new(seed),
            stores: BTreeMap::new(),
            disks: (1..=n).map(|i| (node(i), FaultyDisk::in_memory())).collect(),
            compaction,
            seed,
            levels,
            clock: clock(),
        };
        let first = node(1);
        let (store, term) = bootstrap(cluster.config(first)).await;
        cluster.network.attach(&store);
        cluster.stores.insert(first, store.clone());
        for other in cluster.ids().into_iter().skip(1) {
            cluster.start(other).await;
            store.add_learner(other, TIMEOUT).await.expect("catches up");
        }
        let voters: BTreeSet<NodeUuid> = cluster.ids().into_iter().collect();
        store.change_voters(voters, TIMEOUT).await.expect("they vote");
        (cluster, term)
    }

    pub(crate) fn config(&self, id: NodeUuid) -> StoreConfig {
        StoreConfig {
            node: id,
            clock: self.clock.clone(),
            transport: self.network.transport(id),
            disk: DiskKind::Backend(Arc::new(self.disks[&id].clone())),
            compaction: self.compaction,
            levels: self.levels.get(&id).copied().unwrap_or(STATE_LEVELS),
            seed: self.seed.wrapping_mul(31).wrapping_add(id.0.as_u128() as u64),
            ..simulated_config(&self.disks[&id])
        }
    }

    pub(crate) async fn start(&mut self, id: NodeUuid) {
        let store = Store::open(self.config(id)).await.expect("opens");
        self.network.attach(&store);
        self.stores.insert(id, store);
    }

    /// Like `start`, but on a new, empty disk.
    pub(crate) async fn start_on_empty_disk(&mut self, id: NodeUuid) {
        self.disks.insert(id, FaultyDisk::in_memory());
        self.start(id).await;
    }

    pub(crate) async fn open(&self, id: NodeUuid) -> Result<Store, OpenError> {
        Store::open(self.config(id)).await
    }

    /// Simulates a power loss on the node.
    pub(crate) fn kill(&mut self, id: NodeUuid) {
        self.network.detach(id);
        self.disks[&id].lose_power(None).expect("the medium works");
        if let Some(store) = self.stores.remove(&id) {
            store.abort();
        }
    }

    /// Waits for a leader that is not in `excluded`.
    pub(crate) async fn wait_for_leader_except(&self, excluded: &[NodeUuid]) -> Store {
        let elected = async {
            loop {
                let is_leader = |store: &&Store| *store.leadership().borrow() == Leadership::Leader;
                let candidates =
                    self.stores.values().filter(|store| !excluded.contains(&store.node()));
                if let Some(leader) = candidates.into_iter().find(is_leader) {
                    return leader.clone();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(TIMEOUT, elected).await.expect("a leader is elected")
    }

    /// Waits until all running stores reach `revision`, and checks that their states are equal.
    pub(crate) async fn assert_converged(&self, revision: Revision) {
        let mut states = Vec::new();
        for store in self.stores.values() {
            let state = store.wait_for(revision, TIMEOUT).await.expect("reaches it");
            assert_eq!(state.revision, revision, "nothing else is under way");
            states.push((store.node(), state.hash().expect("has a hash")));
        }
        for (node, hash) in &states {
            assert_eq!(hash, &states[0].1, "node {node} differs");
        }
    }
}
