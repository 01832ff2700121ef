//! Passes proposals to Raft in batches.
//!
//! A follower gets one append request at a time, so a proposal that arrives during a commit has to
//! wait for it anyway. If it waits here, all such proposals share one wake-up of the Raft thread,
//! one pass through openraft's main loop and one flush on the leader. A proposal to an idle log is
//! passed on at once. Each proposal remains an entry of its own.
//!
//! A commit costs the members far more than an entry does. While many jobs propose entries, a batch
//! therefore also waits a moment for those that the previous commit has just let continue.

use std::time::Duration;

use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::{mpsc, oneshot};

use super::types::{Config, LogId, Proposal, Raft};

/// Length of the queue, and so the maximum size of a batch. Each unfinished job proposes one entry
/// at a time. With a lower value proposers wait in a burst; a higher one is never reached.
const QUEUE_MAX: usize = 8_192;

/// How long the next batch waits for the commit of the previous one. A lower value splits batches
/// on an ordinary disk. A higher one delays proposals while commits are slow, as on a long link.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(10);

/// How long a busy log collects proposals after a commit. A lower value causes more and smaller
/// commits; a higher one leaves the jobs waiting while the CPU is idle.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

/// The log is busy if this many proposals were in the last commit or arrived during it. With a
/// lower value, a few commands that run at the same time would wait for nothing.
const BUSY_PROPOSALS_MIN: usize = 5;

/// A proposal that Raft has not seen yet. If it is dropped, its proposer's channel is closed.
pub(crate) struct QueuedProposal {
    proposal: Proposal,
    responder: ProgressResponder<Config, ClientWriteResult<Config>>,
    /// Resolves when the entry is committed, or certainly will not be by this leader.
    committed: oneshot::Receiver<LogId>,
}

impl QueuedProposal {
    /// Also returns the channel on which the proposer gets the result.
    pub(crate) fn new(proposal: Proposal) -> (Self, oneshot::Receiver<ClientWriteResult<Config>>) {
        let (responder, committed, reply) =
            ProgressResponder::<Config, ClientWriteResult<Config>>::new();
        (Self { proposal, responder, committed }, reply)
    }
}

/// The sending side of the queue.
pub(crate) type ProposalQueue = mpsc::Sender<QueuedProposal>;

pub(super) fn new_queue() -> (ProposalQueue, mpsc::Receiver<QueuedProposal>) {
    mpsc::channel(QUEUE_MAX)
}

/// Passes proposals on in their order, until Raft stops or all senders are dropped.
pub(super) async fn run(raft: Raft, mut queue: mpsc::Receiver<QueuedProposal>) {
    loop {
        let mut batch = Vec::new();
        if queue.recv_many(&mut batch, QUEUE_MAX).await == 0 {
            return;
        }
        // Keep all receivers, because openraft logs a warning for each one that is dropped early.
        let mut commits = Vec::with_capacity(batch.len());
        for QueuedProposal { proposal, responder, committed } in batch {
            if raft.client_write_ff(proposal, Some(responder)).await.is_err() {
                return;
            }
            commits.push(committed);
        }
        if let Some(last) = commits.last_mut() {
            // The proposers handle the outcome.
            let _outcome = tokio::time::timeout(COMMIT_WAIT_MAX, last).await;
        }
        if commits.len() + queue.len() >= BUSY_PROPOSALS_MIN {
            tokio::time::sleep(COMMIT_DELAY).await;
        }
    }
}
