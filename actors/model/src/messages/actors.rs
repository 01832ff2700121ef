//! Queries for the actors of a node or of the whole cluster. No decision depends on them.
//!
//! The answers name actors and message types. They never contain the contents of a message or the
//! text of a panic, so readers may ask for them.

use std::collections::BTreeMap;

use gantry_wire::ActorPath;
use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::names::NodeName;
use crate::units::{Millis, Timestamp};

/// Maximum number of actors in one answer, which then has about 2 MB. With a lower limit, a large
/// node could not be listed; a larger answer would delay the other messages of the node.
pub const ACTOR_ROWS_MAX: u32 = 5_000;

/// How long a failure makes an actor more urgent than the busy ones. After a shorter time an
/// operator would miss it; after a longer one, old failures would hide current work.
const FAILURE_IS_RECENT_FOR: Millis = Millis(10 * 60 * 1000);

/// `/inspector`: the actor that describes the other actors, on every node.
#[must_use]
pub fn inspector_path() -> ActorPath {
    crate::rpc::calls::path("/inspector")
}

/// Asks any node for the actors of the cluster. It needs no master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryActorTree {
    /// The nodes to ask, by full or abbreviated name; all if empty.
    pub nodes: Vec<NodeName>,
    /// Selects the actors at this path and below. `*` matches any one segment, and a name may
    /// follow `/node` and `/instance`.
    pub path: Option<String>,
    /// Maximum number of actors per node. Without it, the limit shrinks as the number of nodes
    /// grows. All nodes together list at most [`ACTOR_ROWS_MAX`].
    pub limit: Option<u32>,
}

/// The actors of several nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActorTree {
    /// The answers of the nodes.
    pub nodes: BTreeMap<NodeName, ActorList>,
    /// The nodes without an answer, each with the reason.
    pub unreachable: BTreeMap<NodeName, String>,
    /// The names for those path segments that are the UUID of a known object.
    pub names: BTreeMap<String, String>,
    /// Set if only the node that was asked is listed: why it could not ask the others.
    pub local_only: Option<String>,
}

/// Asks a node for its own actors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryActors {
    /// As [`QueryActorTree::path`], but without names.
    pub path: Option<String>,
    /// Maximum number of actors; at most [`ACTOR_ROWS_MAX`]. The most urgent ones are listed.
    pub limit: u32,
}

/// The selected actors of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActorList {
    /// The most urgent actor comes first.
    pub rows: Vec<ActorRow>,
    /// The number of actors of each kind that exceed the limit.
    pub omitted: BTreeMap<String, u64>,
}

/// What an actor is doing, from the least to the most alarming.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ActorState {
    /// No message is in progress. Tasks may run in the background.
    Idle,
    /// A handler is running, or a task that a handler has started.
    Busy,
    /// It handles no message until one of its tasks has ended.
    Waiting,
    /// It has failed, and waits for its restart.
    Down,
    /// It blocks its thread.
    Stuck,
}

impl ActorState {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Busy => "busy",
            Self::Waiting => "waiting",
            Self::Down => "down",
            Self::Stuck => "stuck",
        }
    }
}

/// Statistics of a live actor, for display.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActorRow {
    pub path: ActorPath,
    pub kind: String,
    /// The actor that its failures escalate to, and whose end stops it.
    pub parent: Option<ActorPath>,
    pub state: ActorState,
    /// The number of messages that have not started.
    pub mailbox: u64,
    /// The number of turns so far.
    pub handled: u64,
    /// The time since the start of its last finished turn.
    pub since_last_turn: Option<Millis>,
    /// The message that explains the state, and for how long it has been in progress.
    pub in_progress: Option<TurnAge>,
    /// Its pending tasks, oldest first.
    pub tasks: Vec<TaskRow>,
    pub restarts: u64,
    /// The turn in which it last failed, and how long ago that was.
    pub last_failure: Option<TurnAge>,
    /// The slowest message kind and its duration in microseconds.
    pub slowest: Option<(String, u64)>,
    /// How many of its turns have held their thread for too long.
    pub stalls: u64,
    pub last_stall: Option<StallRow>,
}

impl ActorRow {
    /// How much the actor deserves an operator's attention. A greater value is more urgent.
    #[must_use]
    pub fn urgency(&self) -> Urgency {
        let failure = self.last_failure.as_ref();
        Urgency {
            is_stuck: self.state == ActorState::Stuck,
            is_down: self.state == ActorState::Down,
            mailbox: self.mailbox,
            has_failed_recently: failure.is_some_and(|turn| turn.age < FAILURE_IS_RECENT_FOR),
            in_progress_for: self.in_progress.as_ref().map(|turn| turn.age),
            restarts: self.restarts,
        }
    }
}

/// A sort key; see [`ActorRow::urgency`]. The fields are compared in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Urgency {
    is_stuck: bool,
    is_down: bool,
    mailbox: u64,
    has_failed_recently: bool,
    in_progress_for: Option<Millis>,
    restarts: u64,
}

/// A turn of an actor and the time since then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TurnAge {
    /// The message or continuation.
    pub name: String,
    pub age: Millis,
}

/// The pending tasks of an actor that turns of one name have started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskRow {
    /// The turn that started the oldest of them.
    pub oldest: TurnAge,
    pub n_tasks: u32,
}

/// A turn of an actor that held its thread for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StallRow {
    /// The message or continuation.
    pub during: String,
    /// When it began.
    pub since: Timestamp,
    /// How long it took, or has taken so far.
    pub took: Millis,
    pub is_over: bool,
}

super::messages! {
    QueryActorTree = "inspector.query-tree", Read, Result<ActorTree, Fault>;
    QueryActors = "inspector.query-actors", Read, Result<ActorList, Fault>;
}
