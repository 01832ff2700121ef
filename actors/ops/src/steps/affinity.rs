//! Compares the nodes of instances with the rules that keep them together or apart.
//!
//! The allocator follows the rules. An operator who names a node may break one, and is told so.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::AffinityName;

use crate::{format_names, wrong_input};

/// The instances of each rule, apart from those in the bin.
#[derive(Default)]
pub(crate) struct Rules<'a> {
    apart: BTreeMap<&'a AffinityName, Vec<&'a Instance>>,
    together: BTreeMap<&'a AffinityName, Vec<&'a Instance>>,
}

impl<'a> Rules<'a> {
    pub(crate) fn new(state: &'a ClusterState) -> Self {
        let mut rules = Self::default();
        for instance in state.instances.values().filter(|instance| instance.deleted.is_none()) {
            let affinity = &instance.settings.affinity;
            for name in &affinity.apart {
                rules.apart.entry(name).or_default().push(instance);
            }
            if let Some(name) = &affinity.together {
                rules.together.entry(name).or_default().push(instance);
            }
        }
        rules
    }

    /// The other instances that a rule keeps together with this one.
    pub(crate) fn companions(&self, instance: &Instance) -> Vec<&'a Instance> {
        let members =
            instance.settings.affinity.together.as_ref().and_then(|r| self.together.get(r));
        members.into_iter().flatten().copied().filter(|other| other.uuid != instance.uuid).collect()
    }

    /// Describes each rule that the instance breaks if `node` is its primary node.
    pub(crate) fn find_broken(&self, instance: &Instance, node: NodeUuid) -> Vec<String> {
        let affinity = &instance.settings.affinity;
        let others_where = |members: Option<&Vec<&Instance>>, shares_node: bool| {
            let others = members.into_iter().flatten().filter(|other| other.uuid != instance.uuid);
            let others = others.filter(|other| (other.primary == node) == shares_node);
            format_names(others.map(|other| &other.name))
        };
        let apart = affinity.apart.iter().filter_map(|rule| {
            let others = others_where(self.apart.get(rule), true)?;
            Some(format!("it shares its node with {others}, against rule {rule}"))
        });
        let is_within = |nodes: [NodeUuid; 2], rule| {
            let mut members = self.together.get(rule).into_iter().flatten();
            members.all(|member| nodes.contains(&member.primary))
        };
        let together = affinity.together.iter().filter_map(|rule| {
            let others = others_where(self.together.get(rule), false)?;
            // The instances of a rule move one after the other.
            Some(if node != instance.primary && is_within([node, instance.primary], rule) {
                format!("rule {rule} holds again once these follow it: {others}")
            } else {
                format!("it is on another node than {others}, against rule {rule}")
            })
        });
        apart.chain(together).collect()
    }
}

/// The lines for the log of a job that makes `node` the instance's primary node.
pub(crate) fn warnings(state: &ClusterState, instance: &Instance, node: NodeUuid) -> Vec<String> {
    if instance.settings.affinity.is_empty() {
        return Vec::new();
    }
    let broken = Rules::new(state).find_broken(instance, node).into_iter();
    broken.map(|text| format!(" - WARNING: Instance {}: {text}", instance.name)).collect()
}

/// Refuses rules that no placement could follow.
pub(crate) fn check_consistent(state: &ClusterState, instance: &Instance) -> Result<(), Fault> {
    let affinity = &instance.settings.affinity;
    if affinity.together.is_none() {
        return Ok(());
    }
    for other in Rules::new(state).companions(instance) {
        if let Some(contradiction) = affinity.find_contradiction(&other.settings.affinity) {
            let name = &other.name;
            let text = format!("settings: {contradiction}, because instance {name} has both too");
            return Err(wrong_input(text));
        }
    }
    Ok(())
}
