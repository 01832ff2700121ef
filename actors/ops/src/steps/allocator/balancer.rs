//! Plans the balancing that a schedule starts.
//!
//! Nobody reviews this plan. So it only has live migrations and moves of stopped instances, and it
//! leaves a group alone while anything is wrong with one of its nodes.

#[cfg(test)]
mod tests;

use gantry_engine::state::{ClusterState, busy_instances};
use gantry_model::config::{Defaults, Instance, Node, NodeGroup};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::NodeName;
use gantry_model::opcodes::InstanceMigrate;
use gantry_model::workflows::{MovePlan, PlannedMove};
use gantry_placement::balance::{BalanceOptions, Step};
use gantry_placement::cluster::{Cluster, Layout, N1Rules, Placement, PrepareOptions};
use gantry_placement::index::GroupIdx;
use gantry_placement::plan::{NoObserver, PlanOptions, plan};

use super::description::describe;
use super::{instance_index, is_allocable};
use crate::steps::departures::{Reports, can_move_unnoticed};
use crate::steps::guest;

/// The most moves in one group and round. They run one after the other, and the next round
/// continues with new measurements.
const MOVES_MAX: usize = 20;

/// What a move must gain. With less, the noise in the nodes' free memory could move guests back and
/// forth.
const GAIN_MIN: f64 = 0.01;

/// The search budget for each group, which takes a fraction of a second.
const VISITS_MAX: usize = 20_000;

/// Returns the moves for all groups, one in each set.
pub(crate) fn plan_balancing(
    state: &ClusterState,
    reports: Reports<'_>,
) -> Result<MovePlan, Fault> {
    let cluster = prepare(state, reports)?;
    let layout = Layout::from_description(&cluster, N1Rules::default());
    let balance = BalanceOptions {
        disk_moves: false,
        gain_min: GAIN_MIN,
        gain_min_applies_below: f64::INFINITY,
        n_moves_max: Some(MOVES_MAX),
        ..BalanceOptions::default()
    };
    let options = PlanOptions { balance, n_visits_max: Some(VISITS_MAX), ..PlanOptions::default() };
    let is_silent = |node: &Node| is_allocable(node) && reports.node(node.uuid).is_none();
    let mut sets = Vec::new();
    for (index, group) in state.groups.values().enumerate() {
        if state.nodes_in(group.uuid).any(|node| is_silent(node) || node.in_maintenance) {
            continue;
        }
        let nodes = cluster.nodes_of(GroupIdx::new(index));
        if nodes.iter().filter(|node| !cluster.capacity(**node).is_offline).count() < 2 {
            continue;
        }
        for step in plan(&cluster, &layout, &nodes, &options, &NoObserver).steps {
            sets.push(vec![to_move(state, &cluster, &step)?]);
        }
    }
    Ok(MovePlan { sets, ..MovePlan::default() })
}

fn prepare(state: &ClusterState, reports: Reports<'_>) -> Result<Cluster, Fault> {
    let config = guest::cluster(state)?;
    let policy = |group: Option<&NodeGroup>| Defaults { cluster: config, group }.policy();
    let mut description = describe(config, state, &|node| reports.node(node), &policy);
    let busy = busy_instances(state);
    let may_move = |instance: &Instance| {
        instance.deleted.is_none()
            && instance.forthcoming.is_none()
            && instance.unfinished_migration().is_none()
            && !busy.contains(&instance.name)
            && instance.nodes().all(|node| state.nodes.get(&node).is_some_and(|n| is_allocable(n)))
            && can_move_unnoticed(state, reports, instance)
    };
    for instance in state.instances.values().filter(|instance| !may_move(instance)) {
        let index = instance_index(&description, instance)?;
        description.instances[index.index()].is_pinned = true;
    }
    Cluster::new(description, &PrepareOptions::default()).map_err(|error| {
        Fault::from_error(FaultCode::InternalError, "describe the cluster", &error)
    })
}

fn to_move(state: &ClusterState, cluster: &Cluster, step: &Step) -> Result<PlannedMove, Fault> {
    let instance = state.find_instance(&cluster.description.instance(step.instance).name)?;
    let names = |placement: Placement| -> Vec<NodeName> {
        let names = placement.nodes().map(|node| &cluster.description.node(node).name);
        names.filter_map(|name| name.parse().ok()).collect()
    };
    let to = names(step.to);
    let migrate = InstanceMigrate {
        target_node: to.first().cloned().filter(|_| instance.secondary.is_none()),
        allow_failover: !state.should_run(instance),
        ..InstanceMigrate::new(instance.name.clone())
    };
    let ops = vec![migrate.into()];
    Ok(PlannedMove { instance: instance.name.clone(), from: names(step.from), to, ops })
}
