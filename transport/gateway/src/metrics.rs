//! Prometheus metrics for all nodes and guests. The daemons export their internal metrics
//! themselves.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use gantry_model::messages::Usage;
use gantry_model::query::Resource;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde_json::Value;

use crate::answer::{self, Outcome, Refusal};
use crate::call::Call;
use crate::tables::{self, text};
use crate::v3::usage::OfNode;

const TEXT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const MIB: f64 = 1_048_576.0;

/// A metric's name, help text, type and the function that extracts its value.
type Metric<T> = (&'static str, &'static str, MetricType, fn(&T) -> Option<f64>);

fn flag(is: bool) -> Option<f64> {
    Some(f64::from(u8::from(is)))
}

fn bytes(mib: &Value) -> Option<f64> {
    Some(mib.as_f64()? * MIB)
}

const OF_NODES: [Metric<Value>; 8] = [
    ("up", "Whether it is connected to the master", Gauge, |it| flag(!it["mtotal"].is_null())),
    ("offline", "Whether it is marked offline", Gauge, |it| flag(it["offline"] == true)),
    ("drained", "Whether it takes no new instances", Gauge, |it| flag(it["drained"] == true)),
    ("cpus", "Its processors", Gauge, |it| it["ctotal"].as_f64()),
    ("memory_size_bytes", "All its memory", Gauge, |it| bytes(&it["mtotal"])),
    ("memory_free_bytes", "Memory for more instances", Gauge, |it| bytes(&it["mfree"])),
    ("storage_size_bytes", "All its space for disks", Gauge, |it| bytes(&it["dtotal"])),
    ("storage_free_bytes", "Space for more disks", Gauge, |it| bytes(&it["dfree"])),
];

const OF_GUESTS: [Metric<Value>; 5] = [
    ("running", "Whether it runs, if its node answers", Gauge, |it| {
        flag(it["oper_state"].as_bool()?)
    }),
    ("wanted", "Whether it should run", Gauge, |it| flag(it["admin_state"] == "up")),
    ("vcpus", "Its virtual processors", Gauge, |it| it["be/vcpus"].as_f64()),
    ("memory_size_bytes", "The most memory it may have", Gauge, |it| bytes(&it["be/maxmem"])),
    ("storage_size_bytes", "The space of its disks", Gauge, |it| bytes(&it["disk_usage"])),
];

const OF_USAGE: [Metric<Usage>; 6] = [
    ("cpu_seconds", "CPU time", Counter, |it| Some(it.cpu_us as f64 / 1e6)),
    ("memory_used_bytes", "Memory in use", Gauge, |it| Some(it.memory_bytes as f64)),
    ("disk_read_bytes", "Bytes read", Counter, |it| Some(it.disk_bytes[0] as f64)),
    ("disk_written_bytes", "Bytes written", Counter, |it| Some(it.disk_bytes[1] as f64)),
    ("network_received_bytes", "Bytes received", Counter, |it| Some(it.network_bytes[0] as f64)),
    ("network_sent_bytes", "Bytes sent", Counter, |it| Some(it.network_bytes[1] as f64)),
];

/// Guests are labeled `name`, because Prometheus reserves `instance` for the scraped address.
type Labels = Vec<(&'static str, String)>;

#[derive(Debug)]
struct Page {
    nodes: Arc<Vec<OfNode>>,
    instances: Vec<Value>,
    /// Job counts by status, and problem counts by severity.
    counts: [Vec<(Labels, u32)>; 2],
}

fn write<T>(
    out: &mut DescriptorEncoder<'_>,
    of: &str,
    metrics: &[Metric<T>],
    all: &[(Labels, T)],
) -> fmt::Result {
    for (name, help, kind, value) in metrics {
        let name = format!("gantry_{of}_{name}");
        let mut family = out.encode_descriptor(&name, help, None, *kind)?;
        for (labels, value) in all.iter().filter_map(|(labels, it)| Some((labels, value(it)?))) {
            let one = family.encode_family(labels)?;
            match kind {
                Counter => ConstCounter::new(value).encode(one)?,
                _ => ConstGauge::new(value).encode(one)?,
            }
        }
    }
    Ok(())
}

impl Collector for Page {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let of_node = |it: &Value| vec![("node", text(&it["name"])), ("group", text(&it["group"]))];
        let of_guest = |it: &Value| vec![("name", text(&it["name"])), ("node", text(&it["pnode"]))];
        let mut nodes = Vec::new();
        let mut machines = Vec::new();
        let mut guests = Vec::new();
        for (node, usage) in self.nodes.iter() {
            nodes.push((of_node(node), node.clone()));
            machines.extend(usage.iter().filter_map(|it| Some((of_node(node), it.machine?))));
            // A node can report anything, but names have been checked when they were read.
            let own = usage.iter().flat_map(|it| &it.guests).map(|(_, name, usage)| (name, *usage));
            let labels = |name| vec![("name", format!("{name}")), ("node", text(&node["name"]))];
            guests
                .extend(BTreeMap::from_iter(own).into_iter().map(|(name, it)| (labels(name), it)));
        }
        let instances = Vec::from_iter(self.instances.iter().map(|it| (of_guest(it), it.clone())));
        write(&mut out, "node", &OF_NODES, &nodes)?;
        write(&mut out, "node", &OF_USAGE, &machines)?;
        write(&mut out, "guest", &OF_GUESTS, &instances)?;
        write(&mut out, "guest", &OF_USAGE, &guests)?;
        let names = [("jobs", "Jobs that are not archived"), ("problems", "What `verify` finds")];
        names.into_iter().zip(&self.counts).try_for_each(|((name, help), counts)| {
            write(&mut out, "cluster", &[(name, help, Gauge, |n| Some(f64::from(*n)))], counts)
        })
    }
}

fn counted(
    label: &'static str,
    known: &[&str],
    all: impl Iterator<Item = String>,
) -> Vec<(Labels, u32)> {
    let mut counts = BTreeMap::from_iter(known.iter().map(|it| ((*it).to_owned(), 0)));
    all.for_each(|it| *counts.entry(it).or_default() += 1);
    counts.into_iter().map(|(value, count)| (vec![(label, value)], count)).collect()
}

pub(crate) async fn show(call: Call) -> Outcome {
    let client = &call.client;
    let nodes = crate::v3::usage::of_all(&call).await?;
    let fields =
        ["name", "pnode", "oper_state", "admin_state", "be/vcpus", "be/maxmem", "disk_usage"];
    let instances = client.query(Resource::Instance, &fields, &[]).await?;
    let jobs = tables::objects(client.query(Resource::Job, &["status"], &[]).await?);
    let statuses = gantry_model::opcodes::JobStatus::ALL.map(|it| it.as_str());
    let jobs = counted("status", &statuses, jobs.map(|it| text(&it["status"])));
    let findings = client.health(None).await?.parts.into_iter().flat_map(|part| part.findings);
    let severities = ["warning", "error"];
    let problems = findings.map(|it| severities[usize::from(it.problem.is_error)].to_owned());
    let counts = [jobs, counted("severity", &severities, problems)];
    let writing = move || {
        let mut registry = Registry::default();
        let mut page = String::new();
        let instances = tables::objects(instances).collect();
        registry.register_collector(Box::new(Page { nodes, instances, counts }));
        encode(&mut page, &registry).map(|()| page)
    };
    let page = tokio::task::spawn_blocking(writing).await.map_err(Refusal::internal)?;
    Ok(answer::bytes(TEXT, page.map_err(Refusal::internal)?))
}
