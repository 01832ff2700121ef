//! What the monitoring daemons of nodes measure of processors (`--mond`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::description::Description;

/// Who measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collector {
    /// The load of whole nodes. Each virtual processor is taken to have the same share of it.
    Nodes,
    /// The load of each instance, as Xen tells it.
    XenInstances,
}

/// One report.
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

/// Load of processors, in processors.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum CpuLoads {
    /// Nothing was measured.
    #[default]
    Unknown,
    /// Of each node, in their order.
    Nodes(Vec<f64>),
    /// Of instances, by their names.
    Instances(BTreeMap<String, f64>),
}

/// Why the reports cannot be used, in the words of Ganeti's tools, which continue without them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingLoads {
    /// A node has no valid report of this collector.
    #[error("Didn't receive an answer by all MonDs, {}'s data will be ignored.", .0.name())]
    Reports(Collector),
    /// No report has the load of the instances with these names.
    #[error("No CPU information available for [{}]", quoted(.0))]
    Instances(Vec<String>),
}

fn quoted(names: &[String]) -> String {
    names.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(",")
}

impl Collector {
    /// Its name at the daemons.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nodes => "cpu-avg-load",
            Self::XenInstances => "xen-cpu-avg-load",
        }
    }

    /// What reports say together, one for each node in their order.
    ///
    /// # Errors
    /// When a report is missing or of another collector, or an instance is in none of them.
    pub fn loads(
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
                Self::Nodes => nodes.push(load(&data["cpu_total"]).ok_or_else(incomplete)?),
                Self::XenInstances => {
                    for (name, value) in data.as_object().ok_or_else(incomplete)? {
                        instances.insert(name.clone(), load(value).ok_or_else(incomplete)?);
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

fn load(value: &Value) -> Option<f64> {
    value.as_f64().filter(|load| load.is_finite() && *load >= 0.0)
}

/// Reads one report, as a daemon answers.
///
/// # Errors
/// When it is none.
pub fn read(text: &[u8]) -> Result<Report, serde_json::Error> {
    serde_json::from_slice(text)
}

/// Reads a file with the reports of many nodes, and gives those of this collector by node.
///
/// # Errors
/// When it is something else.
pub fn read_file(
    text: &[u8],
    collector: Collector,
) -> Result<BTreeMap<String, Report>, serde_json::Error> {
    let all: Vec<NodeReports> = serde_json::from_slice(text)?;
    let of_node = |NodeReports { node, reports }: NodeReports| {
        let mut reports = reports.into_iter();
        Some((node, reports.find(|report| report.name == collector.name())?))
    };
    Ok(all.into_iter().filter_map(of_node).collect())
}
