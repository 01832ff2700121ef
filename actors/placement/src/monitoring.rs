//! CPU loads from the nodes' monitoring daemons (`--mond`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::description::Description;

/// A data collector of the monitoring daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collector {
    /// The load of each node. It is divided equally among the node's vCPUs.
    Nodes,
    /// The load of each instance, as reported by Xen.
    XenInstances,
}

/// The report of one collector on one node.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Report {
    name: String,
    data: Value,
}

#[derive(Deserialize)]
struct NodeReports {
    node: String,
    reports: Vec<Report>,
}

/// Measured CPU loads, in units of fully used CPUs.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum CpuLoads {
    /// Nothing was measured.
    #[default]
    Unknown,
    /// The load of each node, in node order.
    Nodes(Vec<f64>),
    /// The load of each instance, by name.
    Instances(BTreeMap<String, f64>),
}

/// Why the reports cannot be used. The messages are those of Ganeti's htools, which then continue
/// without the reports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingLoads {
    /// A node has no valid report from this collector.
    #[error("Didn't receive an answer by all MonDs, {}'s data will be ignored.", .0.name())]
    Reports(Collector),
    /// No report has a load for these instances.
    #[error("No CPU information available for [{}]", quote_names(.0))]
    Instances(Vec<String>),
}

fn quote_names(names: &[String]) -> String {
    names.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(",")
}

impl Collector {
    /// The collector's name in the monitoring daemon's API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nodes => "cpu-avg-load",
            Self::XenInstances => "xen-cpu-avg-load",
        }
    }

    /// Extracts the loads from `reports`, which has one entry per node, in node order.
    ///
    /// # Errors
    /// [`MissingLoads::Reports`] if a report is missing, invalid or from another collector, and
    /// [`MissingLoads::Instances`] if no report covers an instance.
    pub fn extract_loads(
        self,
        description: &Description,
        reports: &[Option<Report>],
    ) -> Result<CpuLoads, MissingLoads> {
        let incomplete = || MissingLoads::Reports(self);
        let mut nodes = Vec::new();
        let mut instances = BTreeMap::new();
        for report in reports {
            let report = report.as_ref().filter(|report| report.name == self.name());
            let data = &report.ok_or_else(incomplete)?.data;
            match self {
                Self::Nodes => nodes.push(parse_load(&data["cpu_total"]).ok_or_else(incomplete)?),
                Self::XenInstances => {
                    for (name, value) in data.as_object().ok_or_else(incomplete)? {
                        instances.insert(name.clone(), parse_load(value).ok_or_else(incomplete)?);
                    }
                }
            }
        }
        if self == Self::Nodes {
            return Ok(CpuLoads::Nodes(nodes));
        }
        let names = description.instances.iter().map(|instance| &instance.name);
        let missing: Vec<String> =
            names.filter(|name| !instances.contains_key(*name)).cloned().collect();
        if !missing.is_empty() {
            return Err(MissingLoads::Instances(missing));
        }
        Ok(CpuLoads::Instances(instances))
    }
}

fn parse_load(value: &Value) -> Option<f64> {
    value.as_f64().filter(|load| load.is_finite() && *load >= 0.0)
}

/// Parses one report as the monitoring daemon sends it.
///
/// # Errors
/// If the text is not a JSON object with `name` and `data`.
pub fn read(text: &[u8]) -> Result<Report, serde_json::Error> {
    serde_json::from_slice(text)
}

/// Parses a file with the reports of many nodes, and returns the reports of `collector` by node.
///
/// # Errors
/// If the text is not a JSON array of objects with `node` and `reports`.
pub fn read_file(
    text: &[u8],
    collector: Collector,
) -> Result<BTreeMap<String, Report>, serde_json::Error> {
    let nodes: Vec<NodeReports> = serde_json::from_slice(text)?;
    let select_report = |NodeReports { node, reports }: NodeReports| {
        let mut reports = reports.into_iter();
        Some((node, reports.find(|report| report.name == collector.name())?))
    };
    Ok(nodes.into_iter().filter_map(select_report).collect())
}
