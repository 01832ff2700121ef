//! Instances and their disks: indexes, guest state changes, replicas and images.

mod async_replicas;
mod bin;
pub(super) mod detached;
pub(super) mod grants;
pub(super) mod images;
pub(super) mod index;
pub(super) mod replica_sets;
pub(super) mod replication;
pub(super) mod saved_memory;
pub(super) mod transitions;
pub(super) mod writers;
