//! Version 2 handlers for jobs and job filters.

use std::time::Duration;

use gantry_model::messages::ChangeQueue;
use gantry_model::query::Resource;
use serde_json::{Value, json};

use super::objects::{keys, write_object};
use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult, JSON, python_json_response};
use crate::submit::body_fields;
use crate::v3::jobs::query_visible_job;
use crate::{response, tables};

/// How long a request waits for a job to change, as in Ganeti.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn show(call: Call) -> ApiResult {
    let job = query_visible_job(&call, Right::List).await?.id;
    let keys = [keys(Resource::Job), vec!["oplog", "opresult"]].concat();
    let query = tables::table_query(Resource::Job, &keys, vec![job.to_string()], None);
    let mut out = Vec::new();
    // Results and logs contain data that the `list` right does not give access to.
    let sees_all =
        call.caller.rights.has(Right::Read) || query_visible_job(&call, Right::Read).await.is_ok();
    for mut object in tables::to_objects(tables::query_table(&call.client, &query).await?) {
        for (key, blank) in [("opresult", Value::Null), ("oplog", json!([]))] {
            if let Some(per_op) = object[key].as_array_mut().filter(|_| !sees_all) {
                per_op.fill(blank);
            }
        }
        write_object(&mut out, &keys, &object);
    }
    out.push(b'\n');
    Ok(response::bytes(JSON, out))
}

/// Cancels the job. Returns `[success, message]`, as in Ganeti.
pub(crate) async fn cancel_job(call: &Call) -> ApiResult<Value> {
    let job = call.job_id()?;
    let request = async {
        let canceled = call.client.cancel_job(job, false).await?;
        Ok(json!([canceled.is_success(), canceled.text(job)]))
    };
    call.run_audited(json!("cancel"), request).await
}

pub(crate) async fn cancel(call: Call) -> ApiResult {
    Ok(python_json_response(&match cancel_job(&call).await {
        Err(error) if error.code == "unknown_entity" => json!([false, error.text]),
        result => result?,
    }))
}

/// Waits for a job change. Ganeti requires `write` for this, because each call occupies a process
/// there.
pub(crate) async fn wait(mut call: Call) -> ApiResult {
    #[derive(serde::Deserialize)]
    struct WaitRequest {
        fields: Vec<String>,
        previous_job_info: Option<Vec<Value>>,
        previous_log_serial: Option<u64>,
    }
    let _permit = call.gateway.access.acquire_stream_permit(&call.caller)?;
    let job = query_visible_job(&call, Right::Read).await?.id;
    let request: WaitRequest =
        serde::Deserialize::deserialize(&call.body).map_err(ApiError::bad_request)?;
    let known = json!(request.previous_job_info);
    let log_after = request.previous_log_serial.unwrap_or_default();
    let change =
        tables::wait_for_job(&call.client, job, &request.fields, &known, log_after, WAIT_TIMEOUT)
            .await?;
    call.caller = call.gateway.access.revalidate(&call.caller).await?;
    query_visible_job(&call, Right::Read).await?;
    Ok(python_json_response(&json!(
        change.map(|[info, log]| json!({ "job_info": info, "log_entries": log }))
    )))
}

pub(crate) async fn set_filter(call: Call) -> ApiResult {
    const KEYS: [&str; 4] = ["priority", "predicates", "action", "reason"];
    if let Some(key) = body_fields(&call.body)?.keys().find(|key| !KEYS.contains(&key.as_str())) {
        return Err(ApiError::bad_request(format!(
            "Invalid body parameters: a filter has no '{key}'"
        )));
    }
    let uuid = call.parameters.first().map(|_| call.name());
    let (uuid, change) =
        tables::build_filter_change(uuid, KEYS.map(|key| &call.body[key]), &call.caller.author())?;
    let apply = async { Ok(call.client.change_queue(&change).await.map(|()| json!(uuid))?) };
    Ok(python_json_response(&call.run_audited(json!(change), apply).await?))
}

pub(crate) async fn remove_filter(call: Call) -> ApiResult {
    let uuid = call.name().parse().map_err(|_| ApiError::not_found("Unable to parse UUID"))?;
    let change = ChangeQueue::RemoveFilter(uuid);
    let apply = async { Ok(call.client.change_queue(&change).await.map(|()| Value::Null)?) };
    Ok(python_json_response(&call.run_audited(json!(change), apply).await?))
}
