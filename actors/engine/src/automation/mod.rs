//! Decides which jobs the master submits without being asked: restarts, backups, snapshots, rounds
//! of replicas and failovers.
//!
//! Each part reads the state and returns jobs. None changes the state, so a new master continues
//! from the jobs of the previous one.

mod async_replicas;
pub(crate) mod backups;
mod bin;
pub(crate) mod fencing;
mod overdue;
mod problem;
mod reconnect;
pub(crate) mod snapshots;
pub(crate) mod watcher;

pub use self::async_replicas::ReplicationEffects;
pub use self::backups::{BackupEffects, BackupScheduler};
pub use self::bin::BinScheduler;
pub use self::fencing::{
    Fencing, FencingEffect, LeaseTimers, MISSED_POLLS_MAX, POLL_INTERVAL as FENCING_POLL_INTERVAL,
};
pub use self::problem::{TaskProblem, TaskSubject, TaskTrouble};
pub use self::reconnect::ReconnectScheduler;
pub use self::snapshots::next_expired_snapshot;
pub use self::watcher::{ATTEMPTS_MAX, Watcher, WatcherEffect};

#[cfg(test)]
mod tests;
