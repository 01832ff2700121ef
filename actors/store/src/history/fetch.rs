//! Fetching of missing history from the other Raft members.

use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::HistoryHead;
use gantry_model::ids::NodeUuid;
use gantry_wire::ErrorChain;
use openraft::async_runtime::WatchReceiver;

use super::damage::SegmentAssembler;
use super::segment::{RecordError, SegmentSummary, build_sealed_segment, file_name};
use super::{Gap, History, is_too_old};
use crate::config::{
    HISTORY_CHANGES_KEPT, HISTORY_FETCH_RETRY_DELAY, HISTORY_FETCH_TIMEOUT, RaftTransport,
};
use crate::disk::DiskError;
use crate::formats::{HistoryAnswer, HistoryCall, RaftAnswer, RaftCall, RaftRequest};
use crate::raft::context::NodeContext;
use crate::raft::types::Raft;

/// Background task that fills gaps in the history and replaces damaged segments.
pub(crate) struct Fetcher {
    pub(crate) node_id: NodeUuid,
    pub(crate) history: Arc<History>,
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) context: Arc<NodeContext>,
}

/// Why a chunk from another replica was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum FillError {
    /// The chunk is not the requested one or does not match this replica's hash chain.
    #[error(transparent)]
    Mismatch(Mismatch),
    #[error("cannot store it")]
    Disk(#[source] DiskError),
}

/// How a chunk from another replica differs from the expected one.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("it ends at {end}, records before {expected} were asked for")]
    End { end: u64, expected: u64 },
    #[error("its records do not match this node's state")]
    Chain,
    #[error("it has none of the missing records")]
    NothingNew,
    #[error("its records differ from the original ones")]
    NotTheOriginal,
    #[error(transparent)]
    Record(RecordError),
}

impl Fetcher {
    /// Repairs gaps and damaged segments as they appear, until the store stops.
    pub(crate) async fn run(self) {
        loop {
            let gap = self.history.inner().newest_gap();
            let damaged = self.history.newest_damaged();
            if gap.is_none() && damaged.is_none() {
                self.history.repair_needed.notified().await;
                continue;
            }
            let mut progressed = false;
            if let Some(gap) = gap {
                progressed |= self.fill_gap(&gap).await;
            }
            if let Some(damaged) = damaged {
                progressed |= self.replace(&damaged).await;
            }
            if !progressed {
                tokio::time::sleep(HISTORY_FETCH_RETRY_DELAY).await;
            }
        }
    }

    fn peers(&self) -> Vec<NodeUuid> {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        members
            .membership()
            .nodes()
            .map(|(node, _)| *node)
            .filter(|node| *node != self.node_id)
            .collect()
    }

    /// Requests the records before position `before`. `None` if the member does not answer.
    async fn request_chunk(&self, to: NodeUuid, before: u64) -> Option<HistoryAnswer> {
        let call = RaftCall::History(HistoryCall { before });
        let request = RaftRequest::new(self.node_id, to, call);
        let reply = self.transport.send(to, request, HISTORY_FETCH_TIMEOUT).await;
        match reply.map(|reply| reply.answer) {
            Ok(RaftAnswer::History(answer)) => Some(answer),
            Ok(_) | Err(_) => None,
        }
    }

