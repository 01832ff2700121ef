//! The workflow of `harep`, which repairs instances as far as their tags allow.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::names::InstanceName;
use crate::tags::TagObject;
use crate::units::{Millis, Timestamp};

/// How to repair. One pass takes every broken instance one step further.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepairSpec {
    /// How long a repair job waits, so that its tag is set before it locks the instance.
    pub job_delay: Millis,
    /// Whether passes repeat until the workflow is aborted. Otherwise there is only one.
    pub is_continuous: bool,
}

/// How far the current pass has got. The history of each instance is in Ganeti's tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepairProgress {
    pub stage: RepairStage,
    /// When the last pass began that has changed something.
    pub last_pass: Option<Timestamp>,
    /// The instances that are not healthy.
    pub states: BTreeMap<InstanceName, RepairState>,
    /// The changes that the pass has yet to submit.
    pub tag_changes: Vec<TagChange>,
    /// The number of errors in the pass. A repair that has failed is not one of them.
    pub n_errors: usize,
}

/// The stages of a pass, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepairStage {
    #[default]
    Idle,
    /// The repair jobs have been submitted, so their numbers are known for the tags.
    Repairing,
    /// The jobs that change the tags have been submitted.
    Tagging,
}

/// The state of an instance that is not healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RepairState {
    /// It needs a repair that is not allowed.
    NeedsRepair,
    Pending,
    Failed,
}

impl RepairState {
    /// The state as Ganeti's `harep` prints it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NeedsRepair => "Needs repair",
            Self::Pending => "Pending repair",
            Self::Failed => "Failure",
        }
    }
}

/// A change to the tags of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TagChange {
    pub object: TagObject,
    /// The tag of a pending repair still lacks the number of its job.
    pub add: Option<String>,
    pub remove: Vec<String>,
}

/// What a pass would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepairPreview {
    /// What it would log, and the jobs that it would submit.
    pub lines: Vec<String>,
    pub errors: Vec<String>,
    /// The instances that would not be healthy afterwards.
    pub states: BTreeMap<InstanceName, RepairState>,
}
