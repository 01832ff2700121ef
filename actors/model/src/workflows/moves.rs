//! The workflow that carries out a plan of `hbal` or `hsqueeze`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::names::{InstanceName, NodeName};
use crate::opcodes::OpCode;
use crate::units::Timestamp;

/// Moves of instances, and the nodes that are switched on before or off after them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MovePlan {
    /// Offline nodes that are switched on and marked online first.
    pub power_on: Vec<NodeName>,
    /// The job sets, in order. The moves of one set run at the same time.
    pub sets: Vec<Vec<PlannedMove>>,
    /// Nodes that are marked offline, tagged as standby and switched off at the end.
    pub power_off: Vec<NodeName>,
}

impl MovePlan {
    /// Whether the plan switches a node on or off.
    #[must_use]
    pub fn switches_power(&self) -> bool {
        !self.power_on.is_empty() || !self.power_off.is_empty()
    }

    /// All nodes that the plan involves.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<&NodeName> {
        let mut nodes: BTreeSet<&NodeName> = self.power_on.iter().chain(&self.power_off).collect();
        for planned in self.sets.iter().flatten() {
            nodes.extend(planned.from.iter().chain(&planned.to));
        }
        nodes
    }
}

/// One move of an instance, which becomes one job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedMove {
    pub instance: InstanceName,
    /// Its nodes before the move, primary first. The workflow fails if it is elsewhere by then.
    pub from: Vec<NodeName>,
    /// Its nodes after the move, primary first.
    pub to: Vec<NodeName>,
    /// Only migrations and replacements of disks are allowed.
    pub ops: Vec<OpCode>,
}

/// How far a [`MovePlan`] has been carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MoveProgress {
    pub stage: MoveStage,
    /// The number of job sets that have been submitted.
    pub n_started: usize,
    pub n_sets: usize,
}

impl MoveProgress {
    pub(super) fn new(plan: &MovePlan) -> Self {
        Self { stage: MoveStage::New, n_started: 0, n_sets: plan.sets.len() }
    }
}

/// The stages of a [`MovePlan`], in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MoveStage {
    New,
    PoweringOn,
    /// It waits for the nodes that it has switched on.
    Booting {
        since: Timestamp,
    },
    Moving,
    PoweringOff,
}
