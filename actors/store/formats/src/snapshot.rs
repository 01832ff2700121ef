//! Snapshot format: a header followed by items.
//!
//! The state is split into items because an encoded value must fit in one frame, and the state of a
//! large cluster does not. Small fields stay in the header's state, so a new state field is
//! included without a change to this file. The hash in the header verifies the reassembled state.

use std::sync::Arc;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Instance, Node};
use gantry_model::ids::{InstanceUuid, JobId, NodeUuid, Revision, WorkflowId};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::{JobRecord, OpRecord};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::tasks::InstanceTask;
use gantry_model::transitions::GuestHistory;
use gantry_model::units::Timestamp;
use gantry_model::workflows::WorkflowRecord;
use gantry_wire::RequestId;
use serde::{Deserialize, Serialize};

use super::{LogIdRepr, MembershipRepr};

/// A membership and the log entry that established it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MembershipAt {
    /// `None` before the log is initialised.
    pub at: Option<LogIdRepr>,
    pub members: MembershipRepr,
}

/// The header of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotHeader {
    /// The last entry that the snapshot includes.
    pub last: LogIdRepr,
    /// The membership as of `last`.
    pub membership: MembershipAt,
    /// The latest timestamp of any entry up to `last`.
    pub at: Timestamp,
    /// Hexadecimal hash of the complete state, to verify it after reassembly.
    pub state_hash: String,
    /// How many items follow.
    pub n_items: u64,
    /// The state without the parts that follow as items.
    // A reader checks the level first, so only the level belongs to the header's schema. The rest
    // depends on the level and is locked with the schema of the state.
    #[cfg_attr(feature = "schema", schemars(with = "StatePrefix"))]
    pub state: ClusterState,
}

/// The part of a header that is the same at every state level. It is decoded first, because the
/// full header of an unsupported level may not be decodable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct HeaderPrefix {
    pub state: StatePrefix,
}

/// The part of a state that is the same at every state level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StatePrefix {
    /// The state level, which determines the rules and variants that the state may use.
    pub level: u32,
}

/// One element of a large collection in the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SnapshotItem {
    Node(NodeUuid, Arc<Node>),
    /// An entry of the node name index.
    NodeName(NodeName, NodeUuid),
    Instance(InstanceUuid, Arc<Instance>),
    /// An entry of the instance name index.
    InstanceName(InstanceName, InstanceUuid),
    /// The latest transitions of an instance's guest.
    Guest(InstanceUuid, Arc<GuestHistory>),
    InstanceTasks(InstanceUuid, Arc<Vec<InstanceTask>>),
    /// A job without its opcodes.
    Job(JobId, Box<JobRecord>),
    /// The next opcode of a job. It must come after the job's own item.
    Op(JobId, Box<OpRecord>),
    /// The ID of an unfinished job.
    Unfinished(JobId),
    /// Locks of a job.
    Locks(JobId, Arc<Vec<(LockName, LockMode)>>),
    /// The jobs that a submit request created, for deduplicating retries.
    Request(#[cfg_attr(feature = "schema", schemars(with = "String"))] RequestId, Arc<Vec<JobId>>),
    /// The revision at which a submit request was applied.
    RequestOrder(Revision, #[cfg_attr(feature = "schema", schemars(with = "String"))] RequestId),
    Workflow(WorkflowId, Arc<WorkflowRecord>),
}

gantry_wire::stored!(SnapshotHeader, SnapshotItem);
