//! Sends each node the private networks that it lacks.
//!
//! A node's reply says which versions it has, so a new master needs no record of its predecessor's
//! work. Each node has at most one message in flight, and none waits for another node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use gantry_engine::state::ClusterState;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NetworkUuid, NodeUuid, Revision};
use gantry_model::messages::{
    NetworkPeer, NetworkSpec, NetworksStatus, SyncNetworks, Versioned, networks_path,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Reconciler;
use crate::context::MasterContext;
use crate::requests::poll_until;

/// The shortest time between two rounds. Each round reads all members of all private networks; a
/// longer time delays the names and ports of a new guest.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// How often a node that has everything is asked again. It may have lost its record or got a new
/// address. A lower value costs one message per node more often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// The delay after a message has failed. A node that has restarted waits that long for changes.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a node may take to apply a message. It runs a few programs, each with its own timeout.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a job waits for the nodes. It must not be long, because the job holds locks meanwhile.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The most addresses of one node that are passed on. More only come from a misbehaving node.
const ADDRESSES_MAX: usize = 64;

/// The outcome of the reconciler's work in this master term.
#[derive(Clone, Default)]
pub(crate) struct NetworksHandle(Arc<Mutex<Progress>>);

#[derive(Default)]
struct Progress {
    /// The last revision that all nodes have got, unless they have failed.
    reconciled: Revision,
    failures: BTreeMap<NodeUuid, String>,
}

/// Waits until each node has applied the current configuration, or has failed to.
pub(super) async fn await_networks(context: &MasterContext) -> Result<(), Fault> {
    let state = context.state();
    let progress = &context.networks.0;
    let is_done = || progress.lock().reconciled >= state.revision;
    if !poll_until(is_done, AWAIT_TIMEOUT).await {
        let text = format!("some nodes did not answer within {} s", AWAIT_TIMEOUT.as_secs());
        return Err(Fault::new(FaultCode::EnvironmentError, text));
    }
    let progress = progress.lock();
    let Some((node, reason)) = progress.failures.first_key_value() else { return Ok(()) };
    let text = format!(
        "node {}: {reason}; it is retried, and `gantry cluster verify` shows what remains",
        state.name_of_node(*node)
    );
    Err(Fault::new(FaultCode::EnvironmentError, text))
}

/// What the nodes should have.
struct Desired {
    peers: Versioned<Vec<NetworkPeer>>,
    networks: BTreeMap<NetworkUuid, Versioned<NetworkSpec>>,
}

fn with_version<T: Hash>(value: T) -> Versioned<T> {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    Versioned { version: hasher.finish(), value }
}

/// What one node should get in its next message.
#[derive(Debug, PartialEq, Eq)]
struct Update<'a> {
    networks: BTreeSet<NetworkUuid>,
    peers: Option<&'a Versioned<Vec<NetworkPeer>>>,
    network: Option<&'a Versioned<NetworkSpec>>,
}

impl Desired {
    /// Compares a node's last status with what it should have. A node without a status only gets
    /// the list of networks, because it usually has all of them already.
    fn update_for(&self, runs_guests: bool, status: Option<&NetworksStatus>) -> Update<'_> {
        let wanted = || self.networks.iter().filter(|_| runs_guests);
        let networks: BTreeSet<_> = wanted().map(|(uuid, _)| *uuid).collect();
        let Some(status) = status.filter(|_| !networks.is_empty()) else {
            return Update { networks, peers: None, network: None };
        };
        let outdated =
            wanted().find(|(uuid, spec)| status.networks.get(uuid) != Some(&spec.version));
        Update {
            networks,
            peers: (status.peers != Some(self.peers.version)).then_some(&self.peers),
            network: outdated.map(|(_, spec)| spec),
        }
    }
}

impl Update<'_> {
    fn changes(&self, status: &NetworksStatus) -> bool {
        self.peers.is_some() || self.network.is_some() || !status.networks.keys().eq(&self.networks)
    }
}

/// What the master knows about one node.
#[derive(Default)]
struct NodeSync {
    /// The last reply.
    status: Option<NetworksStatus>,
    /// Why the last message has failed, if it has.
    failure: Option<String>,
    finished_at: Option<Instant>,
    /// The revision of the message that is in flight.
    in_flight: Option<Revision>,
    /// The revision of the last message that has ended.
    attempted: Revision,
}

impl NodeSync {
    /// The last revision for which nobody needs to wait for this node. A failure says nothing about
    /// later revisions, because the node may be back by then.
    fn settled_revision(&self, is_outdated: bool, current: Revision) -> Option<Revision> {
        if is_outdated { self.failure.as_ref().map(|_| self.attempted) } else { Some(current) }
    }

