//! Version 3 handlers for jobs. A user without cluster-wide rights sees only the jobs of the
//! members of their projects, or their own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gantry_api as api;
use gantry_client::wording::job_title;
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::messages::{Event, EventKind};
use gantry_model::names::ProjectName;
use gantry_model::opcodes::OpRequest;
use gantry_model::query::Resource;
use gantry_model::units::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::change::Opcodes;
use super::content::Json;
use super::events::{KEEP_ALIVE, format_frame};
use super::input::NoBody;
use super::views;
use crate::auth::rights::Right;
use crate::auth::{Caller, RECHECK_INTERVAL};
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, items, table_query, text};
use crate::{Gateway, response, submit};

/// The master sends no notifications for steps, so a followed job is polled this often.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Limit for concurrently followed jobs. Each holds a long-polling query at the master.
const FOLLOWED_JOBS_MAX: usize = 256;

/// What decides who may see a job.
#[derive(Clone)]
pub(super) struct Visibility {
    user: Option<String>,
    /// Set if the user has submitted it as a member.
    project: Option<ProjectName>,
    received: Timestamp,
}

impl Visibility {
    fn of_record(job: &JobRecord) -> Self {
        Self {
            user: job.origin().user().map(str::to_owned),
            project: job.origin().project().cloned(),
            received: job.received,
        }
    }

    pub(super) fn of_event(event: &Event) -> Option<(JobId, Self)> {
        let EventKind::Job { author, received, project, .. } = &event.what else { return None };
        let user = Some(author.user.clone());
        Some((author.job?, Self { user, project: project.clone(), received: *received }))
    }

    fn of_row(row: &Value) -> Self {
        Self {
            user: row["user"].as_str().map(str::to_owned),
            project: row["project"].as_str().and_then(|name| name.parse().ok()),
            received: time_in(row, "received_ts").unwrap_or_default(),
        }
    }

    pub(super) fn is_visible_to(&self, caller: &Caller) -> bool {
        match &self.project {
            _ if caller.rights.has(Right::Read) => true,
            Some(project) => {
                let membership = caller.rights.membership(project, Right::Read);
                membership.is_some_and(|membership| membership.project_created <= self.received)
            }
            None => !caller.is_account() && self.user == Some(caller.author()),
        }
    }
}

