//! Parses opcodes in Ganeti's JSON format: one flat object with `OP_ID`, the opcode's parameters
//! and the common parameters.
//!
//! [`OpRequest::from_ganeti`] is the inverse of [`OpRequest::input_fields`]. It is meant for
//! clients' documents: every key must be known and have the right type, and errors name the key.
//!
//! The master checks on submission that the named objects exist and that the values make sense,
//! whatever format the opcode came in.

pub(super) mod spellings;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::declare::UnsupportedField;
use super::field::Field;
use super::request::required_uuid_field;
use super::{
    Dependency, InstanceCreate, OpCode, OpCommon, OpRequest, PARAMETER_DEFAULT,
    PRIORITIES_SUBMITTED, Precondition,
};
use crate::ids::{InstanceUuid, JobId, NodeUuid};
use crate::jobs::Origin;
use crate::names::{InstanceName, NodeName};
use crate::opcodes::JobStatus;
use crate::params::{PrivateParams, REDACTED, RawHvParams};
use crate::reasons::Reason;

/// Why a document is not a valid opcode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpJsonError {
    #[error("an opcode is a JSON object with an OP_ID, not {found}")]
    NotAnObject {
        /// The JSON type of the document.
        found: &'static str,
    },
    #[error("the OP_ID of the opcode is missing")]
    NoOpId,
    #[error("OP_ID {op_id:?} is not supported; supported: {known}")]
    UnknownOpId {
        op_id: String,
        /// All supported opcodes, separated by commas.
        known: String,
    },
    #[error("{op_id} has no field {field:?}, its fields are: {known}")]
    UnknownField {
        op_id: &'static str,
        field: String,
        /// The opcode's fields, separated by commas.
        known: String,
    },
    /// A required field is missing.
    #[error("{op_id} needs field {field:?}")]
    Missing { op_id: &'static str, field: &'static str },
    /// A value has the wrong type or is out of range.
    #[error("field {field:?} of {op_id}: {value} is not {expected}")]
    BadValue {
        op_id: &'static str,
        field: &'static str,
        /// The value, truncated.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// A value asks for a feature of Ganeti that Gantry does not support.
    #[error("field {field:?} of {op_id}: {value} is not available, only {only} is")]
    NotAvailable {
        op_id: &'static str,
        field: &'static str,
        /// The value, truncated.
        value: String,
        /// The only supported value.
        only: String,
    },
    /// The opcode belongs to the protocol of Ganeti's `move-instance`.
    #[error(
        "{op_id} does not support the remote export of Ganeti's move-instance; use `gnt-backup \
         move` between two Gantry clusters, or `gnt-backup export` and `gnt-backup import` to \
         exchange an instance with Ganeti"
    )]
    RemoteExport { op_id: &'static str },
}

/// How many characters of a value an error quotes: enough to recognize it, but not a screenful.
const QUOTED_CHARS_MAX: usize = 80;

