//! Fetching of missing history from the other Raft members.

use std::sync::Arc;

use bytes::Bytes;
use gantry_engine::state::HistoryHead;
use gantry_model::ids::NodeUuid;
use gantry_wire::ErrorChain;
use openraft::async_runtime::WatchReceiver;

use super::damage::Pieces;
use super::segment::{RecordError, Summary, file_name, sealed_segment};
use super::{Gap, History, is_too_old};
use crate::config::{
    HISTORY_CHANGES_KEPT, HISTORY_FETCH_RETRY, HISTORY_FETCH_TIMEOUT, RaftTransport,
};
use crate::disk::DiskError;
use crate::forms::{HistoryAnswer, HistoryCall, RaftAnswer, RaftCall, RaftRequest};
use crate::raft::context::NodeContext;
use crate::raft::types::Raft;

/// Background task that fills gaps in the history and replaces damaged segments.
pub(crate) struct Fetcher {
    pub(crate) this: NodeUuid,
    pub(crate) history: Arc<History>,
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) node: Arc<NodeContext>,
}

/// Why a chunk from another replica was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum FillError {
    /// The chunk is not the requested one or does not match this replica's hash chain.
    #[error(transparent)]
    Wrong(Mismatch),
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
            let gap = self.history.inner().gap();
            let damaged = self.history.damaged();
            if gap.is_none() && damaged.is_none() {
                self.history.gap.notified().await;
                continue;
            }
            let mut progressed = false;
            if let Some(gap) = gap {
                progressed |= self.fetch(&gap).await;
            }
            if let Some(damaged) = damaged {
                progressed |= self.replace(&damaged).await;
            }
            if !progressed {
                tokio::time::sleep(HISTORY_FETCH_RETRY).await;
            }
        }
    }

    fn others(&self) -> Vec<NodeUuid> {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        members
            .membership()
            .nodes()
            .map(|(node, _)| *node)
            .filter(|node| *node != self.this)
            .collect()
    }

    /// Requests the records before position `before`. `None` if the member does not answer.
    async fn ask(&self, to: NodeUuid, before: u64) -> Option<HistoryAnswer> {
        let call = RaftCall::History(HistoryCall { before });
        let request = RaftRequest::new(self.this, to, call);
        let reply = self.transport.send(to, request, HISTORY_FETCH_TIMEOUT).await;
        match reply.map(|reply| reply.answer) {
            Ok(RaftAnswer::History(answer)) => Some(answer),
            Ok(_) | Err(_) => None,
        }
    }

    /// Asks each member in turn for the end of `gap`. Returns whether the gap became smaller.
    async fn fetch(&self, gap: &Gap) -> bool {
        let others = self.others();
        let mut n_without = 0;
        for peer in &others {
            let Some(answer) = self.ask(*peer, gap.until.count).await else { continue };
            if answer.records.is_empty() {
                n_without +=
                    usize::from(answer.lowest.is_some_and(|lowest| lowest >= gap.until.count));
                continue;
            }
            let history = self.history.clone();
            let requested = gap.clone();
            match self.node.blocking(move || history.fill(&requested, &answer)).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) => not_taken(*peer, &error),
                // The store is stopping.
                Err(_) => return false,
            }
        }
        // Every other member's history starts after the gap, so the missing records have expired.
        let is_gone = !others.is_empty() && n_without == others.len();
        if is_gone {
            self.history.inner().floor = gap.until.count;
        }
        is_gone
    }

    /// Asks each member in turn for a damaged segment. Returns whether the segment was replaced.
    async fn replace(&self, damaged: &Summary) -> bool {
        for peer in self.others() {
            let Some(records) = self.whole(peer, damaged).await else { continue };
            let history = self.history.clone();
            let summary = damaged.clone();
            match self.node.blocking(move || history.replace(&summary, &records)).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) => not_taken(peer, &error),
                // The store is stopping.
                Err(_) => return false,
            }
        }
        self.history.nobody_has(damaged);
        false
    }

    /// Fetches all records of a segment from one member, verifying the hash chain of each chunk.
    async fn whole(&self, from: NodeUuid, damaged: &Summary) -> Option<Vec<Bytes>> {
        let mut assembler = Pieces::of(damaged);
        while let Some(end) = assembler.wanted() {
            let answer = self.ask(from, end.count).await?;
            if answer.records.is_empty() {
                return None;
            }
            if let Err(error) = check_chain(&answer, end) {
                not_taken(from, &error);
                return None;
            }
            let begin = HistoryHead { count: answer.first, chain: answer.chain };
            assembler.take(begin, &answer.records);
        }
        Some(assembler.into_records())
    }
}

fn not_taken(from: NodeUuid, error: &FillError) {
    tracing::error!(%from, error = %ErrorChain(error), "a piece of history was rejected");
}

/// Checks that a chunk ends at the position of `until` and produces its hash chain.
fn check_chain(answer: &HistoryAnswer, until: &HistoryHead) -> Result<(), FillError> {
    let end = answer.first.saturating_add(answer.records.len() as u64);
    if end != until.count {
        return Err(FillError::Wrong(Mismatch::End { end, expected: until.count }));
    }
    let begin = HistoryHead { count: answer.first, chain: answer.chain.clone() };
    if answer.records.iter().fold(begin, |head, encoded| head.with_record(encoded)) != *until {
        return Err(FillError::Wrong(Mismatch::Chain));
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
            return Err(FillError::Wrong(Mismatch::NothingNew));
        }
        let begin = HistoryHead { count: answer.first, chain: answer.chain.clone() };
        let before = below.iter().fold(begin, |head, encoded| head.with_record(encoded));
        let (summary, bytes) = sealed_segment(before, missing)?;
        self.keep_filled(summary, &bytes).map_err(FillError::Disk)
    }

    fn keep_filled(&self, summary: Summary, bytes: &[u8]) -> Result<(), DiskError> {
        let first = summary.before.count;
        let now = self.inner().newest();
        let has_enough = self.inner().n_changes() >= HISTORY_CHANGES_KEPT;
        if is_too_old(summary.newest, now) && has_enough {
            self.inner().floor = summary.after.count;
            return Ok(());
        }
        let name = file_name(first);
        self.files.put(&name, bytes).map_err(|e| DiskError::io("keep", &name, e))?;
        self.inner().segments.insert(first, summary);
        Ok(())
    }
}
