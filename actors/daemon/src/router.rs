//! Routes actor paths to nodes and determines the effective role of peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use gantry_link::{Link, Peer};
use gantry_model::config::trust::RevocationList;
use gantry_model::config::{NodeRole, trust};
use gantry_model::ids::{HolderUuid, InstanceUuid, NodeUuid, Revision};
use gantry_runtime::{Location, Router};
use gantry_store::Store;
use gantry_wire::{ActorPath, Role};
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};

use crate::slot::Slot;

/// Maximum number of master candidates named in a message; enough to find one that is up.
const CANDIDATE_NAMES_MAX: usize = 3;

/// The [`Router`] of a cluster node.
pub(crate) struct ClusterRouter {
    own_node: NodeUuid,
    /// Empty unless this node is a Raft member.
    store: Slot<Store>,
    master: RwLock<Option<NodeUuid>>,
    /// The revocation list from the master. Used only if there is no store.
    revocations: watch::Receiver<RevocationList>,
    /// Notified when the master changes.
    master_changed: Arc<Notify>,
    /// Used to check which nodes are connected.
    link: OnceLock<Weak<dyn Link>>,
    /// The last master that this node was connected to.
    connected_master: RwLock<Option<NodeUuid>>,
}

impl ClusterRouter {
    pub(crate) fn new(
        own_node: NodeUuid,
        store: Slot<Store>,
        master: NodeUuid,
        revocations: watch::Receiver<RevocationList>,
    ) -> Arc<Self> {
        let master = RwLock::new(Some(master));
        let master_changed = Arc::default();
        let link = OnceLock::new();
        let connected_master = RwLock::default();
        Arc::new(Self {
            own_node,
            store,
            master,
            revocations,
            master_changed,
            link,
            connected_master,
        })
    }

    /// Sets the link. Later calls have no effect.
    pub(crate) fn set_link(&self, link: &Arc<dyn Link>) {
        let _already_set = self.link.set(Arc::downgrade(link));
    }

    /// The Raft store; `None` unless this node is a Raft member.
    pub(crate) fn store(&self) -> Option<Store> {
        self.store.get()
    }

    /// The current master; `None` if it is unknown.
    pub(crate) fn master(&self) -> Option<NodeUuid> {
        *self.master.read()
    }

    /// Explains to the user why no master is available.
    fn no_master_reason(&self) -> String {
        let Some(store) = self.store() else { return "no connection to the master".to_owned() };
        let voters: BTreeSet<NodeUuid> = store.members().voters.into_iter().flatten().collect();
        if voters.is_empty() {
            return "this node has no copy of the log yet, and the master has not contacted it"
                .to_owned();
        }
        let unreachable: Vec<NodeUuid> =
            voters.iter().filter(|node| !self.is_connected(**node)).copied().collect();
        if 2 * (voters.len() - unreachable.len()) > voters.len() {
            return "the voting nodes are electing one".to_owned();
        }
        let state = store.snapshot();
        let names: Vec<String> =
            unreachable.into_iter().map(|node| state.name_of_node(node)).collect();
        let names = names.join(", ");
        let n_voters = voters.len();
        if n_voters == 1 {
            return format!("no connection to {names}, the only voting node");
        }
        format!("no connection to {names}, and a majority of the {n_voters} voting nodes is needed")
    }

    /// Records the current master; `None` if it is unknown.
    pub(crate) fn set_master(&self, master: Option<NodeUuid>) {
        let mut known = self.master.write();
        let has_changed = std::mem::replace(&mut *known, master) != master;
        drop(known);
        if has_changed {
            self.master_changed.notify_waiters();
        }
    }

    /// Locates the master. If the connection to it is lost, requests forwarded for a peer fail
    /// immediately, while this node's own messages wait for a new connection.
    fn locate_master(&self, from: Option<&Peer>) -> Location {
        let Some(master) = *self.master.read() else {
            return Location::Unknown(self.no_master_reason());
        };
        let was_reached = *self.connected_master.read() == Some(master);
        if self.is_connected(master) {
            if !was_reached {
                *self.connected_master.write() = Some(master);
            }
        } else if (was_reached || self.store().is_some()) && from.is_some() {
            // The master connects to the Raft members, so they need not dial it.
            return Location::Unknown(self.no_master_reason());
        }
        self.location_of(master)
    }

    /// Whether a node is this one or connected to it.
    fn is_connected(&self, node: NodeUuid) -> bool {
        let link = self.link.get().and_then(Weak::upgrade);
        node == self.own_node || link.is_some_and(|link| link.is_connected(node.into()))
    }

    fn location_of(&self, node: NodeUuid) -> Location {
        if node == self.own_node { Location::Here } else { Location::Node(node.into()) }
    }

