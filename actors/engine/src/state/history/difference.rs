//! Human-readable differences between two versions of the configuration.
//!
//! Jobs, locks, tokens, secrets, serial numbers and modification times are not compared.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::config::images::Image;
use gantry_model::config::{Cluster, Instance, InstanceSettings, Network, Node, NodeGroup};
use gantry_model::jobs::plan::{ChangedObject, PlannedChange};
use gantry_model::params::REDACTED;
use imbl::OrdMap;
use serde::Serialize;
use serde_json::{Map, Value};

use super::config::OldValues;
use crate::state::{ChangeRecord, ClusterState};

/// Fields that jobs use internally. The history leaves them out.
const BOOKKEEPING_FIELDS: [&str; 4] = ["run_epoch", "grants", "open_migration", "unstopped"];

/// Fields that only indicate that something has changed.
const COUNTER_FIELDS: [&str; 2] = ["serial", "mtime"];

impl ClusterState {
    /// Lists the configuration differences between this state and `later`, object by object.
    ///
    /// # Errors
    /// If an object cannot be encoded as JSON, which would also make a snapshot impossible.
    pub fn differences(&self, later: &Self) -> Result<Vec<PlannedChange>, serde_json::Error> {
        let mut changes = Vec::new();
        if self.destroyed != later.destroyed {
            changes.push(PlannedChange {
                object: ChangedObject::Cluster,
                field: "destroyed".to_owned(),
                before: self.destroyed.into(),
                after: later.destroyed.into(),
            });
        }
        compare_clusters(self.cluster.as_ref(), later.cluster.as_ref(), &mut changes)?;
        compare_all(&self.groups, &later.groups, group_object, &mut changes)?;
        compare_all(&self.networks, &later.networks, network_object, &mut changes)?;
        compare_all(&self.nodes, &later.nodes, node_object, &mut changes)?;
        compare_all(&self.instances, &later.instances, instance_object, &mut changes)?;
        changes.iter_mut().for_each(redact);
        changes.iter_mut().try_for_each(fill_in_default_settings)?;
        Ok(changes)
    }

    /// Describes the change that led to this state, with names instead of IDs.
    ///
    /// # Errors
    /// The same as for [`ClusterState::differences`].
    pub fn describe_change(
        &self,
        change: &ChangeRecord,
    ) -> Result<Vec<PlannedChange>, serde_json::Error> {
        let mut changes = Vec::new();

        if let (Some(old), Some(new)) = (change.master, self.master) {
            let before = self.name_of_node(old).into();
            let after = self.name_of_node(new).into();
            changes.push(PlannedChange {
                object: ChangedObject::Cluster,
                field: "master".into(),
                before,
                after,
            });
        }
        if let Some(old) = &change.cluster {
            compare_clusters(Some(old), self.cluster.as_ref(), &mut changes)?;
        }
        compare_replaced(&change.groups, &self.groups, group_object, &mut changes)?;
        compare_replaced(&change.networks, &self.networks, network_object, &mut changes)?;
        compare_replaced(&change.nodes, &self.nodes, node_object, &mut changes)?;
        compare_replaced(&change.instances, &self.instances, instance_object, &mut changes)?;
        changes.retain(|change| !BOOKKEEPING_FIELDS.contains(&change.field.as_str()));
        changes.iter_mut().for_each(redact);
        changes.iter_mut().try_for_each(fill_in_default_settings)?;
        let mut details = Vec::new();
        for change in changes {
            split_into_details(change, &mut details);
        }
        for change in &mut details {
            self.replace_ids_with_names(&mut change.before);
            self.replace_ids_with_names(&mut change.after);
        }
        Ok(details)
    }

    /// Replaces an object ID, a list of IDs, or the `node` of an object with names.
    pub fn replace_ids_with_names(&self, value: &mut Value) {
        if let Some(node) = value.get_mut("node") {
            self.replace_ids_with_names(node);
        } else if let Value::Array(items) = value {
            for item in items {
                self.replace_ids_with_names(item);
            }
        } else if let Some(name) = value.as_str().and_then(|id| self.name_of(id.parse().ok()?)) {
            *value = name.into();
        }
    }
}

fn group_object(group: &NodeGroup) -> ChangedObject {
    ChangedObject::Group(group.name.to_string())
}

fn network_object(network: &Network) -> ChangedObject {
    ChangedObject::Network(network.name.to_string())
}

fn node_object(node: &Node) -> ChangedObject {
    ChangedObject::Node(node.name.to_string())
}

fn instance_object(instance: &Instance) -> ChangedObject {
    ChangedObject::Instance(instance.name.to_string())
}

/// Splits a change into one change per differing nested value, such as `beparams.maxmem`.
fn split_into_details(change: PlannedChange, details: &mut Vec<PlannedChange>) {
    let keys: BTreeSet<String> = match (&change.before, &change.after) {
        _ if change.before == change.after => BTreeSet::new(),
        (Value::Object(old), Value::Object(new)) => old.keys().chain(new.keys()).cloned().collect(),
        (Value::Array(old), Value::Array(new)) if old.iter().chain(new).all(Value::is_object) => {
            (0..old.len().max(new.len())).map(|index| index.to_string()).collect()
        }
        _ => BTreeSet::new(),
    };
    for key in &keys {
        let child_of = |parent: &Value| {
            let child = parent.get(key).or_else(|| parent.get(key.parse::<usize>().ok()?));
            child.cloned().unwrap_or_default()
        };
        let before = child_of(&change.before);
        let after = child_of(&change.after);
        if before != after {
            let object = change.object.clone();
            let field = format!("{}.{key}", change.field);
            split_into_details(PlannedChange { object, field, before, after }, details);
        }
    }
    if keys.is_empty() {
        details.push(change);
    }
}

