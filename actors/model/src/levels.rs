//! State levels: the versions of the replicated state that a program supports.
//!
//! The committed *state level* determines which rules and variants may appear in the log. Every
//! program supports a range of levels. `gantry-engine` defines what each level means,
//! `gantry-master` raises the level, and `gantry-store` stops at a level that it does not support.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::NodeUuid;
use crate::names::NodeName;

/// The first level.
pub const LEVEL_FIRST: u32 = 1;

/// The inclusive range of levels that a program supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Levels {
    /// A state below this level can no longer be applied.
    pub lowest: u32,
    pub newest: u32,
}

impl Levels {
    /// Whether a state at this level can be applied.
    #[must_use]
    pub const fn supports(self, level: u32) -> bool {
        self.lowest <= level && level <= self.newest
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lowest == self.newest {
            write!(f, "{}", self.lowest)
        } else {
            write!(f, "{} to {}", self.lowest, self.newest)
        }
    }
}

/// The cluster's state level, and the nodes that prevent raising it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LevelStatus {
    /// The committed level.
    pub level: u32,
    /// The highest level that any Raft member has reported support for; 0 before any was asked.
    pub newest: u32,
    /// The members that prevent raising the level; empty if it equals `newest`.
    pub held_by: Vec<LevelBlocker>,
}

/// A Raft member that prevents raising the level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LevelBlocker {
    pub node: NodeUuid,
    /// `None` if the node is not in the configuration.
    pub name: Option<NodeName>,
    /// The levels that its program supports; `None` if the node is off, unreachable or stopped.
    pub knows: Option<Levels>,
}

impl fmt::Display for LevelBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{name}")?,
            None => write!(f, "{}", self.node)?,
        }
        match self.knows {
            Some(levels) => write!(f, " (knows {levels})"),
            None => write!(f, " (did not answer)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_includes_its_ends() {
        let levels = Levels { lowest: 2, newest: 4 };
        let known: Vec<u32> = (0..7).filter(|level| levels.supports(*level)).collect();
        assert_eq!(known, [2, 3, 4]);
        assert_eq!(levels.to_string(), "2 to 4");
    }

    #[test]
    fn a_blocking_member_is_shown_with_its_supported_levels() {
        let node = NodeUuid(uuid::Uuid::from_u128(7));
        let knows = Some(Levels { lowest: 1, newest: 4 });
        let name = Some(NodeName::new("node2").expect("valid"));
        let old = LevelBlocker { node, name, knows };
        assert_eq!(old.to_string(), "node2 (knows 1 to 4)");
        let silent = LevelBlocker { node, name: None, knows: None };
        assert_eq!(silent.to_string(), format!("{node} (did not answer)"));
    }
}
