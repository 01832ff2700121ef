//! Shows the latest changes of the cluster or of an instance.

use gantry_api as api;
use gantry_client::wording::opcode_title;
use gantry_model::jobs::plan::ChangedObject;
use gantry_model::messages::{Event, EventKind, QueryHistory};
use gantry_model::transitions::TransitionCause;
use serde_json::json;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::query_subjects_by_name;
use crate::v3::content::{Json, JsonList};
use crate::v3::events::undo;
use crate::v3::views;

pub(crate) async fn of_cluster(call: Call) -> ApiResult<JsonList<api::HistoryEntry>> {
    let query = QueryHistory { object: None, limit: call.limit()? as u32 };
    let events = call.client.query_history(&query).await?.events;
    Ok(Json::list(&call, events.into_iter().rev().filter_map(to_entry)))
}

/// Goes back to the instance's creation or last rename, or to when the user got access to it.
pub(crate) async fn of_instance(call: Call) -> ApiResult<JsonList<api::HistoryEntry>> {
    // The master reads much of its history for this.
    call.gateway.access.count_change(&call.caller)?;
    let mut subjects =
        query_subjects_by_name(&call.client, vec![call.key().to_owned()], None).await?;
    let mut subject = subjects.pop().ok_or_else(ApiError::unknown_path)?;
    let object = ChangedObject::Instance(subject.name.clone());
    let query = QueryHistory { object: Some(subject.name.clone()), limit: call.limit()? as u32 };
    let mut entries = Vec::new();
    for mut event in call.client.query_history(&query).await?.events.into_iter().rev() {
        // The master also selects other objects whose names begin with this one.
        let is_relevant = match &mut event.what {
            EventKind::Change { changes, .. } => {
                changes.retain(|change| change.object == object);
                !changes.is_empty()
            }
            EventKind::Guest { instance, .. } => instance == object.name(),
            EventKind::Job { .. } => false,
        };
        let Some(entry) = to_entry(event).filter(|_| is_relevant) else { continue };
        for change in &entry.changes {
            undo(&mut subject, &json!(change));
        }
        if call.caller.rights.level_for(&subject) < Some(Right::Read) {
            break;
        }
        let is_first =
            entry.changes.iter().any(|change| ["", "name"].contains(&change.field.as_str()));
        entries.push(entry);
        if is_first {
            break;
        }
    }
    Ok(Json::list(&call, entries))
}

fn to_entry(Event { at, what }: Event) -> Option<api::HistoryEntry> {
    let time = views::time(at);
    match what {
        EventKind::Change { author, changes, .. } => Some(api::HistoryEntry {
            time,
            title: match author.job {
                Some(_) => opcode_title(&author.summary),
                None => "Change without a job".to_owned(),
            },
            job: author.job.map(|job| job.0),
            user: Some(author.user).filter(|user| !user.is_empty()),
            reason: author.reason,
            changes: changes.into_iter().map(views::change).collect(),
        }),
        EventKind::Guest { instance, node, cause, .. } => Some(api::HistoryEntry {
            time,
            title: format!("{instance} {} {node}", describe(cause)),
            job: None,
            user: None,
            reason: None,
            changes: Vec::new(),
        }),
        EventKind::Job { .. } => None,
    }
}

fn describe(cause: TransitionCause) -> &'static str {
    match cause {
        TransitionCause::Started => "has started on",
        TransitionCause::Moved => "has moved to",
        TransitionCause::Reassigned => "was assigned to",
        TransitionCause::Adopted => "was found running on",
        TransitionCause::Paused => "was paused on",
        TransitionCause::Suspended => "has suspended itself on",
        TransitionCause::Resumed => "has resumed on",
        TransitionCause::Stopped => "has stopped on",
        TransitionCause::Died => "has crashed on",
        TransitionCause::NodeDown => "has gone down with",
        TransitionCause::UserDown => "was shut down from inside on",
    }
}
