//! Checks that each node has the files which the guests that could start on it need.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, Instance, Node};
use gantry_model::verify::Code;

use super::{Findings, Scope};
use crate::format_names;

/// The parameters of an instance that name a file or directory of its node, with their values.
pub(super) fn list(cluster: &Cluster, instance: &Instance) -> Vec<(&'static str, String)> {
    if instance.forthcoming.is_some() {
        return Vec::new();
    }
    let params = cluster.hvparams_of(instance);
    params.node_files().into_iter().map(|(name, path)| (name, path.to_owned())).collect()
}

/// The nodes on which a start, a failover or a migration could need the instance's files.
pub(super) fn possible_hosts<'a>(
    state: &'a ClusterState,
    instance: &'a Instance,
) -> impl Iterator<Item = &'a Node> {
    let anywhere_in = state
        .group_of(instance.primary)
        .filter(|_| instance.disk_template.is_reachable_everywhere());
    state.nodes.values().map(AsRef::as_ref).filter(move |node: &&Node| {
        instance.nodes().chain(instance.replica_node()).any(|uuid| uuid == node.uuid)
            || (anywhere_in == Some(node.group) && node.runs_guests())
    })
}

/// Whether any node of the group lacks a file. Otherwise no instance has to be looked at.
pub(super) fn is_any_missing(scope: &Scope<'_>) -> bool {
    let mut reports = scope.nodes.iter().filter_map(|node| scope.evidence.health_report(node));
    reports.any(|(_, report)| !report.missing_files.is_empty())
}

pub(super) fn check(scope: &Scope<'_>, instance: &Instance, findings: &mut Findings) {
    let name = instance.name.as_str();
    for (parameter, path) in list(scope.cluster, instance) {
        let lacking = possible_hosts(scope.state, instance).filter(|node| {
            scope
                .evidence
                .health_report(node)
                .is_some_and(|(_, report)| report.missing_files.contains(&path))
        });
        if let Some(nodes) = format_names(lacking.map(|node| &node.name)) {
            let text =
                format!("it could not start on {nodes}, where its {parameter} {path} is missing");
            let fix =
                format!("put it there, or run `gnt-instance modify -H {parameter}=PATH {name}`");
            findings.add_error(Code::InstanceMissingDisk, name, text, fix);
        }
    }
}
