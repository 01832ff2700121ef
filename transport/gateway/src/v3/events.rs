//! The cluster's event stream, as server-sent events.
//!
//! One task polls the master, and all streams share its batches. The ID after each batch encodes
//! the master's cursor, so a client can resume at any gateway, even after a gateway or the master
//! has restarted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_api as api;
use gantry_client::Client;
use gantry_model::ids::JobId;
use gantry_model::jobs::plan::ChangedObject;
use gantry_model::messages::{ChangeStamp, Event, EventBatch, EventCursor, EventKind};
use gantry_model::query::{FILTER_NODES_MAX, Filter, Resource};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::jobs::Visibility;
use super::views;
use crate::auth::rights::{Right, Subject};
use crate::auth::{Caller, RECHECK_INTERVAL};
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, equals, ignore_unknown_names, text};
use crate::{Gateway, response};

/// The delay between polls. A lower value wakes every stream more often while the cluster is busy.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum number of events that are buffered for lagging streams. Streams that lag further
/// query the master themselves.
const BUFFERED_EVENTS_MAX: usize = 10_000;

/// Limit for unfinished jobs in a cursor that is parsed from an event ID.
const UNFINISHED_JOBS_MAX: usize = 20_000;

/// Limit for job ranges in an event ID. More ranges are merged into one, and the final events of
/// some jobs are then sent twice.
const JOB_RANGES_MAX: usize = 64;

const TYPES: [&str; 6] = ["job", "instance", "node", "group", "network", "cluster"];

/// An SSE comment, which keeps proxies from closing an idle stream.
pub(super) const KEEP_ALIVE: &[u8] = b":\n\n";

pub(super) fn format_frame(kind: &str, data: &Value) -> String {
    format!("event: {kind}\ndata: {data}\n\n")
}

/// Who may see an event, in addition to users with cluster-wide read access.
enum Audience {
    Nobody,
    Job(Visibility),
    /// Users with rights on this instance.
    Instance(Subject),
    /// Like `Instance`, for a change that may have given the instance a new owner.
    OwnerChange(Box<OwnerChange>),
    Everybody,
}

struct OwnerChange {
    before: Subject,
    after: Subject,
    /// The event without its old values, for users who had no rights before the change.
    for_new_owner: String,
}

struct Item {
    kind: &'static str,
    audience: Audience,
    frame: String,
}

/// The events between two cursors.
struct Batch {
    items: Vec<Item>,
    cursor: EventCursor,
}

#[derive(Default)]
struct EventBuffer {
    /// The sequence number of the first buffered batch.
    first: u64,
    batches: VecDeque<Arc<Batch>>,
    n_items: usize,
    /// `connected` or `disconnected`, by node name.
    nodes: BTreeMap<String, &'static str>,
}

pub(crate) struct EventHub {
    buffer: Mutex<EventBuffer>,
    /// Notifies streams of a new batch.
    new_batch: watch::Sender<()>,
    started: OnceCell<()>,
    /// Only one stream catches up at a time, because each makes the master read its history.
    catching_up: Semaphore,
}

impl Default for EventHub {
    fn default() -> Self {
        Self {
            buffer: Mutex::default(),
            new_batch: watch::Sender::default(),
            started: OnceCell::default(),
            catching_up: Semaphore::new(1),
        }
    }
}

fn encode_cursor(cursor: &EventCursor) -> String {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for JobId(job) in &cursor.unfinished {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *job => *last = *job,
            _ => ranges.push((*job, *job)),
        }
    }
    if ranges.len() > JOB_RANGES_MAX {
        ranges = vec![(ranges[0].0, ranges[ranges.len() - 1].1)];
    }
    let ranges: String = ranges.iter().map(|(first, last)| format!(".{first}-{last}")).collect();
    format!("{}.{}{ranges}", cursor.position, cursor.last_job)
}

fn parse_cursor(id: &str) -> Option<EventCursor> {
    let mut parts = id.split('.');
    let position = parts.next()?.parse().ok()?;
    let last_job = parts.next()?.parse().ok()?;
    let mut unfinished = Vec::new();
    for (first, last) in parts.map(|range| range.split_once('-').unwrap_or_default()) {
        let jobs = (first.parse().ok()?..=last.parse().ok()?).map(JobId);
        unfinished.extend(jobs.take(UNFINISHED_JOBS_MAX - unfinished.len()));
    }
    Some(EventCursor { position, last_job, unfinished })
}

