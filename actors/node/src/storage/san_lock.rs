//! Asks the master for the [lock on the metadata of the SAN](gantry_model::san_lock).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ChangeSanLock, SanLockAnswer, cluster_path};
use gantry_model::san_lock;
use gantry_runtime::System;
use gantry_storage::ClusterLock;
use tokio::time::Instant;

/// How long the master may take to commit one change.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node waits for the lock. Others hold it for one or two LVM commands at a time. A
/// backend that shows no progress for two minutes counts as hung.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(60);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct SanLockClient {
    system: System,
    /// The version that the master has named last.
    version: AtomicU64,
}

impl SanLockClient {
    pub(super) fn new(system: System) -> Self {
        Self { system, version: AtomicU64::new(0) }
    }

    async fn ask(&self, holds: bool) -> Result<SanLockAnswer, Fault> {
        let version = self.version.load(Ordering::Relaxed);
        let request = ChangeSanLock { node: self.system.node().into(), holds, version };
        let master = self.system.actor_ref::<ChangeSanLock>(cluster_path());
        let answer = master.ask(request, ANSWER_TIMEOUT).await;
        let answer = answer.map_err(|error| Fault::from_ask(&error))??;
        if let SanLockAnswer::Changed(version) | SanLockAnswer::Outdated(version) = answer {
            self.version.store(version, Ordering::Relaxed);
        }
        Ok(answer)
    }

    async fn change(&self, holds: bool, timeout: Duration) -> Result<(), Fault> {
        let deadline = Instant::now() + timeout;
        loop {
            let reason = match self.ask(holds).await {
                Ok(SanLockAnswer::Changed(_)) => return Ok(()),
                Ok(SanLockAnswer::Outdated(_)) => "the lock on the SAN keeps changing".to_owned(),
                Ok(SanLockAnswer::HeldBy(holder)) => format!(
                    "node {holder} has not finished changing the metadata of the SAN; if it hangs, \
                     {}",
                    san_lock::advice(&holder)
                ),
                Err(fault) => format!("the master does not lock the SAN: {}", fault.one_line()),
            };
            if Instant::now() >= deadline {
                return Err(Fault::new(FaultCode::WrongState, reason));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

impl ClusterLock for SanLockClient {
    fn acquire(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(self.change(true, ACQUIRE_TIMEOUT))
    }

    fn release(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(self.change(false, RELEASE_TIMEOUT))
    }
}
