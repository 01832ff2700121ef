//! Messages to node, instance and disk actors.

use serde::{Deserialize, Serialize};

use crate::config::MasterIp;
use crate::config::trust::RevocationList;
use crate::errors::Fault;
use crate::ids::{JobAttempt, JobId, KeyGeneration, MasterTerm, NodeUuid, Revision};
use crate::jobs::steps::{StepId, StepResult};
use crate::params::HvParams;
use crate::rpc::calls::{CallOutcome, NodeCall};
use crate::rpc::facts::{Fact, FactQuery};
use crate::units::MiB;
use crate::units::Millis;

/// Asks a node to execute a call. Sent to the path of [`NodeCall::target`].
///
/// The receiver journals the intent, executes the call, journals the result and answers. A repeated
/// `step` returns the recorded result or, if there is none, is resolved by the call's `recover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CallNode {
    pub step: StepId,
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
    /// Refused if older than the highest attempt that the node has seen for this job.
    pub attempt: JobAttempt,
    /// All jobs with a lower ID are settled, so the node may delete their journal entries.
    pub oldest_unfinished_job: JobId,
    /// The leader's log position. A Raft member does not vote for a node whose log is shorter.
    pub revision: Revision,
    /// The node's limit for bulk data, per second; 0 for none. The answers to its reports have it
    /// too, so that a change also reaches a call that is running.
    #[serde(default)]
    pub transfer_bandwidth: MiB,
    pub call: NodeCall,
}

gantry_wire::stored!(CallNode);

/// A new leader takes over a node before it resumes a job there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstallTerm {
    /// The new master term. The node persists it before answering.
    pub term: MasterTerm,
    /// The steps whose results the leader needs.
    pub steps: Vec<StepId>,
}

/// Confirms the new master term: the node will start no call from an older one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TermInstalled {
    /// The journaled result of each step, or `None` if it has not finished.
    pub results: Vec<(StepId, Option<StepResult>)>,
}

/// Announces the leader and tells the node whether it should be a Raft member. The leader repeats
/// the message to poll for progress. A node whose role changes reopens its connections to the other
/// nodes, so the reply may be lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FollowMaster {
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
    pub master: NodeUuid,
    /// Where the master's daemon listens, `host:port`.
    pub address: String,
    /// The address of the node itself, which an administrator may have changed.
    pub own_address: String,
    /// Whether the node should be a Raft member.
    pub is_raft_member: bool,
    pub revocations: RevocationList,
}

/// The node was removed from the cluster while it did not answer: it forgets the cluster and
/// destroys its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeaveCluster {
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
}

/// The node is marked offline, and `maintain_node_health` is set: it kills its guests and stops its
/// replicas. The answer names what it has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SelfFence {
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
}

/// The answer to [`FollowMaster`]: the node's progress towards its role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MembershipStatus {
    /// Whether the node is currently a Raft member.
    pub is_raft_member: bool,
    /// The newest cluster key that it has.
    pub key: Option<KeyGeneration>,
    /// It is taking a new role or is about to restart. The other fields are not reliable then.
    pub is_changing: bool,
}

impl MembershipStatus {
    /// Whether the node is a Raft member that lacks the cluster key of generation `current`.
    #[must_use]
    pub fn lacks_key(&self, current: KeyGeneration) -> bool {
        self.is_raft_member && self.key < Some(current)
    }
}

/// Leases the master IP to the leader's own node for a few seconds. The node drops the address
/// unless the leader renews the lease in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HoldMasterIp {
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
    /// Replaces any other master IP that the node has.
    pub address: MasterIp,
    /// The name of the cluster, for scripts.
    pub cluster: String,
}

/// Tells the node to take the master IP down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseMasterIp {
    /// Refused if older than the highest master term that the node has seen.
    pub term: MasterTerm,
}

/// Tells a node that has become the master to run its failover hooks. Does not wait for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MasterHasChanged {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node that was the master before.
    pub former: String,
}

/// Asks for facts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GatherFacts {
    pub queries: Vec<FactQuery>,
}

/// Reads what a guest has written to its serial console.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReadConsole {
    /// From this offset; offsets count all bytes since the guest was adopted.
    pub offset: u64,
    /// How long to wait if there is nothing yet.
    pub wait: Millis,
}

/// Shortens the time that a running stop waits for its guest to shut down. The answer tells whether
/// there is such a stop. The message only shortens what a step has already started, so it needs no
/// fencing and may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExpediteStop {
    pub expedite: Expedite,
}

/// How to expedite a running stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Expedite {
    /// Kills the guest after this time, or at the existing deadline if that is earlier.
    KillWithin(Millis),
    /// The stop or the migration of this step fails at once and leaves the guest where it is.
    Abort(StepId),
}

/// A piece of a console's output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConsoleChunk {
    /// Offset of the first byte; higher than requested if older bytes have been discarded.
    pub offset: u64,
    /// May be empty.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub bytes: Vec<u8>,
    /// The guest is gone, so no more output follows.
    pub closed: bool,
}

/// Writes to the serial console of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WriteConsole {
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub bytes: Vec<u8>,
}

/// Asks for the display of a running guest. With `one_time_password` this generates a password,
/// which replaces the previous one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenDisplay {}

/// The display as the guest was started with it; its configuration may have changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenedDisplay {
    /// The guest's parameters, which may name no display.
    pub hvparams: HvParams,
    /// The TCP port that is reserved for it.
    pub port: Option<u16>,
    /// The socket of a VNC server that only the daemon reaches, if the parameters name no display.
    pub private_socket: Option<std::path::PathBuf>,
    /// Only with `one_time_password`.
    pub ticket: Option<DisplayTicket>,
}

/// A password that opens a display once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DisplayTicket {
    pub password: String,
    /// How long it can be used.
    pub valid_for: Millis,
}

impl std::fmt::Debug for DisplayTicket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DisplayTicket").field("valid_for", &self.valid_for).finish_non_exhaustive()
    }
}

/// Asks the guest agent for the guest's IP addresses. The answer is untrusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryGuestAddresses {}

super::messages! {
    CallNode = "node.call", Consensus, Result<CallOutcome, Fault>;
    InstallTerm = "node.install-term", Consensus, Result<TermInstalled, Fault>;
    FollowMaster = "node.follow-master", Consensus, Result<MembershipStatus, Fault>;
    LeaveCluster = "node.leave-cluster", Consensus, Result<(), Fault>;
    SelfFence = "node.self-fence", Consensus, Result<Vec<String>, Fault>;
    HoldMasterIp = "node.hold-master-ip", Consensus, Result<(), Fault>;
    ReleaseMasterIp = "node.release-master-ip", Consensus, Result<(), Fault>;
    MasterHasChanged = "node.master-has-changed", Consensus, ();
    GatherFacts = "node.gather-facts", Consensus, Result<Vec<Fact>, Fault>;
    ExpediteStop = "instance.expedite-stop", Consensus, bool;
    ReadConsole = "instance.read-console", ReadConsole, Result<ConsoleChunk, Fault>;
    WriteConsole = "instance.write-console", Operate, Result<(), Fault>;
    OpenDisplay = "instance.open-display", Operate, Result<OpenedDisplay, Fault>;
    QueryGuestAddresses = "instance.addresses", Read, Result<Vec<std::net::IpAddr>, Fault>;
}
