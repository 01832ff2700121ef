//! Tests of the master's automatic jobs.

mod backup_rounds;
mod fencing;
mod san_lock;
mod snapshot_schedule;
mod watcher;
