//! Failpoints for crash tests. The daemon kills itself with SIGKILL, so nothing is cleaned up.
//!
//! `instance.start:after-effect` names a point in a node call. `commit:3:before` is the point
//! before this process proposes its third entry as the master; with `after`, the entry is durable
//! but not yet acknowledged. Takeovers are not counted, as they happen before the daemon answers.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gantry_engine::state::Command;
use gantry_host::ProcessIdentity;
use gantry_node::{CrashPoints, CrashSpec, CrashSpecError};
use gantry_store::{CommitFailpoint, Store};

/// The prefix of commit crash points.
const COMMIT: &str = "commit";

/// An invalid crash point.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CrashPointError {
    /// The text has the commit prefix, but the rest is malformed.
    #[error("{text:?} is not a crash point of a commit; give commit:<number from 1>:before|after")]
    Commit { text: String },
    /// The text has no commit prefix and does not name a point in a node call.
    #[error("{text:?} names no commit, so it should name a node call")]
    Call {
        text: String,
        #[source]
        source: CrashSpecError,
    },
}

/// A point at which the daemon kills itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashPoint {
    /// A point in a node call.
    Call(CrashSpec),
    /// A point in the nth commit, counted from 1.
    Commit(u64, CommitFailpoint),
}

impl FromStr for CrashPoint {
    type Err = CrashPointError;

    fn from_str(text: &str) -> Result<Self, CrashPointError> {
        let Some(rest) = text.strip_prefix(COMMIT).and_then(|rest| rest.strip_prefix(':')) else {
            return match text.parse() {
                Ok(spec) => Ok(Self::Call(spec)),
                Err(source) => Err(CrashPointError::Call { text: text.to_owned(), source }),
            };
        };
        let parse = || {
            let (number, failpoint) = rest.split_once(':')?;
            let number = number.parse().ok().filter(|number| *number > 0)?;
            let failpoint = CommitFailpoint::ALL
                .into_iter()
                .find(|candidate| candidate.as_str() == failpoint)?;
            Some(Self::Commit(number, failpoint))
        };
        parse().ok_or_else(|| CrashPointError::Commit { text: text.to_owned() })
    }
}

impl CrashPoint {
    /// Returns the crash points for the node agent.
    pub(crate) fn node_call_crash_points(point: Option<Self>) -> CrashPoints {
        match point {
            Some(Self::Call(spec)) => CrashPoints::at(spec, kill_self),
            Some(Self::Commit(..)) | None => CrashPoints::none(),
        }
    }

    /// If this is a commit crash point, installs a hook in `store` that crashes there.
    pub(crate) fn install(self, store: &Store) {
        let Self::Commit(number, target) = self else { return };
        let n_seen = AtomicU64::new(0);
        store.set_commit_hook(Arc::new(move |failpoint, command| {
            if failpoint != target || matches!(command, Command::TakeOver { .. } | Command::Init(_))
            {
                return;
            }
            if n_seen.fetch_add(1, Ordering::SeqCst) + 1 == number {
                kill_self();
            }
        }));
    }
}

fn kill_self() {
    let process = ProcessIdentity::from_pid(std::process::id()).ok().flatten();
    let killed = process.map(|process| process.kill());
    tracing::error!(?killed, "still alive after killing myself");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_commit_and_call_crash_points() {
        let commit = "commit:3:after".parse::<CrashPoint>().expect("a commit");
        assert_eq!(commit, CrashPoint::Commit(3, CommitFailpoint::After));
        let call = "instance.start:after-effect".parse::<CrashPoint>().expect("a call");
        assert!(matches!(call, CrashPoint::Call(spec) if spec.call == "instance.start"));
    }

    #[test]
    fn invalid_crash_points_are_rejected_with_the_expected_syntax() {
        for bad in ["commit:0:before", "commit:x:after", "commit:1", "commit:1:during"] {
            let error = bad.parse::<CrashPoint>().expect_err(bad).to_string();
            assert!(error.contains(bad) && error.contains("before|after"), "{error}");
        }
        assert!("instance.dance:after-effect".parse::<CrashPoint>().is_err());
    }
}
