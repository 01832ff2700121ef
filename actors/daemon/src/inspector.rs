//! The `/inspector` actor, which lists the actors of this node and of the cluster.
//!
//! It runs on the control thread and reads the runtime's counters instead of asking the actors, so
//! it answers even if they are stuck. A Raft member asks all nodes directly and takes the names
//! from its own state, so it needs no master. Other nodes know only the master's address: they pass
//! the query on, and list only themselves if that fails.

mod selection;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{ActorList, ActorTree, QueryActorTree, QueryActors, inspector_path};
use gantry_model::names::NodeName;
use gantry_runtime::{
    Actor, BlockingClass, Context, Handler, Protocol, Reply, Sender, SpawnOptions, System, Thread,
};
use gantry_wire::{Access, AskError, Role};
use uuid::Uuid;

use self::selection::{Now, limit_per_node, replace_name_in_pattern, select_actors};
use crate::error::DaemonError;
use crate::router::ClusterRouter;

/// How long a node may take to list its actors, which it does from memory. A shorter time would
/// name a loaded node as unreachable; a longer one delays every view while a node is down.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the master may take to ask all nodes.
const MASTER_TIMEOUT: Duration = Duration::from_secs(5);

const _: () = assert!(MASTER_TIMEOUT.as_secs() >= 2 * NODE_TIMEOUT.as_secs());

/// The number of pending queries at which those of readers are refused. With fewer, a handful of
/// live views would get in each other's way; more would let a reader fill the blocking pool.
const PENDING_MAX: usize = 16;

/// Spawns the inspector of the node `name`.
pub(crate) fn spawn_inspector(
    system: &System,
    router: Arc<ClusterRouter>,
    name: NodeName,
) -> Result<(), DaemonError> {
    let collector = Collector { system: system.clone(), router, name };
    let options = SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() };
    let make = move || Inspector { collector: collector.clone(), n_pending: 0 };
    let spawned = system.spawn(inspector_path(), options, make);
    spawned.map(drop).map_err(DaemonError::context("start the inspector"))
}

struct Inspector {
    collector: Collector,
    n_pending: usize,
}

impl Actor for Inspector {
    const KIND: &'static str = "inspector";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<QueryActorTree>().on::<QueryActors>()
    }
}

impl Inspector {
    /// Answers with the result of `work`, unless too many queries are pending.
    fn answer<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = Result<T, Fault>> + 'static,
        reply: Reply<Result<T, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if self.n_pending >= PENDING_MAX && !ctx.delivery().role().may(Access::Operate) {
            let text = "too many lists of actors are being made; try again";
            let fault = Fault::new(FaultCode::TempInsufficientResources, text);
            return reply.send(Err(fault.into_retryable()));
        }
        self.n_pending += 1;
        ctx.spawn_then(work, move |inspector, result, _| {
            inspector.n_pending -= 1;
            reply.send(result);
        });
    }
}

impl Handler<QueryActors> for Inspector {
    fn handle(
        &mut self,
        query: QueryActors,
        reply: Reply<Result<ActorList, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let collector = self.collector.clone();
        self.answer(async move { collector.list_own_actors(query).await }, reply, ctx);
    }
}

impl Handler<QueryActorTree> for Inspector {
    fn handle(
        &mut self,
        query: QueryActorTree,
        reply: Reply<Result<ActorTree, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        // Two nodes that each take the other for the master must not pass a query back and forth.
        let is_from_node = match &ctx.delivery().from {
            Sender::Peer(peer) => matches!(peer.role, Role::Candidate | Role::Node),
            Sender::Local => false,
        };
        let master = self.collector.router.master().filter(|_| !is_from_node);
        let collector = self.collector.clone();
        self.answer(async move { collector.build_tree(query, master).await }, reply, ctx);
    }
}

/// Why a node's actors are missing from the tree.
#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error("{}", .0.reason())]
    NoAnswer(AskError),
    #[error("{}", .0.one_line())]
    Failed(Fault),
}

/// Collects the lists of the nodes.
#[derive(Clone)]
struct Collector {
    system: System,
    router: Arc<ClusterRouter>,
    /// The name of this node.
    name: NodeName,
}

impl Collector {
    fn own_node(&self) -> NodeUuid {
        self.system.node().into()
    }

    /// Reading 20,000 actors takes too long for the control thread, so this uses a pool.
    async fn list_own_actors(&self, query: QueryActors) -> Result<ActorList, Fault> {
        let system = self.system.clone();
        let list = move || {
            let mut actors = system.actors();
            actors.extend(system.background_tasks());
            let clock = system.platform().clock();
            select_actors(&actors, &query, Now { instant: clock.now(), wall: clock.wall() })
        };
        let platform = self.system.platform();
        let deadline = platform.clock().now() + NODE_TIMEOUT;
        let attempted = "list the actors";
        let listed =
            platform.run_blocking(BlockingClass::Quick, attempted, "inspector", deadline, list);
        listed.await.map_err(|error| {
            Fault::from_error(FaultCode::TempInsufficientResources, attempted, &error)
        })
    }

