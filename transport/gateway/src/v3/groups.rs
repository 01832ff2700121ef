//! Version 3 handlers for node groups.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_client::views::GroupView;
use gantry_model::config::AllocPolicy;
use gantry_model::opcodes::{GroupAdd, GroupAssignNodes, GroupRemove, GroupSetParams};
use gantry_model::query::Resource;
use serde::Deserialize;
use uuid::Uuid;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, non_empty, parse, parse_list};
use crate::v3::views;

#[derive(Deserialize)]
struct Columns {
    name: String,
    uuid: Uuid,
    alloc_policy: AllocPolicy,
    node_list: Vec<String>,
    custom_ndparams: api::Object,
    tags: Vec<String>,
}

impl View for Columns {
    const RESOURCE: Resource = Resource::Group;
}

fn to_group(group: Columns) -> api::Group {
    api::Group {
        name: group.name,
        uuid: group.uuid,
        allocation: match group.alloc_policy {
            AllocPolicy::Preferred => api::Allocation::Preferred,
            AllocPolicy::LastResort => api::Allocation::LastResort,
            AllocPolicy::Unallocable => api::Allocation::Unallocable,
        },
        nodes: group.node_list,
        node_parameters: views::parameters(group.custom_ndparams),
        tags: group.tags,
    }
}

fn to_policy(allocation: api::Allocation) -> AllocPolicy {
    match allocation {
        api::Allocation::Preferred => AllocPolicy::Preferred,
        api::Allocation::LastResort => AllocPolicy::LastResort,
        api::Allocation::Unallocable => AllocPolicy::Unallocable,
    }
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Group>> {
    Ok(Json::list(&call, call.client.list(&[]).await?.into_iter().map(to_group)))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Group>> {
    Ok(Json::new(&call, &to_group(call.client.get(call.name()).await?)))
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewGroup) -> Opcodes {
    let defaults = GroupSetParams::new(parse("/name", &new.name)?);
    one(GroupAdd { alloc_policy: new.allocation.map(to_policy), ..defaults.into() })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::GroupPatch) -> Opcodes {
    let unchanged = GroupSetParams::new(call.parameter("group_name")?);
    let op = GroupSetParams {
        alloc_policy: patch.allocation.map(to_policy),
        ndparams: non_empty(patch.node_parameters),
        ..unchanged.clone()
    };
    let mut ops = Vec::from_iter((op != unchanged).then(|| op.into()));
    if !patch.add_nodes.is_empty() {
        let nodes = parse_list("/add_nodes", &patch.add_nodes)?;
        ops.push(GroupAssignNodes { group_name: unchanged.group_name, nodes, force: false }.into());
    }
    Ok(ops)
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(GroupRemove { group_name: call.parameter("group_name")? })
}

pub(crate) async fn balance(call: Call) -> ApiResult<Json<api::Balance>> {
    let group: GroupView = call.client.get(call.name()).await?;
    let permit = call.gateway.caches.computing.clone().acquire_owned().await;
    let search = (call.gateway.options.balancer)(call.client.clone(), group.name.into());
    // The search cannot be canceled, so it keeps its permit even if the client disconnects.
    let search = gantry_tasks::spawn_once(async move { (search.await, permit) });
    Ok(Json::new(&call, &search.await.map_err(ApiError::internal)?.0?))
}
