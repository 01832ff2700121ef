//! Resource usage of nodes and guests. The nodes measure and store it; see `QueryUsage`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use gantry_api as api;
use gantry_model::messages::{NodeUsage, Period, QueryUsageHistory, Usage, UsagePoint};
use gantry_model::query::Resource;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::content::Json;
use super::views;
use crate::Gateway;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, items, text};

/// How long measurements are cached. Nodes measure every 30 s, so querying them more often gains
/// little.
const CACHE_TTL: Duration = Duration::from_secs(5);

/// How many nodes are queried at once. With a lower value, hanging nodes delay a large cluster's
/// response. A higher value saturates the connection to the daemon.
const CONCURRENT_NODES_MAX: usize = 64;

/// How long a list waits for new measurements. Healthy nodes answer in a few milliseconds.
const LOADS_WAIT: Duration = Duration::from_millis(250);

/// Measurements that are older than this are not shown, because they would mislead.
const LOADS_AGE_MAX: Duration = Duration::from_secs(120);

/// A node's query row, and its measurements if it responds.
pub(crate) type NodeWithUsage = (Value, Option<NodeUsage>);

pub(crate) async fn fetch_node_usage(gateway: &Gateway) -> ApiResult<Arc<Vec<NodeWithUsage>>> {
    let client = gateway.client.clone();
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
    gateway.caches.usage.get(CACHE_TTL, fetch_all).await
}

/// Rounds to three decimals, which hides the noise from widening an `f32`.
fn round_to_three_decimals(value: f32) -> f64 {
    (f64::from(value) * 1e3).round() / 1e3
}

/// What a node or a guest uses now.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) cpus: Option<f64>,
    pub(super) memory_mib: Option<u64>,
}

/// By the UUID of the node or instance.
pub(super) type Loads = Arc<HashMap<Uuid, Load>>;

/// The last loads, and when newer ones were last requested.
#[derive(Default)]
pub(crate) struct LatestLoads(Mutex<(Loads, Option<Instant>)>);

/// Returns the latest loads. A node that hangs must not delay lists, so they may be a little old.
pub(super) async fn latest_loads(gateway: &Arc<Gateway>) -> Loads {
    {
        let (loads, requested) = &mut *gateway.caches.loads.0.lock();
        match requested.map(|time| time.elapsed()) {
            Some(age) if age < CACHE_TTL => return Arc::clone(loads),
            Some(age) if age < LOADS_AGE_MAX => {}
            _ => *loads = Loads::default(),
        }
        *requested = Some(Instant::now());
    }
    let _continues =
        timeout(LOADS_WAIT, gantry_tasks::spawn_once(update_loads(Arc::clone(gateway)))).await;
    Arc::clone(&gateway.caches.loads.0.lock().0)
}

async fn update_loads(gateway: Arc<Gateway>) {
    let load = |usage: &Usage| Load {
        cpus: usage.cpus.map(round_to_three_decimals),
        memory_mib: Some(usage.memory_bytes >> 20),
    };
    let mut loads = HashMap::new();
    for (node, usage) in fetch_node_usage(&gateway).await.unwrap_or_default().iter() {
        let Some(usage) = usage else { continue };
        loads
            .extend(text(&node["uuid"]).parse::<Uuid>().ok().zip(usage.machine.as_ref().map(load)));
        loads.extend(usage.guests.iter().map(|(instance, _, usage)| (instance.0, load(usage))));
    }
    gateway.caches.loads.0.lock().0 = Arc::new(loads);
}

fn parse_period(call: &Call) -> ApiResult<Period> {
    Ok(match call.choice("period")? {
        None | Some(api::Period::Hour) => Period::Hour,
        Some(api::Period::Day) => Period::Day,
    })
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
