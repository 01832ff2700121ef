//! The kinds of workflows: what each is to do, and how far it has got.

use serde::{Deserialize, Serialize};

use super::handover::HandoverProgress;
use super::{
    ApplyProgress, ApplySpec, MaintenanceDirection, MovePlan, MoveProgress,
    NodeMaintenanceProgress, NodeMaintenanceSpec, PlannedDeparture, PowerDirection, PowerPreview,
    PowerProgress, PowerSpec, RepairPreview, RepairProgress, RepairSpec, RollingPreview,
    RollingProgress, RollingSpec, RollingStep,
};
use crate::config::adoption::GuestOwner;

/// What a workflow is to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowSpec {
    Moves(MovePlan),
    Rolling(RollingSpec),
    NodeMaintenance(NodeMaintenanceSpec),
    Repair(RepairSpec),
    Power(PowerSpec),
    /// Gives all instances to this owner.
    Handover(GuestOwner),
    Apply(ApplySpec),
}

impl WorkflowSpec {
    /// The kind that users see.
    #[must_use]
    pub fn kind(&self) -> WorkflowKind {
        match self {
            Self::Moves(plan) if plan.switches_power() => WorkflowKind::Squeeze,
            Self::Moves(_) => WorkflowKind::Balance,
            Self::Rolling(spec) if spec.steps.contains(&RollingStep::RestartDaemon) => {
                WorkflowKind::Upgrade
            }
            Self::Rolling(_) => WorkflowKind::Maintenance,
            Self::NodeMaintenance(spec) => match spec.direction {
                MaintenanceDirection::Leave => WorkflowKind::NodeMaintenance,
                MaintenanceDirection::Return => WorkflowKind::NodeReturn,
            },
            Self::Repair(_) => WorkflowKind::Repair,
            Self::Power(spec) if spec.direction == PowerDirection::Off => WorkflowKind::PowerOff,
            Self::Power(_) => WorkflowKind::PowerOn,
            Self::Handover(GuestOwner::Gantry) => WorkflowKind::Adoption,
            Self::Handover(GuestOwner::Ganeti) => WorkflowKind::HandBack,
            Self::Apply(_) => WorkflowKind::Apply,
        }
    }

    /// The progress of a workflow that has not taken a step yet.
    #[must_use]
    pub fn initial_progress(&self) -> WorkflowProgress {
        match self {
            Self::Moves(plan) => WorkflowProgress::Moves(MoveProgress::new(plan)),
            Self::Rolling(spec) => WorkflowProgress::Rolling(RollingProgress {
                pending: spec.nodes.clone(),
                ..RollingProgress::default()
            }),
            Self::NodeMaintenance(_) => {
                WorkflowProgress::NodeMaintenance(NodeMaintenanceProgress::New)
            }
            Self::Repair(_) => WorkflowProgress::Repair(RepairProgress::default()),
            Self::Power(_) => WorkflowProgress::Power(PowerProgress::default()),
            Self::Handover(_) => WorkflowProgress::Handover(HandoverProgress::default()),
            Self::Apply(spec) => WorkflowProgress::Apply(ApplyProgress {
                n_started: 0,
                n_changes: spec.changes.len(),
            }),
        }
    }

    /// Whether this is an emergency power-off, which takes precedence over all other workflows.
    #[must_use]
    pub fn is_power_off(&self) -> bool {
        self.kind() == WorkflowKind::PowerOff
    }

