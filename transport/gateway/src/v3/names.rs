//! Finds the object in a request's path. Unlike commands, version 3 takes no abbreviations: after
//! `web` is removed, a client that repeats its request must not reach `web.test`.

use gantry_model::opcodes::Precondition;
use gantry_model::query::Resource;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::text;

/// Replaces a UUID in the path with the object's name. Returns the condition that ties a job to
/// this very object, if the master has one for its kind.
pub(crate) async fn resolve(call: &mut Call) -> ApiResult<Option<Precondition>> {
    let resource = match call.parameters.first().map(|(name, _)| *name) {
        // Checking the user's scope has done all of this.
        _ if call.subject.is_some() => return Ok(None),
        Some("instance_name") => Resource::Instance,
        Some("node_name") => Resource::Node,
        Some("group_name") => Resource::Group,
        Some("network_name") => Resource::Network,
        _ => return Ok(None),
    };
    let key = call.name();
    let not_found =
        || ApiError::not_found(format!("no {} has the full name or UUID {key}", resource.as_str()));
    let found = match call.query_object(resource, &["name", "uuid"]).await {
        Err(error) if error.status.is_client_error() => return Err(not_found()),
        found => found?,
    };
    let name = text(&found["name"]);
    let uuid = text(&found["uuid"]);
    if !name.eq_ignore_ascii_case(key) && !uuid.eq_ignore_ascii_case(key) {
        return Err(not_found());
    }
    call.parameters[0].1 = name;
    Ok(match resource {
        Resource::Instance => Some(Precondition::Instance {
            name: call.instance_name()?,
            uuid: uuid.parse().map_err(ApiError::internal)?,
        }),
        Resource::Node => Some(Precondition::Node {
            name: call.parameter("node_name")?,
            uuid: uuid.parse().map_err(ApiError::internal)?,
        }),
        _ => None,
    })
}
