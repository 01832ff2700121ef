//! The status of an opcode, from which the status of its job follows.

use serde::{Deserialize, Serialize};

/// The status of an opcode or a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum JobStatus {
    Queued,
    /// Waiting for locks or for a node. Not durable: only the leader knows.
    Waiting,
    /// Asked to stop, but not stopped yet.
    Canceling,
    /// Executing its steps.
    Running,
    /// Stopped on request.
    Canceled,
    Success,
    Error,
}

impl JobStatus {
    pub const ALL: [Self; 7] = [
        Self::Queued,
        Self::Waiting,
        Self::Canceling,
        Self::Running,
        Self::Canceled,
        Self::Success,
        Self::Error,
    ];

    /// The name of the status in Ganeti.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Waiting => "waiting",
            Self::Canceling => "canceling",
            Self::Running => "running",
            Self::Canceled => "canceled",
            Self::Success => "success",
            Self::Error => "error",
        }
    }

    /// Whether the status will never change again.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, Self::Canceled | Self::Success | Self::Error)
    }

    /// Derives the status of a job from the statuses of its opcodes, in order.
    #[must_use]
    pub fn from_opcodes(ops: impl IntoIterator<Item = Self>) -> Self {
        let mut status = Self::Queued;
        let mut all_success = true;
        for op in ops {
            all_success &= op == Self::Success;
            match op {
                Self::Success | Self::Queued => {}
                Self::Waiting | Self::Running => status = op,
                Self::Error | Self::Canceling | Self::Canceled => return op,
            }
        }
        if all_success { Self::Success } else { status }
    }
}

impl std::fmt::Display for JobStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::opcodes::JobStatus::{
        Canceled, Canceling, Error, Queued, Running, Success, Waiting,
    };

    // covers: Q21
    #[test]
    fn the_state_of_a_job_follows_its_opcodes_from_left_to_right() {
        for (ops, expected) in [
            (vec![], Success),
            (vec![Queued, Queued], Queued),
            (vec![Success, Queued], Queued),
            (vec![Success, Waiting], Waiting),
            (vec![Running, Queued], Running),
            (vec![Success, Success], Success),
            (vec![Success, Error, Queued], Error),
            (vec![Canceling, Queued], Canceling),
            (vec![Success, Canceled, Error], Canceled),
        ] {
            assert_eq!(JobStatus::from_opcodes(ops.iter().copied()), expected, "{ops:?}");
        }
    }
}
