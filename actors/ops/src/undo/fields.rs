//! Compares two versions of an object, field by field.
//!
//! An object is compared as users configure it: without what the cluster derives or counts, and
//! with each tag, device and rule set as a field of its own. So two jobs only conflict if they are
//! about the same thing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use gantry_engine::state::{ChangeRecord, ClusterState};
use gantry_model::config::{Cluster, Instance, Network, Node, NodeGroup};
use gantry_model::ids::JobId;
use gantry_model::objects::ObjectRef;
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

/// A version of an object that the history records.
#[derive(Clone, Debug)]
pub(super) enum Object {
    Cluster(Arc<Cluster>),
    Group(Arc<NodeGroup>),
    Network(Arc<Network>),
    Node(Arc<Node>),
    Instance(Arc<Instance>),
}

/// One change of one object.
#[derive(Clone, Debug)]
pub struct Edit {
    pub(super) uuid: Uuid,
    /// `None` if no job has made it.
    pub(super) job: Option<JobId>,
    pub(super) before: Option<Object>,
    pub(super) after: Option<Object>,
}

impl Edit {
    /// The changes in a record of the history. `after` is the state that it has led to.
    #[must_use]
    pub fn from_record(record: &ChangeRecord, after: &ClusterState) -> Vec<Self> {
        let mut edits = Vec::new();
        let mut add =
            |uuid, before, after| edits.push(Self { uuid, job: record.author.job, before, after });
        if let Some(old) = &record.cluster {
            add(
                old.uuid.0,
                Some(Object::Cluster(Arc::clone(old))),
                after.cluster.clone().map(Object::Cluster),
            );
        }
        for (id, old) in &record.groups {
            add(
                id.0,
                old.clone().map(Object::Group),
                after.groups.get(id).cloned().map(Object::Group),
            );
        }
        for (id, old) in &record.networks {
            add(
                id.0,
                old.clone().map(Object::Network),
                after.networks.get(id).cloned().map(Object::Network),
            );
        }
        for (id, old) in &record.nodes {
            add(
                id.0,
                old.clone().map(Object::Node),
                after.nodes.get(id).cloned().map(Object::Node),
            );
        }
        for (id, old) in &record.instances {
            add(
                id.0,
                old.clone().map(Object::Instance),
                after.instances.get(id).cloned().map(Object::Instance),
            );
        }
        edits
    }
}

impl Object {
    pub(super) fn reference(&self) -> ObjectRef {
        match self {
            Self::Cluster(_) => ObjectRef::Cluster,
            Self::Group(group) => ObjectRef::Group(group.name.clone()),
            Self::Network(network) => ObjectRef::Network(network.name.clone()),
            Self::Node(node) => ObjectRef::Node(node.name.clone()),
            Self::Instance(instance) => ObjectRef::Instance(instance.name.clone()),
        }
    }

    /// Names it as its users do.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Cluster(_) => "the cluster".to_owned(),
            Self::Instance(instance) => {
                let name =
                    instance.deleted.as_ref().map_or(&instance.name, |deleted| &deleted.name);
                format!("instance {name}")
            }
            other => other.reference().to_string(),
        }
    }

    fn fields(&self) -> Value {
        match self {
            Self::Cluster(cluster) => {
                let mut fields = stored_fields(cluster, &cluster.tags);
                // The creation of an instance records where it has left a copy of its image.
                fields["images"] = Value::Null;
                lift(&mut fields, "settings");
                fields
            }
            Self::Group(group) => {
                let mut fields = stored_fields(group, &group.tags);
                lift(&mut fields, "settings");
                fields
            }
            Self::Network(network) => network_fields(network),
            Self::Node(node) => stored_fields(node, &node.tags),
            Self::Instance(instance) => instance_fields(instance),
        }
    }
}

fn stored_fields(object: &impl Serialize, tags: &[String]) -> Value {
    let mut fields = json!(object);
    (fields["serial"], fields["mtime"]) = (Value::Null, Value::Null);
    fields["tags"] = tag_fields(tags);
    fields
}

fn tag_fields(tags: &[String]) -> Value {
    tags.iter().map(|tag| (tag.as_str(), true)).collect()
}

