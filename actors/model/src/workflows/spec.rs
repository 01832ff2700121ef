//! The kinds of workflows: what each is to do, and how far it has got.

use serde::{Deserialize, Serialize};

use super::{MovePlan, MoveProgress};

/// What a workflow is to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowSpec {
    Moves(MovePlan),
}

impl WorkflowSpec {
    /// The kind that users see.
    #[must_use]
    pub fn kind(&self) -> WorkflowKind {
        match self {
            Self::Moves(plan) if plan.switches_power() => WorkflowKind::Squeeze,
            Self::Moves(_) => WorkflowKind::Balance,
        }
    }

    /// The progress of a workflow that has not taken a step yet.
    #[must_use]
    pub fn initial_progress(&self) -> WorkflowProgress {
        match self {
            Self::Moves(plan) => WorkflowProgress::Moves(MoveProgress::new(plan)),
        }
    }

    /// Whether this workflow must not start while `other` is unfinished.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Moves(ours), Self::Moves(theirs)) => !ours.nodes().is_disjoint(&theirs.nodes()),
        }
    }
}

/// How far a workflow has got. The variant is always that of its [`WorkflowSpec`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WorkflowProgress {
    Moves(MoveProgress),
}

impl WorkflowProgress {
    /// A few words for lists.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Moves(progress) => {
                format!("{} of {} job sets started", progress.n_started, progress.n_sets)
            }
        }
    }
}

/// The kind of a workflow, as users see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkflowKind {
    /// `hbal -X`.
    Balance,
    /// `hsqueeze -X`.
    Squeeze,
}

impl WorkflowKind {
    /// The kind as lists show it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Balance => "balance",
            Self::Squeeze => "squeeze",
        }
    }
}
