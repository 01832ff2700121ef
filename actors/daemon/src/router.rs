//! Where actors live, as this node knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};

use gantry_link::{Link, Peer};
use gantry_model::config::trust::Distrust;
use gantry_model::config::{NodeRole, trust};
use gantry_model::ids::{HolderUuid, InstanceUuid, NodeUuid, Revision};
use gantry_runtime::{Location, Router};
use gantry_store::Store;
use gantry_wire::{ActorPath, Role};
use tokio::sync::{Notify, watch};

/// Names in one message: enough to find one that is there.
const DOORS_MAX: usize = 3;

/// What a node knows of its cluster.
pub(crate) struct ClusterRouter {
    this: NodeUuid,
    /// The log, where this node holds it.
    store: Option<Store>,
    master: RwLock<Option<NodeUuid>>,
    /// What the master has said of others; only used without the log.
    distrust: watch::Receiver<Distrust>,
    /// Another node has become the master.
    moves: Arc<Notify>,
    /// Says who is connected.
    link: OnceLock<Weak<dyn Link>>,
    /// The master to which there was a connection.
    reached: RwLock<Option<NodeUuid>>,
}

impl ClusterRouter {
    pub(crate) fn new(
        this: NodeUuid,
        store: Option<Store>,
        master: NodeUuid,
        distrust: watch::Receiver<Distrust>,
    ) -> Arc<Self> {
        let master = RwLock::new(Some(master));
        let moves = Arc::default();
        let link = OnceLock::new();
        let reached = RwLock::default();
        Arc::new(Self { this, store, master, distrust, moves, link, reached })
    }

    /// Sees through this link who is connected.
    pub(crate) fn look_through(&self, link: &Arc<dyn Link>) {
        let _looks_already = self.link.set(Arc::downgrade(link));
    }

    /// Why no master can be asked, for people.
    fn why_no_master(&self) -> String {
        let Some(store) = &self.store else { return "no connection to the master".to_owned() };
        let voters: BTreeSet<NodeUuid> = store.members().voters.into_iter().flatten().collect();
        if voters.is_empty() {
            return "this node has no copy of the log yet, and the master has not contacted it"
                .to_owned();
        }
        let silent: Vec<NodeUuid> =
            voters.iter().filter(|node| !self.sees(**node)).copied().collect();
        if 2 * (voters.len() - silent.len()) > voters.len() {
            return "the voting nodes are electing one".to_owned();
        }
        let state = store.snapshot();
        let names: Vec<String> = silent.into_iter().map(|node| state.name_of_node(node)).collect();
        let names = names.join(", ");
        let n_voters = voters.len();
        if n_voters == 1 {
            return format!("no connection to {names}, the only voting node");
        }
        format!("no connection to {names}, and a majority of the {n_voters} voting nodes is needed")
    }

    /// Another node leads, or nobody knows who.
    pub(crate) fn set_master(&self, master: Option<NodeUuid>) {
        let mut known = self.master.write().unwrap_or_else(PoisonError::into_inner);
        let has_changed = std::mem::replace(&mut *known, master) != master;
        drop(known);
        if has_changed {
            self.moves.notify_waiters();
        }
    }

    /// Where the master is. Others, who ask through this node, are told at once when the connection
    /// to it was lost; what the node itself has to say waits for another one.
    fn master(&self, from: Option<&Peer>) -> Location {
        let Some(master) = *self.master.read().unwrap_or_else(PoisonError::into_inner) else {
            return Location::Unknown(self.why_no_master());
        };
        let was_reached =
            *self.reached.read().unwrap_or_else(PoisonError::into_inner) == Some(master);
        match self.sees(master) {
            // A master connects to the holders of the log, so they need not dial it.
            false if (was_reached || self.store.is_some()) && from.is_some() => {
                Location::Unknown(self.why_no_master())
            }
            true if !was_reached => {
                *self.reached.write().unwrap_or_else(PoisonError::into_inner) = Some(master);
                self.on(master)
            }
            _ => self.on(master),
        }
    }

    /// Whether a node is this one or connected to it.
    fn sees(&self, node: NodeUuid) -> bool {
        let link = self.link.get().and_then(Weak::upgrade);
        node == self.this || link.is_some_and(|link| link.is_connected(node.into()))
    }

    fn on(&self, node: NodeUuid) -> Location {
        if node == self.this { Location::Here } else { Location::Node(node.into()) }
    }

