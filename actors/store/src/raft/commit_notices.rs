//! Lets the next entries carry the commit index to a follower, which saves a round trip.
//!
//! After each commit, openraft sends a *commit notice*: an append request without entries. It
//! doubles the messages of a busy log, and the next entries have to wait for its answer. So a
//! notice is held back for a moment if more entries are expected. Only the time at which a follower
//! applies an entry depends on it, never the durability of the entry or its acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, Fuse, unfold};
use futures_util::{Stream, StreamExt};
use gantry_engine::state::{Command, JobFact};
use gantry_model::config::JobPlacement;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use super::state_machine::PublishedState;
use super::types::{Config, LogEntry};

/// How long a notice waits for entries. A lower value misses the entry that follows a quick call to
/// a node; a higher one lets followers lag for longer while a job waits for a slow call.
const NOTICE_DELAY_MAX: Duration = Duration::from_millis(5);

type Request = AppendEntriesRequest<Config>;

/// Returns `requests` without the notices that a later request replaces in time. Heartbeats come in
/// streams of their own, without entries, so they are never delayed.
pub(super) fn merge<S>(requests: S, published: Arc<PublishedState>) -> BoxStream<'static, Request>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let merger = Merger { requests: requests.fuse(), published, expects_entries: false };
    Box::pin(unfold(merger, Merger::next_request))
}

struct Merger<S> {
    requests: Fuse<S>,
    published: Arc<PublishedState>,
    /// Whether one of the entries that were sent last [`has_sequel`].
    expects_entries: bool,
}

impl<S: Stream<Item = Request> + Unpin> Merger<S> {
    async fn next_request(mut self) -> Option<(Request, Self)> {
        let mut request = self.requests.next().await?;
        if request.entries.is_empty() && self.expects_entries && !self.followers_run_jobs() {
            let deadline = Instant::now() + NOTICE_DELAY_MAX;
            while request.entries.is_empty() {
                // A later request follows the same entry, and its commit index is no lower.
                match timeout_at(deadline, self.requests.next()).await {
                    Ok(Some(later)) => request = later,
                    Ok(None) | Err(_) => break,
                }
            }
        }
        if !request.entries.is_empty() {
            self.expects_entries = request.entries.iter().any(has_sequel);
        }
        Some((request, self))
    }

    /// A job on a follower waits until the follower has applied each of the job's entries.
    fn followers_run_jobs(&self) -> bool {
        let state = self.published.state.borrow();
        let placement = state.cluster.as_ref().map(|cluster| cluster.settings.job_placement);
        placement == Some(JobPlacement::Spread)
    }
}

/// Whether the master proposes another entry because of this one, usually within milliseconds.
fn has_sequel(entry: &LogEntry) -> bool {
    let EntryPayload::Normal(proposal) = &entry.payload else { return false };
    match &proposal.entry.command {
        Command::Submit { .. } | Command::Acknowledge { .. } => true,
        Command::Job(job) => !job.facts.iter().any(|fact| matches!(fact, JobFact::OpEnded { .. })),
        _ => false,
    }
}