/// Moves the fields of a part up by one level, where the opcodes have them.
fn lift(fields: &mut Value, part: &str) {
    let Value::Object(lifted) = fields[part].take() else { return };
    for (name, value) in lifted {
        fields[name] = value;
    }
}

fn network_fields(network: &Network) -> Value {
    let mut fields = stored_fields(network, &network.tags);
    lift(&mut fields, "options");
    let forwards = network.private.iter().flat_map(|private| &private.forwards);
    fields["forwards"] =
        forwards.map(|forward| (forward.port.to_string(), json!(forward))).collect();
    fields["private"] = Value::Null;
    fields
}

fn instance_fields(instance: &Instance) -> Value {
    let deleted = instance.deleted.as_deref();
    let nics =
        instance.reserved_nics().map(|nic| (nic.uuid, json!([nic.network, nic.to_request(None)])));
    let disks = instance.disks.iter().map(|disk| (disk.stable_id(), disk.to_request()));
    let settings = instance.settings.all_rows();
    json!({
        "name": deleted.map_or(&instance.name, |deleted| &deleted.name),
        "deleted": deleted.is_some(),
        "admin_state": deleted.map_or(instance.admin_state, |deleted| deleted.admin_state),
        "nodes": [Some(instance.primary), instance.secondary],
        "os": instance.os,
        "osparams": instance.osparams,
        "hvparams": instance.hvparams.rows(),
        "beparams": instance.beparams.rows(),
        "settings": BTreeMap::from(settings),
        "tags": tag_fields(&instance.tags),
        "disk_template": instance.disk_template,
        "disks": BTreeMap::from_iter(disks),
        "interfaces": BTreeMap::from_iter(nics),
        "display_port": instance.network_port,
    })
}

/// A field that differs between two versions.
#[derive(Clone, Debug)]
pub(super) struct Field {
    /// Such as `["beparams", "maxmem"]`; empty for a whole object.
    pub(super) path: Vec<String>,
    /// Its value in the older version; null if it had none.
    pub(super) old: Value,
}

impl Field {
    pub(super) fn is_in(&self, part: &str) -> bool {
        self.path.first().is_some_and(|first| first == part)
    }

    /// Whether they are the same, or one is a part of the other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.path.iter().zip(&other.path).all(|(own, theirs)| own == theirs)
    }

    pub(super) fn segments(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.segments()[..] {
            ["admin_state"] => f.write_str("the wanted state"),
            ["disks", ..] => f.write_str("a disk"),
            ["interfaces", ..] => f.write_str("an interface"),
            ["tags", tag] => write!(f, "the tag {tag}"),
            ["beparams" | "hvparams" | "settings", name] => f.write_str(name),
            _ => f.write_str(&self.path.join(".")),
        }
    }
}

pub(super) fn changed_fields(old: Option<&Object>, new: Option<&Object>) -> Vec<Field> {
    let mut changed = Vec::new();
    match (old, new) {
        (Some(old), Some(new)) => compare(Vec::new(), &old.fields(), &new.fields(), &mut changed),
        (None, None) => {}
        _ => changed.push(Field { path: Vec::new(), old: Value::Null }),
    }
    changed
}

fn compare(path: Vec<String>, old: &Value, new: &Value, changed: &mut Vec<Field>) {
    if old == new {
        return;
    }
    // An empty map is often left out. A device or a connection that is missing is one field.
    let is_map = |value: &Value| value.is_object() || (value.is_null() && path.len() == 1);
    if !is_map(old) || !is_map(new) {
        return changed.push(Field { path, old: old.clone() });
    }
    let maps = [old, new].into_iter().filter_map(Value::as_object);
    for key in BTreeSet::from_iter(maps.flat_map(|map| map.keys())) {
        compare([&path[..], std::slice::from_ref(key)].concat(), &old[key], &new[key], changed);
    }
}

/// The old value of a parameter, as opcodes take it.
pub(super) fn as_parameter(value: &Value) -> String {
    match value {
        Value::Null => gantry_model::opcodes::PARAMETER_DEFAULT.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
