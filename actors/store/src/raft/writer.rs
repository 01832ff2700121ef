//! The log writer: a single task that makes writes durable in order, with group commit.
//!
//! Writes that arrive during a flush wait in the queue and share the next transaction, so a
//! thousand concurrent proposals need only a few flushes. The first failure is final: nothing is
//! written after it, because the content of the disk is then unknown.

use std::sync::Arc;

use gantry_wire::ErrorChain;
use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::log_store::LogShared;
use super::types::Config;
use crate::config::{GROUP_COMMIT_BYTES_MAX, WRITER_QUEUE_MAX};
use crate::disk::DiskError;
use crate::disk::log_file::LogWrite;

/// Whom to notify once a write is durable.
pub(super) enum Completion {
    /// openraft's flush callback.
    Raft(IOFlushed<Config>),
    /// A task that is waiting for the write.
    Caller(oneshot::Sender<std::io::Result<()>>),
    /// No notification; the write only has to happen in order.
    Nobody,
}

impl Completion {
    fn notify(self, result: std::io::Result<()>) {
        match self {
            Self::Raft(flushed) => flushed.io_completed(result),
            // The caller may have stopped waiting.
            Self::Caller(waiting) => drop(waiting.send(result)),
            Self::Nobody => {}
        }
    }
}

pub(super) struct WriteRequest {
    pub(super) write: LogWrite,
    pub(super) completion: Completion,
}

/// The sending side of the writer's queue.
pub(super) type WriteQueue = mpsc::Sender<WriteRequest>;

pub(super) fn new_queue() -> (WriteQueue, mpsc::Receiver<WriteRequest>) {
    mpsc::channel(WRITER_QUEUE_MAX)
}

/// Writes until all senders are dropped. Then records the commit index to speed up the next start.
pub(super) async fn run(shared: Arc<LogShared>, mut requests: mpsc::Receiver<WriteRequest>) {
    while let Some(first) = requests.recv().await {
        let group = collect_group(first, &mut requests);
        write_group(&shared, group).await;
    }
    let durable_end = shared.durable_end_after(&[]);
    if let (None, Some(committed)) = (shared.failure(), shared.take_committed(durable_end))
        && let Err(error) = shared.file().write(&[], Some(committed))
    {
        tracing::warn!(error = %ErrorChain(&error), "the last commit was not recorded in the log");
    }
    shared.file().close();
}

fn collect_group(
    first: WriteRequest,
    requests: &mut mpsc::Receiver<WriteRequest>,
) -> Vec<WriteRequest> {
    let mut bytes = first.write.cost_bytes();
    let mut group = vec![first];
    while bytes < GROUP_COMMIT_BYTES_MAX {
        let Ok(next) = requests.try_recv() else { break };
        bytes += next.write.cost_bytes();
        group.push(next);
    }
    group
}

async fn write_group(shared: &Arc<LogShared>, group: Vec<WriteRequest>) {
    let (writes, completions): (Vec<_>, Vec<_>) =
        group.into_iter().map(|request| (request.write, request.completion)).unzip();
    let start = Instant::now();
    let sync_delay = shared.simulated_sync_delay();
    if !sync_delay.is_zero() {
        tokio::time::sleep(sync_delay).await;
    }
    let result = match shared.failure() {
        Some(reason) => Err(DiskError::Failed { reason }),
        None => {
            let committed = shared.take_committed(shared.durable_end_after(&writes));
            shared.file().write(&writes, committed)
        }
    };
    shared.record_flush_time(start.elapsed());
    match result {
        Ok(()) => {
            shared.mark_durable(&writes);
            for completion in completions {
                completion.notify(Ok(()));
            }
        }
        // The store was aborted, which is not a disk failure.
        Err(DiskError::Closed) => {
            for completion in completions {
                completion.notify(Err(DiskError::Closed.into()));
            }
        }
        Err(error) => {
            let reason = shared.fail(&error);
            for completion in completions {
                completion.notify(Err(DiskError::Failed { reason: reason.clone() }.into()));
            }
        }
    }
}
