//! Shows one instance.

use gantry_api as api;
use gantry_client::wording::describe_pending_change;
use gantry_client::wording::with_gantry_names;
use gantry_manifest::requests::instances::{to_login, to_profile};
use gantry_manifest::schema::SETTINGS_WITH_FIELDS;
use gantry_model::config::AdminState;
use gantry_model::config::DiskTemplate;
use gantry_model::config::InstanceSettings;
use gantry_model::config::running::PendingChange;
use gantry_model::objects::Version;
use gantry_model::params::{BackendParams, ParamKind, ParamSpec, ParameterSet as _};
use gantry_model::params::{CDROM_PARAMS, CdMedium, ParamRef};
use serde::Serialize;
use serde_json::{Value, json};

use super::ListedInstance;
use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::content::Json;
use crate::v3::devices::{disk_items, interface_items};
use crate::v3::replicas::replica_item;
use crate::v3::snapshots::snapshot_items;
use crate::v3::usage::latest_loads;
use crate::v3::views;

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Instance>> {
    let details = call.client.get_instance(call.key()).await?;
    let loads = latest_loads(&call.gateway).await;

    let medium = details.hvparams.iter().find_map(|parameter| match parameter {
        (name, ParamRef::Text(medium)) if name == CDROM_PARAMS[0] => Some(medium),
        _ => None,
    });
    let cdrom = match CdMedium::parse(medium.unwrap_or_default()) {
        CdMedium::NoDrive | CdMedium::Empty => None,
        CdMedium::Stored(name) | CdMedium::Location(name) => Some(name.to_owned()),
    };
    let all_settings = describe_settings(&details.settings);
    let hypervisor =
        parameters(details.hypervisor.specs(), &details.hvparams, &details.own_hvparams);
    let backend = parameters(BackendParams::SPECS, &details.beparams, &details.own_beparams);
    let instance = api::Instance {
        disks: disk_items(&details),
        interfaces: interface_items(&details),
        snapshots: snapshot_items(&details.snapshots),
        item: ListedInstance::from_details(&details).to_item(&call, &loads),
        hypervisor: details.hypervisor.to_string(),
        disk_template: details.disk_template.to_string(),
        has_local_disks: is_local(details.disk_template),
        replica: details.replica.as_ref().map(replica_item),
        has_old_disks: details.has_old_disks,
        cdrom,
        pending_changes: details.observed.pending_changes.iter().map(pending_change).collect(),
        notes: details.settings.notes,
        protected: details.settings.protected,
        settings: own_values(&all_settings),
        all_settings,
        hypervisor_parameters: own_values(&hypervisor),
        all_hypervisor_parameters: hypervisor,
        backend_parameters: own_values(&backend),
        all_backend_parameters: backend,
        profile: details.profile.map(to_profile),
        login: to_login(&details.os, &details.osparams),
        start: details.admin_state == AdminState::Up,
        os_parameters: details.osparams,
        last_backup: details.observed.last_backup.map(views::time),
        last_drill: details.observed.last_drill.map(views::time),
        created: views::time(details.ctime),
        modified: views::time(details.mtime),
    };
    Ok(Json::with_version(
        &call,
        Some(&Version::of_instance(details.uuid, details.serial)),
        &instance,
    ))
}

fn own_values(all: &[api::Parameter]) -> api::Parameters {
    let own = all.iter().filter(|parameter| !parameter.is_default);
    own.map(|parameter| (parameter.name.clone(), parameter.value.clone())).collect()
}

fn pending_change(change: &PendingChange) -> api::PendingChange {
    let PendingChange { name, running, configured } = change.clone();
    api::PendingChange { name, running, configured, text: describe_pending_change(change) }
}

/// Leaves out the settings that are fields of [`api::Instance`].
fn describe_settings(settings: &InstanceSettings) -> Vec<api::Parameter> {
    let changed = settings.rows();
    let rows = settings.all_rows().into_iter();
    rows.filter(|(name, _)| !SETTINGS_WITH_FIELDS.contains(name))
        .map(|(name, value)| api::Parameter {
            name: name.to_owned(),
            value,
            is_default: !changed.contains_key(name),
            description: format!("{}.", InstanceSettings::describe(name)),
            choices: Vec::new(),
        })
        .collect()
}

pub(super) fn is_local(template: DiskTemplate) -> bool {
    !template.is_mirrored() && !template.is_reachable_everywhere()
}

fn parameters(
    specs: &[ParamSpec],
    effective: &impl Serialize,
    own: &impl Serialize,
) -> Vec<api::Parameter> {
    let own = json!(own);
    let Value::Object(effective) = json!(effective) else { return Vec::new() };
    let parameters = views::parameters(effective.into_iter().collect()).into_iter();
    let describe = |(name, value): (String, String)| {
        let spec = specs.iter().find(|spec| spec.name == name);
        api::Parameter {
            is_default: own[&name].is_null(),
            description: with_gantry_names(spec.map_or("", |spec| spec.description.trim())),
            choices: views::texts(spec.map_or(&[][..], list_choices)),
            name,
            value,
        }
    };
    parameters.map(describe).collect()
}

fn list_choices(spec: &ParamSpec) -> &'static [&'static str] {
    match spec.kind {
        ParamKind::Flag => &["true", "false"],
        ParamKind::Word(words) => words,
        _ => &[],
    }
}
