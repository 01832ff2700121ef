//! Version 2 handlers for cluster-wide information and generic queries.

use std::time::Duration;

use gantry_model::compat;
use gantry_model::opcodes::OsDiagnose;
use serde_json::{Value, json};

use crate::answer::{Outcome, Refusal, python};
use crate::call::Call;
use crate::tables::{self, items, text};

/// Listing OS definitions runs a job on all nodes, and anyone may request it. A higher value
/// delays showing a newly installed definition.
const SYSTEMS_AGE: Duration = Duration::from_secs(2);

const OS_FIELDS: [&str; 8] =
    ["name", "valid", "variants", "parameters", "api_versions", "blacklisted", "hidden", "trusted"];

pub(crate) async fn nothing(_: Call) -> Outcome {
    Ok(python(&Value::Null))
}

pub(crate) async fn version(_: Call) -> Outcome {
    Ok(python(&json!(2)))
}

/// Lists the supported request formats, with Ganeti's names.
pub(crate) async fn features(_: Call) -> Outcome {
    let features = [
        "instance-create-reqv1",
        "instance-reinstall-reqv1",
        "node-migrate-reqv1",
        "node-evac-res1",
    ];
    Ok(python(&json!(features)))
}

/// Returns the cluster settings, including the two aliases that Ganeti adds.
pub(crate) async fn info(call: Call) -> Outcome {
    let info = call.client.cluster().await?;
    let mut settings = compat::cluster(&info.cluster, &info.master);
    settings["vg_name"] = settings["volume_group_name"].clone();
    settings["drbd_helper"] = settings["drbd_usermode_helper"].clone();
    Ok(python(&settings))
}

/// Returns all OS definitions as JSON objects.
async fn definitions(call: &Call) -> Outcome<Value> {
    let client = call.client.clone();
    let fetch = async move {
        let op =
            OsDiagnose { output_fields: OS_FIELDS.map(str::to_owned).into(), names: Vec::new() };
        let rows = crate::submit::ask(&client, op).await?;
        let object = |row: &Value| {
            let mut os = Value::from_iter(OS_FIELDS.into_iter().zip(items(row).iter().cloned()));
            let parameter = |pair: &Value| json!({ "name": pair[0], "description": pair[1] });
            os["parameters"] = items(&os["parameters"]).iter().map(parameter).collect();
            os
        };
        Ok(items(&rows).iter().map(object).collect())
    };
    call.gateway.caches.systems.get(SYSTEMS_AGE, fetch).await
}

/// Returns the OS names that a new instance can use, one per variant.
pub(crate) async fn system_names(call: &Call) -> Outcome<Vec<String>> {
    let oses = definitions(call).await?;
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

pub(crate) async fn systems(call: Call) -> Outcome {
    Ok(python(&if call.flag("bulk") {
        definitions(&call).await?
    } else {
        system_names(&call).await?.into()
    }))
}

/// Runs a query. The fields come from the body or the arguments, and the filter from the body.
pub(crate) async fn query(call: Call) -> Outcome {
    let body = Value::Object(crate::submit::fields_of(&call.body)?);
    let body_fields: Option<Vec<String>> = serde::Deserialize::deserialize(&body["fields"])
        .map_err(|_| Refusal::bad("'fields' must be a list of names"))?;
    let fields = body_fields.or_else(|| call.words("fields"));
    let fields = fields.ok_or_else(|| Refusal::bad("Missing 'fields' query argument"))?;
    let filter = tables::filter(&body["qfilter"])?.or(tables::filter(&body["filter"])?);
    if call.name() == "export" {
        call.gateway.access.count_change(&call.caller)?;
    }
    Ok(python(&tables::query(&call.client, call.name(), fields, filter).await?))
}

pub(crate) async fn fields(call: Call) -> Outcome {
    let names = call.words("fields").unwrap_or_default();
    Ok(python(&tables::fields(&call.client, call.name(), names).await?))
}
