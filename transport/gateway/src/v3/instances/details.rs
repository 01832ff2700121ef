//! Shows one instance.

use std::collections::BTreeSet;

use gantry_api as api;
use gantry_client::View;
use gantry_model::config::DiskTemplate;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{CDROM_PARAMS, CdMedium};
use gantry_model::query::Resource;
use gantry_model::units::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::ListedInstance;
use crate::call::Call;
use crate::instance_table::Row as _;
use crate::response::{ApiError, ApiResult};
use crate::v3::content::Json;
use crate::v3::devices::{Disks, Interfaces};
use crate::v3::snapshots::Snapshots;
use crate::v3::usage::latest_loads;
use crate::v3::views;

#[derive(Deserialize)]
struct Details {
    hypervisor: String,
    disk_template: DiskTemplate,
    #[serde(rename = "pending_changes.details")]
    pending: Option<Vec<api::PendingChange>>,
    settings: api::Parameters,
    hvparams: api::Object,
    custom_hvparams: api::Object,
    beparams: api::Object,
    custom_beparams: api::Object,
    custom_osparams: api::Parameters,
    last_backup: Option<Timestamp>,
    last_drill: Option<Timestamp>,
    ctime: Timestamp,
    mtime: Timestamp,
    serial_no: u64,
}

impl View for Details {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Instance>> {
    let listed = ListedInstance::fields();
    let fields =
        [&listed, Details::fields(), Disks::fields(), Interfaces::fields(), Snapshots::fields()];
    let fields = Vec::from_iter(BTreeSet::from_iter(fields.concat()));
    let table = call.client.query(Resource::Instance, &fields, &[call.key().to_owned()]).await?;
    let loads = latest_loads(&call.gateway).await;

    let mut details = only(Details::from_table(&table)?)?;
    details.settings.remove("project");
    let medium = details.hvparams.get(CDROM_PARAMS[0]).and_then(Value::as_str);
    let cdrom = match CdMedium::parse(medium.unwrap_or_default()) {
        CdMedium::NoDrive | CdMedium::Empty => None,
        CdMedium::Stored(name) | CdMedium::Location(name) => Some(name.to_owned()),
    };
    let instance = api::Instance {
        disks: only(Disks::from_table(&table)?)?.to_items(),
        interfaces: only(Interfaces::from_table(&table)?)?.to_items(),
        snapshots: only(Snapshots::from_table(&table)?)?.to_items(),
        item: only(ListedInstance::parse(table)?)?.to_item(&call, &loads),
        hypervisor: details.hypervisor,
        disk_template: details.disk_template.to_string(),
        has_local_disks: is_local(details.disk_template),
        cdrom,
        pending_changes: details.pending.unwrap_or_default(),
        notes: details.settings.remove("notes").unwrap_or_default(),
        protected: details.settings.remove("protected").is_some(),
        settings: details.settings,
        hypervisor_parameters: parameters(details.hvparams, &details.custom_hvparams),
        backend_parameters: parameters(details.beparams, &details.custom_beparams),
        os_parameters: details.custom_osparams,
        last_backup: details.last_backup.map(views::time),
        last_drill: details.last_drill.map(views::time),
        created: views::time(details.ctime),
        modified: views::time(details.mtime),
    };
    let version = format!("{}.{}.", instance.item.uuid, details.serial_no);
    Ok(Json::with_etag_prefix(&call, &version, &instance))
}

/// Parses the UUID and the serial number in an instance's ETag.
pub(crate) fn parse_etag(tag: &str) -> Option<(InstanceUuid, u64)> {
    let mut parts = tag.trim().trim_start_matches("W/").strip_prefix('"')?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

pub(super) fn is_local(template: DiskTemplate) -> bool {
    !template.is_mirrored() && !template.is_reachable_everywhere()
}

fn only<T>(mut rows: Vec<T>) -> ApiResult<T> {
    rows.pop().ok_or_else(ApiError::unknown_path)
}

fn parameters(effective: api::Object, own: &api::Object) -> Vec<api::Parameter> {
    let parameters = views::parameters(effective).into_iter();
    parameters
        .map(|(name, value)| api::Parameter { is_default: !own.contains_key(&name), name, value })
        .collect()
}
