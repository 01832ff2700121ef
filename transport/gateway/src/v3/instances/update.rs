//! Changes the sizes, settings and parameters of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_manifest::requests::instances::{self, Current};

use super::login::hash_password;
use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::ApiError;
use crate::v3::change::Opcodes;

pub(crate) async fn update(call: Arc<Call>, mut patch: api::InstancePatch) -> Opcodes {
    for (pointer, tags) in [("/add_tags", &patch.add_tags), ("/remove_tags", &patch.remove_tags)] {
        if !tags.is_empty() && !call.caller.rights.has(Right::Write) {
            let text = "members cannot change tags, because they control placement and backups";
            return Err(ApiError::forbidden(text).at(pointer));
        }
    }
    hash_password(&call, &mut patch.login).await?;
    let instance = call.client.get_instance(call.key()).await?;
    let current = Current {
        name: call.instance_name()?,
        memory_min: instance.beparams.minmem,
        memory_max: instance.beparams.maxmem,
        disk_template: instance.disk_template,
        tags: instance.tags,
    };
    Ok(instances::update(patch, &current)?)
}
