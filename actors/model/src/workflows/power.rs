//! The workflows of `gnt-cluster epo`, which switch guests and machines off or on.

use serde::{Deserialize, Serialize};

use crate::names::{InstanceName, NodeName};
use crate::units::{Millis, Timestamp};

/// Which nodes to switch, and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PowerSpec {
    pub direction: PowerDirection,
    /// Those that are marked offline are skipped.
    pub nodes: Vec<NodeName>,
    /// The time limit of the out-of-band program, for each node.
    pub oob_timeout: Millis,
    /// The time for each guest to shut down before it is killed.
    pub shutdown_timeout: Millis,
    /// The pause after switching on a machine.
    pub power_delay: Millis,
}

/// What happens to the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PowerDirection {
    /// Stops their guests, and then switches off the machines that do not vote.
    Off,
    /// Switches the machines on, and starts the guests that should run.
    On,
}

/// How far a power workflow has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PowerProgress {
    pub stage: PowerStage,
    /// The nodes that have not answered since the machines were switched on.
    pub silent: Vec<NodeName>,
    /// The nodes whose guests are being stopped or started.
    pub current: Vec<NodeName>,
    /// The last guest of those nodes that has got a job. They get them by start order and name.
    pub last_guest: Option<InstanceName>,
    /// The start order of that guest, with the longest delay among the guests of its rank.
    #[serde(default)]
    pub last_start: crate::config::StartOrder,
    /// The number of guests that could not be stopped or started.
    pub n_failed_guests: usize,
    /// The machines that their out-of-band program has switched.
    pub switched: Vec<NodeName>,
    /// The machines for which that program has failed, or has not ended yet.
    pub not_switched: Vec<NodeName>,
}

/// What the jobs of the last step do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PowerStage {
    #[default]
    New,
    /// They switch automatic failover off.
    Preparing,
    Stopping,
    Switching,
    /// They start the guests of nodes that have booted. The machines were switched at `since`.
    Starting {
        since: Timestamp,
    },
}

/// What a power workflow would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PowerPreview {
    /// The machines that it would switch.
    pub machines: Vec<NodeName>,
}
