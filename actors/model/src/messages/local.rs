//! Messages to `/local`, the actor for local overrides. It controls the guests of its own machine
//! when no master can, and reports its actions to the master afterwards.
//!
//! The actor accepts messages only from processes on the same machine (`Access::ReadLocal`,
//! `Access::OperateLocal`), and gives no access to other machines.

use serde::{Deserialize, Serialize};

use super::{ConsoleChunk, ReadConsole, WriteConsole};
use crate::config::MemoryId;
use crate::errors::Fault;
use crate::ids::{InstanceUuid, MasterTerm, NodeUuid, RunEpoch};
use crate::names::{InstanceName, NodeName};
use crate::params::HypervisorKind;
use crate::rpc::report::GuestState;
use crate::rpc::size_limits::{DETAIL_BYTES_MAX, truncate_text};
use crate::units::{Millis, Timestamp};

/// Asks a node which guests run or are known there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryLocalGuests {
    /// Whether to also check that the master is reachable. This takes seconds if it is not.
    pub check_master: bool,
}

/// The guests of a node, according to the node alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocalGuests {
    pub node: NodeName,
    /// Whether the master answers, with a quorum behind it.
    pub master: MasterReachability,
    /// One row for each guest, by name.
    pub guests: Vec<LocalGuest>,
}

/// Whether a node reaches a master that can act.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MasterReachability {
    /// The master answers, and a majority of the Raft members confirms it.
    Reachable { master: NodeName },
    /// No master answers, or the node that answers is no longer the leader.
    Unreachable {
        /// A human-readable explanation.
        reason: String,
    },
    /// The request did not ask for the check.
    NotAsked,
}

/// A guest that runs on a node, or was started there last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocalGuest {
    pub instance: InstanceUuid,
    pub name: InstanceName,
    pub hypervisor: HypervisorKind,
    /// `None` if the guest is not running.
    pub state: Option<GuestState>,
    /// Why the guest's state could not be determined.
    pub unreadable: Option<String>,
    /// The epoch of the guest's current or last start.
    pub epoch: RunEpoch,
    /// When that start began on this node, if known.
    pub since: Option<Timestamp>,
    /// Whether the node has enough information to start the guest again.
    pub startable: bool,
}

/// Stops a guest without the master: requests a shutdown, waits, then kills it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StopLocally {
    pub instance: InstanceUuid,
    /// How long to wait before killing it; 0 kills at once.
    pub timeout: Millis,
    /// Proceeds even if the master is reachable.
    pub force: bool,
}

/// Repeats this node's last start of a guest, without the master. It reuses the run epoch, because
/// only the log can issue a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StartLocally {
    pub instance: InstanceUuid,
    /// Proceeds even if the master is reachable.
    pub force: bool,
}

/// Reads the console of a guest of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReadLocalConsole {
    pub instance: InstanceUuid,
    pub read: ReadConsole,
}

/// Writes to the console of a guest of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WriteLocalConsole {
    pub instance: InstanceUuid,
    pub write: WriteConsole,
}

/// How many of the newest local overrides a node keeps. An operator enters each one by hand. A
/// lower limit could drop some during a long outage, before a master has learned of them; a higher
/// one makes the report too long to read.
pub const LOCAL_ACTIONS_MAX: u64 = 100;

/// A start or stop of a guest without the master. The node persists it before executing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocalAction {
    /// A sequence number, per node.
    pub number: u64,
    /// When the action began, by the node's clock.
    pub at: Timestamp,
    pub kind: LocalActionKind,
    pub instance: InstanceUuid,
    pub name: InstanceName,
    /// The run epoch of the affected guest.
    pub epoch: RunEpoch,
    /// Whether it was done although the master was reachable.
    pub forced: bool,
    pub end: LocalActionOutcome,
}

gantry_wire::stored!(LocalAction);

impl LocalAction {
    /// Truncates the reason of a failure to the size limit.
    #[must_use]
    pub fn truncated(mut self) -> Self {
        if let LocalActionOutcome::Failed(reason) = &mut self.end {
            truncate_text(reason, DETAIL_BYTES_MAX);
        }
        self
    }
}

/// The actions that are possible without the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LocalActionKind {
    Start,
    Stop,
}

/// The outcome of a local override.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LocalActionOutcome {
    /// Still running, or interrupted by a daemon crash. Only the guest's state shows the result.
    Open,
    Done,
    Failed(String),
}

/// Reports to the master all local overrides that a node has kept, and the guests that the node
/// could start again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReportLocal {
    pub node: NodeUuid,
    /// Oldest first.
    pub actions: Vec<LocalAction>,
    /// The epoch of each instance whose last start the node has stored.
    pub known: Vec<(InstanceUuid, RunEpoch)>,
    /// All saved memory that the node has.
    pub saved_memory: Vec<(InstanceUuid, MemoryId)>,
}

/// The answer to [`ReportLocal`]: what the node must delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocalReportAck {
    /// The node deletes nothing if this term is older than the highest that it has seen.
    pub term: MasterTerm,
    /// The entries of `known` whose instance no longer belongs to the node.
    pub left: Vec<(InstanceUuid, RunEpoch)>,
    /// The entries of `saved_memory` that nothing needs.
    pub obsolete_memory: Vec<(InstanceUuid, MemoryId)>,
}

/// Asks the master whether it has a quorum. It answers once a majority of Raft members confirms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfirmMaster {}

super::messages! {
    QueryLocalGuests = "local.query-guests", ReadLocal, Result<LocalGuests, Fault>;
    StopLocally = "local.stop", OperateLocal, Result<Vec<String>, Fault>;
    StartLocally = "local.start", OperateLocal, Result<Vec<String>, Fault>;
    ReadLocalConsole = "local.read-console", OperateLocal, Result<ConsoleChunk, Fault>;
    WriteLocalConsole = "local.write-console", OperateLocal, Result<(), Fault>;
    ReportLocal = "cluster.report-local", Peer, Result<LocalReportAck, Fault>;
    ConfirmMaster = "cluster.confirm-master", Read, Result<NodeName, Fault>;
}
