//! The state level, which controls the rules and variants that may appear in the log.
//!
//! The level is part of the state, so all replicas have the same level at the same entry. It starts
//! at the level of the program that created the cluster ([`InitCluster::level`]), and
//! [`Command::RaiseLevel`] increases it by one. It never decreases. [`Command::level`] is the
//! lowest level that permits a command. The store checks this before it proposes the command, and
//! `apply` checks it again. [`decide_level`] decides whether the level may rise.
//!
//! Everything in release 0.1 belongs to level 1, and only the test-only next version has more.
//!
//! The master asks the Raft members which levels they support. The store stops a replica that
//! encounters a level it does not support.
//!
//! [`InitCluster::level`]: super::InitCluster::level

use std::collections::BTreeMap;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::levels::{LEVEL_FIRST, Levels};

use super::{Applied, ClusterState, Command};

/// The newest level that this program supports. After a release, increase it with the first change
/// that the released program would not understand.
pub const STATE_LEVEL: u32 = 1;

/// The oldest level that this program can still apply. It rises when the rules of a level are
/// removed from the program: a cluster that is still at that level has to be upgraded in two steps.
pub const STATE_LEVEL_LOWEST: u32 = 1;

/// The levels that this program supports.
pub const STATE_LEVELS: Levels = Levels { lowest: STATE_LEVEL_LOWEST, newest: STATE_LEVEL };

/// The extra level of the test-only next version. Its code is compiled in with the feature, but
/// only a store that is opened with [`NEXT_LEVELS`] accepts it.
#[cfg(feature = "next-version")]
pub const NEXT_LEVEL: u32 = STATE_LEVEL + 1;

/// The levels that the test-only next version supports.
#[cfg(feature = "next-version")]
pub const NEXT_LEVELS: Levels = Levels { lowest: STATE_LEVEL_LOWEST, newest: NEXT_LEVEL };

/// An operation requires a higher state level than the cluster has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{operation} requires state level {required}, but the cluster is at {level}. The level rises \
     automatically when all nodes that hold the log support it; `gantry cluster info` lists those \
     that do not"
)]
pub struct LevelTooLow {
    pub operation: &'static str,
    /// The lowest level that permits the operation.
    pub required: u32,
    /// The cluster's current level.
    pub level: u32,
}

impl From<LevelTooLow> for Fault {
    fn from(error: LevelTooLow) -> Self {
        Self::new(FaultCode::WrongState, error.to_string())
    }
}

impl Command {
    /// A description of the command for error messages.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Init(_) => "creating a cluster",
            Self::TakeOver { .. } => "a takeover",
            Self::Submit { .. } => "a submission",
            Self::Job(_) => "the progress of a job",
            Self::RestartJob { .. } => "placing a job",
            Self::Config { .. } => "a change of the configuration",
            Self::Archive { .. } => "archiving jobs",
            Self::Transitions { .. } => "recording guest state changes",
            Self::ForgetWriters { .. } => "forgetting changed blocks",
            Self::Cancel { .. } => "canceling a job",
            Self::Acknowledge { .. } => "acknowledging jobs",
            Self::Expire { .. } => "expiring unacknowledged jobs",
            Self::ChangePriority { .. } => "changing the priority of a job",
            Self::Workflow { .. } => "a change of a workflow",
            Self::RaiseLevel { .. } => "raising the state level",
            #[cfg(feature = "next-version")]
            Self::NextVersionTest { .. } => "a test command",
        }
    }

    /// The lowest level that permits this command and all opcodes in it. `RaiseLevel` is permitted
    /// at every level, because only a leader that supports the next level proposes it.
    #[must_use]
    pub fn level(&self) -> u32 {
        match self {
            #[cfg(feature = "next-version")]
            Self::NextVersionTest { .. } => NEXT_LEVEL,
            Self::Submit { jobs, .. } => {
                let ops = jobs.iter().flat_map(|job| &job.ops);
                ops.map(|request| request.op.level()).max().unwrap_or(LEVEL_FIRST)
            }
            Self::Workflow { change, .. } => change.level(),
            _ => LEVEL_FIRST,
        }
    }
}

impl ClusterState {
    /// Checks that the current level permits a command. This runs before the command is proposed,
    /// and again when it is applied.
    ///
    /// # Errors
    /// [`LevelTooLow`] if the command requires a higher level.
    pub fn check_level(&self, command: &Command) -> Result<(), LevelTooLow> {
        let required = command.level();
        // Before the first entry the level is 0, which counts as the first level.
        let level = self.level.max(LEVEL_FIRST);
        if required > level {
            return Err(LevelTooLow { operation: command.kind(), required, level });
        }
        Ok(())
    }

    /// Raises the level by exactly one: the proposer has only checked support for the next level.
    pub(super) fn raise_level(&mut self, to: u32) -> Result<Applied, Fault> {
        if self.cluster.is_none() {
            return Err(Fault::new(FaultCode::WrongState, "there is no cluster"));
        }
        if to != self.level + 1 {
            let text = format!("the state level is {}, it cannot rise to {to} at once", self.level);
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        self.level = to;
        Ok(Applied::Done)
    }
}

/// Whether the state level can rise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LevelDecision {
    /// All members support the next level, so the master should propose it.
    Raise {
        /// The level that follows the current one.
        to: u32,
    },
    /// Some member supports a newer level, but others do not or did not respond.
    Blocked {
        /// The newest level that any member supports.
        newest: u32,
        /// The members that prevent the upgrade.
        by: Vec<NodeUuid>,
    },
    /// No member that responded supports a newer level.
    Newest,
}

/// Decides whether the level may rise. `supported` maps every Raft member, voter or learner, to the
/// levels that it has just reported, or to `None` if it did not respond.
#[must_use]
pub fn decide_level(level: u32, supported: &BTreeMap<NodeUuid, Option<Levels>>) -> LevelDecision {
    let newest = supported.values().flatten().map(|levels| levels.newest).max().unwrap_or(level);
    if newest <= level {
        return LevelDecision::Newest;
    }
    let to = level + 1;
    let by: Vec<NodeUuid> = supported
        .iter()
        .filter(|(_, levels)| !levels.is_some_and(|levels| levels.supports(to)))
        .map(|(node, _)| *node)
        .collect();
    if by.is_empty() { LevelDecision::Raise { to } } else { LevelDecision::Blocked { newest, by } }
}