/// Returns the job in the path if the user has `level` or may see it anyway.
pub(crate) async fn query_visible_job(call: &Call, level: Right) -> ApiResult<JobRecord> {
    let id = call.job_id()?;
    let record = match call.client.query_jobs(vec![id]).await.map_err(ApiError::from) {
        Err(error) if error.code == "unknown_entity" => None,
        record => record?.pop(),
    };
    let record = record.filter(|job| {
        call.caller.rights.has(level) || Visibility::of_record(job).is_visible_to(&call.caller)
    });
    record.ok_or_else(|| ApiError::not_found(format!("job {id} does not exist")))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Job>> {
    Ok(Json::new(&call, &views::job(&query_visible_job(&call, Right::Read).await?)))
}

fn time_in(row: &Value, column: &str) -> Option<Timestamp> {
    let seconds = row[column][0].as_u64()?;
    Some(Timestamp(seconds * 1_000_000 + row[column][1].as_u64()?))
}

/// Converts a row of the job table. Returns `None` for a job that no longer exists.
fn page_item(row: &Value) -> Option<api::JobItem> {
    let time = |column| time_in(row, column).map(views::time);
    Some(api::JobItem {
        id: row["id"].as_u64()?,
        status: serde_json::from_value(row["status"].clone()).ok()?,
        title: job_title(items(&row["summary"]).iter().map(text)),
        summary: Vec::from_iter(items(&row["summary"]).iter().map(text)).join(","),
        user: row["user"].as_str().map(str::to_owned),
        received: time("received_ts")?,
        started: time("start_ts"),
        ended: time("end_ts"),
    })
}

pub(crate) async fn list_page(call: Call) -> ApiResult<Json<api::Page<api::JobItem>>> {
    let limit = call.limit()?;
    let sees_all = call.caller.rights.has(Right::Read);
    let after = call.text("after").map(str::parse::<u64>).transpose();
    let after = after.map_err(|_| ApiError::bad_request("after must be the number of a job"))?;
    let fields: &[&str] =
        if sees_all { &["id"] } else { &["id", "user", "project", "received_ts"] };
    let status = call.choice::<api::JobStatus>("status")?;
    let filter = status.map(|status| tables::equals("status", &text(&json!(status))));
    let query = table_query(Resource::Job, fields, Vec::new(), filter);
    let rows = tables::to_objects(call.client.query_table(&query).await?);
    let visible = rows.filter(|row| Visibility::of_row(row).is_visible_to(&call.caller));
    let mut ids = Vec::from_iter(visible.filter_map(|row| row["id"].as_u64()));
    ids.reverse();
    let total = ids.len();
    ids.retain(|id| after.is_none_or(|after| *id < after));
    let next = ids.get(limit).map(|_| ids[limit - 1].to_string());
    let names = Vec::from_iter(ids.iter().take(limit).map(u64::to_string));
    let mut page_items = Vec::new();
    if !names.is_empty() {
        let fields = ["id", "status", "summary", "user", "received_ts", "start_ts", "end_ts"];
        let rows = tables::to_objects(call.client.query(Resource::Job, &fields, &names).await?);
        page_items.extend(rows.filter_map(|row| page_item(&row)));
    }
    Ok(Json::new(&call, &api::Page { items: page_items, total, next }))
}

pub(crate) async fn submit(call: Call, api::NewJob { ops }: api::NewJob) -> ApiResult {
    if ops.is_empty() {
        return Err(ApiError::invalid("/ops", "a job needs at least one opcode"));
    }
    submit::submit(&call, parse_opcodes("/ops", ops)?).await
}

/// Parses opcodes in Ganeti's format.
pub(super) fn parse_opcodes(pointer: &str, ops: Vec<api::Object>) -> ApiResult<Vec<OpRequest>> {
    let parse = |(index, mut fields): (usize, api::Object)| {
        let pointer = format!("{pointer}/{index}");
        let op_id = fields
            .remove("OP_ID")
            .ok_or_else(|| ApiError::invalid(&pointer, "an opcode needs an OP_ID"))?;
        submit::build_opcode(&text(&op_id), fields).map_err(|error| error.at(&pointer))
    };
    ops.into_iter().enumerate().map(parse).collect()
}

/// Members see only the jobs of members, and the master checks each opcode against their role.
pub(crate) async fn undo(call: Arc<Call>, _: NoBody) -> Opcodes {
    let job = query_visible_job(&call, Right::Read).await?;
    let project = job.origin().project();
    // The reason for a refusal is only for those who could have made the request.
    submit::find_manager(&call, project)?;
    call.gateway.access.count_change(&call.caller)?;
    submit::in_project(&call, project, call.client.plan_undo(job.id).await?.ops)
}

pub(crate) async fn cancel(call: Call) -> ApiResult<Json<api::Canceled>> {
    let pair = crate::v2::jobs::cancel_job(&call).await?;
    Ok(Json::new(&call, &api::Canceled { is_canceled: pair[0] == true, text: text(&pair[1]) }))
}

/// The followed jobs, each with its latest event. All streams of a job share one polling task.
#[derive(Default)]
pub(crate) struct FollowedJobs(Mutex<HashMap<JobId, watch::Sender<Bytes>>>);

fn event(job: &JobRecord) -> Bytes {
    let id = if job.status().is_final() { "end".to_owned() } else { job.log_serial().to_string() };
    format!("id: {id}\n{}", format_frame("job", &json!(views::job(job)))).into()
}

impl FollowedJobs {
    fn subscribe(gateway: &Arc<Gateway>, job: JobRecord) -> ApiResult<watch::Receiver<Bytes>> {
        if job.status().is_final() {
            return Ok(watch::channel(event(&job)).1);
        }
        let mut followed = gateway.jobs.0.lock();
        if followed.len() >= FOLLOWED_JOBS_MAX && !followed.contains_key(&job.id) {
            return Err(ApiError::too_many_requests(
                "too many jobs are being followed; use /3/events",
            ));
        }
        let sender = followed.entry(job.id).or_insert_with(|| {
            let sender = watch::Sender::new(event(&job));
            gantry_tasks::spawn_once(poll_while_followed(Arc::clone(gateway), job, sender.clone()));
            sender
        });
        Ok(sender.subscribe())
    }
}

async fn poll_while_followed(
    gateway: Arc<Gateway>,
    mut job: JobRecord,
    sender: watch::Sender<Bytes>,
) {
    loop {
        tables::await_job(&gateway.client, job.id, job.status(), job.log_serial(), POLL_INTERVAL)
            .await;
        let latest =
            gateway.client.query_jobs(vec![job.id]).await.ok().and_then(|mut jobs| jobs.pop());
        let has_ended = latest.as_ref().is_none_or(|latest| latest.status().is_final());
        if let Some(latest) = latest.filter(|latest| *latest != job) {
            job = latest;
            sender.send_replace(event(&job));
        }
        {
            let mut followed = gateway.jobs.0.lock();
            if has_ended || sender.is_closed() {
                followed.remove(&job.id);
                return;
            }
        }
        // Without this delay, a job with many short steps would be read after every step.
        tokio::time::sleep(POLL_INTERVAL / 10).await;
    }
}

/// Streams a job. Each event contains the whole job, so a reconnecting client misses nothing.
pub(crate) async fn follow(call: Call) -> ApiResult {
    let job = query_visible_job(&call, Right::Read).await?;
    // Status 204 tells a browser to stop reconnecting.
    if call.header("last-event-id") == Some("end") {
        return Ok(response::empty(hyper::StatusCode::NO_CONTENT));
    }
    let visibility = Visibility::of_record(&job);
    let permit = call.gateway.access.acquire_stream_permit(&call.caller)?;
    let mut latest = FollowedJobs::subscribe(&call.gateway, job)?;
    let first = latest.borrow_and_update().clone();
    let state = (latest, call.gateway, call.caller, visibility, permit);
    let rest = futures_util::stream::unfold(state, move |mut state| async move {
        let (latest, gateway, caller, visibility, _) = &mut state;
        let chunk = match tokio::time::timeout(RECHECK_INTERVAL, latest.changed()).await {
            Ok(changed) => changed.ok().map(|()| latest.borrow_and_update().clone())?,
            Err(_) => Bytes::from_static(KEEP_ALIVE),
        };
        let caller = gateway.access.revalidate(caller).await.ok()?;
        visibility.is_visible_to(&caller).then_some((chunk, state))
    });
    Ok(response::events(futures_util::StreamExt::chain(futures_util::stream::iter([first]), rest)))
}
