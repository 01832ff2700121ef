//! The messages with which the master finds dead nodes, and nodes keep from being fenced.

use gantry_wire::BootId;
use serde::{Deserialize, Serialize};

use crate::errors::Fault;
use crate::fencing::AbsenceKind;
use crate::ids::NodeUuid;
use crate::jobs::steps::StepId;
use crate::lease::{LeaseVerdict, WatchdogStatus};
use crate::names::NodeName;

/// Asks whether a node is alive. The answer identifies the run of its daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Ping {
    /// Whether the node should ask for a lease.
    pub offers_lease: bool,
}

/// Asks a voter to ping nodes that the master cannot reach. It returns those that answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PingOthers {
    pub nodes: Vec<NodeUuid>,
}

/// Asks the master for a lease, or for its renewal. A majority confirms the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RenewLease {
    pub node: NodeUuid,
    pub watchdog: WatchdogStatus,
}

/// Asks a Raft member to pass a renewal on, because the sender cannot reach the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RelayRenewal {
    pub watchdog: WatchdogStatus,
}

/// Asks the master whether a job still waits for a step. A majority confirms the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfirmStep {
    pub step: StepId,
}

/// Tells the master that a node is about to fall silent. The node repeats it until it may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AnnounceAbsence {
    pub node: NodeUuid,
    pub boot: BootId,
    pub kind: AbsenceKind,
}

/// The answer to [`AnnounceAbsence`]. In each case the announcement is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AbsenceAck {
    Ready,
    /// The node's guests are migrating away.
    Migrating,
    /// Watchdogs that would fire during the absence are being disarmed.
    Disarming,
}

/// Takes or releases the [lock on the metadata of the SAN](crate::san_lock).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeSanLock {
    pub node: NodeUuid,
    pub holds: bool,
    /// The version of the node's part of the lock, as far as the node knows.
    pub version: u64,
}

/// The answer to [`ChangeSanLock`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SanLockAnswer {
    /// The log has the change, and this version.
    Changed(u64),
    /// Nothing has changed, because the log has this other version.
    Outdated(u64),
    HeldBy(NodeName),
}

super::messages! {
    ChangeSanLock = "cluster.change-san-lock", Peer, Result<SanLockAnswer, Fault>;
    Ping = "node.ping", Peer, BootId;
    PingOthers = "node.ping-others", Consensus, Vec<NodeUuid>;
    RelayRenewal = "node.relay-renewal", Peer, Result<LeaseVerdict, Fault>;
    RenewLease = "cluster.renew-lease", Peer, Result<LeaseVerdict, Fault>;
    ConfirmStep = "cluster.confirm-step", Peer, Result<bool, Fault>;
    AnnounceAbsence = "cluster.announce-absence", Peer, Result<AbsenceAck, Fault>;
}
