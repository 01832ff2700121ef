//! The node call that runs hook scripts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::hooks::HookPhase;
use crate::units::Millis;

/// Runs all of the node's scripts for a hook, in sequence. The call succeeds even if scripts fail;
/// the outcome lists the failures. The effects of a script can be neither observed nor rolled back,
/// so a script that may have run is not run again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeRunHooks {
    /// Such as `instance-start`.
    pub hook: String,
    pub phase: HookPhase,
    /// The scripts' environment. The node adds the variables for the hook's name and its own paths.
    pub env: BTreeMap<String, String>,
    /// The timeout for all scripts together. When it expires, the running script is killed, and it
    /// and all remaining scripts count as failed.
    pub time: Millis,
}