fn object_event(time: api::Time, name: &str, event: &str) -> api::ObjectEvent {
    api::ObjectEvent {
        time,
        name: name.to_owned(),
        event: event.to_owned(),
        job: None,
        node: None,
        changes: Vec::new(),
    }
}

/// Converts a master event into the type and data of one or more API events.
fn to_api_events(event: Event) -> Vec<(&'static str, Value)> {
    let Event { at, what } = event;
    let time = views::time(at);
    match what {
        EventKind::Job { author, status, error, .. } => {
            let event = api::JobEvent {
                time,
                id: author.job.map(|job| job.0),
                status: views::job_status(status),
                summary: author.summary,
                user: author.user,
                error,
            };
            vec![("job", json!(event))]
        }
        EventKind::Guest { instance, node, cause, .. } => {
            let event = api::ObjectEvent {
                node: Some(node),
                ..object_event(time, &instance, &text(&json!(cause)))
            };
            vec![("instance", json!(event))]
        }
        EventKind::Change { author, changes, .. } => {
            let mut by_object = BTreeMap::<ChangedObject, Vec<api::Change>>::new();
            for change in changes {
                by_object.entry(change.object.clone()).or_default().push(views::change(change));
            }
            let event = |(object, mut changes): (ChangedObject, Vec<api::Change>)| {
                let name = object.name();
                let kind = match object {
                    ChangedObject::Instance(_) => "instance",
                    ChangedObject::Node(_) => "node",
                    ChangedObject::Group(_) => "group",
                    ChangedObject::Network(_) => "network",
                    ChangedObject::Cluster | ChangedObject::Image(_) => "cluster",
                };
                let whole_object = changes.iter().find(|change| change.field.is_empty());
                let event = whole_object
                    .map(|change| if change.after.is_null() { "removed" } else { "added" });
                changes.retain(|change| !change.field.is_empty());
                let event = event.unwrap_or("changed");
                let job = author.job.map(|job| job.0);
                (kind, json!(api::ObjectEvent { job, changes, ..object_event(time, name, event) }))
            };
            by_object.into_iter().map(event).collect()
        }
    }
}

/// Rewinds `subject` to the attributes that certainly held before `event`, so that a new owner
/// cannot replay events from the previous owner's time.
fn rewind(subject: &mut Subject, event: &Value) {
    let changes = tables::items(&event["changes"]);
    for change in changes {
        undo(subject, change);
    }
    if event["event"] == "added" || changes.iter().any(|change| change["field"] == "name") {
        *subject = Subject { name: text(&event["name"]), ..Subject::default() };
    }
}

/// Reverts one change. The old primary node's group is unknown, so the group is cleared.
pub(super) fn undo(subject: &mut Subject, change: &Value) {
    let before = &change["before"];
    match change["field"].as_str() {
        Some("tags") => subject.tags.retain(|tag| tables::items(before).contains(&json!(tag))),
        Some("primary") => subject.group.clear(),
        Some("name") => subject.name = text(before),
        // A project with the old name need not be the old project.
        Some("settings.project") => subject.project = None,
        _ => {}
    }
}

/// Returns who may see an instance event. `after` is the instance after the event.
fn audience_of(after: Subject, event: &Value) -> Audience {
    let mut before = after.clone();
    for change in tables::items(&event["changes"]) {
        undo(&mut before, change);
    }
    if before == after {
        return Audience::Instance(after);
    }
    let mut event = event.clone();
    for change in event["changes"].as_array_mut().into_iter().flatten() {
        change["before"] = Value::Null;
    }
    let for_new_owner = format_frame("instance", &event);
    Audience::OwnerChange(Box::new(OwnerChange { before, after, for_new_owner }))
}

