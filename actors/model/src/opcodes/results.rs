//! The results of opcodes.
//!
//! Jobs store results as JSON in Ganeti's formats, which scripts read. Many of these formats are
//! positional lists; the types here give the positions names.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::OpCode;
use crate::ids::JobId;
use crate::names::{InstanceName, NodeName};
use crate::oob::{HealthStatus, OobAnswer};
use crate::query::Cell;
use crate::units::MiB;

/// The struct of one opcode, such as [`InstanceRename`](super::InstanceRename).
pub trait Operation: Into<OpCode> {
    /// What the opcode returns when it succeeds; `()` if nothing.
    type Output: Serialize + DeserializeOwned;

    /// Decodes a result as a job has stored it. Returns `None` if the opcode has stored none,
    /// which is the case after a dry run.
    ///
    /// # Errors
    /// If `stored` is the result of another opcode.
    fn decode_result(stored: &Value) -> Result<Option<Self::Output>, serde_json::Error> {
        Option::deserialize(stored)
    }
}

/// Declares a struct whose JSON form is the list of its fields.
macro_rules! list_struct {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                ($(&self.$field,)*).serialize(serializer)
            }
        }

        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <($($type,)*)>::json_schema(generator)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let ($($field,)*) = Deserialize::deserialize(deserializer)?;
                Ok(Self { $($field,)* })
            }
        }
    };
}

/// A table whose columns the caller has chosen with `output_fields`.
pub type Rows = Vec<Vec<Value>>;

/// A document that only exists for Ganeti's clients. Ours use queries instead.
pub type GanetiDocument = Value;

/// The jobs that an opcode has submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmittedJobs {
    /// The Raft state machine fills this in when it assigns the job ids.
    pub jobs: Vec<SubmittedJob>,
}

list_struct! {
    /// One of [`SubmittedJobs`].
    SubmittedJob {
        /// Always true here, because all jobs are submitted or none.
        is_accepted: bool,
        id: JobId,
    }
}

/// The result of [`InstanceMultiAlloc`](super::InstanceMultiAlloc).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchAllocation {
    /// One job for each of `allocatable`. The Raft state machine fills this in.
    pub jobs: Vec<SubmittedJob>,
    pub allocatable: Vec<InstanceName>,
    /// The instances for which no node has enough resources.
    pub failed: Vec<InstanceName>,
}

list_struct! {
    /// A parameter that an opcode has changed.
    ParameterChange {
        name: String,
        /// The new value, formatted for display.
        value: String,
    }
}

impl ParameterChange {
    /// The name of the last entry, which lists the changes that need a restart. Ganeti's format has
    /// no field for this information.
    const NEEDS_RESTART: &str = "needs_restart";

    /// The entry that lists the changes which a running guest only gets at its next start.
    #[must_use]
    pub fn restart_entry(names: &str) -> Self {
        Self { name: Self::NEEDS_RESTART.to_owned(), value: names.to_owned() }
    }

    /// The names in an entry made by [`Self::restart_entry`]; `None` for an ordinary change.
    #[must_use]
    pub fn pending_restart(&self) -> Option<&str> {
        (self.name == Self::NEEDS_RESTART).then_some(&self.value)
    }
}

impl From<(String, String)> for ParameterChange {
    fn from((name, value): (String, String)) -> Self {
        Self { name, value }
    }
}

list_struct! {
    /// The result of [`BackupExport`](super::BackupExport). A partial export fails the job, so all
    /// values are true.
    ExportStatus {
        is_finalized: bool,
        /// Whether each disk was exported.
        disks: Vec<bool>,
    }
}

list_struct! {
    /// An export on a node.
    ExportEntry {
        node: NodeName,
        /// The name of the exported instance.
        name: String,
    }
}

/// The result of [`BackupPrepare`](super::BackupPrepare), which prepares an instance for a move to
/// another cluster. It tells that cluster where to fetch the disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveOffer {
    /// The UUID of the node that has the disks.
    pub node: String,
    /// That node's `host:port`.
    pub address: String,
    /// The fingerprint of this cluster's certificate authority.
    pub authority: String,
    /// The serial number of the instance after the opcode, which may have marked it offline.
    pub serial: u64,
}

list_struct! {
    /// A disk whose recorded size was corrected.
    ResizedDisk {
        instance: InstanceName,
        index: u32,
        /// Always `size`. Ganeti also corrects `spindles`.
        attribute: String,
        size: MiB,
    }
}

