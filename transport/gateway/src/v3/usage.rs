//! Resource usage of nodes and guests. The nodes measure and store it; see `QueryUsage`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use gantry_api as api;
use gantry_model::messages::{NodeUsage, Period, QueryUsageHistory, Usage, UsagePoint};
use gantry_model::query::Resource;
use gantry_model::units::Timestamp;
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
        Some(api::Period::Month) => Period::Month,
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

/// Adds up the histories of the nodes that answer.
pub(crate) async fn show_cluster_history(call: Call) -> ApiResult<Json<api::Usage>> {
    let period = parse_period(&call)?;
    let nodes = fetch_node_usage(&call.gateway).await?;
    let answering = nodes.iter().filter(|(_, usage)| usage.is_some());
    let fetch = |node| {
        let client = call.client.clone();
        let query = QueryUsageHistory { instance: None, period };
        async move { client.query_usage_history(node, &query).await.unwrap_or_default() }
    };
    let uuids = answering.filter_map(|(node, _)| text(&node["uuid"]).parse().ok());
    let requests = futures_util::stream::iter(Vec::from_iter(uuids.map(fetch)));
    let histories: Vec<_> = requests.buffered(CONCURRENT_NODES_MAX).collect().await;
    history_response(&call, add_up(&histories, period, crate::now()))
}

/// Each node measures at times of its own. So this goes back from the newest point in regular
/// steps, and takes the nearest point of each node.
fn add_up(histories: &[Vec<UsagePoint>], period: Period, now: Timestamp) -> Vec<UsagePoint> {
    let interval_us = period.interval().as_secs() * 1_000_000;
    // A clock that was wrong leaves points in the future.
    let times = histories.iter().flatten().map(|point| point.at);
    let Some(newest) = times.filter(|at| at.0 <= now.0 + interval_us).max() else {
        return Vec::new();
    };
    let n_points = period.length().as_secs() / period.interval().as_secs();
    let sum_at = |step: u64| {
        let at = Timestamp(newest.0.checked_sub(step * interval_us)?);
        let distance = |point: &&UsagePoint| point.at.0.abs_diff(at.0);
        let nearest = histories.iter().filter_map(|points| points.iter().min_by_key(distance));
        let measured = nearest.filter(|point| distance(point) < interval_us + interval_us / 10);
        Some(UsagePoint { at, ..measured.copied().reduce(add_points)? })
    };
    (0..n_points).filter_map(sum_at).collect()
}

fn add_points(a: UsagePoint, b: UsagePoint) -> UsagePoint {
    UsagePoint {
        at: a.at,
        cpus: a.cpus + b.cpus,
        memory_bytes: a.memory_bytes + b.memory_bytes,
        disk: [a.disk[0] + b.disk[0], a.disk[1] + b.disk[1]],
        network: [a.network[0] + b.network[0], a.network[1] + b.network[1]],
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_measure_at_different_times_are_each_counted_once() {
        let history = |first_s: u64, cpus| {
            let point = |s| UsagePoint { at: Timestamp(s * 1_000_000), cpus, ..Default::default() };
            (first_s..10_000).step_by(31).map(point).collect()
        };
        let wrong_clock = vec![UsagePoint { at: Timestamp(u64::MAX), ..Default::default() }];
        let histories = [history(0, 1.0), history(17, 2.0), wrong_clock];
        let sums = add_up(&histories, Period::Hour, Timestamp(10_000_000_000));
        assert_eq!(Vec::from_iter(sums.iter().map(|point| point.cpus)), [3.0; 120]);
    }
}
