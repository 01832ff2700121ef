//! Hooks: scripts of operators that run around opcodes (X95 to X130).

use serde::{Deserialize, Serialize};

use crate::units::Millis;

/// The hook of every opcode that has changed the configuration (Q7, X99).
pub const CONFIG_UPDATE: &str = "config-update";

/// How long all scripts of one hook may take on a node. In Ganeti it is about as much, but a script
/// that hangs goes on there; here it is killed and named.
pub const HOOKS_TIME: Millis = Millis(280_000);

/// The same on a node that is no master candidate, before an opcode that holds the whole cluster
/// (L1): nobody else can do anything meanwhile. Lower kills scripts that look something up over a
/// slow network, higher lets one node stop the cluster for longer.
pub const HOOKS_TIME_ALONE: Millis = Millis(30_000);

/// A hook that belongs to no opcode: something that this machine does as the master (X99, W16).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterHook {
    /// It gets the address of the master.
    IpTurnup,
    /// It gives that up.
    IpTurndown,
    /// It has become the master. Not in Ganeti.
    Failover,
}

impl MasterHook {
    /// In the names of directories.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::IpTurnup => "master-ip-turnup",
            Self::IpTurndown => "master-ip-turndown",
            Self::Failover => "master-failover",
        }
    }

    /// What scripts are told in the place of an opcode.
    #[must_use]
    pub fn op_id(self) -> &'static str {
        match self {
            Self::IpTurnup => "OP_CLUSTER_IP_TURNUP",
            Self::IpTurndown => "OP_CLUSTER_IP_TURNDOWN",
            Self::Failover => "OP_CLUSTER_MASTER_FAILOVER",
        }
    }
}

/// Whether scripts run before or after what they are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HookPhase {
    /// Before; one that fails keeps the opcode from being done.
    Pre,
    /// After; whether one fails changes nothing.
    Post,
}

impl HookPhase {
    /// Ganeti's word, for scripts and in the names of directories.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pre => "pre",
            Self::Post => "post",
        }
    }

    /// The directory with the scripts of a hook, below that of all hooks.
    #[must_use]
    pub fn directory(self, hook: &str) -> String {
        format!("{hook}-{}.d", self.as_str())
    }
}

/// The scripts that a node has for a hook, by phase and in the order in which they run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HookScripts {
    /// Those that run before.
    pub pre: Vec<String>,
    /// Those that run after.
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
    /// What it said; may be empty.
    pub output: String,
}

/// In Ganeti's words (C213).
impl std::fmt::Display for HookFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node: {}, script: {}", self.node, self.script)?;
        match self.output.as_str() {
            "" => write!(f, " (no output)"),
            output => write!(f, ", output: {output}"),
        }
    }
}
