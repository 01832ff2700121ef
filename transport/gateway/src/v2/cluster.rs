//! Version 2 handlers for cluster-wide information and generic queries.

use std::time::Duration;

use gantry_model::compat;
use gantry_model::opcodes::OsDiagnose;
use serde_json::{Value, json};

use crate::call::Call;
use crate::response::{ApiError, ApiResult, python_json_response};
use crate::tables::{self, items, text};

/// The shortest time between two listings of the OS definitions. Each runs a job on all nodes, and
/// anyone may request it. A higher value makes a second request wait longer.
const OS_LISTING_INTERVAL: Duration = Duration::from_secs(1);

const OS_FIELDS: [&str; 8] =
    ["name", "valid", "variants", "parameters", "api_versions", "blacklisted", "hidden", "trusted"];

pub(crate) async fn respond_with_null(_: Call) -> ApiResult {
    Ok(python_json_response(&Value::Null))
}

pub(crate) async fn show_version(_: Call) -> ApiResult {
    Ok(python_json_response(&json!(2)))
}

/// Lists the supported request formats, with Ganeti's names.
pub(crate) async fn list_features(_: Call) -> ApiResult {
    let features = [
        "instance-create-reqv1",
        "instance-reinstall-reqv1",
        "node-migrate-reqv1",
        "node-evac-res1",
    ];
    Ok(python_json_response(&json!(features)))
}

/// Returns the cluster settings, including the two aliases that Ganeti adds.
pub(crate) async fn show_info(call: Call) -> ApiResult {
    let info = call.client.query_cluster().await?;
    let mut settings = compat::cluster_json(&info.cluster, &info.master);
    settings["vg_name"] = settings["volume_group_name"].clone();
    settings["drbd_helper"] = settings["drbd_usermode_helper"].clone();
    Ok(python_json_response(&settings))
}

/// Returns all OS definitions as JSON objects.
async fn query_os_definitions(call: &Call) -> ApiResult<Value> {
    let client = call.client.clone();
    let fetch = async move {
        let op =
            OsDiagnose { output_fields: OS_FIELDS.map(str::to_owned).into(), names: Vec::new() };
        let rows = crate::submit::run_read_only(&client, op).await?;
        let object = |row: &Value| {
            let mut os = Value::from_iter(OS_FIELDS.into_iter().zip(items(row).iter().cloned()));
            let parameter = |pair: &Value| json!({ "name": pair[0], "description": pair[1] });
            os["parameters"] = items(&os["parameters"]).iter().map(parameter).collect();
            os
        };
        Ok(items(&rows).iter().map(object).collect())
    };
    call.gateway.caches.operating_systems.get_throttled(OS_LISTING_INTERVAL, fetch).await
}

/// Returns the OS names that a new instance can use, one per variant.
pub(crate) async fn query_os_names(call: &Call) -> ApiResult<Vec<String>> {
    let oses = query_os_definitions(call).await?;
    let mut names = Vec::new();
    let is_offered =
        |os: &&Value| os["valid"] == true && os["hidden"] != true && os["blacklisted"] != true;
    for os in items(&oses).iter().filter(is_offered) {
        let name = text(&os["name"]);
        let variants = items(&os["variants"]);
        names.extend(variants.iter().map(|variant| format!("{name}+{}", text(variant))));
        names.extend(variants.is_empty().then_some(name));
    }
    Ok(names)
}

pub(crate) async fn list_os(call: Call) -> ApiResult {
    Ok(python_json_response(&if call.flag("bulk") {
        query_os_definitions(&call).await?
    } else {
        query_os_names(&call).await?.into()
    }))
}

/// Runs a query. The fields come from the body or the arguments, and the filter from the body.
pub(crate) async fn query(call: Call) -> ApiResult {
    let body = Value::Object(crate::submit::body_fields(&call.body)?);
    let body_fields: Option<Vec<String>> = serde::Deserialize::deserialize(&body["fields"])
        .map_err(|_| ApiError::bad_request("'fields' must be a list of names"))?;
    let fields = body_fields.or_else(|| call.comma_list("fields"));
    let fields = fields.ok_or_else(|| ApiError::bad_request("Missing 'fields' query argument"))?;
    let filter = tables::parse_filter(&body["qfilter"])?.or(tables::parse_filter(&body["filter"])?);
    if call.name() == "export" {
        call.gateway.access.count_change(&call.caller)?;
    }
    Ok(python_json_response(&tables::query(&call.client, call.name(), fields, filter).await?))
}

pub(crate) async fn list_fields(call: Call) -> ApiResult {
    let names = call.comma_list("fields").unwrap_or_default();
    Ok(python_json_response(&tables::query_fields(&call.client, call.name(), names).await?))
}