    /// Whether this workflow must not start while `other` is unfinished.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        match (self, other) {
            _ if self.is_power_off() => false,
            _ if other.is_power_off() => true,
            // What a power-off has paused must not keep the machines from coming back.
            (Self::Power(_), _) => false,
            (Self::Apply(ours), Self::Apply(theirs)) => match &ours.manifest.project {
                Some(_) => ours.manifest.project == theirs.manifest.project,
                None => ours.manifest == theirs.manifest,
            },
            // Its jobs are those that users may submit at any time.
            (Self::Apply(_), _) | (_, Self::Apply(_)) => false,
            (Self::Moves(ours), Self::Moves(theirs)) => !ours.nodes().is_disjoint(&theirs.nodes()),
            (Self::Repair(_), Self::Repair(_)) => true,
            // A node may fail at any time, so repairs neither wait for others nor hold them up.
            (Self::Repair(_), _) | (_, Self::Repair(_)) => false,
            (Self::Handover(_), _) | (_, Self::Handover(_)) => true,
            // A maintenance may send guests to any node, and relies on all others being up.
            (Self::Rolling(_), _) | (_, Self::Rolling(_) | Self::Power(_)) => true,
            (Self::NodeMaintenance(ours), Self::NodeMaintenance(theirs)) => {
                ours.node == theirs.node
            }
            (Self::NodeMaintenance(spec), Self::Moves(plan))
            | (Self::Moves(plan), Self::NodeMaintenance(spec)) => plan.nodes().contains(&spec.node),
        }
    }
}

/// A workflow's progress. Its variant always matches the workflow's [`WorkflowSpec`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowProgress {
    Moves(MoveProgress),
    Rolling(RollingProgress),
    NodeMaintenance(NodeMaintenanceProgress),
    Repair(RepairProgress),
    Power(PowerProgress),
    Handover(HandoverProgress),
    Apply(ApplyProgress),
}

impl WorkflowProgress {
    /// A few words for lists.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Moves(progress) => {
                format!("{} of {} job sets started", progress.n_started, progress.n_sets)
            }
            Self::Rolling(progress) => {
                let n_done = progress.done.len();
                let mut text =
                    format!("{n_done} of {} nodes done", n_done + progress.pending.len());
                let out: Vec<&str> = progress.round.iter().map(|node| node.name.as_str()).collect();
                if !out.is_empty() {
                    text.push_str(&format!("; out of service: {}", out.join(", ")));
                }
                text
            }
            Self::NodeMaintenance(progress) => progress.describe().to_owned(),
            Self::Repair(progress) => format!("{} instance(s) not healthy", progress.states.len()),
            Self::Power(progress) => format!("{} machine(s) switched", progress.switched.len()),
            Self::Handover(progress) => format!("{} instance(s) handed over", progress.n_done),
            Self::Apply(progress) => {
                format!("{} of {} changes started", progress.n_started, progress.n_changes)
            }
        }
    }
}

/// What a workflow would do. Its variant matches the workflow's [`WorkflowSpec`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowPreview {
    /// A plan of moves is its own preview.
    Moves,
    Rolling(RollingPreview),
    NodeMaintenance(Vec<PlannedDeparture>),
    Repair(RepairPreview),
    Power(PowerPreview),
    /// The instances that would be handed over.
    Handover(Vec<crate::names::InstanceName>),
}

/// The kind of a workflow, as users see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WorkflowKind {
    /// `hbal -X`.
    Balance,
    /// `hsqueeze -X`.
    Squeeze,
    /// `gnt-cluster maintain`.
    Maintenance,
    /// `gnt-node maintain`.
    NodeMaintenance,
    /// `gnt-node maintain --revert`.
    NodeReturn,
    /// `gnt-cluster upgrade`.
    Upgrade,
    /// `harep`.
    Repair,
    /// `gnt-cluster epo`.
    PowerOff,
    /// `gnt-cluster epo --on`.
    PowerOn,
    /// `gantry adopt start`.
    Adoption,
    /// `gantry adopt hand-back`.
    HandBack,
    /// `gantry apply`.
    Apply,
}

impl WorkflowKind {
    /// The kind as lists show it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Balance => "balance",
            Self::Squeeze => "squeeze",
            Self::Maintenance => "maintenance",
            Self::NodeMaintenance => "node-maintenance",
            Self::NodeReturn => "node-return",
            Self::Upgrade => "upgrade",
            Self::Repair => "repair",
            Self::PowerOff => "power-off",
            Self::PowerOn => "power-on",
            Self::Adoption => "adoption",
            Self::HandBack => "hand-back",
            Self::Apply => "apply",
        }
    }
}
