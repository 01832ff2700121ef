//! Parsing of iallocator requests.

use super::cluster::{read_cluster, read_instance};
use super::{AllocatorInput, NewInstance, Request};
use crate::description::{Description, find_name};
use crate::evacuate::EvacuateMode;
use crate::index::{InstanceIdx, NodeIdx};
use crate::json::{Json, JsonError, Object};

/// Parses the JSON input of an iallocator.
///
/// # Errors
/// [`JsonError`] if the input is malformed or refers to an unknown group, node or instance.
pub fn read(text: &[u8]) -> Result<AllocatorInput, JsonError> {
    let document = Json::read(text)?;
    let message = Object::new("Parsing input IAllocator message", &document)?;
    let message = message.with_context("invalid iallocator message");
    let request = message.object("request")?;
    let description = read_cluster(&message)?;
    let request = read_request(&request.with_context("invalid request dict"), &description)?;
    Ok(AllocatorInput { description, request })
}

fn read_request(request: &Object<'_>, description: &Description) -> Result<Request, JsonError> {
    let instance = |name: &str| {
        let names = description.instances.iter().map(|instance| instance.name.as_str());
        let unknown = |_| JsonError(format!("Unknown instance '{name}'"));
        find_name(names, name).map(InstanceIdx::new).map_err(unknown)
    };
    let instances = || -> Result<Vec<InstanceIdx>, JsonError> {
        request.texts("instances")?.iter().map(|name| instance(name)).collect()
    };
    match request.text("type")? {
        "allocate" => Ok(Request::Allocate(Box::new(read_new_instance(request, request)?))),
        "multi-allocate" => {
            let read_entry =
                |entry| read_new_instance(&Object::new("invalid request dict", entry)?, request);
            let instances = request.list("instances")?.iter().map(read_entry);
            Ok(Request::MultiAllocate(instances.collect::<Result<_, _>>()?))
        }
        "allocate-secondary" => Ok(Request::AllocateSecondary(instance(request.text("name")?)?)),
        "relocate" => {
            let node = |name: &String| {
                let names = description.nodes.iter().map(|node| node.name.as_str());
                let unknown = |_| JsonError(format!("Unknown node '{name}'"));
                find_name(names, name).map(NodeIdx::new).map_err(unknown)
            };
            let name = request.text("name")?;
            Ok(Request::Relocate {
                instance: instance(name)?,
                n_nodes: request.integer("required_nodes")?,
                from: request.texts("relocate_from")?.iter().map(node).collect::<Result<_, _>>()?,
            })
        }
        "node-evacuate" => {
            let instances = instances()?;
            let mode = request.keyword("evac_mode", EvacuateMode::from_name)?;
            Ok(Request::NodeEvacuate { instances, mode })
        }
        "change-group" => {
            let group = |name: &String| {
                let unknown = || JsonError(format!("Unknown group '{name}'"));
                description.find_group(name).ok_or_else(unknown)
            };
            let groups = request.texts("target_groups")?;
            let groups = groups.iter().map(group).collect::<Result<_, _>>()?;
            Ok(Request::ChangeGroup { instances: instances()?, groups })
        }
        other => Err(JsonError(format!("Invalid request type '{other}'"))),
    }
}

/// Parses an instance to allocate. Its group comes from the enclosing `request`.
fn read_new_instance(object: &Object<'_>, request: &Object<'_>) -> Result<NewInstance, JsonError> {
    let name = object.text("name")?;
    let n_nodes = match object.integer("required_nodes")? {
        1 => 1,
        2 => 2,
        _ => {
            let problem = "Unsupported number of nodes, only one or two supported";
            return Err(object.error("required_nodes", problem));
        }
    };
    let restrict_to = match object.find("restrict-to-nodes") {
        None | Some(Json::Null) => None,
        Some(_) => Some(object.texts("restrict-to-nodes")?),
    };
    let context = format!("invalid data for instance '{name}'");
    Ok(NewInstance {
        instance: read_instance(name, &object.with_context(&context))?,
        n_nodes,
        group: request.text_or_none("group_name")?.map(str::to_owned),
        restrict_to,
    })
}
