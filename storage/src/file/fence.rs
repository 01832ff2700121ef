//! Waits until a file server has released the locks of a failed node.

use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::fs::file_locks;
use gantry_model::config::Volume;
use tokio::time::Instant;

use super::{FileStorage, io_error};
use crate::contract::fence::Fence;
use crate::error::StorageError;

/// How long to wait for the locks to be released. An NFS 4 server keeps locks for the lease time
/// (90 s by default), and may need as long again to notice that the lease has expired.
const LEASE_TIMEOUT: Duration = Duration::from_secs(200);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Fence for FileStorage {
    fn fence<'a>(&'a self, disk: &'a Volume) -> BoxFuture<'a, Result<Vec<String>, StorageError>> {
        Box::pin(async move {
            let started = Instant::now();
            let is_unlocked = || {
                self.with_file("look for locks", disk, |file| {
                    file_locks::is_unlocked(file.open_writable()?)
                        .map_err(io_error("lock", &file.path))
                })
            };
            while !is_unlocked().await? {
                if started.elapsed() >= LEASE_TIMEOUT {
                    return Err(StorageError::StillLocked { waited_s: LEASE_TIMEOUT.as_secs() });
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let waited = Some(started.elapsed()).filter(|waited| *waited >= POLL_INTERVAL);
            Ok(Vec::from_iter(waited.map(|waited| {
                format!("The lock on disk {} ended after {} s", disk.index, waited.as_secs())
            })))
        })
    }
}
