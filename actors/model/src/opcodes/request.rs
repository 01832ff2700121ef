//! An opcode as it is submitted: with its priority, reasons and dependencies.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::OpCode;
use crate::ids::{InstanceUuid, JobId, NodeUuid};
use crate::names::{InstanceName, NodeName};
use crate::opcodes::JobStatus;
use crate::reasons::Reason;

/// Highest urgency of a job (row Q30); lower numbers are more urgent.
pub const PRIORITY_HIGHEST: i8 = -20;
/// Lowest urgency of a job (row Q30).
pub const PRIORITY_LOWEST: i8 = 19;

/// The urgencies that may be submitted (O93): high, normal, low. Others come by changing that of a
/// job, which is asked of the few that need it.
pub const PRIORITIES_SUBMITTED: [i8; 3] = [-10, 0, 10];

/// A dependency on another job (O94, Q33).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Dependency {
    /// The other job; 0 where `back` says which.
    pub job: JobId,
    /// End states that satisfy it; none means any.
    pub states: Vec<JobStatus>,
    /// So many numbers before the job's own, which is not known before it is submitted. A job that
    /// has its number has `job` in place of it.
    pub back: Option<u32>,
}

impl Dependency {
    /// On a job that has its number.
    #[must_use]
    pub fn on(job: JobId, states: Vec<JobStatus>) -> Self {
        Self { job, states, back: None }
    }

    /// The same for the job of this number; nothing if there can be no such other job.
    #[must_use]
    pub fn resolved(&self, own: JobId) -> Option<Self> {
        let job = match self.back {
            None => self.job,
            Some(0) => return None,
            Some(back) => JobId(own.0.checked_sub(u64::from(back)).filter(|job| *job > 0)?),
        };
        Some(Self::on(job, self.states.clone()))
    }
}

/// What must still hold when an opcode has its locks. Usually that is an id that was given beside
/// the name of something: what has that name must be it (O97).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Expected {
    /// The primary node of an instance is out of service. Ganeti's form of opcodes cannot say this.
    PrimaryOut {
        instance: InstanceName,
        /// Whether it is offline, rather than drained.
        offline: bool,
    },
    /// An instance has not changed since a client read it. Ganeti's form cannot say this either.
    Serial { instance: InstanceName, uuid: InstanceUuid, serial: u64 },
    /// An instance has the tag for which a user may act on it. Nor can it say this.
    Tagged { instance: InstanceName, tag: String },
    /// The same for the name of the group of its primary node.
    InGroup { instance: InstanceName, group: String },
    /// Of an instance.
    Instance {
        /// Its name.
        name: InstanceName,
        /// Its id.
        uuid: InstanceUuid,
    },
    /// Of a node.
    Node {
        /// Its name.
        name: NodeName,
        /// Its id.
        uuid: NodeUuid,
    },
}

/// What every opcode takes (O90–O97).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpCommon {
    /// Stop after the check.
    pub dry_run: bool,
    /// Urgency.
    pub priority: i8,
    /// Jobs that must end first.
    pub depends: Vec<Dependency>,
    /// Free text.
    pub comment: Option<String>,
    /// Who asked for it and why.
    pub reason: Vec<Reason>,
    /// How much hooks and scripts of an OS say; nothing of them is run yet.
    pub debug_level: u32,
    /// Ids that were given beside names.
    pub expected: Vec<Expected>,
}

/// An opcode as submitted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpRequest {
    /// What to do.
    pub op: OpCode,
    /// And how.
    pub common: OpCommon,
}

impl OpRequest {
    /// The opcode's own parameters and those that every opcode has, in one object as in Ganeti.
    #[must_use]
    pub fn input_fields(&self) -> Value {
        let mut op = self.op.clone();
        op.redact();
        let mut fields = encoded(&op);
        if let Some(secret) = op.secret_params() {
            // No opcode has two such fields.
            let field = if matches!(self.op, OpCode::RepositorySet(_)) {
                "secrets"
            } else {
                "osparams_secret"
            };
            fields.insert(field.to_owned(), json!(secret.redacted()));
        }
        let lacking = op.lacking().into_iter().filter(|lacking| !lacking.value.is_null());
        fields.extend(lacking.map(|lacking| (lacking.name.to_owned(), lacking.value)));
        let OpCommon { dry_run, priority, depends, comment, reason, debug_level, expected } =
            &self.common;
        let depends: Vec<Value> = depends
            .iter()
            .map(|dependency| {
                let states: Vec<&str> = dependency.states.iter().map(|s| s.as_str()).collect();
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
        let found = op.found();
        for expected in expected {
            let (field, uuid) = match expected {
                Expected::Instance { name, uuid } => {
                    (field_of(&found.instances, name), json!(uuid))
                }
                Expected::PrimaryOut { .. }
                | Expected::Serial { .. }
                | Expected::Tagged { .. }
                | Expected::InGroup { .. } => continue,
                Expected::Node { name, uuid } => (field_of(&found.nodes, name), json!(uuid)),
            };
            let Some(twin) = field.and_then(twin_of) else { continue };
            match fields.get_mut(twin) {
                Some(Value::Array(uuids)) => uuids.push(uuid),
                _ if twin.ends_with('s') => {
                    fields.insert(twin.to_owned(), Value::Array(vec![uuid]));
                }
                _ => {
                    fields.insert(twin.to_owned(), uuid);
                }
            }
        }
        Value::Object(fields)
    }
}

fn field_of<N: PartialEq>(named: &[(&'static str, &mut N)], name: &N) -> Option<&'static str> {
    named.iter().find(|(_, other)| **other == *name).map(|(field, _)| *field)
}

/// The field of Ganeti for the id of what another field names (O97).
pub(super) fn id_field(named: &str) -> &'static str {
    twin_of(named).expect("only fields with such a twin are read with their ids")
}

/// The same for any field; a client may expect an id of what any field names.
fn twin_of(named: &str) -> Option<&'static str> {
    Some(match named {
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
fn encoded(op: &OpCode) -> Map<String, Value> {
    match serde_json::to_value(op).expect("opcodes are plain values") {
        Value::Object(mut one) => match one.remove(op.op_id()) {
            Some(Value::Object(own)) => own,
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

/// A job to be made.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewJob {
    /// Its opcodes; at least one.
    pub ops: Vec<OpRequest>,
}
