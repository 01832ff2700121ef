//! Transitions of guests: that one started, stopped or died. Not samples: nothing is said while
//! nothing changes.

use serde::{Deserialize, Serialize};

use crate::ids::{InstanceUuid, NodeUuid, Revision, RunEpoch};
use crate::rpc::report::GuestState;
use crate::units::Timestamp;

/// What a node was last seen to say of the guest of an instance that is at home there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestSeen {
    pub instance: InstanceUuid,
    pub node: NodeUuid,
    /// What it does, and of which start it is; none if there is no guest.
    pub guest: Option<(GuestState, RunEpoch)>,
    /// How a guest ended, if the node has told that, and not only that there is none.
    pub end: Option<GuestEnd>,
    /// When its node was booted.
    pub node_booted: Timestamp,
    /// When the leader heard of it.
    pub at: Timestamp,
}

/// How a guest ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestEnd {
    /// The signal that ended it, if that is known.
    pub signal: Option<i32>,
    /// Whether its instance was to be down when the leader heard of it. By the time that this is
    /// written, it may be wanted again.
    pub is_ordered: bool,
}

/// Why the guest of an instance is what it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum TransitionCause {
    /// A new start of it runs.
    Started,
    /// It runs on another node, and was not seen to stop on the old one.
    Moved,
    /// It belongs to another node and does not run there. It was not seen to stop on the old one.
    Reassigned,
    /// It runs, and was not known to have been started or was thought to be gone.
    Adopted,
    /// It was paused.
    Paused,
    /// It goes on after a pause.
    Resumed,
    /// It is gone, and is not wanted to run.
    Stopped,
    /// It is gone, and is wanted to run.
    Died,
    /// It is gone because its node was shut down or lost power.
    NodeDown,
    /// It was shut down from inside (row S63).
    UserDown,
}

/// The last transition of the guest of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Transition {
    pub node: NodeUuid,
    /// What the guest does since then; none if there is none.
    pub state: Option<GuestState>,
    /// The start that it is or was.
    pub epoch: RunEpoch,
    pub cause: TransitionCause,
    /// The signal that ended it, if it died or was killed and that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// When the leader heard of it.
    pub since: Timestamp,
    /// The entry that has it.
    pub revision: Revision,
}

/// Earlier transitions that are kept of each instance. Fewer hide how a bad night began, more make
/// the state of large clusters larger.
pub const EARLIER_MAX: usize = 9;

/// What became of the guest of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestPast {
    /// The last transition, after which nothing has changed.
    pub last: Transition,
    /// Those before it, newest first, at most [`EARLIER_MAX`].
    pub earlier: Vec<Transition>,
}

impl GuestPast {
    /// With one more.
    #[must_use]
    pub fn after(former: Option<&Self>, last: Transition) -> Self {
        let earlier = former.into_iter().flat_map(|past| past.all());
        Self { last, earlier: earlier.take(EARLIER_MAX).copied().collect() }
    }

    /// All that is kept, newest first.
    pub fn all(&self) -> impl Iterator<Item = &Transition> {
        std::iter::once(&self.last).chain(&self.earlier)
    }
}
