//! What is said to node, instance and disk actors.

use serde::{Deserialize, Serialize};

use crate::config::MasterIp;
use crate::config::trust::Distrust;
use crate::errors::Fault;
use crate::ids::{JobAttempt, JobId, KeyGeneration, NodeUuid, ReignId, Revision};
use crate::jobs::steps::{StepId, StepResult};
use crate::params::HvParams;
use crate::rpc::calls::{CallOutcome, NodeCall};
use crate::rpc::facts::{Fact, FactQuery};
use crate::units::{Millis, Timestamp};

/// A node call on its way. Sent to the path of [`NodeCall::target`].
///
/// The receiver journals the intent, acts, journals the result, answers. The same `step` again
/// gives the recorded result again, or is resolved by the call's `recover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallNode {
    pub step: StepId,
    /// The leader's reign; one older than the highest seen is refused.
    pub reign: ReignId,
    /// Which placement of the job; one older than seen for this job is refused.
    pub attempt: JobAttempt,
    /// All jobs below this are settled: what the journal holds of them may go.
    pub settled_below: JobId,
    /// How far the log had come. A node that holds the log elects nobody whose log is shorter.
    pub revision: Revision,
    pub call: NodeCall,
}

/// A new leader takes over a node before it resumes a job there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallReign {
    /// The new reign; persisted before the answer.
    pub reign: ReignId,
    /// Steps whose end the leader wants to know.
    pub steps: Vec<StepId>,
}

/// The reign is installed: nothing of an older one will be begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReignInstalled {
    /// What the journal knows of the steps: the result, or `None` if it is not over.
    pub results: Vec<(StepId, Option<StepResult>)>,
}

/// The leader makes itself known, and says whether the node is to hold the log. Asked again, the
/// node says how far it has come: one that has to change starts its actors anew, and answers
/// nothing meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowMaster {
    /// Its reign; one older than the highest seen is refused.
    pub reign: ReignId,
    pub master: NodeUuid,
    /// Where its daemon listens, `host:port`.
    pub address: String,
    /// The address of the node itself, which an administrator may have changed.
    pub own_address: String,
    /// Whether the node is to hold the log.
    pub hold_log: bool,
    /// Whom it must not obey.
    pub distrust: Distrust,
}

/// The node was removed from the cluster while it did not answer: it forgets the cluster and
/// destroys its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Depart {
    /// The reign of the leader; one older than the highest seen is refused.
    pub reign: ReignId,
}

/// The node is marked offline, and `maintain_node_health` is set: it kills its guests and stops its
/// replicas. The answer names what it has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandDown {
    /// The reign of the leader; one older than the highest seen is refused.
    pub reign: ReignId,
}

/// How far a node has come with what [`FollowMaster`] wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHeld {
    /// It holds the log now.
    pub holds: bool,
    /// The newest cluster key that it has.
    pub key: Option<KeyGeneration>,
    /// It is about to restart its actors for a new role. The other fields describe the old role.
    pub is_restarting: bool,
}

impl LogHeld {
    /// Whether it holds the log without the cluster key of that generation.
    #[must_use]
    pub fn lacks_key(&self, present: KeyGeneration) -> bool {
        self.holds && self.key < Some(present)
    }
}

/// The leader gives the node that it runs on the address of the master, for some seconds at a time:
/// whoever is not asked again in time has it no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldMasterIp {
    /// Its reign; one older than the highest seen is refused.
    pub reign: ReignId,
    /// The address. Another one that the node has is given up.
    pub address: MasterIp,
    /// The name of the cluster, for scripts.
    pub cluster: String,
}

/// The node is to have no address of the master any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseMasterIp {
    /// Who says so; one older than the highest seen is refused.
    pub reign: ReignId,
}

/// The node has become the master: its scripts for that are to run. Answered before they have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterHasChanged {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node that was the master before.
    pub former: String,
}

/// Asks for facts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatherFacts {
    pub queries: Vec<FactQuery>,
}

/// Reads what a guest has written to its serial console.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadConsole {
    /// From this offset; offsets count all bytes since the guest was adopted.
    pub offset: u64,
    /// How long to wait if there is nothing yet.
    pub wait: Millis,
}

/// Changes how long the stop that is under way waits for its guest to shut down. Answered with
/// whether there is such a stop. It begins nothing and only shortens what a step has begun, so it
/// needs no fence and may be sent again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HastenStop {
    pub haste: Haste,
}

/// What is wanted of a stop that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Haste {
    /// The guest is killed after this time, and never later than before.
    Within(Millis),
    /// The stop or the migration of this step fails at once and leaves the guest where it is.
    GiveUp(StepId),
}

/// A piece of a console's output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleChunk {
    /// Offset of the first byte; higher than asked for if older bytes are gone.
    pub offset: u64,
    /// The bytes; may be none.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// There is no guest: nothing will come after these bytes.
    pub closed: bool,
}

/// Writes to the serial console of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteConsole {
    /// The bytes.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

/// Asks for the display of a running guest. With `one_time_password` this makes a password, which
/// replaces the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenDisplay {}

/// The display as the guest was started with it; its configuration may have changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// Asks the agent in a guest for its IP addresses. A guest can claim any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryGuestAddresses {}

/// A live actor, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorRow {
    /// Node that it lives on.
    pub node: String,
    pub path: String,
    pub mailbox: u64,
    pub handled: u64,
    pub restarts: u64,
    /// The slowest message kind and its microseconds.
    pub slowest: Option<(String, u64)>,
    /// How many of its turns have held their thread for too long.
    pub stalls: u64,
    /// The last of them.
    pub last_stall: Option<StallRow>,
}

/// A turn of an actor that held its thread for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallRow {
    /// The message or continuation.
    pub during: String,
    /// When it began.
    pub since: Timestamp,
    /// How long it took, or has taken so far.
    pub took: Millis,
    /// It is over.
    pub is_over: bool,
}

super::messages! {
    CallNode = "node.call", Consensus, Result<CallOutcome, Fault>;
    InstallReign = "node.install-reign", Consensus, Result<ReignInstalled, Fault>;
    FollowMaster = "node.follow-master", Consensus, Result<LogHeld, Fault>;
    Depart = "node.depart", Consensus, Result<(), Fault>;
    StandDown = "node.stand-down", Consensus, Result<Vec<String>, Fault>;
    HoldMasterIp = "node.hold-master-ip", Consensus, Result<(), Fault>;
    ReleaseMasterIp = "node.release-master-ip", Consensus, Result<(), Fault>;
    MasterHasChanged = "node.master-has-changed", Consensus, ();
    GatherFacts = "node.gather-facts", Consensus, Result<Vec<Fact>, Fault>;
    HastenStop = "instance.hasten-stop", Consensus, bool;
    ReadConsole = "instance.read-console", ReadConsole, Result<ConsoleChunk, Fault>;
    WriteConsole = "instance.write-console", Operate, Result<(), Fault>;
    OpenDisplay = "instance.open-display", Operate, Result<OpenedDisplay, Fault>;
    QueryGuestAddresses = "instance.addresses", Read, Result<Vec<std::net::IpAddr>, Fault>;
}
