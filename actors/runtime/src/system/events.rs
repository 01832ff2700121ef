//! Events and introspection data that a system publishes.

use std::time::Duration;

use gantry_wire::{ActorPath, NodeId};

use crate::flight::{Failure, FlightRecord, Stall};
use crate::system::Thread;
use crate::task_table::TaskGroup;

/// Number of events buffered for a lagging subscriber, enough for any subscriber in normal
/// operation. A lower value would lose the cause of a cascade of panics; a higher one costs memory.
pub const EVENTS_KEPT: usize = 1024;

/// Something that happened to an actor or to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemEvent {
    /// An actor panicked, or a child's failure escalated to it.
    Failed {
        /// The path of the actor.
        path: ActorPath,
        /// The name of the turn: a wire name or the name of a continuation.
        during: &'static str,
        /// The panic message.
        text: String,
    },
    /// An actor was restarted after a failure.
    Restarted {
        /// The path of the actor.
        path: ActorPath,
        /// The total number of restarts so far.
        restarts: u32,
    },
    /// A turn has blocked its thread for longer than [`crate::STUCK_AFTER`]. Published while the
    /// turn is still running, and again each time its duration doubles.
    Stuck {
        /// The path of the actor.
        path: ActorPath,
        /// The name of the turn: a wire name or the name of a continuation.
        during: &'static str,
        /// The duration of the turn so far.
        took: Duration,
    },
    /// An actor exceeded its restart limit and was stopped.
    Escalated {
        /// The path of the actor.
        path: ActorPath,
        /// The parent that the failure was escalated to, if any.
        parent: Option<ActorPath>,
        /// The message of the last failure.
        text: String,
    },
    /// A message from a peer was rejected.
    Rejected {
        /// The peer that sent the message.
        from: NodeId,
        /// The path of the intended receiver.
        path: ActorPath,
        /// The wire name of the message.
        message: String,
        /// Why the message was rejected.
        reason: String,
    },
}

/// An event of a watched actor.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActorEvent {
    /// There is no actor at the path, or the actor has stopped permanently.
    Stopped {
        /// Why the actor stopped or was not found.
        reason: String,
    },
    /// The actor failed and was restarted with fresh state.
    Restarted,
    /// The actor exceeded its restart limit and was stopped.
    Escalated {
        /// The message of the last failure.
        text: String,
    },
    /// The connection to the actor's node was lost.
    NodeDown {
        /// How certain it is that the actor is gone.
        certainty: NodeCertainty,
    },
    /// This many events were lost because the watcher lagged. Check the actor's state again.
    Missed(u64),
}

/// A serializable form of [`gantry_link::Certainty`].
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum NodeCertainty {
    /// The node has timed out, but may still be running.
    Silent,
    /// The node closed the connection, or has reappeared with a new boot id.
    Gone,
    /// The node is known to be powered off. Only this permits taking over its resources.
    Fenced,
}

/// Diagnostic information about an actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorInfo {
    /// The path of the actor.
    pub path: ActorPath,
    /// The actor's [`crate::Actor::KIND`].
    pub kind: &'static str,
    /// The parent that failures escalate to.
    pub parent: Option<ActorPath>,
    /// The thread that was requested at spawn time.
    pub thread: Thread,
    /// Number of messages that have not started.
    pub mailbox_messages: u64,
    /// Total size of these messages in bytes.
    pub mailbox_bytes: u64,
    /// Number of turns so far, including continuations.
    pub handled: u64,
    /// Number of restarts after failures.
    pub restarts: u32,
    /// The most recent failure.
    pub last_failure: Option<Failure>,
    /// Number of turns that blocked their thread for longer than [`crate::STUCK_AFTER`].
    pub stalls: u32,
    /// The most recent stall.
    pub last_stall: Option<Stall>,
    /// Whether the actor has failed and is waiting to be restarted.
    pub is_down: bool,
    /// The name of the running turn, and how long it has been running.
    pub busy: Option<(&'static str, Duration)>,
    /// The pending futures, oldest first.
    pub tasks: Vec<TaskGroup>,
    /// The time since the start of the last finished turn.
    pub since_last_turn: Option<Duration>,
    /// The slowest turns by name, slowest first.
    pub slowest: Vec<(&'static str, Duration)>,
}

/// The last turns of one actor, oldest first.
pub type FlightLog = Vec<FlightRecord>;