    /// `master` is the node to pass the query to if this one does not know the cluster.
    async fn build_tree(
        &self,
        query: QueryActorTree,
        master: Option<NodeUuid>,
    ) -> Result<ActorTree, Fault> {
        let own_node = self.own_node();
        let state = self.router.store().map(|store| store.snapshot());
        if let Some(state) = state.filter(|state| state.nodes.contains_key(&own_node)) {
            return self.ask_nodes(&state, query).await;
        }
        let Some(master) = master.filter(|master| *master != own_node) else {
            return self.build_local_tree(query, "no master is known".to_owned()).await;
        };
        let inspector = self.system.remote::<QueryActorTree>(master.into(), inspector_path());
        match inspector.ask(query.clone(), MASTER_TIMEOUT).await {
            Ok(answer) => answer,
            Err(error) => {
                let reason = format!("the master does not answer: {}", error.reason());
                self.build_local_tree(query, reason).await
            }
        }
    }

    async fn ask_nodes(
        &self,
        state: &ClusterState,
        query: QueryActorTree,
    ) -> Result<ActorTree, Fault> {
        let mut tree = ActorTree::default();
        let mut nodes: BTreeMap<NodeUuid, &Arc<Node>> = BTreeMap::new();
        for name in &query.nodes {
            let node = state.find_node(name.as_str())?;
            nodes.insert(node.uuid, node);
        }
        if query.nodes.is_empty() {
            for node in state.nodes.values() {
                if node.offline && node.uuid != self.own_node() {
                    tree.unreachable.insert(node.name.clone(), "it is marked offline".to_owned());
                } else {
                    nodes.insert(node.uuid, node);
                }
            }
        }
        let find_uuid = |kind: &str, name: &str| match kind {
            "node" => state.find_node(name).map(|node| node.uuid.0),
            _ => state.find_instance(name).map(|instance| instance.uuid.0),
        };
        let path = query.path.map(|path| replace_name_in_pattern(&path, find_uuid)).transpose()?;
        let query = QueryActors { path, limit: limit_per_node(query.limit, nodes.len()) };
        let answers = join_all(nodes.keys().map(|node| self.ask_node(*node, query.clone()))).await;
        for (node, answer) in nodes.values().zip(answers) {
            match answer {
                Ok(list) => {
                    tree.nodes.insert(node.name.clone(), list);
                }
                Err(error) => {
                    tree.unreachable.insert(node.name.clone(), error.to_string());
                }
            }
        }
        tree.names = find_names(&tree, state);
        Ok(tree)
    }

    async fn ask_node(&self, node: NodeUuid, query: QueryActors) -> Result<ActorList, ListError> {
        if node == self.own_node() {
            return self.list_own_actors(query).await.map_err(ListError::Failed);
        }
        let limit = query.limit as usize;
        let inspector = self.system.remote::<QueryActors>(node.into(), inspector_path());
        let answer = inspector.ask(query, NODE_TIMEOUT).await.map_err(ListError::NoAnswer)?;
        let mut list = answer.map_err(|fault| ListError::Failed(fault.into_truncated()))?;
        list.rows.truncate(limit);
        Ok(list)
    }

    /// Lists only this node. `reason` says why the others cannot be asked.
    async fn build_local_tree(
        &self,
        query: QueryActorTree,
        reason: String,
    ) -> Result<ActorTree, Fault> {
        let own_node = self.own_node();
        let check_is_own = |kind: &str, name: &str| {
            let rest = self.name.as_str().strip_prefix(name);
            let is_own_name = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
            if kind == "node" && is_own_name {
                return Ok(own_node.0);
            }
            let text = format!("cannot look up {kind} {name}: {reason}");
            Err(Fault::new(FaultCode::EnvironmentError, text))
        };
        for name in &query.nodes {
            check_is_own("node", name.as_str())?;
        }
        let path = query.path.map(|path| replace_name_in_pattern(&path, check_is_own));
        let query = QueryActors { path: path.transpose()?, limit: limit_per_node(query.limit, 1) };
        let list = self.list_own_actors(query).await?;
        Ok(ActorTree {
            nodes: BTreeMap::from([(self.name.clone(), list)]),
            unreachable: BTreeMap::new(),
            names: BTreeMap::from([(own_node.to_string(), self.name.to_string())]),
            local_only: Some(reason),
        })
    }
}

/// Looks up the UUIDs in the paths of the listed actors and of their parents.
fn find_names(tree: &ActorTree, state: &ClusterState) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for row in tree.nodes.values().flat_map(|list| &list.rows) {
        let paths = std::iter::once(&row.path).chain(&row.parent);
        for segment in paths.flat_map(|path| path.segments()) {
            if let Some(name) = Uuid::try_parse(segment).ok().and_then(|id| state.name_of(id)) {
                names.insert(segment.to_owned(), name);
            }
        }
    }
    names
}
