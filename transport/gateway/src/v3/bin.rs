//! Version 3 handlers for the bin.

use std::sync::Arc;

use gantry_api as api;
use gantry_model::config::bin::{BinContent, BinEntry};
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::submit::in_project;
use crate::v3::change::Opcodes;
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse_optional};
use crate::v3::views;

async fn query_visible(call: &Call) -> ApiResult<Vec<BinEntry>> {
    let rights = &call.caller.rights;
    let mut entries = call.client.query_bin().await?;
    entries.retain(|entry| {
        let project = entry.deletion.project.as_ref();
        project.map_or(rights.cluster_level, |name| rights.level_in(name)) >= Some(Right::Read)
    });
    Ok(entries)
}

async fn find(call: &Call) -> ApiResult<BinEntry> {
    let uuid: Uuid = call.parameter("entry_uuid")?;
    let found = query_visible(call).await?.into_iter().find(|entry| entry.uuid == uuid);
    found.ok_or_else(|| ApiError::not_found(format!("the bin has nothing with the UUID {uuid}")))
}

fn to_entry(entry: BinEntry) -> api::BinEntry {
    let (kind, disk) = match entry.content {
        BinContent::Instance { .. } => (api::BinEntryKind::Instance, None),
        BinContent::Disk { index, name, .. } => {
            (api::BinEntryKind::Disk, Some(name.unwrap_or_else(|| index.to_string())))
        }
    };
    api::BinEntry {
        uuid: entry.uuid,
        kind,
        instance: entry.instance.into(),
        disk,
        project: entry.deletion.project.map(String::from),
        size_mib: entry.size.0,
        deleted: views::time(entry.deletion.at),
        deleted_by: entry.deletion.by.user().map(str::to_owned),
        expires: views::time(entry.deletion.until),
    }
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::BinEntry>> {
    Ok(Json::list(&call, query_visible(&call).await?.into_iter().map(to_entry)))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::BinEntry>> {
    Ok(Json::new(&call, &to_entry(find(&call).await?)))
}

pub(crate) async fn restore(call: Arc<Call>, request: api::Restoration) -> Opcodes {
    let entry = find(&call).await?;
    let op = entry.restoration(parse_optional("/name", request.name)?)?;
    in_project(&call, entry.deletion.project.as_ref(), vec![op])
}

pub(crate) async fn purge(call: Arc<Call>, _: NoBody) -> Opcodes {
    let entry = find(&call).await?;
    in_project(&call, entry.deletion.project.as_ref(), vec![entry.purge(false)])
}
