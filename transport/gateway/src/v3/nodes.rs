//! Version 3 handlers for nodes and their storage.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_client::views::NodeView;
use gantry_client::wording::with_gantry_names;
use gantry_manifest::requests::tag_changes;
use gantry_model::opcodes::{
    EvacuationMode, NodeEvacuate, NodeQueryStorage, NodeRemove, NodeSetParams,
};
use gantry_model::query::{DisplayedRole, Resource};
use gantry_model::storage_units::StorageKind;
use gantry_model::tags::TagObject;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one, run_at_once, run_query};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, non_empty};
use crate::v3::usage::{Loads, latest_loads};
use crate::v3::views;

#[derive(Deserialize)]
struct Columns {
    name: String,
    uuid: Uuid,
    role: DisplayedRole,
    vm_capable: bool,
    group: String,
    address: String,
    ctotal: Option<u32>,
    mtotal: Option<u64>,
    mfree: Option<u64>,
    dtotal: Option<u64>,
    dfree: Option<u64>,
    pinst_cnt: u32,
    sinst_cnt: u32,
    displaced_list: Vec<String>,
    ndparams: api::Object,
    tags: Vec<String>,
}

impl View for Columns {
    const RESOURCE: Resource = Resource::Node;
}

fn to_node(node: Columns, loads: &Loads) -> api::Node {
    api::Node {
        name: node.name,
        uuid: node.uuid,
        role: match node.role {
            DisplayedRole::Master => api::NodeRole::Master,
            DisplayedRole::Candidate => api::NodeRole::Candidate,
            DisplayedRole::Regular => api::NodeRole::Regular,
            DisplayedRole::Witness => api::NodeRole::Witness,
            DisplayedRole::Drained => api::NodeRole::Drained,
            DisplayedRole::Offline => api::NodeRole::Offline,
        },
        is_connected: node.mtotal.is_some(),
        runs_instances: node.vm_capable,
        group: node.group,
        address: node.address,
        cpus: node.ctotal,
        used_cpus: loads.get(&node.uuid).and_then(|load| load.cpus),
        memory_mib: node.mtotal,
        free_memory_mib: node.mfree,
        disk_mib: node.dtotal,
        free_disk_mib: node.dfree,
        primary_instances: node.pinst_cnt,
        secondary_instances: node.sinst_cnt,
        displaced_instances: node.displaced_list,
        parameters: views::parameters(node.ndparams),
        tags: node.tags,
    }
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Node>> {
    let loads = latest_loads(&call.gateway).await;
    let nodes = call.client.list(&[]).await?;
    Ok(Json::list(&call, nodes.into_iter().map(|node| to_node(node, &loads))))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Node>> {
    let loads = latest_loads(&call.gateway).await;
    Ok(Json::new(&call, &to_node(call.client.get(call.name()).await?, &loads)))
}

fn modification(call: &Call) -> ApiResult<NodeSetParams> {
    Ok(NodeSetParams { auto_promote: true, ..NodeSetParams::new(call.parameter("node_name")?) })
}

fn evacuation(call: &Call, mode: EvacuationMode) -> ApiResult<NodeEvacuate> {
    Ok(NodeEvacuate {
        node_name: call.parameter("node_name")?,
        mode,
        iallocator: None,
        ignore_soft_errors: false,
        remote_node: None,
        early_release: false,
    })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::NodePatch) -> Opcodes {
    let op = NodeSetParams {
        drained: patch.drained,
        offline: patch.offline,
        master_candidate: patch.master_candidate,
        ndparams: non_empty(patch.parameters),
        ..modification(&call)?
    };
    let object = TagObject::Node(op.node_name.clone());
    let mut ops = Vec::from_iter((!op.changes_nothing()).then(|| op.into()));
    let node: NodeView = call.client.get(call.name()).await?;
    ops.extend(tag_changes(object, &node.tags, patch.add_tags, patch.remove_tags));
    Ok(ops)
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(NodeRemove { node_name: call.parameter("node_name")? })
}

pub(crate) async fn evacuate(call: Arc<Call>, request: api::Evacuation) -> Opcodes {
    let node: NodeView = call.client.get(call.name()).await?;
    let mode =
        if request.move_replicas { EvacuationMode::All } else { EvacuationMode::PrimaryOnly };
    let mut ops = Vec::new();
    // Draining an offline node would mark it online.
    if !node.offline && !node.drained {
        ops.push(NodeSetParams { drained: Some(true), ..modification(&call)? }.into());
    }
    ops.push(evacuation(&call, mode)?.into());
    Ok(ops)
}

pub(crate) async fn recover(call: Arc<Call>, request: api::Recovery) -> Opcodes {
    if !request.is_powered_off {
        let problem = "switch the machine off first; otherwise its guests could run twice";
        return Err(ApiError::invalid("/is_powered_off", problem));
    }
    let node: Columns = call.client.get(call.name()).await?;
    if node.mtotal.is_some() {
        let text =
            format!("node {} still answers, so it is not off; evacuate it instead", node.name);
        return Err(ApiError::new(StatusCode::CONFLICT, "wrong_state", text));
    }
    let mut ops = Vec::new();
    if node.role != DisplayedRole::Offline {
        ops.push(NodeSetParams { offline: Some(true), ..modification(&call)? }.into());
    }
    ops.push(evacuation(&call, EvacuationMode::PrimaryOnly)?.into());
    Ok(ops)
}

pub(crate) async fn make_master(call: Call) -> ApiResult<()> {
    let node = call.client.find_node_uuid(call.name()).await?;
    run_at_once(&call, Value::Null, call.client.fail_over_master(node)).await
}

pub(crate) async fn forecast(call: Call) -> ApiResult<Json<api::Forecast>> {
    let node: NodeView = call.client.get(call.name()).await?;
    let permit = call.gateway.caches.computing.clone().acquire_owned().await;
    let scenario = call.client.query_scenario([node.name].into()).await?;
    let failing_nodes = views::texts(&scenario.failing);
    let simulation = (call.gateway.options.forecaster)(scenario);
    // It cannot be canceled, so it keeps its permit even if the client disconnects.
    let simulation = gantry_tasks::spawn_once(async move { (simulation.await, permit) });
    let forecast = simulation.await.map_err(ApiError::internal)?.0?;
    let stopped = forecast.stopped.into_iter().map(|instance| {
        let (obstacle, advice) =
            instance.obstacle.map(|obstacle| (obstacle.reason, obstacle.advice)).unzip();
        api::StoppedInstance {
            name: instance.name.into(),
            new_node: instance.new_node.map(String::from),
            after_ms: instance.after.map(|time| time.0),
            obstacle,
            advice: advice.as_deref().map(with_gantry_names),
        }
    });
    let forecast = api::Forecast {
        failing_nodes,
        master: forecast.master.map(String::from),
        election_ms: forecast.election.map(|time| time.0),
        stopped: stopped.collect(),
        unprotected: views::texts(forecast.unprotected),
    };
    Ok(Json::new(&call, &forecast))
}

pub(crate) async fn list_storage(call: Call) -> ApiResult<JsonList<api::StorageUnit>> {
    let templates = call.client.query_cluster().await?.cluster.enabled_disk_templates;
    let mut units = Vec::new();
    for kind in StorageKind::for_templates(&templates) {
        let output_fields = views::texts(["node", "name", "size", "used", "free", "allocatable"]);
        let op = NodeQueryStorage {
            output_fields,
            storage_type: Some(kind),
            nodes: Vec::new(),
            name: None,
        };
        for row in run_query(&call, op).await? {
            let (node, name, size_mib, used_mib, free_mib, is_allocatable) =
                serde_json::from_value(row.into()).map_err(ApiError::internal)?;
            units.push(api::StorageUnit {
                node,
                kind: kind.to_string(),
                name,
                size_mib,
                used_mib,
                free_mib,
                is_allocatable,
            });
        }
    }
    Ok(Json::list(&call, units))
}