fn quote_value(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

fn json_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// The fields of an opcode document, which are consumed one by one.
pub(super) struct GanetiFields {
    op_id: &'static str,
    remaining: Map<String, Value>,
    known: Vec<String>,
    expected: Vec<Precondition>,
}

type ParseResult<T> = Result<T, OpJsonError>;

impl GanetiFields {
    /// Removes and returns a field's value. `null` counts as missing.
    pub(super) fn take(&mut self, field: &'static str) -> Option<Value> {
        self.known.push(field.to_owned());
        self.remaining.remove(field).filter(|value| !value.is_null())
    }

    fn invalid_value(
        &self,
        field: &'static str,
        value: &Value,
        expected: impl Into<String>,
    ) -> OpJsonError {
        let op_id = self.op_id;
        let value = quote_value(value);
        OpJsonError::BadValue { op_id, field, value, expected: expected.into() }
    }

    /// Removes and parses a field's value, if it is present.
    pub(super) fn take_optional<T: Field>(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<T>> {
        let Some(value) = self.take(field) else { return Ok(None) };
        match T::deserialize(&value) {
            Ok(parsed) => Ok(Some(parsed)),
            // Include serde's error, which says which part is wrong.
            Err(error) if value.is_array() || value.is_object() => {
                Err(self.invalid_value(field, &value, format!("{}: {error}", T::expected())))
            }
            Err(_) => Err(self.invalid_value(field, &value, T::expected())),
        }
    }

    pub(super) fn require<T>(&self, field: &'static str, value: Option<T>) -> ParseResult<T> {
        value.ok_or(OpJsonError::Missing { op_id: self.op_id, field })
    }

    /// Checks that unsupported fields are missing or have a value that Gantry can honor.
    pub(super) fn check_unsupported(
        &mut self,
        unsupported: Vec<UnsupportedField>,
    ) -> ParseResult<()> {
        for UnsupportedField { name, value, accepts_any } in unsupported {
            let Some(actual) = self.take(name) else { continue };
            if accepts_any && json_type_name(&actual) != json_type_name(&value) {
                return Err(self.invalid_value(name, &actual, json_type_name(&value)));
            }
            if !accepts_any && actual != value {
                return Err(OpJsonError::NotAvailable {
                    op_id: self.op_id,
                    field: name,
                    value: quote_value(&actual),
                    only: value.to_string(),
                });
            }
        }
        Ok(())
    }

    /// Calls `set` with the name and text of each parameter, skipping `null` and `default`.
    pub(super) fn for_each_parameter<E: std::fmt::Display>(
        &mut self,
        field: &'static str,
        mut set: impl FnMut(&str, &str) -> Result<(), E>,
    ) -> ParseResult<()> {
        for (name, text) in self.take_changed_parameters(field)?.unwrap_or_default() {
            if text == PARAMETER_DEFAULT {
                continue;
            }
            if let Err(error) = set(&name, &text) {
                return Err(self.invalid_value(field, &text.into(), format!("accepted: {error}")));
            }
        }
        Ok(())
    }

    /// Parameters as text, by name. `null` becomes [`PARAMETER_DEFAULT`].
    pub(super) fn take_changed_parameters(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<BTreeMap<String, String>>> {
        self.take(field).map(|value| self.parameters_as_text(field, &value)).transpose()
    }

    /// Groups of parameters as text, for example one group for each disk template.
    pub(super) fn take_grouped_parameters(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<BTreeMap<String, BTreeMap<String, String>>>> {
        let Some(value) = self.take(field) else { return Ok(None) };
        self.parse_groups(field, &value, |group| self.parameters_as_text(field, group)).map(Some)
    }

    /// Reads each value of an object of objects.
    pub(super) fn parse_groups<T>(
        &self,
        field: &'static str,
        value: &Value,
        read: impl Fn(&Value) -> ParseResult<T>,
    ) -> ParseResult<BTreeMap<String, T>> {
        let Value::Object(groups) = value else {
            return Err(self.invalid_value(field, value, "an object of objects of parameters"));
        };
        groups.iter().map(|(name, group)| Ok((name.clone(), read(group)?))).collect()
    }

    /// A list of `OP_INSTANCE_CREATE` opcodes, in which `OP_ID` may be left out.
    pub(super) fn take_instance_creations(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Vec<InstanceCreate>> {
        const OP_ID: &str = "OP_INSTANCE_CREATE";
        let value = self.take(field).unwrap_or_else(|| Value::Array(Vec::new()));
        let invalid =
            |value: &Value| self.invalid_value(field, value, format!("a list of {OP_ID}"));
        let parse = |element: &Value| {
            let Some(object) = element.as_object() else {
                return Err(invalid(&json_type_name(element).into()));
            };
            let mut object = object.clone();
            let op_id = object.entry("OP_ID").or_insert_with(|| OP_ID.into()).clone();
            if op_id != OP_ID {
                return Err(invalid(&op_id));
            }
            match OpRequest::from_ganeti(&object.into())?.op {
                OpCode::InstanceCreate(op) => Ok(*op),
                _ => Err(invalid(&op_id)),
            }
        };
        let list = value.as_array().ok_or_else(|| invalid(&json_type_name(&value).into()))?;
        list.iter().map(parse).collect()
    }

    /// Converts an object of scalar parameters to text. `null` becomes [`PARAMETER_DEFAULT`].
    pub(super) fn parameters_as_text(
        &self,
        field: &'static str,
        value: &Value,
    ) -> ParseResult<BTreeMap<String, String>> {
        let Value::Object(params) = value else {
            return Err(self.invalid_value(field, value, "an object of parameters"));
        };
        let to_text = |(name, param): (&String, &Value)| {
            let text = match param {
                Value::Null => PARAMETER_DEFAULT.to_owned(),
                Value::String(text) => text.clone(),
                Value::Bool(_) | Value::Number(_) => param.to_string(),
                Value::Array(_) | Value::Object(_) => {
                    return Err(self.invalid_value(
                        field,
                        param,
                        format!("a value of parameter {name:?}"),
                    ));
                }
            };
            Ok((name.clone(), text))
        };
        params.iter().map(to_text).collect()
    }

    /// Parameters with their JSON types, by name, skipping `null` and `default`.
    pub(super) fn take_raw_hv_parameters(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<RawHvParams>> {
        let Some(mut value) = self.take(field) else { return Ok(None) };
        if let Value::Object(params) = &mut value {
            params.retain(|_, param| !param.is_null() && param != PARAMETER_DEFAULT);
        }
        match RawHvParams::deserialize_value(&value) {
            Some(params) => Ok(Some(params)),
            None => Err(self.invalid_value(field, &value, RawHvParams::expected())),
        }
    }

    /// Private parameters. Redacted values are refused, so that a displayed opcode cannot be
    /// resubmitted with placeholders instead of its values.
    pub(super) fn take_private_parameters(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<PrivateParams>> {
        let params: Option<PrivateParams> = self.take_optional(field)?;
        self.refuse_redacted(field, params.iter())?;
        Ok(params)
    }

    /// Private parameters, by OS.
    pub(super) fn take_private_parameters_by_os(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<BTreeMap<String, PrivateParams>>> {
        let by_os: Option<BTreeMap<String, PrivateParams>> = self.take_optional(field)?;
        self.refuse_redacted(field, by_os.iter().flat_map(BTreeMap::values))?;
        Ok(by_os)
    }

    fn refuse_redacted<'a>(
        &self,
        field: &'static str,
        mut params: impl Iterator<Item = &'a PrivateParams>,
    ) -> ParseResult<()> {
        if params.any(PrivateParams::is_redacted) {
            Err(self.invalid_value(field, &REDACTED.into(), "the value, which was taken out"))
        } else {
            Ok(())
        }
    }

    /// Parses a document that was assembled from several fields. `expected` is for the error.
    pub(super) fn parse_object<T: DeserializeOwned>(
        &self,
        field: &'static str,
        document: Value,
        expected: &str,
    ) -> ParseResult<T> {
        T::deserialize_value(&document)
            .ok_or_else(|| self.invalid_value(field, &document, expected))
    }

    /// The name of an existing instance. A UUID next to it becomes a precondition.
    pub(super) fn take_existing_instance(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<InstanceName>> {
        let name: Option<InstanceName> = self.take_optional(field)?;
        if let Some(value) = self.take(required_uuid_field(field)) {
            let uuid = InstanceUuid::deserialize_value(&value);
            let uuid = uuid.ok_or_else(|| {
                self.invalid_value(required_uuid_field(field), &value, "the id of an instance")
            })?;
            let name = self.require(field, name.clone())?;
            self.expected.push(Precondition::Instance { name, uuid });
        }
        Ok(name)
    }

    /// An existing node, by name, by UUID, or both.
    pub(super) fn take_existing_node(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Option<NodeName>> {
        let name: Option<NodeName> = self.take_optional(field)?;
        let uuid: Option<NodeUuid> = self.take_optional(required_uuid_field(field))?;
        Ok(match (name, uuid) {
            (Some(name), Some(uuid)) => {
                self.expected.push(Precondition::Node { name: name.clone(), uuid });
                Some(name)
            }
            (name, None) => name,
            (None, Some(uuid)) => Some(uuid_as_node_name(uuid)),
        })
    }

    /// Several existing nodes, by name, by UUID, or both in the same order.
    pub(super) fn take_existing_nodes(
        &mut self,
        field: &'static str,
    ) -> ParseResult<Vec<NodeName>> {
        let names: Vec<NodeName> = self.take_optional(field)?.unwrap_or_default();
        let uuid_field = required_uuid_field(field);
        let Some(ids) = self.take_optional::<Vec<NodeUuid>>(uuid_field)? else { return Ok(names) };
        if names.is_empty() {
            return Ok(ids.into_iter().map(uuid_as_node_name).collect());
        }
        if names.len() != ids.len() {
            let expected = format!("one id for each of the {} names in {field:?}", names.len());
            let texts: Vec<String> = ids.iter().map(ToString::to_string).collect();
            return Err(self.invalid_value(uuid_field, &texts.into(), expected));
        }
        let pairs = names.iter().cloned().zip(ids);
        self.expected.extend(pairs.map(|(name, uuid)| Precondition::Node { name, uuid }));
        Ok(names)
    }

    /// The parameters that all opcodes have.
    fn take_common(&mut self) -> ParseResult<OpCommon> {
        let dry_run = self.take_optional("dry_run")?.unwrap_or_default();
        let priority = match self.take("priority") {
            Some(value) => {
                let parsed = i8::deserialize_value(&value);
                let parsed = parsed.filter(|priority| PRIORITIES_SUBMITTED.contains(priority));
                parsed.ok_or_else(|| self.invalid_value("priority", &value, "-10, 0 or 10"))?
            }
            None => 0,
        };
        let depends = match self.take("depends") {
            Some(value) => {
                let expected = "a list of [job, [end states]], where a job is a number, or a \
                                negative offset to an earlier job";
                parse_dependencies(&value)
                    .ok_or_else(|| self.invalid_value("depends", &value, expected))?
            }
            None => Vec::new(),
        };
        let debug_level = self.take_optional("debug_level")?.unwrap_or_default();
        let comment = self.take_optional("comment")?;
        let reason = match self.take("reason") {
            Some(value) => {
                let expected = "a list of [source, text, nanoseconds since 1970]";
                parse_reasons(&value)
                    .ok_or_else(|| self.invalid_value("reason", &value, expected))?
            }
            None => Vec::new(),
        };
        let expected = std::mem::take(&mut self.expected);
        let origin = Origin::Program;
        Ok(OpCommon { dry_run, priority, depends, comment, origin, reason, debug_level, expected })
    }

    /// Fails if a field is left that the opcode does not have.
    fn finish(mut self) -> ParseResult<()> {
        let Some((field, _)) = self.remaining.into_iter().next() else { return Ok(()) };
        self.known.sort_unstable();
        let known = self.known.join(", ");
        Err(OpJsonError::UnknownField { op_id: self.op_id, field, known })
    }
}

/// Deserializes a borrowed JSON value, discarding the error.
trait DeserializeValue: Sized {
    fn deserialize_value(value: &Value) -> Option<Self>;
}

impl<T: DeserializeOwned> DeserializeValue for T {
    fn deserialize_value(value: &Value) -> Option<Self> {
        T::deserialize(value).ok()
    }
}

/// Uses a UUID as a node name. Every lookup of an existing node by name accepts UUIDs too.
fn uuid_as_node_name(uuid: NodeUuid) -> NodeName {
    NodeName::new(&uuid.to_string()).expect("hexadecimal digits and hyphens between them")
}

fn parse_dependencies(value: &Value) -> Option<Vec<Dependency>> {
    value.as_array()?.iter().map(parse_dependency).collect()
}

fn parse_dependency(value: &Value) -> Option<Dependency> {
    let [job, states] = value.as_array()?.as_slice() else { return None };
    let states = Vec::<JobStatus>::deserialize_value(states)?;
    if !states.iter().all(|state| state.is_final()) {
        return None;
    }
    // Ganeti's own clients also send job IDs as strings.
    let number = match job {
        Value::String(text) => text.parse().ok()?,
        number => number.as_i64()?,
    };
    match u64::try_from(number) {
        Ok(0) => None,
        Ok(id) => Some(Dependency { job: JobId(id), states, back: None }),
        Err(_) => {
            let back = u32::try_from(number.unsigned_abs()).ok()?;
            Some(Dependency { job: JobId(0), states, back: Some(back) })
        }
    }
}

fn parse_reasons(value: &Value) -> Option<Vec<Reason>> {
    let parse_entry = |value: &Value| {
        let [source, text, at_ns] = value.as_array()?.as_slice() else { return None };
        let source = source.as_str()?.to_owned();
        let text = text.as_str()?.to_owned();
        Some(Reason { source, text, at_ns: at_ns.as_u64()? })
    };
    value.as_array()?.iter().map(parse_entry).collect()
}

impl OpRequest {
    /// Parses an opcode in Ganeti's JSON format.
    ///
    /// # Errors
    /// An [`OpJsonError`] if the document is not a known opcode, or has a missing, unknown or
    /// invalid field.
    pub fn from_ganeti(document: &Value) -> Result<Self, OpJsonError> {
        let Value::Object(given) = document else {
            return Err(OpJsonError::NotAnObject { found: json_type_name(document) });
        };
        let mut remaining = given.clone();
        let op_id = match remaining.remove("OP_ID") {
            Some(Value::String(op_id)) => op_id,
            Some(other) => {
                let known = known_op_ids();
                return Err(OpJsonError::UnknownOpId { op_id: quote_value(&other), known });
            }
            None => return Err(OpJsonError::NoOpId),
        };
        let known = OpCode::ALL.iter().find(|(known, _)| *known == op_id);
        let Some((known, _)) = known else {
            return Err(OpJsonError::UnknownOpId { op_id, known: known_op_ids() });
        };
        spellings::normalize(known, &mut remaining);
        let op_id = *known;
        if is_remote_export(op_id, &remaining) {
            return Err(OpJsonError::RemoteExport { op_id });
        }
        let mut fields = GanetiFields { op_id, remaining, known: Vec::new(), expected: Vec::new() };
        let op = OpCode::read(op_id, &mut fields)?;
        let common = fields.take_common()?;
        fields.finish()?;
        Ok(Self { op, common })
    }
}

/// This is checked first, because other fields of such an opcode have types that Gantry's lack.
fn is_remote_export(op_id: &str, fields: &Map<String, Value>) -> bool {
    match op_id {
        "OP_BACKUP_EXPORT" => fields.get("mode").is_some_and(|mode| mode == "remote"),
        "OP_INSTANCE_CREATE" => fields.get("source_x509_ca").is_some_and(Value::is_string),
        _ => false,
    }
}

fn known_op_ids() -> String {
    let known: Vec<&str> = OpCode::ALL.iter().map(|(op_id, _)| *op_id).collect();
    known.join(", ")
}

#[cfg(test)]
mod tests;
