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
use gantry_model::names::{AffinityName, join_names};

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
        let together = affinity.together.iter().filter_map(|rule| {
            let others = others_where(self.together.get(rule), false)?;
            Some(format!("it is on another node than {others}, against rule {rule}"))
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
    let Some(together) = &affinity.together else { return Ok(()) };
    let rules = Rules::new(state);
    let companions = rules.together.get(together).into_iter().flatten();
    for other in companions.filter(|other| other.uuid != instance.uuid) {
        let shared = Vec::from_iter(affinity.apart.intersection(&other.settings.affinity.apart));
        if !shared.is_empty() {
            return Err(wrong_input(format!(
                "settings: keep_together {together} and keep_apart {} contradict each other, \
                 because instance {} has both too",
                join_names(shared),
                other.name
            )));
        }
    }
    Ok(())
}