    fn has_waited(&self, time: Duration) -> bool {
        self.finished_at.is_none_or(|finished_at| finished_at.elapsed() >= time)
    }
}

type Reply = (NodeUuid, Result<NetworksStatus, Fault>);

pub(super) struct NetworksReconciler {
    context: MasterContext,
    revisions: watch::Receiver<Revision>,
    nodes: BTreeMap<NodeUuid, NodeSync>,
    in_flight: FuturesUnordered<BoxFuture<'static, Reply>>,
}

impl Reconciler for NetworksReconciler {
    async fn run_once(&mut self) {
        self.revisions.mark_unchanged();
        let is_idle = match self.context.verified_state() {
            Ok(state) => self.send_updates(&state),
            Err(_) => true,
        };
        let pause = tokio::time::sleep(ROUND_INTERVAL);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                biased;
                Some(reply) = self.in_flight.next() => self.record(reply),
                () = &mut pause => break,
            }
        }
        if is_idle {
            let _timed_out = tokio::time::timeout(RETRY_DELAY, self.revisions.changed()).await;
        }
    }
}

impl NetworksReconciler {
    pub(super) fn new(context: MasterContext) -> Self {
        let revisions = context.store.revision_watch();
        Self { context, revisions, nodes: BTreeMap::new(), in_flight: FuturesUnordered::new() }
    }

    /// Returns whether nothing is left to do until the configuration changes or a delay has passed.
    fn send_updates(&mut self, state: &ClusterState) -> bool {
        let is_needed = state.cluster.as_ref().is_some_and(|cluster| cluster.has_real_guests());
        self.nodes.retain(|node, _| state.nodes.contains_key(node));
        let desired = self.desired(state);
        let mut failures = BTreeMap::new();
        let mut settled = Some(state.revision);
        for node in state.nodes.values().filter(|node| is_needed && !node.offline) {
            let sync = self.nodes.entry(node.uuid).or_default();
            let update = desired.update_for(node.runs_guests(), sync.status.as_ref());
            let is_outdated = sync.status.as_ref().is_none_or(|status| update.changes(status));
            let reported = sync.status.as_ref().and_then(|status| status.failures.first());
            let failure = sync.failure.as_ref().or(reported);
            failures.extend(failure.map(|reason| (node.uuid, reason.clone())));
            settled = settled.min(sync.settled_revision(is_outdated, state.revision));

            let is_due = if sync.failure.is_some() {
                sync.has_waited(RETRY_DELAY)
            } else {
                is_outdated || (!desired.networks.is_empty() && sync.has_waited(REFRESH_INTERVAL))
            };
            if is_due && sync.in_flight.is_none() {
                sync.in_flight = Some(state.revision);
                self.in_flight.push(send(&self.context, node.uuid, state.revision, &update));
            }
        }
        if let Some(reconciled) = settled {
            *self.context.networks.0.lock() = Progress { reconciled, failures };
        }
        self.in_flight.is_empty()
    }

    fn desired(&self, state: &ClusterState) -> Desired {
        let specs = state.network_specs().into_iter();
        let networks: BTreeMap<_, _> = specs.map(|spec| (spec.uuid, with_version(spec))).collect();
        let master_ip = state.cluster.as_ref().and_then(|cluster| cluster.settings.master_ip);
        let peers = state.nodes.values().filter(|_| !networks.is_empty()).map(|node| {
            let status = self.nodes.get(&node.uuid).and_then(|sync| sync.status.as_ref());
            NetworkPeer {
                node: node.uuid,
                host: node.host().to_owned(),
                has_tunnels: node.runs_guests() && !node.offline,
                configured_addresses: node.secondary_ip.into_iter().chain(master_ip).collect(),
                reported_addresses: status.map(|status| status.addresses.clone()),
            }
        });
        Desired { peers: with_version(peers.collect()), networks }
    }

    fn record(&mut self, (node, reply): Reply) {
        let Some(sync) = self.nodes.get_mut(&node) else { return };
        sync.attempted = sync.in_flight.take().unwrap_or(sync.attempted);
        sync.finished_at = Some(Instant::now());
        match reply {
            Ok(mut status) => {
                status.addresses.truncate(ADDRESSES_MAX);
                sync.status = Some(status);
                sync.failure = None;
            }
            Err(fault) => sync.failure = Some(fault.one_line()),
        }
    }
}

