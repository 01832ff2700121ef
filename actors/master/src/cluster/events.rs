//! Queries about the past: earlier configurations, the change history, and events for monitors.
//!
//! Each query walks backwards through the history from the current state, and undoes the changes
//! along the way. Nothing is cached between queries.

use std::collections::VecDeque;
use std::time::Duration;

use gantry_engine::state::{ClusterState, HistoryEvent, HistoryRecord, author_of};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobId, Revision};
use gantry_model::jobs::JobRecord;
use gantry_model::messages::{
    EVENTS_MAX, Event, EventBatch, EventCursor, EventKind, JOB_WAIT_MAX, QueryEvents, QueryHistory,
};
use gantry_model::opcodes::JobStatus;
use gantry_runtime::{Context, Delivery, Handler, Reply};
use gantry_store::HistoryPage;

use super::ClusterActor;
use super::query_pool::is_read_only;
use crate::context::MasterContext;

/// Maximum number of clients that wait for events. Each is a task of the cluster actor, which stops
/// receiving messages when it has too many. Read-only clients get half, to leave room for others.
const WATCHERS_MAX: usize = 1_024;

/// Iterates over the history, newest record first.
pub(super) struct HistoryWalker<'a> {
    context: &'a MasterContext,
    /// The configuration before the records that were undone so far.
    pub(super) state: ClusterState,
    /// The positions that have not been read.
    pub(super) unread: std::ops::Range<u64>,
    buffered: VecDeque<HistoryRecord>,
    /// Whether the walk stopped at records that this node lacks. After a state import, the earlier
    /// records are missing for good.
    met_gap: bool,
}

impl<'a> HistoryWalker<'a> {
    pub(super) fn new(context: &'a MasterContext, state: &ClusterState, lowest: u64) -> Self {
        let unread = lowest..state.history.count;
        let buffered = VecDeque::new();
        Self { context, state: state.clone(), unread, buffered, met_gap: false }
    }

    /// The next older record; `None` at the start of the retained history.
    pub(super) async fn next(&mut self) -> Result<Option<HistoryRecord>, Fault> {
        if self.buffered.is_empty() && !self.unread.is_empty() {
            let earlier = self.context.store.read_history_page(self.unread.clone()).await;
            let failed =
                |error| Fault::from_error(FaultCode::EnvironmentError, "read the history", &error);
            match earlier.map_err(failed)? {
                HistoryPage::Records(records) => self.buffered = records.into(),
                HistoryPage::Gone => return Ok(None),
                HistoryPage::BeingFetched => {
                    self.met_gap = true;
                    return Ok(None);
                }
            }
            self.unread.end -= self.buffered.len() as u64;
        }
        Ok(self.buffered.pop_front())
    }

    /// Undoes a record, and returns the event to show for it, if any.
    fn undo_record(&mut self, record: &HistoryRecord) -> Result<Option<Event>, Fault> {
        let what = match &record.event {
            HistoryEvent::Job { .. } => return Ok(None),
            HistoryEvent::Guest { instance, transition } => EventKind::Guest {
                instance: self.state.name_of(instance.0).unwrap_or_else(|| instance.to_string()),
                node: self.state.name_of_node(transition.node),
                cause: transition.cause,
                signal: transition.signal,
            },
            HistoryEvent::Change(change) => {
                let changes = self.state.describe_change(change).map_err(|error| {
                    Fault::from_error(FaultCode::InternalError, "compare the configuration", &error)
                })?;
                self.state.undo(change);
                if changes.is_empty() {
                    return Ok(None);
                }
                let revision = record.revision;
                let author = change.author.clone();
                EventKind::Change { revision, author, changes }
            }
        };
        Ok(Some(Event { at: record.at, what }))
    }
}