    /// Asks each member in turn for the end of `gap`. Returns whether the gap became smaller.
    async fn fill_gap(&self, gap: &Gap) -> bool {
        let others = self.peers();
        let mut n_without = 0;
        for peer in &others {
            let Some(answer) = self.request_chunk(*peer, gap.until.count).await else { continue };
            if answer.records.is_empty() {
                n_without +=
                    usize::from(answer.lowest.is_some_and(|lowest| lowest >= gap.until.count));
                continue;
            }
            let history = self.history.clone();
            let requested = gap.clone();
            match self.context.run_blocking(move || history.fill(&requested, &answer)).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) => log_rejected_chunk(*peer, &error),
                // The store is stopping.
                Err(_) => return false,
            }
        }
        // Every other member's history starts after the gap, so the missing records have expired.
        let is_gone = !others.is_empty() && n_without == others.len();
        if !is_gone {
            return false;
        }
        let history = self.history.clone();
        let floor = gap.until.count;
        match self.context.run_blocking(move || history.raise_floor(floor)).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                tracing::error!(error = %ErrorChain(&error), "cannot record that history expired");
                false
            }
            // The store is stopping.
            Err(_) => false,
        }
    }

    /// Asks each member in turn for a damaged segment. Returns whether the segment was replaced.
    async fn replace(&self, damaged: &SegmentSummary) -> bool {
        for peer in self.peers() {
            let Some(records) = self.fetch_segment(peer, damaged).await else { continue };
            let history = self.history.clone();
            let summary = damaged.clone();
            match self.context.run_blocking(move || history.replace(&summary, &records)).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) => log_rejected_chunk(peer, &error),
                // The store is stopping.
                Err(_) => return false,
            }
        }
        self.history.mark_unrecoverable(damaged);
        false
    }

    /// Fetches all records of a segment from one member, verifying the hash chain of each chunk.
    async fn fetch_segment(&self, from: NodeUuid, damaged: &SegmentSummary) -> Option<Vec<Bytes>> {
        let mut assembler = SegmentAssembler::new(damaged);
        while let Some(end) = assembler.next_end() {
            let answer = self.request_chunk(from, end.count).await?;
            if answer.records.is_empty() {
                return None;
            }
            if let Err(error) = check_chain(&answer, end) {
                log_rejected_chunk(from, &error);
                return None;
            }
            let begin = HistoryHead { count: answer.first, chain: answer.chain };
            assembler.add_chunk(begin, &answer.records);
        }
        Some(assembler.into_records())
    }
}

fn log_rejected_chunk(from: NodeUuid, error: &FillError) {
    tracing::error!(%from, error = %ErrorChain(error), "a piece of history was rejected");
}

/// Checks that a chunk ends at the position of `until` and produces its hash chain.
fn check_chain(answer: &HistoryAnswer, until: &HistoryHead) -> Result<(), FillError> {
    let end = answer.first.saturating_add(answer.records.len() as u64);
    if end != until.count {
        return Err(FillError::Mismatch(Mismatch::End { end, expected: until.count }));
    }
    let begin = HistoryHead { count: answer.first, chain: answer.chain.clone() };
    if answer.records.iter().fold(begin, |head, encoded| head.with_record(encoded)) != *until {
        return Err(FillError::Mismatch(Mismatch::Chain));
    }
    Ok(())
}

impl History {
    /// Stores records from another replica in the gap. Blocks.
    pub(super) fn fill(&self, gap: &Gap, answer: &HistoryAnswer) -> Result<(), FillError> {
        check_chain(answer, &gap.until)?;
        // Skip the records before the gap, which are already stored.
        let n_below = gap.from.saturating_sub(answer.first);
        let n_below = usize::try_from(n_below).unwrap_or(usize::MAX).min(answer.records.len());
        let (below, missing) = answer.records.split_at(n_below);
        if missing.is_empty() {
            return Err(FillError::Mismatch(Mismatch::NothingNew));
        }
        let begin = HistoryHead { count: answer.first, chain: answer.chain.clone() };
        let before = below.iter().fold(begin, |head, encoded| head.with_record(encoded));
        let (summary, bytes) = build_sealed_segment(before, missing)?;
        self.store_fetched(summary, &bytes).map_err(FillError::Disk)
    }

    fn store_fetched(&self, summary: SegmentSummary, bytes: &[u8]) -> Result<(), DiskError> {
        let first = summary.before.count;
        let now = self.inner().newest_timestamp();
        let has_enough = self.inner().n_changes() >= HISTORY_CHANGES_KEPT;
        if is_too_old(summary.newest, now) && has_enough {
            return self.raise_floor(summary.after.count);
        }
        let name = file_name(first);
        self.files.put(&name, bytes).map_err(|e| DiskError::io("keep", &name, e))?;
        self.inner().segments.insert(first, summary);
        Ok(())
    }
}
