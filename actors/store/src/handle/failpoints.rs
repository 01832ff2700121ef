//! Failpoints before and after a commit.
//!
//! Like the failpoints of node calls, they are in the release binary because tests use them on real
//! daemons. The registered hook decides whether and how the process dies.

use std::sync::Arc;

use gantry_engine::state::Command;

use super::Store;

/// A point in a proposal at which the commit hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CommitFailpoint {
    /// The entry has not been written anywhere yet.
    Before,
    /// The entry is committed and applied here, but the proposer has not been told yet.
    After,
}

impl CommitFailpoint {
    pub const ALL: [Self; 2] = [Self::Before, Self::After];

    /// The name of the failpoint.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::After => "after",
        }
    }
}

/// Called before and after the commit of every command that this node proposes.
pub type CommitHook = Arc<dyn Fn(CommitFailpoint, &Command) + Send + Sync>;

impl Store {
    /// Registers the commit hook. Later calls are ignored.
    pub fn set_commit_hook(&self, hook: CommitHook) {
        drop(self.inner.commit_hook.set(hook));
    }

    pub(super) fn run_commit_hook(&self, failpoint: CommitFailpoint, command: &Command) {
        if let Some(hook) = self.inner.commit_hook.get() {
            hook(failpoint, command);
        }
    }
}