async fn build_batch(client: &Client, master_batch: EventBatch) -> ApiResult<Batch> {
    let EventBatch { events, is_truncated, cursor } = master_batch;
    let jobs = events.iter().filter_map(Visibility::of_event).collect();
    let api_events = Vec::from_iter(events.into_iter().flat_map(to_api_events));
    let instances = api_events.iter().filter(|(kind, _)| *kind == "instance");
    let names = Vec::from_iter(BTreeSet::from_iter(instances.map(|(_, data)| text(&data["name"]))));
    let mut subjects = BTreeMap::new();
    for chunk in names.chunks(FILTER_NODES_MAX / 2) {
        // A query by name is cheaper for the master, but fails if any instance no longer exists.
        let found = match tables::query_subjects_by_name(client, chunk.to_vec(), None).await {
            Err(error) if error.status.is_client_error() => {
                let any = Filter::Any(chunk.iter().map(|name| equals("name", name)).collect());
                tables::query_subjects_by_name(client, Vec::new(), Some(ignore_unknown_names(any)))
                    .await?
            }
            found => found?,
        };
        subjects.extend(found.into_iter().map(|subject| (subject.name.clone(), subject)));
    }
    // The instances were read after the events and may have changed owner in between.
    let later = if subjects.is_empty() {
        EventBatch::default()
    } else {
        client.poll_events(Some(cursor.clone())).await?
    };
    if later.is_truncated {
        subjects.clear();
    }
    let later = later.events.into_iter().flat_map(to_api_events).collect();
    let gap =
        Item { kind: "gap", audience: Audience::Everybody, frame: format_frame("gap", &json!({})) };
    let items = is_truncated
        .then_some(gap)
        .into_iter()
        .chain(assign_audiences(api_events, later, subjects, &jobs))
        .collect();
    Ok(Batch { items, cursor })
}