/// The configuration before the entry `revision`, and a note that describes it to the user.
pub(super) async fn reconstruct_config_before(
    context: &MasterContext,
    current: &ClusterState,
    revision: Revision,
) -> Result<(ClusterState, String), Fault> {
    let refuse = |text| Err(Fault::new(FaultCode::WrongInput, text));
    if revision > current.revision {
        return refuse(format!(
            "revision {revision} does not exist; the last is {}",
            current.revision
        ));
    }
    let mut walk = HistoryWalker::new(context, current, 0);
    let mut next_change = None;
    let mut oldest = current.revision;
    loop {
        match walk.next().await? {
            Some(record) if record.revision < revision => break,
            Some(HistoryRecord { event, revision, .. }) => {
                oldest = revision;
                if let HistoryEvent::Change(change) = event {
                    walk.state.undo(&change);
                    next_change = Some((revision, change.author));
                }
            }
            None if walk.unread.end == 0 || oldest == revision => break,
            None => return refuse(format!("the master's history begins at revision {oldest}")),
        }
    }
    walk.state.guests.clear();
    let note = match next_change {
        Some((revision, author)) => {
            let made_by = if author.job.is_some() { "made by " } else { "" };
            format!(
                "this is the configuration before change {revision}, which was {made_by}{author}; \
                 the state of guests and nodes at that time is not shown"
            )
        }
        None => format!("the configuration has not changed since revision {revision}"),
    };
    Ok((walk.state, note))
}

/// The events from `position` of the history on, newest first. Only the last [`EVENTS_MAX`]
/// records are read.
pub(super) async fn read_events_since(
    context: &MasterContext,
    state: &ClusterState,
    position: u64,
) -> Result<Vec<Event>, Fault> {
    let lowest = position.max(state.history.count.saturating_sub(EVENTS_MAX as u64));
    let mut walk = HistoryWalker::new(context, state, lowest);
    let mut events = Vec::new();
    while let Some(record) = walk.next().await? {
        events.extend(walk.undo_record(&record)?);
        tokio::task::yield_now().await;
    }
    Ok(events)
}

