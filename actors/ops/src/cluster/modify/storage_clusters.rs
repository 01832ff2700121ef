//! Checks that every node can use a pool of Ceph, Gluster, ZFS or a SAN before disks go there.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, Defaults, DiskTemplate, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};
use gantry_model::verify::{Code, HealthCheck, Problem};

use super::node_checks::online_hosts;
use crate::steps::pools;
use crate::verify::san::compare_views;
use crate::{format_names, wrong_state};

/// The codes of the problems that checking a pool can find.
const STORAGE_CODES: [Code; 3] =
    [Code::NodeStorage, Code::NodeFileStoragePaths, Code::GroupStorage];

/// Whether the opcode enables a template and gives its parameters, even if they stay the same.
fn attaches(op: &ClusterSetParams, template: DiskTemplate) -> bool {
    op.enabled_disk_templates.is_some()
        && op.diskparams.as_ref().is_some_and(|given| given.contains_key(template.as_str()))
}

/// The check of the pools that are new for `node`, or attached again; `None` if there are none.
fn query_for(
    op: &ClusterSetParams,
    state: &ClusterState,
    node: &Node,
    old: &Cluster,
    new: &Cluster,
) -> Option<FactQuery> {
    let group = state.groups.get(&node.group).map(AsRef::as_ref);
    let mut known: Vec<_> = pools::for_new_disks(Defaults { cluster: old, group }).collect();
    known.retain(|pool| !attaches(op, pool.template()));
    let pools = pools::for_new_disks(Defaults { cluster: new, group });
    let pools: Vec<_> = pools.filter(|pool| !known.contains(pool)).collect();
    if pools.is_empty() {
        return None;
    }
    Some(FactQuery::HealthCheck(Box::new(HealthCheck { pools, ..HealthCheck::default() })))
}

pub(super) fn queries(
    op: &ClusterSetParams,
    state: &ClusterState,
    old: &Cluster,
    new: &Cluster,
) -> Vec<(NodeUuid, FactQuery)> {
    let query = |node: &Node| Some((node.uuid, query_for(op, state, node, old, new)?));
    online_hosts(state).filter_map(query).collect()
}

/// Refuses a pool that a node cannot use, and names all that is missing on all nodes. Returns
/// warnings about the state of the storage, and about nodes that could not be queried.
pub(super) fn check(
    op: &ClusterSetParams,
    state: &ClusterState,
    facts: &Facts,
    old: &Cluster,
    new: &Cluster,
) -> Result<Vec<String>, Fault> {
    for group in state.groups.values() {
        pools::check_san_is_separate(Defaults { cluster: new, group: Some(group) })?;
    }
    for instance in state.instances.values() {
        let group = state.group_of(instance.primary).and_then(|group| state.groups.get(&group));
        let defaults = Defaults { cluster: new, group: group.map(AsRef::as_ref) };
        for disk in &instance.disks {
            pools::check_outside_san(&disk.location, defaults)?;
        }
    }
    let mut warnings = Vec::new();
    let mut found = Vec::new();
    let mut san_views = Vec::new();
    for node in online_hosts(state) {
        let Some(query) = query_for(op, state, node, old, new) else { continue };
        let Some(Fact::HealthReport(report)) = facts.get(node.uuid, &query) else {
            warnings.push(format!(" - WARNING: Node {} could not check the storage", node.name));
            continue;
        };
        let own = report.problems.iter().filter(|problem| STORAGE_CODES.contains(&problem.code));
        found.extend(own.map(|problem| (node, problem.clone())));
        san_views.push((node, report.san_devices.as_slice()));
    }
    // Each node group may have a SAN of its own.
    san_views.sort_by_key(|(node, _)| node.group);
    for views in san_views.chunk_by(|(one, _), (other, _)| one.group == other.group) {
        found.extend(compare_views(views));
    }
    let mut problems: Vec<(Problem, Vec<&Node>)> = Vec::new();
    for (node, problem) in found {
        match problems.iter_mut().find(|(known, _)| *known == problem) {
            Some((_, nodes)) => nodes.push(node),
            None => problems.push((problem, vec![node])),
        }
    }
    let mut errors = Vec::new();
    for (Problem { code, is_error, text, fix, .. }, nodes) in problems {
        let names = format_names(nodes.iter().map(|node| &node.name)).unwrap_or_default();
        if code == Code::GroupStorage {
            warnings.push(format!(" - WARNING: {text}; {fix}"));
        } else if is_error {
            errors.push(format!("{names}: {text}; {fix}"));
        } else {
            warnings.push(format!(" - WARNING: {names}: {text}; {fix}"));
        }
    }
    if errors.is_empty() {
        return Ok(warnings);
    }
    Err(wrong_state(format!("not all nodes can use the storage:\n{}", errors.join("\n"))))
}
