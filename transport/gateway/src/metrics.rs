//! Prometheus metrics for all nodes and guests. The daemons export their internal metrics
//! themselves.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use gantry_model::messages::Usage;
use gantry_model::metrics_text;
use gantry_model::query::Resource;
use gantry_model::tasks::TaskSuccess;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Finding, VerifyReport};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde_json::Value;

use crate::call::Call;
use crate::response;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, text};
use crate::v3::usage::NodeWithUsage;

const MIB: f64 = 1_048_576.0;

/// A metric's name, help text, type and the function that extracts its value.
type Metric<T> = (&'static str, &'static str, MetricType, fn(&T) -> Option<f64>);

fn flag(is_set: bool) -> Option<f64> {
    Some(f64::from(u8::from(is_set)))
}

fn mib_to_bytes(mib: &Value) -> Option<f64> {
    Some(mib.as_f64()? * MIB)
}

const NODE_METRICS: [Metric<Value>; 8] = [
    ("up", "Whether it is connected to the master", Gauge, |node| flag(!node["mtotal"].is_null())),
    ("offline", "Whether it is marked offline", Gauge, |node| flag(node["offline"] == true)),
    ("drained", "Whether it takes no new instances", Gauge, |node| flag(node["drained"] == true)),
    ("cpus", "Its processors", Gauge, |node| node["ctotal"].as_f64()),
    ("memory_size_bytes", "All its memory", Gauge, |node| mib_to_bytes(&node["mtotal"])),
    ("memory_free_bytes", "Memory for more instances", Gauge, |node| mib_to_bytes(&node["mfree"])),
    ("storage_size_bytes", "All its space for disks", Gauge, |node| mib_to_bytes(&node["dtotal"])),
    ("storage_free_bytes", "Space for more disks", Gauge, |node| mib_to_bytes(&node["dfree"])),
];

const GUEST_METRICS: [Metric<Value>; 5] = [
    ("running", "Whether it runs, if its node answers", Gauge, |guest| {
        flag(guest["oper_state"].as_bool()?)
    }),
    ("admin_up", "Whether it should run", Gauge, |guest| flag(guest["admin_state"] == "up")),
    ("vcpus", "Its virtual processors", Gauge, |guest| guest["be/vcpus"].as_f64()),
    ("memory_size_bytes", "The most memory it may have", Gauge, |guest| {
        mib_to_bytes(&guest["be/maxmem"])
    }),
    ("storage_size_bytes", "The space of its disks", Gauge, |guest| {
        mib_to_bytes(&guest["disk_usage"])
    }),
];

const USAGE_METRICS: [Metric<Usage>; 6] = [
    ("cpu_seconds", "CPU time", Counter, |usage| Some(usage.cpu_us as f64 / 1e6)),
    ("memory_used_bytes", "Memory in use", Gauge, |usage| Some(usage.memory_bytes as f64)),
    ("disk_read_bytes", "Bytes read", Counter, |usage| Some(usage.disk_bytes[0] as f64)),
    ("disk_written_bytes", "Bytes written", Counter, |usage| Some(usage.disk_bytes[1] as f64)),
    ("network_received_bytes", "Bytes received", Counter, |usage| {
        Some(usage.network_bytes[0] as f64)
    }),
    ("network_sent_bytes", "Bytes sent", Counter, |usage| Some(usage.network_bytes[1] as f64)),
];

const TASK_METRICS: [Metric<Timestamp>; 1] = [(
    "task_last_success_timestamp_seconds",
    "When the background task last succeeded",
    Gauge,
    |at| Some(at.seconds() as f64),
)];

const FINDING_METRICS: [Metric<u32>; 1] =
    [("findings", "What `verify` finds, for each code and object", Gauge, |count| {
        Some(f64::from(*count))
    })];

