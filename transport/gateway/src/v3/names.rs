//! Finds the object in a request's path. Unlike commands, version 3 takes no abbreviations: after
//! `web` is removed, a client that repeats its request must not reach `web.test`.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::objects::{Expectation, ObjectRef, Version};
use gantry_model::opcodes::Precondition;
use gantry_model::query::Resource;
use hyper::header::IF_MATCH;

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
    let found = match call.query_object(resource, &["name", "uuid"]).await {
        Err(error) if error.status.is_client_error() => return Err(not_found(resource, key)),
        found => found?,
    };
    let name = text(&found["name"]);
    let uuid = text(&found["uuid"]);
    if !name.eq_ignore_ascii_case(key) && !uuid.eq_ignore_ascii_case(key) {
        return Err(not_found(resource, key));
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

pub(super) fn not_found(resource: Resource, key: &str) -> ApiError {
    ApiError::not_found(format!("no {} has the full name or UUID {key}", resource.as_str()))
}

/// The kind of object whose ETag covers the resource at `path`, if it has one.
pub(crate) fn kind_in_path(path: &str) -> Option<&'static str> {
    if path == "/3/cluster" {
        return Some("cluster");
    }
    let (_, parameter) = path.split_once('{')?;
    Some(match parameter.split_once("_name}")?.0 {
        "instance" => "instance",
        "node" => "node",
        "group" => "group",
        "network" => "network",
        "rule_set" => "rule set",
        "pool" => "pool",
        "image" => "image",
        "repository" => "repository",
        "receiver" => "receiver",
        "user" => "user",
        "project" => "project",
        _ => return None,
    })
}

/// The object whose ETag covers the resource in the path. [`resolve`] must have run.
pub(crate) fn object_in_path(call: &Call) -> ApiResult<ObjectRef> {
    let object = kind_in_path(call.route.path).map(|kind| ObjectRef::from_parts(kind, call.name()));
    object.flatten().ok_or_else(ApiError::unknown_path)
}

/// What `If-Match` demands of the object in the path. `*` is met by any object that exists.
pub(crate) fn read_if_match(call: &Call) -> ApiResult<Option<Expectation>> {
    let Some(tag) = call.header(IF_MATCH).map(str::trim).filter(|tag| *tag != "*") else {
        return Ok(None);
    };
    let text = tag.trim_start_matches("W/").strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
    let text = text.filter(|text| !text.contains('"') && kind_in_path(call.route.path).is_some());
    let invalid = || ApiError::bad_request("If-Match must be one ETag of the object in the path");
    // The hash of the body follows the version. It also covers what is only observed.
    let version = text.ok_or_else(invalid)?.rsplit_once('.').map_or("", |(version, _)| version);
    let version = Some(Version(version.to_owned()));
    Ok(Some(Expectation { object: object_in_path(call)?, version }))
}

/// Checks `If-Match` for a request that turns out to change nothing.
pub(super) async fn check_if_match(call: &Call) -> ApiResult<()> {
    let Some(Expectation { object, version }) = read_if_match(call)? else { return Ok(()) };
    if call.client.query_version(object.clone()).await? == version {
        return Ok(());
    }
    let text = format!("{object} has changed since it was read");
    Err(Fault::new(FaultCode::ChangedMeanwhile, text).into())
}

/// Checks `If-Match` for a resource that is not in the configuration, so that no version covers it.
pub(super) fn check_body_matches(call: &Call, current: &impl serde::Serialize) -> ApiResult<()> {
    let end = format!(".{}\"", super::hash_body(&crate::response::to_json_line(current)));
    match call.header(IF_MATCH).map(str::trim) {
        Some(tag) if tag != "*" && !tag.ends_with(&end) => {
            Err(Fault::new(FaultCode::ChangedMeanwhile, "it has changed since it was read").into())
        }
        _ => Ok(()),
    }
}
