//! Resource usage of nodes and guests. The nodes measure and store it; see `QueryUsage`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use gantry_model::messages::{NodeUsage, Period, QueryUsageHistory, UsagePoint};
use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::answer::{Outcome, Refusal};
use crate::call::Call;
use crate::tables::{self, items, text, time};

/// Nodes measure every 30 s, so querying them more often gains little.
const AGE_MAX: Duration = Duration::from_secs(5);

/// With a lower value, hanging nodes delay a large cluster's response. A higher value saturates the
/// connection to the daemon.
const NODES_AT_ONCE: usize = 64;

/// A node's query row, and its measurements if it responds.
pub(crate) type OfNode = (Value, Option<NodeUsage>);

pub(crate) async fn of_all(call: &Call) -> Outcome<Arc<Vec<OfNode>>> {
    let client = call.client.clone();
    let fetch_all = async move {
        let fields = [
            "name", "uuid", "group", "offline", "drained", "mtotal", "mfree", "dtotal", "dfree",
            "ctotal",
        ];
        let nodes = tables::objects(client.query(Resource::Node, &fields, &[]).await?);
        let fetch = |node: Value| {
            let client = client.clone();
            async move {
                let connected =
                    text(&node["uuid"]).parse().ok().filter(|_| !node["mtotal"].is_null());
                let Some(uuid) = connected else { return (node, None) };
                (node, client.usage(uuid).await.ok())
            }
        };
        let requests = Vec::from_iter(nodes.map(fetch));
        Ok(Arc::new(futures_util::stream::iter(requests).buffered(NODES_AT_ONCE).collect().await))
    };
    call.gateway.caches.usage.get(AGE_MAX, fetch_all).await
}

/// Rounds to three decimals, which hides the noise from widening an `f32`.
fn rounded(value: f32) -> f64 {
    (f64::from(value) * 1e3).round() / 1e3
}

pub(crate) async fn of_nodes(call: Call) -> Outcome {
    let load = |(node, usage): &OfNode| {
        let cpus = usage.as_ref().and_then(|usage| usage.machine?.cpus);
        json!({ "node": node["name"], "cpus": cpus.map(rounded) })
    };
    let loads = Value::from_iter(of_all(&call).await?.iter().map(load));
    Ok(super::json(&call, &json!({ "items": loads })))
}

fn period(call: &Call) -> Outcome<Period> {
    serde_json::from_value(json!(call.text("period").unwrap_or("hour")))
        .map_err(|_| Refusal::bad("period must be hour or day"))
}

fn shown(call: &Call, mut points: Vec<UsagePoint>) -> Outcome {
    points.sort_by_key(|point| point.at);
    let to_json = |point: &UsagePoint| {
        json!({
            "time": time(point.at),
            "cpus": rounded(point.cpus),
            "memory_bytes": point.memory_bytes as u64,
            "read_bytes_per_s": point.disk[0] as u64,
            "written_bytes_per_s": point.disk[1] as u64,
            "received_bytes_per_s": point.network[0] as u64,
            "sent_bytes_per_s": point.network[1] as u64,
        })
    };
    Ok(super::json(call, &json!({ "points": Value::from_iter(points.iter().map(to_json)) })))
}

pub(crate) async fn of_node(call: Call) -> Outcome {
    let query = QueryUsageHistory { instance: None, period: period(&call)? };
    let node = call.client.node_uuid(call.name()).await?;
    shown(&call, call.client.usage_history(node, &query).await?)
}

/// Queries the nodes on which the instance has run recently. A node that is down leaves a gap.
pub(crate) async fn of_instance(call: Call) -> Outcome {
    let instance = call.object(Resource::Instance, &["uuid", "pnode", "events"]).await?;
    let uuid = text(&instance["uuid"]).parse().map_err(Refusal::internal)?;
    let query = QueryUsageHistory { instance: Some(uuid), period: period(&call)? };
    let earlier_nodes = items(&instance["events"]).iter().map(|event| &event["node"]);
    let nodes =
        BTreeSet::from_iter(earlier_nodes.chain([&instance["pnode"]]).filter_map(Value::as_str));
    let fetch =
        async |name| call.client.usage_history(call.client.node_uuid(name).await?, &query).await;
    let histories = join_all(nodes.into_iter().map(fetch)).await;
    shown(&call, histories.into_iter().flatten().flatten().collect())
}
