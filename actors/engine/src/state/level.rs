//! The level of the state: which rules and variants may appear in the log.
//!
//! It is in the state, so every replica has the same one at the same entry. It begins at what the
//! first program knew ([`InitCluster::level`]) and rises by [`Command::RaiseLevel`], one at a time,
//! never down. [`Command::level`] says from which level on a command may appear. The store refuses
//! to propose what does not belong to the level, apply refuses it again, and [`next`] decides
//! whether the level may rise.
//!
//! Nothing has been released yet, so everything belongs to level 1, and only the test-only next
//! version has more.
//!
//! Deliberately absent: who asks the holders of the log what they know (the master), and what
//! becomes of a replica that meets a level above its own (the store stops it).
//!
//! [`InitCluster::level`]: super::InitCluster::level

use std::collections::BTreeMap;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::levels::{LEVEL_FIRST, Levels};

use super::{Applied, ClusterState, Command};

/// The newest level of rules and variants that this program knows. After a release it rises with
/// the first change that a released program would not understand.
pub const STATE_LEVEL: u32 = 1;

/// The oldest level that this program can still apply. It rises when the rules of a level are
/// removed from the program: a cluster that is still at that level has to be upgraded in two steps.
pub const STATE_LEVEL_LOWEST: u32 = 1;

/// The levels that this program knows.
pub const STATE_LEVELS: Levels = Levels { lowest: STATE_LEVEL_LOWEST, newest: STATE_LEVEL };

/// The level that the test-only next version knows beyond [`STATE_LEVEL`]. What belongs to it is
/// compiled in with it and still unknown to every store that is not opened with [`NEXT_LEVELS`].
#[cfg(feature = "next-version")]
pub const NEXT_LEVEL: u32 = STATE_LEVEL + 1;

/// The levels that the test-only next version knows.
#[cfg(feature = "next-version")]
pub const NEXT_LEVELS: Levels = Levels { lowest: STATE_LEVEL_LOWEST, newest: NEXT_LEVEL };

/// Something does not belong to the level that the state is at.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} requires state level {needs}, but the cluster is at {level}. The level rises \
     automatically when all nodes that hold the log support it; `gantry cluster info` lists those \
     that do not"
)]
pub struct NotPermitted {
    pub what: &'static str,
    /// From which level on it may appear.
    pub needs: u32,
    /// Where the state is.
    pub level: u32,
}

impl From<NotPermitted> for Fault {
    fn from(error: NotPermitted) -> Self {
        Self::new(FaultCode::WrongState, error.to_string())
    }
}

impl Command {
    /// What it is called where it is refused.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Init(_) => "creating a cluster",
            Self::TakeOver { .. } => "a takeover",
            Self::Submit { .. } => "a submission",
            Self::Job(_) => "the progress of a job",
            Self::Place { .. } => "placing a job",
            Self::Config { .. } => "a change of the configuration",
            Self::Archive { .. } => "archiving jobs",
            Self::Transitions { .. } => "recording guest state changes",
            Self::Cancel { .. } => "canceling a job",
            Self::Acknowledge { .. } => "acknowledging jobs",
            Self::Expire { .. } => "expiring unacknowledged jobs",
            Self::ChangePriority { .. } => "changing the priority of a job",
            Self::RaiseLevel { .. } => "raising the state level",
            #[cfg(feature = "next-version")]
            Self::Trial { .. } => "a trial",
        }
    }

    /// From which level on it may appear in the log: the highest of its own and of what it carries.
    /// Raising the level belongs to every level, because only a leader that knows the next one
    /// proposes it.
    #[must_use]
    pub fn level(&self) -> u32 {
        match self {
            #[cfg(feature = "next-version")]
            Self::Trial { .. } => NEXT_LEVEL,
            Self::Submit { jobs, .. } => {
                let ops = jobs.iter().flat_map(|job| &job.ops);
                ops.map(|request| request.op.level()).max().unwrap_or(LEVEL_FIRST)
            }
            _ => LEVEL_FIRST,
        }
    }
}

impl ClusterState {
    /// Whether a command belongs to the present level. Proposers ask before they propose, apply
    /// asks again.
    ///
    /// # Errors
    /// When it belongs to a later one.
    pub fn check_level(&self, command: &Command) -> Result<(), NotPermitted> {
        let needs = command.level();
        // Before the first entry there is no level yet, and no command of a later one either.
        let level = self.level.max(LEVEL_FIRST);
        if needs > level {
            return Err(NotPermitted { what: command.kind(), needs, level });
        }
        Ok(())
    }

    /// One at a time: who proposes has asked for the level that follows the present one.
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

/// What to do about the level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LevelDecision {
    /// Everybody knows the next one: propose to raise it.
    Raise {
        /// The level that follows the present one.
        to: u32,
    },
    /// Somebody knows a later one, and these do not, or did not say.
    Held {
        /// The newest that somebody knows.
        newest: u32,
        /// Who holds it back.
        by: Vec<NodeUuid>,
    },
    /// Nobody who has answered knows a later one.
    Newest,
}

/// Decides whether the level may rise. `known` has every member that holds the log, voter or not,
/// and what its program said just now that it knows; nothing of one that did not answer.
#[must_use]
pub fn next(level: u32, known: &BTreeMap<NodeUuid, Option<Levels>>) -> LevelDecision {
    let newest = known.values().flatten().map(|levels| levels.newest).max().unwrap_or(level);
    if newest <= level {
        return LevelDecision::Newest;
    }
    let to = level + 1;
    let by: Vec<NodeUuid> = known
        .iter()
        .filter(|(_, levels)| !levels.is_some_and(|levels| levels.knows(to)))
        .map(|(node, _)| *node)
        .collect();
    if by.is_empty() { LevelDecision::Raise { to } } else { LevelDecision::Held { newest, by } }
}
