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
    let asking = async move {
        let fields = [
            "name", "uuid", "group", "offline", "drained", "mtotal", "mfree", "dtotal", "dfree",
            "ctotal",
        ];
        let nodes = tables::objects(client.query(Resource::Node, &fields, &[]).await?);
        let ask = |node: Value| {
            let client = client.clone();
            async move {
                let connected =
                    text(&node["uuid"]).parse().ok().filter(|_| !node["mtotal"].is_null());
                let Some(uuid) = connected else { return (node, None) };
                (node, client.usage(uuid).await.ok())
            }
        };
        let asked = Vec::from_iter(nodes.map(ask));
        Ok(Arc::new(futures_util::stream::iter(asked).buffered(NODES_AT_ONCE).collect().await))
    };
    call.gateway.caches.usage.get(AGE_MAX, asking).await
}

/// Rounds to three decimals, which hides the noise from widening an `f32`.
fn rounded(value: f32) -> f64 {
    (f64::from(value) * 1e3).round() / 1e3
}

pub(crate) async fn of_nodes(call: Call) -> Outcome {
    let load = |(node, usage): &OfNode| {
        let cpus = usage.as_ref().and_then(|it| it.machine?.cpus);
        json!({ "node": node["name"], "cpus": cpus.map(rounded) })
    };
    let all = Value::from_iter(of_all(&call).await?.iter().map(load));
    Ok(super::json(&call, &json!({ "items": all })))
}

fn period(call: &Call) -> Outcome<Period> {
    serde_json::from_value(json!(call.text("period").unwrap_or("hour")))
        .map_err(|_| Refusal::bad("period must be hour or day"))
}

fn shown(call: &Call, mut points: Vec<UsagePoint>) -> Outcome {
    points.sort_by_key(|point| point.at);
    let point = |it: &UsagePoint| {
        json!({
            "time": time(it.at),
            "cpus": rounded(it.cpus),
            "memory_bytes": it.memory_bytes as u64,
            "read_bytes_per_s": it.disk[0] as u64,
            "written_bytes_per_s": it.disk[1] as u64,
            "received_bytes_per_s": it.network[0] as u64,
            "sent_bytes_per_s": it.network[1] as u64,
        })
    };
    Ok(super::json(call, &json!({ "points": Value::from_iter(points.iter().map(point)) })))
}

pub(crate) async fn of_node(call: Call) -> Outcome {
    let wanted = QueryUsageHistory { instance: None, period: period(&call)? };
    let node = call.client.node_uuid(call.name()).await?;
    shown(&call, call.client.usage_history(node, &wanted).await?)
}

/// Queries the nodes on which the instance has run recently. A node that is down leaves a gap.
pub(crate) async fn of_instance(call: Call) -> Outcome {
    let instance = call.object(Resource::Instance, &["uuid", "pnode", "events"]).await?;
    let uuid = text(&instance["uuid"]).parse().map_err(Refusal::internal)?;
    let wanted = QueryUsageHistory { instance: Some(uuid), period: period(&call)? };
    let earlier = items(&instance["events"]).iter().map(|event| &event["node"]);
    let nodes = BTreeSet::from_iter(earlier.chain([&instance["pnode"]]).filter_map(Value::as_str));
    let ask =
        async |name| call.client.usage_history(call.client.node_uuid(name).await?, &wanted).await;
    let answers = join_all(nodes.into_iter().map(ask)).await;
    shown(&call, answers.into_iter().flatten().flatten().collect())
}