fn send(
    context: &MasterContext,
    node: NodeUuid,
    revision: Revision,
    update: &Update<'_>,
) -> BoxFuture<'static, Reply> {
    let message = SyncNetworks {
        term: context.term,
        revision,
        networks: update.networks.clone(),
        peers: update.peers.cloned(),
        network: update.network.cloned(),
    };
    // Other tasks connect to the nodes, and notice those that are down.
    let is_reachable = node == context.config.node || context.is_connected(node.into());
    let agent = context.system.remote::<SyncNetworks>(node.into(), networks_path(node));
    Box::pin(async move {
        if !is_reachable {
            return (node, Err(Fault::new(FaultCode::EnvironmentError, "it does not respond")));
        }
        let reply = agent.ask(message, SYNC_TIMEOUT).await;
        (node, reply.unwrap_or_else(|error| Err(Fault::from_ask(&error))))
    })
}

#[cfg(test)]
mod tests {
    use gantry_model::config::NetworkOptions;
    use gantry_model::config::private_network::Vni;
    use uuid::Uuid;

    use super::*;

    const PEERS_VERSION: u64 = 7;

    fn id(number: u128) -> NetworkUuid {
        NetworkUuid(Uuid::from_u128(number))
    }

    /// Networks with these numbers, all at version 1.
    fn desired(numbers: &[u128]) -> Desired {
        let spec = |uuid| NetworkSpec {
            uuid,
            name: "lab".parse().unwrap(),
            vni: Vni(1),
            domain: "lab.internal".to_owned(),
            subnet: "10.9.0.0/24".parse().unwrap(),
            gateway: "10.9.0.1".parse().unwrap(),
            subnet6: "fd00:9::/64".parse().unwrap(),
            gateway6: "fd00:9::1".parse().unwrap(),
            options: NetworkOptions::default(),
            node_addresses: BTreeMap::new(),
            members: Vec::new(),
            forwards: Vec::new(),
        };
        let uuids = numbers.iter().copied().map(id);
        let networks = uuids.map(|uuid| (uuid, Versioned { version: 1, value: spec(uuid) }));
        let peers = Versioned { version: PEERS_VERSION, value: Vec::new() };
        Desired { peers, networks: networks.collect() }
    }

    /// A node with the current peers, and with these numbers and versions of networks.
    fn status(networks: &[(u128, u64)]) -> NetworksStatus {
        NetworksStatus {
            peers: Some(PEERS_VERSION),
            networks: networks.iter().map(|(number, version)| (id(*number), *version)).collect(),
            ..NetworksStatus::default()
        }
    }

    fn only_list(numbers: &[u128]) -> Update<'static> {
        Update { networks: numbers.iter().copied().map(id).collect(), peers: None, network: None }
    }

    #[test]
    fn a_node_that_has_not_answered_gets_only_the_list() {
        assert_eq!(desired(&[1, 2]).update_for(true, None), only_list(&[1, 2]));
    }

    #[test]
    fn a_failure_does_not_settle_later_changes() {
        let failure = Some("it does not respond".to_owned());
        let sync = NodeSync { failure, attempted: Revision(4), ..NodeSync::default() };
        assert_eq!(sync.settled_revision(true, Revision(5)), Some(Revision(4)));
    }

    #[test]
    fn a_node_that_has_everything_needs_no_message() {
        let status = status(&[(1, 1), (2, 1)]);
        assert!(!desired(&[1, 2]).update_for(true, Some(&status)).changes(&status));
    }

    #[test]
    fn outdated_and_missing_networks_are_sent_one_at_a_time() {
        let desired = desired(&[1, 2, 3]);
        let mut status = status(&[(1, 0), (2, 1)]);
        for number in [1, 3] {
            let update = desired.update_for(true, Some(&status));
            assert!(update.changes(&status));
            let network = Some(&desired.networks[&id(number)]);
            assert_eq!(update, Update { network, ..only_list(&[1, 2, 3]) });
            status.networks.insert(id(number), 1);
        }
    }

    #[test]
    fn the_peers_are_sent_if_they_are_outdated_or_missing() {
        let desired = desired(&[1]);
        for peers in [None, Some(PEERS_VERSION - 1)] {
            let status = NetworksStatus { peers, ..status(&[(1, 1)]) };
            let update = desired.update_for(true, Some(&status));
            assert!(update.changes(&status));
            assert_eq!(update, Update { peers: Some(&desired.peers), ..only_list(&[1]) });
        }
    }

    #[test]
    fn a_node_is_told_to_drop_a_removed_network() {
        let desired = desired(&[1]);
        let status = status(&[(1, 1), (2, 1)]);
        let update = desired.update_for(true, Some(&status));
        assert!(update.changes(&status));
        assert_eq!(update, only_list(&[1]));
    }

    #[test]
    fn a_node_without_guests_drops_its_networks_and_then_needs_nothing() {
        let desired = desired(&[1]);
        for (status, changes) in [(status(&[(1, 0)]), true), (NetworksStatus::default(), false)] {
            let update = desired.update_for(false, Some(&status));
            assert_eq!(update.changes(&status), changes);
            assert_eq!(update, only_list(&[]));
        }
    }
}
