//! Changes the sizes, settings and parameters of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_model::config::SettingChanges;
use gantry_model::opcodes::InstanceSetParams;
use gantry_model::query::Resource;
use gantry_model::tags::TagObject;
use serde::Deserialize;

use super::create::cdrom_parameter;
use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::ApiError;
use crate::v3::change::{Opcodes, tag_changes};
use crate::v3::input::non_empty;

#[derive(Deserialize)]
struct Memory {
    #[serde(rename = "be/minmem")]
    min: u32,
    #[serde(rename = "be/maxmem")]
    max: u32,
}

impl View for Memory {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) async fn update(call: Arc<Call>, patch: api::InstancePatch) -> Opcodes {
    let name = call.instance_name()?;
    for (pointer, tags) in [("/add_tags", &patch.add_tags), ("/remove_tags", &patch.remove_tags)] {
        if !tags.is_empty() && !call.caller.rights.has(Right::Write) {
            let text = "members cannot change tags, because they control placement and backups";
            return Err(ApiError::forbidden(text).at(pointer));
        }
    }
    let mut backend = patch.backend_parameters;
    set(&mut backend, "vcpus", patch.vcpus);
    if let Some(new) = patch.memory_mib {
        // An instance with a balloon keeps its lower limit.
        let Memory { min, max } = call.client.get(call.key()).await?;
        set(&mut backend, "maxmem", Some(new));
        if min == max || min > new {
            backend.entry("minmem".to_owned()).or_insert(new.to_string());
        }
    }
    let mut hypervisor = patch.hypervisor_parameters;
    hypervisor.extend(patch.cdrom.as_deref().map(cdrom_parameter).transpose()?);
    let mut settings = patch.settings;
    set(&mut settings, "notes", patch.notes);
    set(&mut settings, "protected", patch.protected);
    set(
        &mut settings,
        "project",
        patch.project.as_deref().map(|name| if name.is_empty() { "none" } else { name }),
    );
    let op = InstanceSetParams {
        beparams: non_empty(backend),
        hvparams: non_empty(hypervisor),
        osparams: non_empty(patch.os_parameters),
        settings: non_empty(settings).map(SettingChanges::from_iter),
        ..InstanceSetParams::new(name.clone())
    };
    let mut ops = Vec::from_iter((!op.changes_nothing()).then(|| op.into()));
    ops.extend(tag_changes(TagObject::Instance(name), patch.add_tags, patch.remove_tags));
    Ok(ops)
}

fn set(parameters: &mut api::Parameters, name: &str, value: Option<impl ToString>) {
    parameters.extend(value.map(|value| (name.to_owned(), value.to_string())));
}
