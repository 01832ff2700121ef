//! Combines the method of each move with its target.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::{GroupUuid, NodeUuid};
use gantry_model::names::NodeName;
use gantry_model::workflows::{Departure, DepartureRules, GuestMove, MoveMethod, StopPolicy};

use super::method::{
    Reports, describe_newest_backup, find_method, has_local_disks, is_on_dead_node,
};
use crate::async_replica::switchover;
use crate::format_names;
use crate::steps::allocator::capacity::Capacity;
use crate::steps::{affinity, cdrom, guest};

/// Plans one instance after the other. Each takes resources that later ones cannot have.
pub(crate) struct Planner<'a> {
    state: &'a ClusterState,
    reports: Reports<'a>,
    rules: DepartureRules,
    capacity: Capacity<'a>,
    affinity: affinity::Rules<'a>,
}

/// Running guests come first, and among them those that can only go to their secondary node.
/// Otherwise the order stays as it is.
pub(crate) fn sort_for_planning(state: &ClusterState, instances: &mut [&Instance]) {
    instances
        .sort_by_key(|instance| (!state.should_run(instance), instance.standby_node().is_none()));
}

impl<'a> Planner<'a> {
    /// No instance will go to one of the `leaving` nodes.
    pub(crate) fn new(
        state: &'a ClusterState,
        reports: Reports<'a>,
        rules: DepartureRules,
        leaving: &[NodeUuid],
    ) -> Result<Self, Fault> {
        let capacity = Capacity::new(state, &|node| reports.node(node), leaving)?;
        Ok(Self { state, reports, rules, capacity, affinity: affinity::Rules::new(state) })
    }

    /// Plans a move to another node of the instance's group.
    pub(crate) fn plan(&mut self, instance: &Instance) -> Departure {
        self.plan_to_groups(instance, self.state.group_of(instance.primary).as_slice())
    }

    /// Plans a move to a node of one of these groups.
    pub(crate) fn plan_to_groups(
        &mut self,
        instance: &Instance,
        groups: &[GroupUuid],
    ) -> Departure {
        let accepts_conflicts = self.rules.ignore_soft_errors;
        self.plan_with(instance, |capacity| {
            let is_eligible = |node: &Node| groups.contains(&node.group);
            let choice = capacity.place(instance, &is_eligible, accepts_conflicts);
            let choice = choice.map_err(|error| error.to_string())?;
            Ok((choice.node.name.clone(), choice.conflict))
        })
    }

    /// Plans a move to a node that somebody else has chosen. Its job checks whether it fits.
    pub(crate) fn plan_to_node(&mut self, instance: &Instance, target: &NodeName) -> Departure {
        self.plan_with(instance, |capacity| {
            let _only_for_later_instances =
                capacity.place(instance, &|node| node.name == *target, true);
            Ok((target.clone(), None))
        })
    }

    /// `choose` returns the target and its conflict, or why there is no target.
    fn plan_with(
        &mut self,
        instance: &Instance,
        choose: impl FnOnce(&mut Capacity<'a>) -> Result<(NodeName, Option<String>), String>,
    ) -> Departure {
        let method = find_method(self.state, self.reports, self.rules.stops, instance);
        let can_suspend = self.rules.suspends
            && !is_on_dead_node(self.state, instance)
            && self.reports.can_suspend(self.state, instance);
        let method = match method {
            Ok(MoveMethod::Restart { reason }) if can_suspend => Err(reason),
            method => method.map_err(|obstacle| obstacle.to_string()),
        };
        let planned = method.and_then(|method| {
            let split = self.check_companions(instance)?;
            let (target, conflict) = choose(&mut self.capacity)?;
            let conflict = conflict.or(split);
            if matches!(method, MoveMethod::Start | MoveMethod::Restart { .. }) {
                check_isos(self.state, instance, &target).map_err(|fault| fault.message)?;
            }
            let node = self.state.node_by_name(&target);
            let uses_replica = node.is_some_and(|node| switchover::applies(instance, node.uuid));
            Ok(GuestMove {
                target,
                method,
                copies_disks: has_local_disks(instance),
                uses_replica,
                conflict,
            })
        });
        let can_stop = self.rules.stops != StopPolicy::Never
            && !is_on_dead_node(self.state, instance)
            && self.reports.is_up(self.state, instance);
        match planned {
            Ok(guest_move) => Departure::Moves(guest_move),
            Err(reason) if can_suspend => Departure::Suspends { reason },
            Err(reason) if can_stop => Departure::Stops { reason },
            Err(reason) if is_on_dead_node(self.state, instance) => {
                let backup = describe_newest_backup(self.state, instance);
                Departure::Stays { reason: format!("{reason}; {backup}") }
            }
            Err(reason) => Departure::Stays { reason },
        }
    }

    /// Describes the conflict if the instance must leave others of its rule behind. That needs
    /// permission if one of them keeps running, because only then does the rule serve a purpose.
    fn check_companions(&self, instance: &Instance) -> Result<Option<String>, String> {
        let Self { state, reports, rules, .. } = *self;
        let Some(rule) = &instance.settings.affinity.together else { return Ok(None) };
        let mut staying = self.affinity.companions(instance);
        staying.retain(|other| {
            other.primary == instance.primary
                && find_method(state, reports, rules.stops, other).is_err()
        });
        let Some(names) = format_names(staying.iter().map(|other| &other.name)) else {
            return Ok(None);
        };
        let conflict = format!("it leaves {names} behind, against rule {rule}");
        let keeps_running = |other: &&Instance| {
            rules.stops == StopPolicy::Never
                && !(rules.suspends && reports.can_suspend(state, other))
                && !is_on_dead_node(state, other)
                && reports.is_up(state, other)
        };
        if !rules.ignore_soft_errors && staying.iter().any(keeps_running) {
            return Err(format!("{conflict}; --ignore-soft-errors accepts that"));
        }
        Ok(Some(conflict))
    }
}

/// A guest that boots needs the ISO that it boots from. One that migrates has its ISOs already.
fn check_isos(state: &ClusterState, instance: &Instance, target: &NodeName) -> Result<(), Fault> {
    let Some(node) = state.node_by_name(target) else { return Ok(()) };
    let Ok(mut spec) = guest::spec_for_target(state, instance, node) else { return Ok(()) };
    cdrom::prepare_start(state, &mut spec, node).map(drop)
}
