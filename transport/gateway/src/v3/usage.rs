//! Resource usage of nodes and guests. The nodes measure and store it; see `QueryUsage`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use gantry_api as api;
use gantry_model::messages::{NodeUsage, Period, QueryUsageHistory, UsagePoint};
use gantry_model::query::Resource;
use serde_json::{Value, json};

use super::content::Json;
use super::views;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, items, text};

/// How long measurements are cached. Nodes measure every 30 s, so querying them more often gains
/// little.
const CACHE_TTL: Duration = Duration::from_secs(5);

/// How many nodes are queried at once. With a lower value, hanging nodes delay a large cluster's
/// response. A higher value saturates the connection to the daemon.
const CONCURRENT_NODES_MAX: usize = 64;

/// A node's query row, and its measurements if it responds.
pub(crate) type NodeWithUsage = (Value, Option<NodeUsage>);

pub(crate) async fn fetch_node_usage(call: &Call) -> ApiResult<Arc<Vec<NodeWithUsage>>> {
    let client = call.client.clone();
    let fetch_all = async move {
        let fields = [
            "name", "uuid", "group", "offline", "drained", "mtotal", "mfree", "dtotal", "dfree",
            "ctotal",
        ];
        let nodes = tables::to_objects(client.query(Resource::Node, &fields, &[]).await?);
        let fetch = |node: Value| {
            let client = client.clone();
            async move {
                let connected =
                    text(&node["uuid"]).parse().ok().filter(|_| !node["mtotal"].is_null());
                let Some(uuid) = connected else { return (node, None) };
                (node, client.query_usage(uuid).await.ok())
            }
        };
        let requests = Vec::from_iter(nodes.map(fetch));
        Ok(Arc::new(
            futures_util::stream::iter(requests).buffered(CONCURRENT_NODES_MAX).collect().await,
        ))
    };
    call.gateway.caches.usage.get(CACHE_TTL, fetch_all).await
}

/// Rounds to three decimals, which hides the noise from widening an `f32`.
fn round_to_three_decimals(value: f32) -> f64 {
    (f64::from(value) * 1e3).round() / 1e3
}

pub(crate) async fn list_node_loads(call: Call) -> ApiResult<Json<api::List<api::NodeLoad>>> {
    let load = |(node, usage): &NodeWithUsage| {
        let cpus = usage.as_ref().and_then(|usage| usage.machine?.cpus);
        api::NodeLoad { node: text(&node["name"]), cpus: cpus.map(round_to_three_decimals) }
    };
    let items = fetch_node_usage(&call).await?.iter().map(load).collect();
    Ok(Json::new(&call, &api::List { items }))
}

fn parse_period(call: &Call) -> ApiResult<Period> {
    serde_json::from_value(json!(call.text("period").unwrap_or("hour")))
        .map_err(|_| ApiError::bad_request("period must be hour or day"))
}

fn history_response(call: &Call, mut points: Vec<UsagePoint>) -> ApiResult<Json<api::Usage>> {
    points.sort_by_key(|point| point.at);
    let points = points.iter().map(|point| api::UsagePoint {
        time: views::time(point.at),
        cpus: round_to_three_decimals(point.cpus),
        memory_bytes: point.memory_bytes as u64,
        read_bytes_per_s: point.disk[0] as u64,
        written_bytes_per_s: point.disk[1] as u64,
        received_bytes_per_s: point.network[0] as u64,
        sent_bytes_per_s: point.network[1] as u64,
    });
    Ok(Json::new(call, &api::Usage { points: points.collect() }))
}

pub(crate) async fn show_node_history(call: Call) -> ApiResult<Json<api::Usage>> {
    let query = QueryUsageHistory { instance: None, period: parse_period(&call)? };
    let node = call.client.find_node_uuid(call.name()).await?;
    history_response(&call, call.client.query_usage_history(node, &query).await?)
}

/// Queries the nodes on which the instance has run recently. A node that is down leaves a gap.
pub(crate) async fn show_instance_history(call: Call) -> ApiResult<Json<api::Usage>> {
    let instance = call.query_object(Resource::Instance, &["uuid", "pnode", "events"]).await?;
    let uuid = text(&instance["uuid"]).parse().map_err(ApiError::internal)?;
    let query = QueryUsageHistory { instance: Some(uuid), period: parse_period(&call)? };
    let earlier_nodes = items(&instance["events"]).iter().map(|event| &event["node"]);
    let nodes =
        BTreeSet::from_iter(earlier_nodes.chain([&instance["pnode"]]).filter_map(Value::as_str));
    let fetch = async |name| {
        call.client.query_usage_history(call.client.find_node_uuid(name).await?, &query).await
    };
    let histories = join_all(nodes.into_iter().map(fetch)).await;
    history_response(&call, histories.into_iter().flatten().flatten().collect())
}
