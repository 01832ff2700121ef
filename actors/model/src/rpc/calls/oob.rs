//! The call to the out-of-band helper. The machine that it is about is another one than the node
//! that runs it.

use serde::{Deserialize, Serialize};

use crate::names::NodeName;
use crate::oob::OobAction;
use crate::units::Millis;

/// Asks the helper (X201). Sent to the master, where the site has it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeOob {
    /// The program, absolute.
    pub program: String,
    /// What it is asked.
    pub action: OobAction,
    /// Of which machine, by the name of its node.
    pub about: NodeName,
    /// How long it may take; then it is killed.
    pub timeout: Millis,
}
