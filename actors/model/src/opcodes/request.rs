//! An opcode as it is submitted: with its priority, reasons and dependencies.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::OpCode;
use crate::ids::{DiskUuid, InstanceUuid, JobId, NodeUuid};
use crate::jobs::Origin;
use crate::names::{InstanceName, NodeName};
use crate::opcodes::JobStatus;
use crate::reasons::Reason;

/// The highest priority of a job; lower numbers are more urgent.
pub const PRIORITY_HIGHEST: i8 = -20;
/// The lowest priority of a job.
pub const PRIORITY_LOWEST: i8 = 19;

/// The priorities that may be submitted: high, normal and low. Other values are only reached by
/// changing the priority of an existing job.
pub const PRIORITIES_SUBMITTED: [i8; 3] = [-10, 0, 10];

/// A dependency on another job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Dependency {
    /// The other job; 0 if `back` is set.
    pub job: JobId,
    /// The final statuses that satisfy the dependency; empty means any.
    pub states: Vec<JobStatus>,
    /// A relative dependency: the job N IDs before this one. It is replaced by `job` once this job
    /// has an ID.
    pub back: Option<u32>,
}

impl Dependency {
    /// A dependency on a job with a known ID.
    #[must_use]
    pub fn on_job(job: JobId, states: Vec<JobStatus>) -> Self {
        Self { job, states, back: None }
    }

    /// Makes a relative dependency of the job `own` absolute; `None` if no such job can exist.
    #[must_use]
    pub fn resolve(&self, own: JobId) -> Option<Self> {
        let job = match self.back {
            None => self.job,
            Some(0) => return None,
            Some(back) => JobId(own.0.checked_sub(u64::from(back)).filter(|job| *job > 0)?),
        };
        Some(Self::on_job(job, self.states.clone()))
    }
}

/// A precondition that must hold once an opcode has its locks. Usually a client passed a UUID next
/// to a name, and the name must still refer to that object. Ganeti's JSON format can express only
/// `Instance` and `Node`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Precondition {
    /// The primary node of an instance is out of service.
    PrimaryOut {
        instance: InstanceName,
        /// Whether it is offline, rather than drained.
        offline: bool,
    },
    /// An object has not changed since a client read it.
    Unchanged(crate::objects::Expectation),
    /// The disk at this index has this UUID.
    Disk { instance: InstanceName, index: u32, uuid: DiskUuid },
    /// An instance has the tag that permits the user to operate it.
    Tagged { instance: InstanceName, tag: String },
    /// An instance's primary node is in the group that permits the user to operate it.
    InGroup { instance: InstanceName, group: String },
    /// The opcode is one that this user may request in this project.
    Member { project: crate::names::ProjectName, user: crate::accounts::UserName },
    /// The instance with this name has this UUID.
    Instance { name: InstanceName, uuid: InstanceUuid },
    /// The node with this name has this UUID.
    Node { name: NodeName, uuid: NodeUuid },
    /// The cluster has a bin. The user has been told that what this opcode deletes goes there.
    HasBin,
}

/// The parameters that all opcodes have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpCommon {
    /// Stop after the check.
    pub dry_run: bool,
    /// Lower is more urgent.
    pub priority: i8,
    /// Jobs that must end first.
    pub depends: Vec<Dependency>,
    /// Free text.
    pub comment: Option<String>,
    /// Who or what has submitted it. The first opcode of a job decides for the job.
    pub origin: Origin,
    /// Who asked for it and why, for people and for job filters.
    pub reason: Vec<Reason>,
    /// The verbosity of hooks and OS scripts.
    pub debug_level: u32,
    /// Preconditions, such as UUIDs that were passed next to names.
    pub expected: Vec<Precondition>,
}

/// An opcode as submitted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpRequest {
    pub op: OpCode,
    pub common: OpCommon,
}