/// Default settings are not stored, so the first change would seem to set all of them.
fn fill_in_default_settings(change: &mut PlannedChange) -> Result<(), serde_json::Error> {
    if matches!(change.object, ChangedObject::Instance(_)) && change.field == "settings" {
        for side in [&mut change.before, &mut change.after] {
            if side.is_null() {
                *side = serde_json::to_value(InstanceSettings::default())?;
            }
        }
    }
    Ok(())
}

/// Redacts secret values. The fact that they differ stays visible.
fn redact(change: &mut PlannedChange) {
    const PRIVATE: &str = "osparams_private";
    for value in [&mut change.before, &mut change.after] {
        redact_links(value);
        let private = match change.field.as_str() {
            "" => value.get_mut(PRIVATE),
            PRIVATE => Some(value),
            _ => None,
        };
        if let Some(private) = private.and_then(Value::as_object_mut) {
            for secret in private.values_mut() {
                *secret = REDACTED.into();
            }
        }
    }
}

/// Redacts the secrets in the replication links of disks.
fn redact_links(value: &mut Value) {
    if let Some(secret) = value.pointer_mut("/link/salt") {
        *secret = REDACTED.into();
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(redact_links),
        Value::Object(fields) => fields.values_mut().for_each(redact_links),
        _ => {}
    }
}

fn compare_all<K: Ord + Clone, T: Serialize>(
    before: &OrdMap<K, Arc<T>>,
    after: &OrdMap<K, Arc<T>>,
    name: impl Fn(&T) -> ChangedObject,
    changes: &mut Vec<PlannedChange>,
) -> Result<(), serde_json::Error> {
    for (key, old) in before {
        compare(Some(old), after.get(key), &name, changes)?;
    }
    for (_, new) in after.iter().filter(|(key, _)| !before.contains_key(*key)) {
        compare(None, Some(new), &name, changes)?;
    }
    Ok(())
}

fn compare_replaced<K: Ord, T: Serialize>(
    before: &OldValues<K, T>,
    after: &OrdMap<K, Arc<T>>,
    name: impl Fn(&T) -> ChangedObject,
    changes: &mut Vec<PlannedChange>,
) -> Result<(), serde_json::Error> {
    before.iter().try_for_each(|(key, old)| compare(old.as_ref(), after.get(key), &name, changes))
}

/// Compares the cluster objects. Each image is reported as a separate object.
fn compare_clusters(
    before: Option<&Arc<Cluster>>,
    after: Option<&Arc<Cluster>>,
    changes: &mut Vec<PlannedChange>,
) -> Result<(), serde_json::Error> {
    let mut cluster_changes = Vec::new();
    compare(before, after, |_| ChangedObject::Cluster, &mut cluster_changes)?;
    changes.extend(cluster_changes.into_iter().filter(|change| change.field != "images"));
    let [old, new] = [before, after].map(|cluster| {
        let images = cluster.iter().flat_map(|cluster| &cluster.images);
        images
            .map(|image| (image.uuid, Arc::new(image.clone())))
            .collect::<OrdMap<gantry_model::ids::ImageUuid, _>>()
    });
    compare_all(&old, &new, |image: &Image| ChangedObject::Image(image.name.to_string()), changes)
}

fn compare<T: Serialize>(
    before: Option<&Arc<T>>,
    after: Option<&Arc<T>>,
    name: impl Fn(&T) -> ChangedObject,
    changes: &mut Vec<PlannedChange>,
) -> Result<(), serde_json::Error> {
    match (before, after) {
        // The two states share unchanged objects.
        (Some(old), Some(new)) if Arc::ptr_eq(old, new) => {}
        (Some(old), Some(new)) => {
            let old_fields = to_fields(old.as_ref())?;
            let new_fields = to_fields(new.as_ref())?;
            let added = new_fields.keys().filter(|field| !old_fields.contains_key(*field));
            for field in old_fields.keys().chain(added) {
                let value = |object_fields: &Map<String, Value>| {
                    object_fields.get(field).cloned().unwrap_or_default()
                };
                let before = value(&old_fields);
                let after = value(&new_fields);
                if before != after && !COUNTER_FIELDS.contains(&field.as_str()) {
                    let object = name(new.as_ref());
                    let field = field.clone();
                    changes.push(PlannedChange { object, field, before, after });
                }
            }
        }
        (None, None) => {}
        (old, new) => {
            let Some(present) = old.or(new) else { return Ok(()) };
            let value = |version: Option<&Arc<T>>| match version {
                Some(object) => to_fields(object.as_ref()).map(Value::Object),
                None => Ok(Value::Null),
            };
            let object = name(present.as_ref());
            let field = String::new();
            changes.push(PlannedChange { object, field, before: value(old)?, after: value(new)? });
        }
    }
    Ok(())
}

fn to_fields<T: Serialize>(object: &T) -> Result<Map<String, Value>, serde_json::Error> {
    Ok(match serde_json::to_value(object)? {
        Value::Object(fields) => fields,
        other => Map::from_iter([(String::new(), other)]),
    })
}
