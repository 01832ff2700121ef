//! Lets LVM change the metadata only while this node holds the cluster's lock.
//!
//! A command can outlive its caller and the daemon. So each inherits a locked file, and the
//! cluster's lock is released only when that file is free.

use std::convert::Infallible;
use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, watch};

use crate::content::io_error;
use crate::contract::cluster_lock::ClusterLock;
use crate::error::StorageError;
use crate::lvm::tools::LvmTools;

/// How long a change waits for a command of an earlier one, or for the daemon to start up.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RELEASE_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct MetadataLock {
    file: PathBuf,
    cluster_lock: watch::Sender<Option<Arc<dyn ClusterLock>>>,
    /// Held during a change and during a release. It is fair, so a busy node releases the cluster's
    /// lock between its changes.
    turn: Mutex<()>,
    has_changed: Notify,
}

/// Asks for a release however a change ends, also if its future is dropped.
struct ReleaseRequest<'a>(&'a Notify);

impl Drop for ReleaseRequest<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

fn not_ready(reason: &str) -> StorageError {
    StorageError::NotSetUp { reason: reason.to_owned() }
}

impl MetadataLock {
    pub(super) fn new(file: PathBuf) -> Self {
        Self {
            file,
            cluster_lock: watch::Sender::new(None),
            turn: Mutex::default(),
            has_changed: Notify::new(),
        }
    }

    /// Returns `None` while a command still has the file.
    fn try_lock_file(&self) -> Result<Option<File>, StorageError> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(&self.file).map_err(io_error("open", &self.file))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(io_error("lock", &self.file)(error)),
        }
    }

    async fn lock_file(&self) -> Result<File, StorageError> {
        let polling = async {
            loop {
                match self.try_lock_file()? {
                    Some(file) => return Ok(file),
                    None => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        };
        let reason = "an earlier LVM command for the SAN has not ended; check this node's paths";
        tokio::time::timeout(WAIT_TIMEOUT, polling).await.map_err(|_| not_ready(reason))?
    }

    async fn await_cluster_lock(&self) -> Option<Arc<dyn ClusterLock>> {
        let mut receiver = self.cluster_lock.subscribe();
        let waiting = tokio::time::timeout(WAIT_TIMEOUT, receiver.wait_for(Option::is_some));
        waiting.await.ok()?.ok()?.clone()
    }

    /// Runs `work` with tools that may change the metadata.
    pub(super) async fn change<T, F: Future<Output = Result<T, StorageError>>>(
        &self,
        tools: &LvmTools,
        work: impl FnOnce(LvmTools) -> F,
    ) -> Result<T, StorageError> {
        let cluster_lock = self.await_cluster_lock().await;
        let cluster_lock = cluster_lock.ok_or_else(|| not_ready("this node is still starting"))?;
        let _turn = self.turn.lock().await;
        let file = self.lock_file().await?;
        let _release = ReleaseRequest(&self.has_changed);
        let acquired = cluster_lock.acquire().await;
        acquired.map_err(|fault| StorageError::NotPermitted(Box::new(fault)))?;
        work(tools.holding(file)).await
    }

    async fn try_release(&self, cluster_lock: &dyn ClusterLock) -> bool {
        let _turn = self.turn.lock().await;
        self.lock_file().await.is_ok() && cluster_lock.release().await.is_ok()
    }

    /// See [`SharedMetadata::serve`](crate::SharedMetadata::serve).
    pub(super) async fn serve(&self, cluster_lock: Arc<dyn ClusterLock>) -> Infallible {
        self.cluster_lock.send_replace(Some(Arc::clone(&cluster_lock)));
        loop {
            // The file does not exist on a node that has never used a SAN.
            while self.file.exists() && !self.try_release(&*cluster_lock).await {
                tokio::time::sleep(RELEASE_RETRY_DELAY).await;
            }
            self.has_changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use gantry_host::RealRunner;
    use gantry_model::errors::Fault;

    use super::*;

    struct RecordingLock(watch::Sender<bool>);

    impl ClusterLock for RecordingLock {
        fn acquire(&self) -> BoxFuture<'_, Result<(), Fault>> {
            self.0.send_replace(true);
            Box::pin(async { Ok(()) })
        }

        fn release(&self) -> BoxFuture<'_, Result<(), Fault>> {
            self.0.send_replace(false);
            Box::pin(async { Ok(()) })
        }
    }

    /// Serves `lock` for an hour, or until the cluster's lock is free. Returns whether it is.
    async fn is_released(lock: &MetadataLock, cluster: &Arc<RecordingLock>) -> bool {
        let mut is_held = cluster.0.subscribe();
        let released = is_held.wait_for(|is_held| !is_held);
        tokio::select! {
            biased;
            never = lock.serve(cluster.clone()) => match never {},
            outcome = tokio::time::timeout(Duration::from_secs(3600), released) => outcome.is_ok(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_lock_is_kept_until_a_command_of_a_dead_daemon_has_ended() {
        let directory = tempfile::tempdir().expect("tempdir");
        let path = directory.path().join("lock");
        let cluster = Arc::new(RecordingLock(watch::Sender::new(false)));
        let earlier = MetadataLock::new(path.clone());
        earlier.cluster_lock.send_replace(Some(cluster.clone()));
        let tools = LvmTools::new(Arc::new(RealRunner));
        let command = earlier.change(&tools, |tools| async { Ok(tools) }).await.expect("locked");
        drop(earlier);

        let lock = MetadataLock::new(path);
        assert!(!is_released(&lock, &cluster).await);
        drop(command);
        assert!(is_released(&lock, &cluster).await);
    }
}