/// Guests are labeled `name`, because Prometheus reserves `instance` for the scraped address.
type Labels = Vec<(&'static str, String)>;

#[derive(Debug)]
struct ClusterMetrics {
    nodes: Arc<Vec<NodeWithUsage>>,
    instances: Vec<Value>,
    /// Job counts by status, and problem counts by severity.
    counts: [Vec<(Labels, u32)>; 2],
    report: VerifyReport,
}

fn encode_metrics<T>(
    out: &mut DescriptorEncoder<'_>,
    prefix: &str,
    metrics: &[Metric<T>],
    objects: &[(Labels, T)],
) -> fmt::Result {
    for (name, help, kind, value) in metrics {
        let name = format!("gantry_{prefix}_{name}");
        let mut family = out.encode_descriptor(&name, help, None, *kind)?;
        for (labels, value) in
            objects.iter().filter_map(|(labels, object)| Some((labels, value(object)?)))
        {
            let encoder = family.encode_family(labels)?;
            match kind {
                Counter => ConstCounter::new(value).encode(encoder)?,
                _ => ConstGauge::new(value).encode(encoder)?,
            }
        }
    }
    Ok(())
}

fn severity(finding: &Finding) -> String {
    if finding.problem.is_error { "error" } else { "warning" }.to_owned()
}

impl ClusterMetrics {
    fn encode_tasks(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut of_guests = Vec::new();
        for guest in &self.instances {
            let successes: Vec<TaskSuccess> =
                serde_json::from_value(guest["last_successes"].clone()).map_err(|_| fmt::Error)?;
            for TaskSuccess { task, object, at } in successes {
                // Without the node, a series continues after a migration.
                let labels = vec![
                    ("name", text(&guest["name"])),
                    ("task", task.as_str().to_owned()),
                    ("repository", object),
                ];
                of_guests.push((labels, at));
            }
        }
        encode_metrics(out, "guest", &TASK_METRICS, &of_guests)?;
        let mut others = Vec::new();
        for TaskSuccess { task, object, at } in
            self.report.parts.iter().flat_map(|part| &part.successes)
        {
            others
                .push((vec![("task", task.as_str().to_owned()), ("object", object.clone())], *at));
        }
        encode_metrics(out, "cluster", &TASK_METRICS, &others)
    }

    fn encode_findings(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut counts = BTreeMap::<Labels, u32>::new();
        for finding in self.report.parts.iter().flat_map(|part| &part.findings) {
            let labels = vec![
                ("code", finding.problem.code.as_str().to_owned()),
                ("object", finding.object.clone()),
                ("severity", severity(finding)),
            ];
            *counts.entry(labels).or_default() += 1;
        }
        encode_metrics(out, "cluster", &FINDING_METRICS, &Vec::from_iter(counts))
    }
}

impl Collector for ClusterMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let node_labels =
            |node: &Value| vec![("node", text(&node["name"])), ("group", text(&node["group"]))];
        let guest_labels =
            |guest: &Value| vec![("name", text(&guest["name"])), ("node", text(&guest["pnode"]))];
        let mut nodes = Vec::new();
        let mut machines = Vec::new();
        let mut guests = Vec::new();
        for (node, usage) in self.nodes.iter() {
            nodes.push((node_labels(node), node.clone()));
            machines
                .extend(usage.iter().filter_map(|usage| Some((node_labels(node), usage.machine?))));
            // A node could report anything, but the names were validated during deserialization.
            let reported =
                usage.iter().flat_map(|usage| &usage.guests).map(|(_, name, usage)| (name, *usage));
            let labels = |name| vec![("name", format!("{name}")), ("node", text(&node["name"]))];
            guests.extend(
                BTreeMap::from_iter(reported)
                    .into_iter()
                    .map(|(name, usage)| (labels(name), usage)),
            );
        }
        let instances =
            Vec::from_iter(self.instances.iter().map(|guest| (guest_labels(guest), guest.clone())));
        encode_metrics(&mut out, "node", &NODE_METRICS, &nodes)?;
        encode_metrics(&mut out, "node", &USAGE_METRICS, &machines)?;
        encode_metrics(&mut out, "guest", &GUEST_METRICS, &instances)?;
        encode_metrics(&mut out, "guest", &USAGE_METRICS, &guests)?;
        self.encode_tasks(&mut out)?;
        self.encode_findings(&mut out)?;
        let names = [("jobs", "Jobs that are not archived"), ("problems", "What `verify` finds")];
        for ((name, help), counts) in names.into_iter().zip(&self.counts) {
            encode_metrics(
                &mut out,
                "cluster",
                &[(name, help, Gauge, |count| Some(f64::from(*count)))],
                counts,
            )?;
        }
        Ok(())
    }
}

fn count_by_label(
    label: &'static str,
    known: &[&str],
    values: impl Iterator<Item = String>,
) -> Vec<(Labels, u32)> {
    let mut counts = BTreeMap::from_iter(known.iter().map(|value| ((*value).to_owned(), 0)));
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    counts.into_iter().map(|(value, count)| (vec![(label, value)], count)).collect()
}

pub(crate) async fn show(call: Call) -> ApiResult {
    let client = &call.client;
    let nodes = crate::v3::usage::fetch_node_usage(&call.gateway).await?;
    let fields = [
        "name",
        "pnode",
        "oper_state",
        "admin_state",
        "be/vcpus",
        "be/maxmem",
        "disk_usage",
        "last_successes",
    ];
    let instances = client.query(Resource::Instance, &fields, &[]).await?;
    let jobs = tables::to_objects(client.query(Resource::Job, &["status"], &[]).await?);
    let statuses = gantry_model::opcodes::JobStatus::ALL.map(|status| status.as_str());
    let jobs = count_by_label("status", &statuses, jobs.map(|job| text(&job["status"])));
    let report = client.query_health(None).await?;
    let findings = report.parts.iter().flat_map(|part| &part.findings);
    let severities = ["warning", "error"];
    let problems = findings.map(severity);
    let counts = [jobs, count_by_label("severity", &severities, problems)];
    let render = move || {
        let mut registry = Registry::default();
        let mut page = String::new();
        let instances = tables::to_objects(instances).collect();
        registry.register_collector(Box::new(ClusterMetrics { nodes, instances, counts, report }));
        encode(&mut page, &registry).map(|()| metrics_text::from_openmetrics(&page))
    };
    let page = tokio::task::spawn_blocking(render).await.map_err(ApiError::internal)?;
    Ok(response::bytes(metrics_text::MEDIA_TYPE, page.map_err(ApiError::internal)?))
}
