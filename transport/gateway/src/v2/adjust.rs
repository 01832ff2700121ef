//! Adapters for requests that differ from their opcode by more than field names.

use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::routes::Fields;
use crate::submit::{body_fields, build_opcode, rename, submit};
use crate::tables::text;

pub(crate) const CREATE_RENAMES: &[(&str, &str)] = &[("os", "os_type"), ("name", "instance_name")];

/// Sets the node flags for the role that the body names as a JSON string.
pub(crate) fn set_role_flags(call: &Call, fields: &mut Fields) -> ApiResult<()> {
    let (flags, value): (&[&str], bool) = match call.body.as_str() {
        Some("regular") => (&["master_candidate", "offline", "drained"], false),
        Some("master-candidate") => (&["master_candidate"], true),
        Some("drained") => (&["drained"], true),
        Some("offline") => (&["offline"], true),
        _ => return Err(ApiError::bad_request(format!("Can't set '{}' role", text(&call.body)))),
    };
    fields.extend(flags.iter().map(|flag| ((*flag).to_owned(), json!(value))));
    Ok(())
}

/// Replaces the field `name` with a one-element list in the field `list`.
fn wrap_in_list(fields: &mut Fields, name: &str, list: &str) {
    let name = fields.remove(name);
    fields.insert(list.to_owned(), json!([name]));
}

pub(crate) fn adapt_storage_query(call: &Call, fields: &mut Fields) -> ApiResult<()> {
    let missing = || ApiError::bad_request("Missing the required 'output_fields' parameter");
    fields.insert(
        "output_fields".into(),
        call.comma_list("output_fields").ok_or_else(missing)?.into(),
    );
    wrap_in_list(fields, "node_name", "nodes");
    Ok(())
}

pub(crate) fn adapt_storage_change(_: &Call, fields: &mut Fields) -> ApiResult<()> {
    let changes = fields.remove_entry("allocatable").into_iter().collect();
    fields.insert("changes".into(), changes);
    Ok(())
}

pub(crate) fn adapt_instance_info(_: &Call, fields: &mut Fields) -> ApiResult<()> {
    wrap_in_list(fields, "instance_name", "instances");
    Ok(())
}

/// Converts the spaces in `usb_devices` to commas, as in Ganeti.
pub(crate) fn adapt_usb_devices(_: &Call, fields: &mut Fields) -> ApiResult<()> {
    let devices = fields.get_mut("hvparams").and_then(|hvparams| hvparams.get_mut("usb_devices"));
    if let Some(Value::String(devices)) = devices {
        *devices = devices.replace(' ', ",");
    }
    Ok(())
}

pub(crate) fn adapt_instance_creation(call: &Call, fields: &mut Fields) -> ApiResult<()> {
    match fields.remove("__version__").unwrap_or(json!(0)) {
        version if version == 1 => adapt_usb_devices(call, fields),
        version => {
            Err(ApiError::bad_request(format!("Unsupported request data version {version}")))
        }
    }
}

pub(crate) fn adapt_multi_alloc(_: &Call, fields: &mut Fields) -> ApiResult<()> {
    let missing = || ApiError::bad_request("Request is missing required 'instances' field in body");
    let instances =
        fields.get_mut("instances").and_then(Value::as_array_mut).ok_or_else(missing)?;
    instances
        .iter_mut()
        .filter_map(Value::as_object_mut)
        .try_for_each(|instance| rename(instance, CREATE_RENAMES))
}

/// Accepts the disk list as a string such as `0,1`, which old clients send.
pub(crate) fn adapt_disk_list(_: &Call, fields: &mut Fields) -> ApiResult<()> {
    if let Some(Value::String(list)) = fields.get("disks") {
        let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
        let disks = parts.map(str::parse::<u32>).collect::<Result<Value, _>>();
        let disks = disks
            .map_err(|_| ApiError::bad_request(format!("Invalid disk index passed: {list}")))?;
        fields.insert("disks".into(), disks);
    }
    Ok(())
}

/// Submits one job that stops, reinstalls and starts the instance, as in Ganeti.
pub(crate) async fn reinstall(call: Call) -> ApiResult {
    let mut fields = body_fields(&call.body)?;
    if fields.is_empty() {
        fields.insert("os".into(), json!(call.text("os")));
        fields.insert("start".into(), json!(!call.flag("nostartup")));
    } else if call.arguments.keys().any(|name| name != "reason") {
        return Err(ApiError::bad_request("Can't combine query and body parameters"));
    }
    let start = fields.remove("start").map_or(Some(true), |start| start.as_bool());
    let start = start.ok_or_else(|| ApiError::bad_request("'start' must be true or false"))?;
    let name = Fields::from_iter([("instance_name".to_owned(), json!(call.name()))]);
    rename(&mut fields, &[("os", "os_type")])?;
    fields.extend(name.clone());
    let mut ops = vec![
        build_opcode("OP_INSTANCE_SHUTDOWN", name.clone())?,
        build_opcode("OP_INSTANCE_REINSTALL", fields)?,
    ];
    if start {
        ops.push(build_opcode("OP_INSTANCE_STARTUP", name)?);
    }
    // A dry run must not stop the instance.
    let is_dry_run = ops[1].common.dry_run;
    for op in &mut ops {
        op.common.dry_run = is_dry_run;
    }
    // The job will refuse a protected instance, and must not stop it first. If the query fails, the
    // job reports the reason.
    let instance = call.query_object(Resource::Instance, &["protected"]).await;
    if instance.is_ok_and(|instance| instance["protected"] == true) {
        ops.remove(0);
    }
    submit(&call, ops).await
}

/// A local export needs no preparation, so the submitted job does nothing.
pub(crate) async fn prepare_export(call: Call) -> ApiResult {
    if call.text("mode") != Some("local") {
        let text = "mode must be local; move an instance to another cluster with `gnt-backup move`";
        return Err(ApiError::bad_request(text));
    }
    let fields = json!({ "instance_name": call.name(), "preview": true, "dry_run": true });
    submit(&call, vec![build_opcode("OP_BACKUP_PREPARE", body_fields(&fields)?)?]).await
}

/// Without a tag, Ganeti submits a job that changes nothing.
#[expect(clippy::unnecessary_wraps, reason = "other adjustments can fail")]
pub(crate) fn allow_no_tags(_: &Call, fields: &mut Fields) -> ApiResult<()> {
    fields.entry("tags").or_insert(json!([]));
    Ok(())
}
