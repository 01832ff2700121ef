//! Messages from job actors to the lock actor, `/locks`.

use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::ids::{JobAttempt, JobId};
use crate::jobs::locks::{LockChange, LockMode, LockName, LockRow};

/// Requests a set of locks, all or nothing. The reply is sent when they are granted.
/// [`ReleaseLocks`] withdraws the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcquireLocks {
    pub job: JobId,
    /// A request from an older attempt is refused.
    pub attempt: JobAttempt,
    /// Lower is more urgent.
    pub priority: i8,
    /// What to hold, change or release, in the global order.
    pub changes: Vec<(LockName, LockChange)>,
}

/// The locks are granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocksGranted {
    /// Everything that the job holds now.
    pub held: Vec<(LockName, LockMode)>,
}

/// Releases all of a job's locks and pending requests. Sent only after the release is committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseLocks {
    pub job: JobId,
}

/// Asks for the lock table. Read-only clients ask the cluster actor instead. It forwards one query
/// at a time, so that readers cannot delay jobs that wait for locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryLocks {}

super::messages! {
    AcquireLocks = "locks.acquire", Consensus, Result<LocksGranted, Fault>;
    ReleaseLocks = "locks.release", Consensus, ();
    QueryLocks = "locks.query", Operate, Vec<LockRow>;
}
