//! The input and the result of `gantry simulate`, which forecasts what a failure of nodes would do.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::names::{InstanceName, NodeName};
use crate::units::{MiB, Millis};

/// `gantry simulate`: a cluster, and what happens to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// The output of `gantry state export`.
    pub state: Vec<u8>,
    /// The nodes that lose their power, all at once.
    pub failing: BTreeSet<NodeName>,
    /// The memory that each node has for more instances. A node that is not listed has none.
    pub free_memory: BTreeMap<NodeName, MiB>,
    /// Instances whose secondary node lacks data.
    pub degraded: BTreeSet<InstanceName>,
    /// Instances that are marked as up, but whose users have shut them down.
    pub user_down: BTreeSet<InstanceName>,
}

/// The outcome of the simulation. Times count from the failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Forecast {
    /// The master afterwards; `None` if the cluster has none.
    pub master: Option<NodeName>,
    /// How long there was no master, if another one has taken over.
    #[serde(rename = "election_ms")]
    pub election: Option<Millis>,
    /// The instances that stop, by name.
    pub stopped: Vec<StoppedInstance>,
    /// Instances that keep running, but with one replica.
    pub unprotected: Vec<InstanceName>,
}

/// An instance that stops with its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StoppedInstance {
    pub name: InstanceName,
    pub node: NodeName,
    /// Where it runs again; `None` if it is down until its node is back.
    pub new_node: Option<NodeName>,
    /// When its guest begins to boot there; `None` if that needs an operator.
    #[serde(rename = "after_ms")]
    pub after: Option<Millis>,
    /// Why it is not restarted automatically, and what to change.
    pub obstacle: Option<Obstacle>,
}

/// Why an instance stays down, and how to prevent that.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Obstacle {
    pub reason: String,
    pub advice: String,
}
