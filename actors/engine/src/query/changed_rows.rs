//! Finds the rows of the instance table that differ between two moments.
//!
//! A column that reads another part of the state must add that part here.

use std::collections::BTreeSet;

use gantry_model::ids::InstanceUuid;
use gantry_model::messages::ChangedRows;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::observed::{ObservedNode, ObservedState};
use crate::state::ClusterState;

/// Everything that the instance table is computed from.
#[derive(Clone, Copy)]
pub struct TableSources<'a> {
    pub state: &'a ClusterState,
    pub observed: &'a ObservedState,
}

/// Returns the rows that may differ, or `None` after a change that can affect all of them.
#[must_use]
pub fn changed_rows(old: TableSources<'_>, new: TableSources<'_>) -> Option<ChangedRows> {
    let affects_all = old.state.cluster != new.state.cluster
        || old.state.groups != new.state.groups
        || old.state.nodes != new.state.nodes
        || old.state.networks != new.state.networks
        || old.state.repositories != new.state.repositories
        || old.state.repository_tasks != new.state.repository_tasks
        || old.observed.differs_beyond_nodes(new.observed);
    if affects_all {
        return None;
    }
    let mut rows = changed_keys(&old.state.instances, &new.state.instances);
    rows.extend(changed_keys(&old.state.guests, &new.state.guests));
    rows.extend(changed_keys(&old.state.instance_tasks, &new.state.instance_tasks));
    rows.extend(referenced_by_changed_jobs(old.state, new.state));

    let mut disks = changed_keys(&old.state.replicas, &new.state.replicas);
    for node in new.state.nodes.keys() {
        match (old.observed.node(*node), new.observed.node(*node)) {
            (None, None) => {}
            (Some(before), Some(after)) if std::ptr::eq(before, after) => {}
            (Some(before), Some(after)) if before.connected == after.connected => {
                rows.extend(changed_guests(before, after));
                if before.info.disk_problems != after.info.disk_problems {
                    disks.extend(before.info.disk_problems.keys());
                    disks.extend(after.info.disk_problems.keys());
                }
            }
            _ => return None,
        }
    }
    if !disks.is_empty() {
        let all_disks = new.state.instances.values().flat_map(|instance| &instance.disks);
        rows.extend(all_disks.filter(|disk| disks.contains(&disk.uuid)).map(|disk| disk.instance));
    }
    let is_listed = |row: &&InstanceUuid| {
        new.state.instances.get(*row).is_some_and(|instance| instance.deleted.is_none())
    };
    let (changed, removed) = rows.iter().partition(is_listed);
    Some(ChangedRows { changed, removed })
}

fn changed_keys<K: Ord + Copy, V: PartialEq>(
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
) -> BTreeSet<K> {
    if old.ptr_eq(new) {
        return BTreeSet::new();
    }
    let keys = old.diff(new).map(|item| match item {
        DiffItem::Add(key, _)
        | DiffItem::Remove(key, _)
        | DiffItem::Update { old: (key, _), .. } => *key,
    });
    keys.collect()
}

/// The status of a guest that is leaving its node depends on whether a job refers to it.
fn referenced_by_changed_jobs(old: &ClusterState, new: &ClusterState) -> Vec<InstanceUuid> {
    let mut instances = Vec::new();
    for (state, other) in [(old, new), (new, old)] {
        let jobs = state.unfinished.iter().filter(|job| !other.unfinished.contains(*job));
        for record in jobs.filter_map(|job| state.jobs.get(job)).flat_map(|job| &job.ops) {
            let mut op = record.input.op.clone();
            let names = op.referenced_names().instances;
            instances.extend(names.into_iter().filter_map(|name| state.instance_names.get(name)));
        }
    }
    instances
}

fn changed_guests(old: &ObservedNode, new: &ObservedNode) -> Vec<InstanceUuid> {
    let changed = new.guests.iter().filter(|(id, report)| old.guests.get(id) != Some(report));
    let gone = old.guests.keys().filter(|id| !new.guests.contains_key(id));
    let unreadable = old.unreadable.keys().chain(new.unreadable.keys());
    changed.map(|(id, _)| id).chain(gone).chain(unreadable).copied().collect()
}
