//! Tests of the master's automatic jobs.

mod async_replicas;
mod backup_rounds;
mod fencing;
mod san_lock;
mod snapshot_schedule;
mod watcher;