/// Assigns an audience to each event. `subjects` holds the instances as they were at some point
/// before the end of `later`.
fn assign_audiences(
    events: Vec<(&'static str, Value)>,
    later: Vec<(&'static str, Value)>,
    mut subjects: BTreeMap<String, Subject>,
    jobs: &BTreeMap<JobId, Visibility>,
) -> Vec<Item> {
    let n_later = later.len();
    let item = |(kind, data): (&'static str, Value)| {
        let name = text(&data["name"]);
        let audience = match kind {
            "job" => {
                let visibility = data["id"].as_u64().and_then(|id| jobs.get(&JobId(id)));
                visibility.cloned().map_or(Audience::Nobody, Audience::Job)
            }
            // For a removed instance, only the name is known.
            "instance" => {
                let known = subjects.get(&name).cloned();
                subjects.entry(name.clone()).and_modify(|subject| rewind(subject, &data));
                audience_of(known.unwrap_or(Subject { name, ..Subject::default() }), &data)
            }
            _ => {
                // Before this event, any instance may have been in another group.
                let changes_groups =
                    |change: &Value| change["field"] == "group" || change["field"] == "name";
                if tables::items(&data["changes"]).iter().any(changes_groups) {
                    for subject in subjects.values_mut() {
                        subject.group.clear();
                    }
                }
                Audience::Nobody
            }
        };
        Item { kind, audience, frame: format_frame(kind, &data) }
    };
    let mut items =
        Vec::from_iter(events.into_iter().chain(later).rev().map(item)).split_off(n_later);
    items.reverse();
    items
}

fn node_item((name, event): (&String, &&str)) -> Item {
    let data = json!(object_event(views::time(crate::now()), name, event));
    Item { kind: "node", audience: Audience::Nobody, frame: format_frame("node", &data) }
}

impl EventHub {
    fn latest(&self) -> Option<EventCursor> {
        self.buffer.lock().batches.back().map(|batch| batch.cursor.clone())
    }

    /// Polls the master once, and adds a batch if the cluster has changed since `known`.
    async fn poll(&self, client: &Client, known: Option<ChangeStamp>) -> ApiResult<ChangeStamp> {
        let stamp = client.query_change_stamp().await?;
        if Some(stamp) == known {
            return Ok(stamp);
        }
        let mut batch = build_batch(client, client.poll_events(self.latest()).await?).await?;
        let rows =
            tables::to_objects(client.query(Resource::Node, &["name", "mtotal"], &[]).await?);
        let event =
            |row: &Value| if row["mtotal"].is_null() { "disconnected" } else { "connected" };
        let nodes = BTreeMap::from_iter(rows.map(|row| (text(&row["name"]), event(&row))));
        let mut buffer = self.buffer.lock();
        let differs = |(name, now): &(&String, &&str)| {
            buffer.nodes.get(*name).is_some_and(|before| before != *now)
        };
        batch.items.extend(nodes.iter().filter(differs).map(node_item));
        buffer.nodes = nodes;
        if batch.items.is_empty()
            && buffer.batches.back().is_some_and(|last| last.cursor == batch.cursor)
        {
            return Ok(stamp);
        }
        buffer.n_items += batch.items.len() + 1;
        buffer.batches.push_back(Arc::new(batch));
        while buffer.n_items > BUFFERED_EVENTS_MAX && buffer.batches.len() > 1 {
            buffer.n_items -= buffer.batches.pop_front().map_or(0, |oldest| oldest.items.len() + 1);
            buffer.first += 1;
        }
        self.new_batch.send_replace(());
        Ok(stamp)
    }

    /// Starts polling when the first stream opens. Polling then continues, so that later streams
    /// do not need to catch up.
    async fn start(gateway: &Arc<Gateway>) -> ApiResult<()> {
        let start = || async {
            let mut first = Some(gateway.events.poll(&gateway.client, None).await?);
            let gateway = Arc::clone(gateway);
            gantry_tasks::supervise("events", move || {
                keep_polling(Arc::clone(&gateway), first.take())
            });
            Ok(())
        };
        gateway.events.started.get_or_try_init(start).await.copied()
    }
}

/// `known` is `None` after a panic. The first poll then reads everything again.
async fn keep_polling(gateway: Arc<Gateway>, mut known: Option<ChangeStamp>) {
    loop {
        sleep(POLL_INTERVAL).await;
        match gateway.events.poll(&gateway.client, known).await {
            Ok(stamp) => known = Some(stamp),
            Err(error) => tracing::debug!(reason = error.text, "events are delayed"),
        }
    }
}

/// One client's stream.
struct EventStream {
    gateway: Arc<Gateway>,
    caller: Caller,
    types: Option<Vec<String>>,
    cursor: EventCursor,
    /// The sequence number of the next batch, once the stream has caught up with the hub.
    next: Option<u64>,
    new_batch: watch::Receiver<()>,
    _permit: OwnedSemaphorePermit,
}

impl EventStream {
    fn render<'a>(&self, items: impl Iterator<Item = &'a Item>) -> Bytes {
        let rights = &self.caller.rights;
        let may_read = |subject| rights.level_for(subject) >= Some(Right::Read);
        let visible_frame = |item: &'a Item| {
            let is_selected =
                self.types.as_ref().is_none_or(|types| types.iter().any(|kind| kind == item.kind));
            let is_visible = match &item.audience {
                Audience::Everybody => true,
                _ if !is_selected || rights.has(Right::Read) => is_selected,
                Audience::Job(visibility) => visibility.is_visible_to(&self.caller),
                Audience::Instance(subject) => may_read(subject),
                Audience::OwnerChange(handover) if may_read(&handover.before) => {
                    may_read(&handover.after)
                }
                Audience::OwnerChange(handover) => {
                    return may_read(&handover.after).then_some(&*handover.for_new_owner);
                }
                Audience::Nobody => false,
            };
            is_visible.then_some(&*item.frame)
        };
        let frames: String = items.filter_map(visible_frame).collect();
        format!("{frames}id: {}\n\n", encode_cursor(&self.cursor)).into()
    }

    /// Takes the hub's next batch. Returns `Err` if the stream's cursor is not in the hub's buffer.
    fn take_batch(&mut self) -> Result<Option<Arc<Batch>>, ()> {
        let buffer = self.gateway.events.buffer.lock();
        let find_by_cursor = || {
            buffer
                .batches
                .iter()
                .position(|batch| batch.cursor == self.cursor)
                .map(|index| index + 1)
        };
        let by_number =
            self.next.and_then(|next| usize::try_from(next.checked_sub(buffer.first)?).ok());
        let index = by_number.or_else(find_by_cursor).ok_or(())?;
        let batch = buffer.batches.get(index).cloned();
        self.next = Some(buffer.first + index as u64 + u64::from(batch.is_some()));
        Ok(batch)
    }

    async fn catch_up(&self) -> Option<Arc<Batch>> {
        let hub = &self.gateway.events;
        let client = &self.gateway.client;
        sleep(POLL_INTERVAL).await;
        let _permit = hub.catching_up.acquire().await;
        let events = client.poll_events(Some(self.cursor.clone())).await.ok()?;
        build_batch(client, events).await.ok().map(Arc::new)
    }

    /// Returns the next chunk. `None` ends the stream; the client sees the error on reconnecting.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        let batch = loop {
            self.new_batch.mark_unchanged();
            match self.take_batch() {
                Ok(Some(batch)) => break Some(batch),
                Ok(None) if timeout(RECHECK_INTERVAL, self.new_batch.changed()).await.is_ok() => {}
                Ok(None) => break None,
                Err(()) => break Some(Box::pin(self.catch_up()).await?),
            }
        };
        self.gateway.outage.check().ok()?;
        self.caller = Box::pin(self.gateway.access.revalidate(&self.caller)).await.ok()?;
        let Some(batch) = batch else { return Some(Bytes::from_static(KEEP_ALIVE)) };
        self.cursor.clone_from(&batch.cursor);
        Some(self.render(batch.items.iter()))
    }
}