    fn locate_instance(&self, path: &ActorPath, from: Option<&Peer>) -> Location {
        // A Raft member has already routed the message, either as the master for a job (whose
        // instance may not be in the configuration yet) or for a client. Other nodes only forward.
        if from.is_some_and(|peer| peer.role == Role::Candidate) {
            return Location::Here;
        }
        let Some(store) = self.store() else { return self.locate_master(from) };
        let uuid: Option<InstanceUuid> = path.segments().nth(1).and_then(|id| id.parse().ok());
        let state = store.snapshot();
        if state.divergence().is_some() {
            return self.locate_master(from);
        }
        match uuid.and_then(|uuid| state.instances.get(&uuid)) {
            Some(instance) => self.location_of(instance.primary),
            None => Location::Unknown(format!("there is no such instance: {path}")),
        }
    }
}

/// Whether the peer's certificate is revoked.
pub(crate) fn is_revoked(revoked: &BTreeMap<HolderUuid, Revision>, peer: &Peer) -> bool {
    let certificate = peer.certificate;
    trust::is_revoked(revoked, HolderUuid(certificate.subject), Revision(certificate.revision))
}

/// The effective role of a peer, on a node that has only the master's revocation list.
fn effective_role_without_log(revocations: &RevocationList, from: &Peer) -> Role {
    if is_revoked(&revocations.revoked, from) {
        return Role::Joiner;
    }
    let is_witness = revocations.witnesses.contains(&NodeUuid::from(from.node));
    if is_witness && from.role == Role::Candidate { Role::Node } else { from.role }
}

/// Whether the actor at `path` runs only on the master.
fn is_master_path(path: &ActorPath) -> bool {
    matches!(path.kind(), "cluster" | "locks" | "job")
}

impl Router for ClusterRouter {
    /// A master without its lease may be partitioned and stale, so it must not answer peers.
    fn rejection_reason(&self, path: &ActorPath, _from: &Peer) -> Option<String> {
        if !is_master_path(path) {
            return None;
        }
        let store = self.store()?;
        (!store.holds_lease()).then(|| self.no_master_reason())
    }

    /// The master takes a node's role from the current configuration. Other nodes may not know a
    /// newly added node yet, so they rely on revocations.
    fn current_role(&self, path: &ActorPath, from: &Peer) -> Role {
        let Some(store) = self.store() else {
            return effective_role_without_log(&self.revocations.borrow(), from);
        };
        // Raft checks the sender itself, and its reply tells a node that its log is outdated.
        if path.kind() == "raft" {
            return from.role;
        }
        let node = NodeUuid::from(from.node);
        let state = store.snapshot();
        let is_revoked = is_revoked(&state.trust.revoked, from);
        if !matches!(from.role, Role::Candidate | Role::Node) {
            return if is_revoked { Role::Joiner } else { from.role };
        }
        let is_master = is_master_path(path) || store.holds_lease();
        match state.nodes.get(&node) {
            // The node was removed or never existed.
            None if is_master || is_revoked => Role::Joiner,
            None => from.role,
            Some(config) if config.is_witness() => Role::Node,
            Some(config) if !config.should_be_raft_member() => {
                // While the node is still a Raft member, it may be running a job. Jobs never need
                // the `cluster` actor.
                let may_run_jobs = path.kind() != "cluster" && store.members().contains(node);
                if !may_run_jobs && (is_revoked || is_master) { Role::Node } else { from.role }
            }
            // The node was promoted again and has not received its new certificate yet.
            Some(_) if is_revoked => Role::Node,
            Some(_) => from.role,
        }
    }

    /// An instance's former primary keeps its actor for a while. Only Raft members can detect this,
    /// and only if their log names them: before that, they are still replaying its old entries.
    fn has_moved(&self, path: &ActorPath, from: &Peer) -> bool {
        path.kind() == "instance"
            && self.store().is_some_and(|store| {
                matches!(self.locate_instance(path, Some(from)), Location::Node(_))
                    && store.members().contains(self.own_node)
            })
    }

    fn admin_entry_nodes(&self) -> String {
        let Some(store) = self.store() else { return "a master candidate".to_owned() };
        let state = store.snapshot();
        let candidates = state.nodes.values().filter(|node| node.role() == NodeRole::Candidate);
        let names: Vec<&str> =
            candidates.map(|node| node.name.as_str()).take(CANDIDATE_NAMES_MAX).collect();
        names.join(" or ")
    }

    fn move_notifier(&self) -> Option<Arc<Notify>> {
        Some(Arc::clone(&self.master_changed))
    }

    fn locate(&self, path: &ActorPath, from: Option<&Peer>) -> Location {
        match path.kind() {
            _ if is_master_path(path) => self.locate_master(from),
            "instance" => self.locate_instance(path, from),
            "node" => match path.segments().nth(1).and_then(|id| id.parse::<NodeUuid>().ok()) {
                Some(node) => self.location_of(node),
                None => Location::Unknown(format!("{path} names no node")),
            },
            _ => Location::Here,
        }
    }
}
