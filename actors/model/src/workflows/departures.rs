//! How guests leave a node. Every command that empties a node describes its plan with these types.

use serde::{Deserialize, Serialize};

use crate::ids::InstanceUuid;
use crate::names::{InstanceName, NodeName};
use crate::units::Millis;

/// What the user permits in order to empty a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DepartureRules {
    pub stops: StopPolicy,
    /// Suspends a guest that cannot move while it runs, instead of restarting or stopping it.
    pub suspends: bool,
    /// Accepts targets that violate exclusion tags, N+1 or the ratios of the instance policy.
    pub ignore_soft_errors: bool,
}

/// Which running guests may be shut down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StopPolicy {
    #[default]
    Never,
    /// Those that cannot move while they run.
    IfNeeded,
    /// Also those with local disks, so that no disk is copied.
    AvoidCopies,
}

/// What happens to an instance when its primary node is emptied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Departure {
    Moves(GuestMove),
    /// It is shut down, and stays on its node.
    Stops {
        reason: String,
    },
    /// It is suspended to disk, and stays on its node.
    Suspends {
        reason: String,
    },
    /// Nothing is done with it. The reason includes a way out, if there is one.
    Stays {
        reason: String,
    },
}

/// The move of an instance to another primary node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GuestMove {
    pub target: NodeName,
    pub method: MoveMethod,
    pub copies_disks: bool,
    /// Whether the target has its asynchronous replica, so that only the latest changes are copied.
    pub uses_replica: bool,
    /// The soft limit that it violates on the target.
    pub conflict: Option<String>,
}

/// What a move does to the guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MoveMethod {
    /// It keeps running.
    Live,
    /// It is stopped, and stays so.
    Stopped,
    /// It should run but does not, and boots on the target.
    Start,
    /// It is shut down, and boots on the target.
    Restart { reason: String },
}

impl Departure {
    /// What happens, in a few words.
    #[must_use]
    pub fn summary(&self) -> String {
        let GuestMove { method, copies_disks, uses_replica, .. } = match self {
            Self::Moves(guest_move) => guest_move,
            Self::Stops { .. } => return "stops".to_owned(),
            Self::Suspends { .. } => return "suspends".to_owned(),
            Self::Stays { .. } => return "stays".to_owned(),
        };
        let verb = match method {
            MoveMethod::Live => "moves live",
            MoveMethod::Stopped => "moves stopped",
            MoveMethod::Start => "moves and starts",
            MoveMethod::Restart { .. } => "moves and restarts",
        };
        match (uses_replica, copies_disks) {
            (true, _) => format!("{verb}, on its replica"),
            (false, true) => format!("{verb}, with its disks"),
            (false, false) => verb.to_owned(),
        }
    }

    /// The node that it moves to.
    #[must_use]
    pub fn target(&self) -> Option<&NodeName> {
        let Self::Moves(guest_move) = self else { return None };
        Some(&guest_move.target)
    }

    /// Why it is interrupted or stays, and which soft limit it violates.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        let GuestMove { method, conflict, .. } = match self {
            Self::Moves(guest_move) => guest_move,
            Self::Stops { reason } | Self::Suspends { reason } | Self::Stays { reason } => {
                return Some(reason.clone());
            }
        };
        match (method, conflict) {
            (MoveMethod::Restart { reason }, Some(conflict)) => {
                Some(format!("{reason}; {conflict}"))
            }
            (MoveMethod::Restart { reason }, None) => Some(reason.clone()),
            (MoveMethod::Live | MoveMethod::Stopped | MoveMethod::Start, _) => conflict.clone(),
        }
    }
}

/// One line of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedDeparture {
    pub instance: InstanceName,
    pub departure: Departure,
    /// An estimate from the sizes of its memory and disks, if all of them are in use.
    pub duration: Millis,
    /// Whether the workflow cannot start, because this guest would keep running on the node.
    pub is_obstacle: bool,
}

/// A guest that has been told to leave its node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DisplacedGuest {
    pub instance: InstanceUuid,
    pub home: NodeName,
    /// Whether it is shut down or suspended instead of moved.
    pub is_stopped: bool,
}
