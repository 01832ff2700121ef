//! The call that runs scripts of operators.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::hooks::HookPhase;
use crate::units::Millis;

/// Runs all scripts that the node has for a hook, one after the other (X95). It is done when they
/// have run, also if some have failed: the outcome says which. What a script does nobody can see or
/// take back, so one that may have run is not run again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRunHooks {
    /// Such as `instance-start`.
    pub hook: String,
    /// Which of its scripts.
    pub phase: HookPhase,
    /// Their variables, but for those that say which hook this is and where the node keeps things.
    pub env: BTreeMap<String, String>,
    /// How long all of them together may take. One that still runs then is killed and has failed;
    /// those after it have failed, too.
    pub time: Millis,
}