    fn instance(&self, path: &ActorPath, from: Option<&Peer>) -> Location {
        // A holder of the log that sends it here knows what it does: the master, on behalf of a
        // job (whose instance may not be in the configuration yet), or for a client. Any other
        // node only passes on what it was asked.
        if from.is_some_and(|peer| peer.role == Role::Candidate) {
            return Location::Here;
        }
        let Some(store) = &self.store else { return self.master(from) };
        let uuid: Option<InstanceUuid> = path.segments().nth(1).and_then(|id| id.parse().ok());
        let state = store.snapshot();
        if state.divergence().is_some() {
            return self.master(from);
        }
        match uuid.and_then(|uuid| state.instances.get(&uuid)) {
            Some(instance) => self.on(instance.primary),
            None => Location::Unknown(format!("there is no such instance: {path}")),
        }
    }
}

/// Whether the certificate that a peer has shown was revoked.
pub(crate) fn is_revoked(revoked: &BTreeMap<HolderUuid, Revision>, peer: &Peer) -> bool {
    let shown = peer.certificate;
    trust::is_revoked(revoked, HolderUuid(shown.holder), Revision(shown.revision))
}

/// What a peer is for a node that knows only what the master has told it.
fn standing_without_log(distrust: &Distrust, from: &Peer) -> Role {
    if is_revoked(&distrust.revoked, from) {
        return Role::Joiner;
    }
    let is_witness = distrust.witnesses.contains(&NodeUuid::from(from.node));
    if is_witness && from.role == Role::Candidate { Role::Node } else { from.role }
}

/// Whether the master alone has such actors.
fn is_masters(path: &ActorPath) -> bool {
    matches!(path.kind(), "cluster" | "locks" | "job")
}

impl Router for ClusterRouter {
    /// A master that is cut off does not know what the others have done since: nobody else is
    /// answered from its state.
    fn refusal(&self, path: &ActorPath, _from: &Peer) -> Option<String> {
        let store = self.store.as_ref().filter(|_| is_masters(path))?;
        (!store.holds_lease()).then(|| self.why_no_master())
    }

    /// For the master, a node is what the configuration says that it is now. Others may not know
    /// yet who was added, but know whose certificates were revoked.
    fn standing(&self, path: &ActorPath, from: &Peer) -> Role {
        let Some(store) = &self.store else {
            return standing_without_log(&self.distrust.borrow(), from);
        };
        // The log checks this itself: a node with an outdated log learns of it from the answer.
        if path.kind() == "raft" {
            return from.role;
        }
        let node = NodeUuid::from(from.node);
        let state = store.snapshot();
        let is_revoked = is_revoked(&state.trust.revoked, from);
        if !matches!(from.role, Role::Candidate | Role::Node) {
            return if is_revoked { Role::Joiner } else { from.role };
        }
        let is_master = is_masters(path) || store.holds_lease();
        match state.nodes.get(&node) {
            // Removed, or never there.
            None if is_master || is_revoked => Role::Joiner,
            None => from.role,
            Some(known) if known.is_witness() => Role::Node,
            Some(known) if !known.is_to_hold_log() => {
                // Until it has put the log away it may carry out a job, which needs nothing else.
                let acts = path.kind() != "cluster" && store.members().has(node);
                if !acts && (is_revoked || is_master) { Role::Node } else { from.role }
            }
            // A candidate again; its new certificate is on the way.
            Some(_) if is_revoked => Role::Node,
            Some(_) => from.role,
        }
    }

    /// The old node of an instance keeps its actor for a while. Only holders of the log know that.
    fn has_moved(&self, path: &ActorPath, from: &Peer) -> bool {
        path.kind() == "instance"
            && self.store.is_some()
            && matches!(self.instance(path, Some(from)), Location::Node(_))
    }

    fn doors(&self) -> String {
        let Some(store) = &self.store else { return "a master candidate".to_owned() };
        let state = store.snapshot();
        let candidates = state.nodes.values().filter(|node| node.role() == NodeRole::Candidate);
        let names: Vec<&str> = candidates.map(|node| node.name.as_str()).take(DOORS_MAX).collect();
        names.join(" or ")
    }

    fn moves(&self) -> Option<Arc<Notify>> {
        Some(Arc::clone(&self.moves))
    }

    fn locate(&self, path: &ActorPath, from: Option<&Peer>) -> Location {
        match path.kind() {
            _ if is_masters(path) => self.master(from),
            "instance" => self.instance(path, from),
            "node" => match path.segments().nth(1).and_then(|id| id.parse::<NodeUuid>().ok()) {
                Some(node) => self.on(node),
                None => Location::Unknown(format!("{path} names no node")),
            },
            _ => Location::Here,
        }
    }
}