pub(crate) async fn follow(call: Call) -> ApiResult {
    let types = call.comma_list("types");
    if let Some(kind) = types.iter().flatten().find(|kind| !TYPES.contains(&kind.as_str())) {
        return Err(ApiError::bad_request(format!(
            "types: {kind:?} is not one of {}",
            TYPES.join(", ")
        )));
    }
    let resume_from = call.header("last-event-id").or(call.text("after"));
    let resume_from = resume_from.map(|id| {
        parse_cursor(id).ok_or_else(|| ApiError::bad_request("that is no id of an event"))
    });
    let resume_from = resume_from.transpose()?;
    let permit = call.gateway.access.acquire_stream_permit(&call.caller)?;
    EventHub::start(&call.gateway).await?;
    let hub = &call.gateway.events;
    // The master's history omits node connections, so a resuming client gets every node's state.
    let (cursor, next, nodes) = {
        let buffer = hub.buffer.lock();
        let latest = buffer.batches.back().map(|batch| batch.cursor.clone()).unwrap_or_default();
        match resume_from {
            Some(cursor) => (cursor, None, Vec::from_iter(buffer.nodes.iter().map(node_item))),
            None => (latest, Some(buffer.first + buffer.batches.len() as u64), Vec::new()),
        }
    };
    let new_batch = hub.new_batch.subscribe();
    let Call { gateway, caller, .. } = call;
    let reader = EventStream { gateway, caller, types, cursor, next, new_batch, _permit: permit };
    let first = futures_util::stream::iter([reader.render(nodes.iter())]);
    let rest = futures_util::stream::unfold(reader, |mut reader| async {
        Some((reader.next_chunk().await?, reader))
    });
    Ok(response::events(futures_util::StreamExt::chain(first, rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(unfinished: impl IntoIterator<Item = u64>) -> EventCursor {
        let unfinished = unfinished.into_iter().map(JobId).collect();
        EventCursor { position: 7, last_job: JobId(9_000), unfinished }
    }

    #[test]
    fn cursor_round_trips_through_event_id() {
        for original in [cursor([]), cursor([3, 4, 5, 9]), cursor(1..5_000)] {
            assert_eq!(parse_cursor(&encode_cursor(&original)), Some(original));
        }
    }

    #[test]
    fn merged_ranges_include_all_unfinished_jobs() {
        let id = encode_cursor(&cursor((1..=999).step_by(2)));
        assert_eq!((id.as_str(), parse_cursor(&id)), ("7.9000.1-999", Some(cursor(1..=999))));
    }

    #[test]
    fn parsed_cursor_size_is_bounded() {
        let huge = parse_cursor(&format!("1.1.1-{0}.1-{0}", u64::MAX)).expect("valid");
        assert_eq!(huge.unfinished.len(), UNFINISHED_JOBS_MAX);
        bolero::check!().with_type::<String>().for_each(|id| drop(parse_cursor(id)));
    }

    #[test]
    fn later_owner_change_does_not_reveal_earlier_event() {
        let tags = |before: &[&str]| {
            let changes = json!([{ "field": "tags", "before": before }]);
            ("instance", json!({ "name": "db", "event": "changed", "changes": changes }))
        };
        let now = Subject { name: "db".into(), tags: vec!["ann".into()], ..Subject::default() };
        let subjects = BTreeMap::from([("db".to_owned(), now)]);
        let items =
            assign_audiences(vec![tags(&["bob"])], vec![tags(&[])], subjects, &BTreeMap::new());
        let [Item { audience: Audience::Instance(then), .. }] = &items[..] else { panic!() };
        assert_eq!(then.tags, [""; 0]);
    }
}