/// Keeps only the parts of an event that concern objects with this name. False if there are none.
fn retain_object(event: &mut Event, object: &str) -> bool {
    let is_match = |name: &str| {
        name.strip_prefix(object).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    match &mut event.what {
        EventKind::Change { changes, .. } => {
            changes.retain(|change| {
                let old_name = change.before.as_str().filter(|_| change.field == "name");
                is_match(change.object.name()) || old_name.is_some_and(is_match)
            });
            !changes.is_empty()
        }
        EventKind::Guest { instance, .. } => is_match(instance),
        EventKind::Job { .. } => false,
    }
}

/// The last `limit` events of a walk, oldest first.
async fn read_latest_events(
    mut walk: HistoryWalker<'_>,
    object: Option<&str>,
    limit: usize,
    is_wanted: impl Fn() -> bool,
) -> Result<EventBatch, Fault> {
    let mut events = Vec::new();
    while events.len() < limit && is_wanted() {
        let Some(record) = walk.next().await? else { break };
        if let Some(mut event) = walk.undo_record(&record)?
            && object.is_none_or(|object| retain_object(&mut event, object))
        {
            events.push(event);
        }
        // Yield, because comparing objects takes long enough to delay jobs.
        tokio::task::yield_now().await;
    }
    events.reverse();
    Ok(EventBatch { events, is_truncated: walk.met_gap, cursor: EventCursor::default() })
}

fn job_events(state: &ClusterState, after: &EventCursor) -> Vec<Event> {
    let event = |job: &JobRecord, at, status| {
        let fault = job.ops.iter().find_map(|op| op.fault.as_ref());
        let error = fault.filter(|_| status == JobStatus::Error).map(Fault::one_line);
        let what = EventKind::Job {
            author: author_of(job),
            status,
            error,
            received: job.received,
            project: job.origin().project().cloned(),
        };
        Event { at, what }
    };
    let first = JobId(after.last_job.0.saturating_add(1));
    let new = || state.jobs.range(first..).map(|(_, job)| job);
    let watched = after.unfinished.iter().filter_map(|id| state.jobs.get(id));
    let ends = watched.chain(new()).filter_map(|job| Some(event(job, job.end?, job.status())));
    new().map(|job| event(job, job.received, JobStatus::Queued)).chain(ends).collect()
}

fn current_cursor(state: &ClusterState) -> EventCursor {
    let unfinished = state.unfinished.iter().copied().collect();
    EventCursor { position: state.history.count, last_job: state.last_job, unfinished }
}

impl Handler<QueryHistory> for ClusterActor {
    fn handle(
        &mut self,
        QueryHistory { object, limit }: QueryHistory,
        reply: Reply<Result<EventBatch, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let context = self.context.clone();
        let permit = self.query_pool.admit(ctx.delivery());
        let answering = async move {
            let reading = async {
                let permit = permit?;
                let _turn = permit.acquire().await;
                let walk = HistoryWalker::new(&context, &*context.verified_state()?, 0);
                let limit = EVENTS_MAX.min(limit as usize);
                read_latest_events(walk, object.as_deref(), limit, || reply.is_wanted()).await
            };
            let answer = reading.await;
            reply.send(answer);
        };
        ctx.spawn_then(answering, |_, (), _| {});
    }
}

/// Whether nothing has happened since the cursor. Without a new job, the unfinished ones can only
/// become fewer, so it is enough to count them.
fn is_current(cursor: &EventCursor, state: &ClusterState) -> bool {
    cursor.position == state.history.count
        && cursor.last_job == state.last_job
        && cursor.unfinished.len() == state.unfinished.len()
}

impl Handler<QueryEvents> for ClusterActor {
    fn handle(
        &mut self,
        QueryEvents { after, wait }: QueryEvents,
        reply: Reply<Result<EventBatch, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let delivery = ctx.delivery().clone();
        // Subscribe before reading the state, so that no change falls between the two.
        let mut revisions = self.context.store.revision_watch();
        let cursor = match after {
            Some(cursor) if wait.0 > 0 && is_current(&cursor, &self.context.state()) => cursor,
            after => return self.answer_events(after, reply, &delivery, ctx),
        };
        let limit = if is_read_only(&delivery) { WATCHERS_MAX / 2 } else { WATCHERS_MAX };
        if self.n_event_watchers >= limit {
            let text = "too many clients are waiting for events";
            return reply.send(Err(Fault::new(FaultCode::NotStarted, text)));
        }
        self.n_event_watchers += 1;
        let context = self.context.clone();
        let waiting = async move {
            let change = async {
                while revisions.changed().await.is_ok() && is_current(&cursor, &context.state()) {}
            };
            let _timed_out =
                tokio::time::timeout(JOB_WAIT_MAX.min(Duration::from(wait)), change).await;
            cursor
        };
        ctx.spawn_then(waiting, move |actor, cursor, ctx| {
            actor.n_event_watchers -= 1;
            actor.answer_events(Some(cursor), reply, &delivery, ctx);
        });
    }
}

impl ClusterActor {
    fn answer_events(
        &self,
        after: Option<EventCursor>,
        reply: Reply<Result<EventBatch, Fault>>,
        delivery: &Delivery,
        ctx: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        let cursor = current_cursor(&state);
        let Some(after) = after.filter(|after| *after != cursor) else {
            return reply.send(Ok(EventBatch { cursor, ..EventBatch::default() }));
        };
        let context = self.context.clone();
        let permit = self.query_pool.admit(delivery);
        let reading = async move {
            let permit = permit?;
            let _turn = permit.acquire().await;
            let walk = HistoryWalker::new(&context, &state, after.position);
            let EventBatch { mut events, is_truncated, .. } =
                read_latest_events(walk, None, EVENTS_MAX + 1, || true).await?;
            events.extend(job_events(&state, &after));
            // The sort is stable, so a change stays before the end of its job if both have
            // the same time.
            events.sort_by_key(|event| event.at);
            let n_older = events.len().saturating_sub(EVENTS_MAX);
            Ok(EventBatch {
                events: events.split_off(n_older),
                is_truncated: is_truncated || n_older > 0,
                cursor,
            })
        };
        ctx.spawn_then(reading, |_, batch, _| reply.send(batch));
    }
}
