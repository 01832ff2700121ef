//! The workflow that takes all guests over from Ganeti, or gives them back.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::names::InstanceName;

/// How far a handover has got. The adoption's record says which instances have their new owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HandoverProgress {
    pub n_done: usize,
    /// The instances whose guests cannot move while they run.
    pub need_restart: BTreeSet<InstanceName>,
    /// The instances whose jobs have failed.
    pub failed: BTreeSet<InstanceName>,
}
