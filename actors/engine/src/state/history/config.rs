//! Reconstructs earlier configurations from the history.
//!
//! Each entry that changes objects writes their old values to the history. Undoing these records,
//! newest first, yields any earlier configuration. Jobs, locks, filters, tokens and secrets are not
//! recorded.

use std::sync::Arc;

use gantry_model::config::{Cluster, Instance, Network, Node, NodeGroup};
use gantry_model::ids::{GroupUuid, InstanceUuid, JobId, NetworkUuid, NodeUuid};
use gantry_model::jobs::JobRecord;
use gantry_model::messages::Author;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use crate::state::ClusterState;

/// Maximum number of characters kept from a text in the reason trail. The text is repeated in every
/// change that the job makes, and the job itself has the full text.
const TEXT_CHARS_MAX: usize = 200;

/// The previous values of objects; `None` for an object that did not exist.
pub(super) type OldValues<K, T> = Vec<(K, Option<Arc<T>>)>;

/// The old values that one log entry replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeRecord {
    pub author: Author,
    /// The previous master, if another node took over.
    pub master: Option<NodeUuid>,
    pub cluster: Option<Arc<Cluster>>,
    pub groups: OldValues<GroupUuid, NodeGroup>,
    pub networks: OldValues<NetworkUuid, Network>,
    pub nodes: OldValues<NodeUuid, Node>,
    pub instances: OldValues<InstanceUuid, Instance>,
}

impl ClusterState {
    /// The old values of the objects that differ from `before`; `None` if none does. The two states
    /// share unchanged data, so the cost does not depend on the size of the cluster.
    pub(in crate::state) fn change_since(
        &self,
        before: &Self,
        job: Option<JobId>,
    ) -> Option<ChangeRecord> {
        let change = ChangeRecord {
            author: Author::default(),
            master: before.master.filter(|_| before.master != self.master),
            cluster: before.cluster.clone().filter(|_| before.cluster != self.cluster),
            groups: old_values(&before.groups, &self.groups),
            networks: old_values(&before.networks, &self.networks),
            nodes: old_values(&before.nodes, &self.nodes),
            instances: old_values(&before.instances, &self.instances),
        };
        (change != ChangeRecord::default()).then(|| {
            let job = job.and_then(|job| before.jobs.get(&job));
            ChangeRecord { author: job.map(|job| author_of(job)).unwrap_or_default(), ..change }
        })
    }

    /// Reverts the most recent change. The result is for display only: never apply entries to it.
    pub fn undo(&mut self, change: &ChangeRecord) {
        self.master = change.master.or(self.master);
        self.cluster = change.cluster.clone().or(self.cluster.take());
        restore(&mut self.groups, &change.groups);
        restore(&mut self.networks, &change.networks);
        for (id, _) in &change.nodes {
            self.nodes.get(id).and_then(|node| self.node_names.remove(&node.name));
        }
        for (id, _) in &change.instances {
            if let Some(current) = self.instances.get(id).cloned() {
                self.instance_names.remove(&current.name);
                self.release_resources(&current);
            }
        }
        restore(&mut self.nodes, &change.nodes);
        restore(&mut self.instances, &change.instances);
        for node in change.nodes.iter().filter_map(|(_, old)| old.as_ref()) {
            self.node_names.insert(node.name.clone(), node.uuid);
        }
        for instance in change.instances.iter().filter_map(|(_, old)| old.as_ref()) {
            self.instance_names.insert(instance.name.clone(), instance.uuid);
            // Ignore a conflict: an instance that is being created may have reserved the address.
            let _taken = self.reserve_resources(instance);
        }
    }
}

/// The submitter of a job, with the summary and reason of its current opcode.
#[must_use]
pub fn author_of(job: &JobRecord) -> Author {
    let op = job.ops.iter().find(|op| op.end.is_none()).or(job.ops.last());
    let trail = op.map_or(&[][..], |op| &op.input.common.reason);
    let truncate = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect::<String>();
    let reason = trail.iter().find(|reason| reason.source == "gnt:user");
    let program = || {
        trail
            .iter()
            .find(|reason| reason.source != "gnt:user")
            .map(|reason| truncate(&reason.source))
    };
    Author {
        job: Some(job.id),
        summary: op.map(|op| op.input.op.summary()).unwrap_or_default(),
        user: job.origin().user().map(truncate).or_else(program).unwrap_or_default(),
        reason: reason.map(|reason| truncate(&reason.text)),
    }
}

fn old_values<K: Ord + Copy, T: Eq>(
    old: &OrdMap<K, Arc<T>>,
    new: &OrdMap<K, Arc<T>>,
) -> OldValues<K, T> {
    let old_value = |item| match item {
        DiffItem::Add(id, _) => (*id, None),
        DiffItem::Update { old: (id, old), .. } | DiffItem::Remove(id, old) => {
            (*id, Some(Arc::clone(old)))
        }
    };
    if old.ptr_eq(new) { Vec::new() } else { old.diff(new).map(old_value).collect() }
}

fn restore<K: Ord + Copy, T>(objects: &mut OrdMap<K, Arc<T>>, old: &OldValues<K, T>) {
    for (id, old) in old {
        match old {
            Some(old) => objects.insert(*id, Arc::clone(old)),
            None => objects.remove(id),
        };
    }
}
