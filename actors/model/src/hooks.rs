//! Hooks: operators' scripts that run before and after opcodes.

use serde::{Deserialize, Serialize};

use crate::units::Millis;

/// The hook that runs after every opcode that has changed the configuration.
pub const CONFIG_UPDATE: &str = "config-update";

/// How long all scripts of one hook may take on a node. Ganeti allows about as long but leaves a
/// hanging script running; Gantry kills and reports it.
pub const HOOKS_TIMEOUT: Millis = Millis(280_000);

/// The hook timeout on a node that is not a master candidate, before an opcode that locks the whole
/// cluster and so blocks all other jobs. A lower value kills scripts that do lookups over a slow
/// network; a higher one lets a single node block the cluster for longer.
pub const HOOKS_TIMEOUT_EXCLUSIVE: Millis = Millis(30_000);

/// A hook for an event on the master that belongs to no opcode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterHook {
    /// The node brings the master IP up.
    IpTurnup,
    /// The node takes the master IP down.
    IpTurndown,
    /// The node has become the master. Not in Ganeti.
    Failover,
}

impl MasterHook {
    /// The hook's name, as used in directory names.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::IpTurnup => "master-ip-turnup",
            Self::IpTurndown => "master-ip-turndown",
            Self::Failover => "master-failover",
        }
    }

    /// The pseudo opcode ID that the scripts receive.
    #[must_use]
    pub fn op_id(self) -> &'static str {
        match self {
            Self::IpTurnup => "OP_CLUSTER_IP_TURNUP",
            Self::IpTurndown => "OP_CLUSTER_IP_TURNDOWN",
            Self::Failover => "OP_CLUSTER_MASTER_FAILOVER",
        }
    }
}

/// Whether scripts run before or after the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HookPhase {
    /// A failing script aborts the opcode.
    Pre,
    /// A failing script does not affect the opcode.
    Post,
}

impl HookPhase {
    /// Ganeti's name for the phase, as passed to scripts and used in directory names.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pre => "pre",
            Self::Post => "post",
        }
    }

    /// The directory with the scripts of `hook`, relative to the hooks directory.
    #[must_use]
    pub fn directory(self, hook: &str) -> String {
        format!("{hook}-{}.d", self.as_str())
    }
}

/// The scripts that a node has for a hook, by phase and in the order in which they run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HookScripts {
    pub pre: Vec<String>,
    pub post: Vec<String>,
}

/// A script that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HookFailure {
    /// Name of the node.
    pub node: String,
    /// The script, with its directory.
    pub script: String,
    /// The script's output; may be empty.
    pub output: String,
}

/// Uses Ganeti's wording.
impl std::fmt::Display for HookFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node: {}, script: {}", self.node, self.script)?;
        match self.output.as_str() {
            "" => write!(f, " (no output)"),
            output => write!(f, ", output: {output}"),
        }
    }
}
