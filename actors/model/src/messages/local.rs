//! What is said to `/local`, the break-glass desk of one node: it acts on the guests of its own
//! machine when no master can. What was done there is told to the master afterwards.
//!
//! Deliberately absent: any way to another machine. These messages are taken only from a process
//! of the same machine (`Access::ReadHere`, `Access::OperateHere`).

use serde::{Deserialize, Serialize};

use super::{ConsoleChunk, ReadConsole, WriteConsole};
use crate::errors::Fault;
use crate::ids::{InstanceUuid, NodeUuid, ReignId, RunEpoch};
use crate::names::{InstanceName, NodeName};
use crate::params::HypervisorKind;
use crate::rpc::report::GuestState;
use crate::rpc::size_limits::{DETAIL_BYTES_MAX, cut};
use crate::units::{Millis, Timestamp};

/// Asks a node which guests run or are known there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryLocalGuests {
    /// Whether to look for the master as well, which takes seconds where there is none.
    pub look_for_master: bool,
}

/// The guests of a node, as it knows them by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalGuests {
    pub node: NodeName,
    /// Whether the master answers, with a quorum behind it.
    pub master: MasterSeen,
    /// One row for each guest, by name.
    pub guests: Vec<LocalGuest>,
}

/// Whether a node reaches a master that can act.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MasterSeen {
    /// It answers, and most holders of the log confirm it.
    Reachable { master: NodeName },
    /// Nobody answers, or whoever does leads nothing any more.
    Unreachable {
        /// Why, for people.
        reason: String,
    },
    /// Nobody wanted to know.
    NotAsked,
}

/// A guest that runs on a node, or was started there last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalGuest {
    pub instance: InstanceUuid,
    pub name: InstanceName,
    /// By what it is run.
    pub hypervisor: HypervisorKind,
    /// What it does; none if it does not run.
    pub state: Option<GuestState>,
    /// Why it cannot be said what it does.
    pub unreadable: Option<String>,
    /// The start that it comes from, or came from last.
    pub epoch: RunEpoch,
    /// When that start was begun here, where the node knows it.
    pub since: Option<Timestamp>,
    /// Whether the node knows enough of it to start it again.
    pub startable: bool,
}

/// Stops a guest without the master: asks it, waits, then kills it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopLocally {
    pub instance: InstanceUuid,
    /// How long to wait before killing it; 0 kills at once.
    pub timeout: Millis,
    /// Also while the master is reachable.
    pub force: bool,
}

/// Starts a guest again as this node started it last, without the master: under the same run epoch,
/// because only the log gives a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartLocally {
    pub instance: InstanceUuid,
    /// Also while the master is reachable.
    pub force: bool,
}

/// Reads the console of a guest of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLocalConsole {
    pub instance: InstanceUuid,
    /// From where, and how long to wait.
    pub read: ReadConsole,
}

/// Writes to the console of a guest of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteLocalConsole {
    pub instance: InstanceUuid,
    pub write: WriteConsole,
}

/// Most acts that a node keeps, the newest. Somebody types each of them; lower forgets the
/// beginning of a long night before a master has heard of it, higher makes a report longer than
/// people read.
pub const LOCAL_ACTS_MAX: u64 = 100;

/// What was done to a guest on its node, past the master. Durable there before it is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAct {
    /// Counts the acts of this node.
    pub number: u64,
    /// When it was begun, by the clock of the node.
    pub at: Timestamp,
    pub kind: LocalActKind,
    pub instance: InstanceUuid,
    pub name: InstanceName,
    /// To the guest of which start.
    pub epoch: RunEpoch,
    /// Whether it was done although the master was reachable.
    pub forced: bool,
    /// How it ended.
    pub end: LocalActEnd,
}

impl LocalAct {
    /// With a short reason if it has failed.
    #[must_use]
    pub fn shortened(mut self) -> Self {
        if let LocalActEnd::Failed(reason) = &mut self.end {
            cut(reason, DETAIL_BYTES_MAX);
        }
        self
    }
}

/// What can be done past the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LocalActKind {
    /// Its guest was started.
    Start,
    /// Its guest was stopped.
    Stop,
}

/// How an act ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LocalActEnd {
    /// It has not; or the daemon died meanwhile, and the guest alone tells.
    Open,
    /// As it should.
    Done,
    /// Not so.
    Failed(String),
}

/// A node tells the master what was done past it, all that it has kept of that, and which guests it
/// could start again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportLocal {
    pub node: NodeUuid,
    /// What was done, oldest first.
    pub acts: Vec<LocalAct>,
    /// The last start of each instance that the node keeps.
    pub known: Vec<(InstanceUuid, RunEpoch)>,
}

/// What the node is to forget.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReported {
    /// The master's reign; one older than the highest seen makes a node forget nothing.
    pub reign: ReignId,
    /// Those of `known` whose instance is not at home there any more.
    pub left: Vec<(InstanceUuid, RunEpoch)>,
}

/// Asks the master whether it can act: it answers when most holders of the log confirm it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmMaster {}

super::messages! {
    QueryLocalGuests = "local.query-guests", ReadHere, Result<LocalGuests, Fault>;
    StopLocally = "local.stop", OperateHere, Result<Vec<String>, Fault>;
    StartLocally = "local.start", OperateHere, Result<Vec<String>, Fault>;
    ReadLocalConsole = "local.read-console", OperateHere, Result<ConsoleChunk, Fault>;
    WriteLocalConsole = "local.write-console", OperateHere, Result<(), Fault>;
    ReportLocal = "cluster.report-local", Peer, Result<LocalReported, Fault>;
    ConfirmMaster = "cluster.confirm-master", Read, Result<NodeName, Fault>;
}