list_struct! {
    /// The result of [`GroupVerifyDisks`](super::GroupVerifyDisks).
    DiskCheck {
        /// Why nodes could not be checked, by node name.
        node_errors: BTreeMap<String, String>,
        /// The instances whose disks need to be activated.
        inactive: Vec<InstanceName>,
        /// The volumes that do not exist, by instance.
        missing: BTreeMap<InstanceName, Vec<MissingVolume>>,
    }
}

impl DiskCheck {
    /// The inactive instances that have all their volumes, so that an activation can succeed.
    pub fn activatable_instances(&self) -> impl Iterator<Item = &InstanceName> {
        self.inactive.iter().filter(|name| !self.missing.contains_key(*name))
    }
}

list_struct! {
    /// A volume that a node should have.
    MissingVolume {
        node: String,
        /// Its location, formatted for display.
        volume: String,
    }
}

list_struct! {
    /// A disk that [`InstanceActivateDisks`](super::InstanceActivateDisks) has activated.
    ActivatedDisk {
        node: String,
        /// `disk/N`.
        disk: String,
        /// The path of its device or file on the node.
        device: Option<String>,
    }
}

list_struct! {
    /// A tag that matches the pattern of [`TagsSearch`](super::TagsSearch).
    TagMatch {
        /// The object, such as `/instances/web1`.
        path: String,
        tag: String,
    }
}

list_struct! {
    /// How a [`RestrictedCommand`](super::RestrictedCommand) has ended on one node.
    CommandOutput {
        has_succeeded: bool,
        /// Its output, or why it has failed.
        output: String,
    }
}

/// What [`OobCommand`](super::OobCommand) reports for one node. In JSON it has the form of a row
/// of a query: `[[0, name], [status, data]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "OobRow", from = "OobRow")]
pub struct OobReport {
    pub node: NodeName,
    pub outcome: OobOutcome,
}

/// How the call of a node's out-of-band program has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OobOutcome {
    /// The node has no such program.
    Unavailable,
    /// The program has failed, or its output is not valid.
    Failed,
    /// The program has succeeded. Actions that switch the power have no answer.
    Done(Option<OobAnswer>),
}

#[derive(Serialize, Deserialize)]
struct OobRow((u8, NodeName), (u8, Option<OobData>));

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum OobData {
    Health(Vec<(String, HealthStatus)>),
    Power { powered: bool },
}

impl From<OobReport> for OobRow {
    fn from(report: OobReport) -> Self {
        let cell = match report.outcome {
            OobOutcome::Unavailable => (Cell::Unavailable.status_number(), None),
            OobOutcome::Failed => (Cell::NoData.status_number(), None),
            OobOutcome::Done(None) => (0, None),
            OobOutcome::Done(Some(OobAnswer::Health(items))) => (0, Some(OobData::Health(items))),
            OobOutcome::Done(Some(OobAnswer::Powered(powered))) => {
                (0, Some(OobData::Power { powered }))
            }
        };
        Self((0, report.node), cell)
    }
}

impl From<OobRow> for OobReport {
    fn from(OobRow((_, node), cell): OobRow) -> Self {
        let outcome = match cell {
            (0, None) => OobOutcome::Done(None),
            (0, Some(OobData::Health(items))) => OobOutcome::Done(Some(OobAnswer::Health(items))),
            (0, Some(OobData::Power { powered })) => {
                OobOutcome::Done(Some(OobAnswer::Powered(powered)))
            }
            (status, _) if status == Cell::Unavailable.status_number() => OobOutcome::Unavailable,
            _ => OobOutcome::Failed,
        };
        Self { node, outcome }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::opcodes::{InstanceRename, OobCommand};

    #[test]
    fn out_of_band_reports_keep_ganetis_format() {
        let stored = json!([
            [[0, "node1"], [0, { "powered": true }]],
            [[0, "node2"], [0, [["fan", "WARNING"]]]],
            [[0, "node3"], [0, null]],
            [[0, "node4"], [2, null]],
            [[0, "node5"], [3, null]],
        ]);

        let reports = OobCommand::decode_result(&stored).expect("valid").expect("not a dry run");

        assert_eq!(reports[0].outcome, OobOutcome::Done(Some(OobAnswer::Powered(true))));
        assert_eq!(reports[4].outcome, OobOutcome::Unavailable);
        assert_eq!(json!(reports), stored);
    }

    #[test]
    fn a_dry_run_has_no_result() {
        assert_eq!(InstanceRename::decode_result(&Value::Null).expect("valid"), None);
    }

    #[test]
    fn the_result_of_another_opcode_is_an_error() {
        InstanceRename::decode_result(&json!({ "jobs": [] })).expect_err("not a name");
    }
}
