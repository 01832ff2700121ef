//! The workflow of `gantry node maintain`, which empties one node or brings its instances back.
//!
//! No workflow exists in between, because a node may be away for weeks and must not hold up others.
//! The node's own record lists the instances that have left it.

use serde::{Deserialize, Serialize};

use super::DepartureRules;
use crate::names::NodeName;
use crate::units::Timestamp;

/// What to do with which node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeMaintenanceSpec {
    pub node: NodeName,
    pub direction: MaintenanceDirection,
    pub rules: DepartureRules,
}

/// Whether a node's maintenance begins or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceDirection {
    /// Drains the node, and moves its instances away.
    Leave,
    /// Clears the drained flag, and brings the instances back.
    Return,
}

/// How far the workflow has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeMaintenanceProgress {
    #[default]
    New,
    /// The job that sets or clears the drained flag has been submitted.
    ChangingRole,
    /// It looks for instances that have to move, and waits for jobs that could add some.
    Planning { since: Timestamp },
    /// The jobs of the instances have been submitted.
    Moving,
}

impl NodeMaintenanceProgress {
    /// A few words for lists.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::New | Self::ChangingRole => "changing the node's role",
            Self::Planning { .. } | Self::Moving => "moving instances",
        }
    }
}