impl OpRequest {
    /// The opcode's own parameters and those that every opcode has, in one object as in Ganeti.
    #[must_use]
    pub fn input_fields(&self) -> Value {
        let mut op = self.op.clone();
        op.redact();
        let mut fields = encode_fields(&op);
        if let Some(secret) = op.secret_params() {
            // No opcode has more than one field with secret parameters.
            let field = if matches!(self.op, OpCode::RepositorySet(_)) {
                "secrets"
            } else {
                "osparams_secret"
            };
            fields.insert(field.to_owned(), json!(secret.redacted()));
        }
        let unsupported =
            op.unsupported_fields().into_iter().filter(|field| !field.value.is_null());
        fields.extend(unsupported.map(|field| (field.name.to_owned(), field.value)));
        let OpCommon {
            dry_run,
            priority,
            depends,
            comment,
            origin: _,
            reason,
            debug_level,
            expected,
        } = &self.common;
        let depends: Vec<Value> = depends
            .iter()
            .map(|dependency| {
                let states: Vec<&str> =
                    dependency.states.iter().map(|status| status.as_str()).collect();
                match dependency.back {
                    Some(back) => json!([-i64::from(back), states]),
                    None => json!([dependency.job, states]),
                }
            })
            .collect();
        let reason: Vec<Value> =
            reason.iter().map(|reason| json!([reason.source, reason.text, reason.at_ns])).collect();
        fields.insert("OP_ID".to_owned(), json!(self.op.op_id()));
        fields.insert("comment".to_owned(), json!(comment));
        fields.insert("debug_level".to_owned(), json!(debug_level));
        let depends = if depends.is_empty() { Value::Null } else { depends.into() };
        fields.insert("depends".to_owned(), depends);
        fields.insert("dry_run".to_owned(), json!(dry_run));
        fields.insert("priority".to_owned(), json!(priority));
        fields.insert("reason".to_owned(), Value::Array(reason));
        let refs = op.field_refs();
        for expected in expected {
            let (field, uuid) = match expected {
                Precondition::Instance { name, uuid } => {
                    (find_field_with_name(&refs.instances, name), json!(uuid))
                }
                Precondition::PrimaryOut { .. }
                | Precondition::Unchanged(_)
                | Precondition::Disk { .. }
                | Precondition::Tagged { .. }
                | Precondition::Member { .. }
                | Precondition::HasBin
                | Precondition::InGroup { .. } => continue,
                Precondition::Node { name, uuid } => {
                    (find_field_with_name(&refs.nodes, name), json!(uuid))
                }
            };
            let Some(uuid_field) = field.and_then(uuid_field_for) else { continue };
            match fields.get_mut(uuid_field) {
                Some(Value::Array(uuids)) => uuids.push(uuid),
                _ if uuid_field.ends_with('s') => {
                    fields.insert(uuid_field.to_owned(), Value::Array(vec![uuid]));
                }
                _ => {
                    fields.insert(uuid_field.to_owned(), uuid);
                }
            }
        }
        Value::Object(fields)
    }
}

fn find_field_with_name<N: PartialEq>(
    named: &[(&'static str, &mut N)],
    name: &N,
) -> Option<&'static str> {
    named.iter().find(|(_, other)| **other == *name).map(|(field, _)| *field)
}

/// Ganeti's UUID field that belongs to the name field `name_field`. Panics if there is none.
pub(super) fn required_uuid_field(name_field: &str) -> &'static str {
    uuid_field_for(name_field)
        .expect("only fields that have a UUID field are read with their UUIDs")
}

/// Ganeti's UUID field that belongs to `name_field`, if there is one.
fn uuid_field_for(name_field: &str) -> Option<&'static str> {
    Some(match name_field {
        "instance_name" => "instance_uuid",
        "node_name" => "node_uuid",
        "keep_node" => "keep_node_uuid",
        "node_names" | "nodes" => "node_uuids",
        "on_nodes" => "on_node_uuids",
        "pnode" => "pnode_uuid",
        "remote_node" => "remote_node_uuid",
        "snode" => "snode_uuid",
        "src_node" => "src_node_uuid",
        "target_node" => "target_node_uuid",
        _ => return None,
    })
}

/// The fields of an opcode, which is encoded as `{"OP_ID": {parameters}}`.
fn encode_fields(op: &OpCode) -> Map<String, Value> {
    match serde_json::to_value(op).expect("opcodes are plain values") {
        Value::Object(mut wrapper) => match wrapper.remove(op.op_id()) {
            Some(Value::Object(fields)) => fields,
            _ => Map::new(),
        },
        _ => Map::new(),
    }
}

impl<T: Into<OpCode>> From<T> for OpRequest {
    fn from(op: T) -> Self {
        Self { op: op.into(), common: OpCommon::default() }
    }
}

/// A job to be submitted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewJob {
    /// Never empty.
    pub ops: Vec<OpRequest>,
}
