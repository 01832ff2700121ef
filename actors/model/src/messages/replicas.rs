//! Reports from nodes to the master about their replicas of mirrored disks.

use serde::{Deserialize, Serialize};

use crate::config::replicas::ReplicaStatus;
use crate::errors::Fault;
use crate::ids::{InstanceUuid, NodeUuid, Revision};

/// The replicas that run on a node. The answer waits for the log, but for no lock or job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReportReplicas {
    pub node: NodeUuid,
    /// The last revision that the node knew before it read the status of the replicas.
    pub seen_after: Revision,
    pub replicas: Vec<ReplicaStatus>,
}

/// The answer to [`ReportReplicas`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaReportAck {
    /// The revision to send as `seen_after` in the next report.
    pub revision: Revision,
    /// Whether a primary replica must suspend writes when it loses its peer.
    pub wants_fencing: bool,
    /// One for each replica, in the order of the report.
    pub verdicts: Vec<ReplicaVerdict>,
}

/// What a node may do with a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReplicaVerdict {
    /// Use it: the report is in the log.
    Recorded,
    /// Use it, and report it again: its disk is not in the configuration yet.
    Unknown,
    /// Check it and report again: the log has changed in the meantime.
    Obsolete,
    /// Do not use it.
    Refused(Fault),
    /// Stop this guest if it waits for the replica: the instance has failed over to another node.
    Superseded(InstanceUuid),
}

super::messages! {
    ReportReplicas = "cluster.report-replicas", Peer, Result<ReplicaReportAck, Fault>;
}
