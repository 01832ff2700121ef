//! Messages to the cluster actor, `/cluster`.

use std::time::Duration;

use gantry_wire::{BootId, RequestId};
use serde::{Deserialize, Serialize};

use crate::config::job_filters::JobFilter;
use crate::config::trust::RevocationList;
use crate::config::{Cluster, DetachedDisk, JoinOptions, Node, NodeChange, NodeGroup};
use crate::errors::Fault;
use crate::ids::{ClusterUuid, FilterUuid, JobId, MasterTerm, NodeUuid, Revision};
use crate::jobs::Origin;
use crate::jobs::plan::JobPlan;
use crate::jobs::{JobRecord, LogLine};
use crate::levels::{LevelStatus, Levels};
use crate::messages::WaitReason;
use crate::names::NodeName;
use crate::opcodes::{JobStatus, NewJob};
use crate::query::{FieldDef, FieldKind, Filter, Pattern, Resource, Table, TableCursor};
use crate::reasons::Reason;
use crate::rpc::report::ReportEvent;
use crate::units::{Millis, Timestamp};

/// The longest time that one request waits for a job to change. Ganeti waits 89 s; this is shorter
/// than any link's idle timeout. A client waits longer by asking again.
pub const JOB_WAIT_MAX: Duration = Duration::from_secs(30);

/// Submits jobs. The reply is sent once they are durable, and has an ID or an error for each job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubmitJobs {
    /// Idempotency key: repeating a request returns the same jobs.
    pub request: RequestId,
    pub jobs: Vec<NewJob>,
    /// Whether to accept the jobs even if the queue is drained.
    pub ignores_drain: bool,
}

/// Asks for the acknowledged jobs of an earlier [`SubmitJobs`]; there are none if it is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuerySubmission {
    pub request: RequestId,
}

/// Asks what a job would do, without submitting it or taking locks. Fails if the job would be
/// rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanJob {
    pub job: NewJob,
}

/// Asks for a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryTable {
    pub resource: Resource,
    /// The columns; empty selects all.
    pub fields: Vec<String>,
    /// The rows, by name, UUID or number; empty selects all. An unknown name is an error.
    pub names: Vec<String>,
    /// For jobs, whether to include the newest archived ones. This is slow because it reads files.
    pub archived: bool,
    /// Further restricts the rows. If `names` is empty, a filter that only lists names takes its
    /// place, and each of those names must exist.
    #[cfg_attr(feature = "schema", schemars(with = "Option<Vec<serde_json::Value>>"))]
    pub filter: Option<Filter>,
    /// Where to continue after a partial answer ([`Table::rest`]).
    pub from: Option<TableCursor>,
    /// Queries the configuration as it was before this log entry. Live values are then missing.
    pub at: Option<Revision>,
}

/// Asks for field definitions. The answer covers each requested name, even an unknown one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryFields {
    pub resource: Resource,
    /// The field names; empty selects all, sorted.
    pub fields: Vec<String>,
}

/// The answer to [`QueryFields`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Fields {
    /// In the requested order.
    pub fields: Vec<FieldDef>,
    /// The requested names that do not exist.
    pub unknown_fields: Vec<String>,
}

impl Fields {
    /// Describes the named fields of exports, or all of them. Only the nodes know their exports, so
    /// the master has no table of them.
    #[must_use]
    pub fn of_exports(names: &[String]) -> Self {
        let known = ["export".to_owned(), "node".to_owned()];
        let names = if names.is_empty() { &known } else { names };
        let field = |name: &String| {
            let (title, doc) = match name.as_str() {
                "node" => ("Node", "Node name"),
                "export" => ("Export", "Export name"),
                _ => return FieldDef::unknown(name),
            };
            FieldDef {
                name: name.clone(),
                title: title.into(),
                kind: FieldKind::Text,
                doc: doc.into(),
            }
        };
        let unknown_fields = names.iter().filter(|name| !known.contains(name)).cloned().collect();
        Self { fields: names.iter().map(field).collect(), unknown_fields }
    }
}

/// Maximum number of full job records in one answer. A job with a few hundred steps has 100 KiB. A
/// higher limit makes answers too large for a message; a lower one needs more round trips.
pub const JOB_RECORDS_MAX: usize = 100;

/// Asks for full job records, at most [`JOB_RECORDS_MAX`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryJobs {
    /// An unknown ID is an error.
    pub jobs: Vec<JobId>,
}

/// Archives finished jobs. The answer has one result for each job, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ArchiveJobs {
    pub jobs: Vec<JobId>,
}

/// Archives old jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AutoArchiveJobs {
    /// The minimum time since a job finished; `None` archives all finished jobs.
    pub age: Option<Millis>,
}

/// The answer to [`AutoArchiveJobs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AutoArchiveResult {
    pub archived: u64,
    /// The number of eligible jobs that remained when the time limit was reached.
    pub left: u64,
}

/// Pauses or resumes the automatic restart of instances that are down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PauseWatcher {
    /// The length of the pause from now; `None` ends the pause.
    pub pause: Option<Millis>,
}

/// Changes which jobs the queue accepts and starts. It is not a job, so that it works while the
/// queue holds everything back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeQueue {
    /// Refuses new jobs, or accepts them again.
    Drain(bool),
    /// Adds a filter, or replaces the one with the same UUID.
    SetFilter(Box<JobFilter>),
    RemoveFilter(FilterUuid),
}

/// Waits until a job differs from what the client already knows, for at most `wait`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WaitJob {
    pub job: JobId,
    /// The status that the client knows.
    pub known: Option<JobStatus>,
    /// The serial of the last log line that the client has.
    pub log_after: u64,
    /// How long to wait; capped at [`JOB_WAIT_MAX`].
    pub wait: Millis,
}

/// The answer to [`WaitJob`]: the job's current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobChange {
    pub status: JobStatus,
    /// The log lines after `log_after`.
    pub log: Vec<LogLine>,
    /// Its failure, if it failed.
    pub fault: Option<Fault>,
    /// Results of its opcodes, if it succeeded.
    pub results: Vec<serde_json::Value>,
    pub waits_for: Option<WaitReason>,
}

/// Cancels a job that has not started executing, or that is waiting for a guest to shut down.
/// The reply is sent once the cancellation is durable and, if the job has an actor, once the job
/// has ended or [`CANCEL_TIMEOUT`] has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CancelJob {
    pub job: JobId,
    /// Also ends the opcode that is executing, at its next safe step, and rolls it back.
    pub kill: bool,
}

/// How long the answer to [`CancelJob`] waits for the job to end. A job that waits for locks ends
/// at once, and one that queries its nodes ends when they answer, within ten seconds. A lower value
/// reports such a job as not canceled yet; a higher one exceeds the client's timeout.
pub const CANCEL_TIMEOUT: Duration = Duration::from_secs(12);

/// The outcome of a [`CancelJob`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CancelOutcome {
    /// The job was still queued and will never start.
    Dequeued,
    /// The job was waiting for locks or for its nodes, and has ended.
    Stopped,
    /// The job was waiting for a guest to shut down, and has ended. The text describes the guest.
    WaitAborted(String),
    /// The job is executing. It finishes its current opcode but starts no further one.
    Executing,
    /// The job was executing, and has been rolled back.
    Killed,
    /// The job is to be killed, but has not reached a step at which that is safe.
    KillPending,
    /// The job ended before it could be stopped.
    EndedAs(JobStatus),
    /// The job has been told to stop but has not done so yet.
    NotYet(JobStatus),
    /// The job had already ended when the request arrived.
    AlreadyFinished,
}

impl CancelOutcome {
    /// Whether Ganeti would report this outcome as a success.
    #[must_use]
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Dequeued | Self::Stopped | Self::WaitAborted(_) | Self::Killed)
    }

    /// Ganeti's message for the outcome, extended with details that Ganeti lacks.
    #[must_use]
    pub fn text(&self, job: JobId) -> String {
        match self {
            Self::Dequeued => format!("Dequeued job {job}"),
            Self::Stopped => "Job successfully cancelled".to_owned(),
            Self::WaitAborted(detail) => format!("Job successfully cancelled; {detail}"),
            Self::Executing => {
                "Job no longer waiting, can't cancel (informed it anyway)".to_owned()
            }
            Self::Killed => format!("Job {job} was killed"),
            Self::KillPending => format!(
                "Job {job} stops when its current step has ended, unless it can no longer be \
                 rolled back"
            ),
            Self::EndedAs(status) => {
                format!("Job exited before it could have been canceled, status {status}")
            }
            Self::NotYet(status) => format!("Job could not be canceled, status {status}"),
            Self::AlreadyFinished => format!("Job {job} not found in queue: it has already ended"),
        }
    }
}

/// Changes the priority of a job's opcodes that have not started executing. If the job is waiting
/// for locks, its position in the lock queues changes too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeJobPriority {
    pub job: JobId,
    /// From -20 to 19; lower is more urgent.
    pub priority: i8,
}

/// The outcome of a [`ChangeJobPriority`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PriorityOutcome {
    Done {
        /// The new priority of the pending opcodes.
        priority: i8,
    },
    /// The job is executing its last opcode.
    NothingPending,
    Canceling,
    Finished,
}

impl PriorityOutcome {
    /// Whether the priority was changed.
    #[must_use]
    pub fn is_success(self) -> bool {
        matches!(self, Self::Done { .. })
    }

    /// Ganeti's message for the outcome.
    #[must_use]
    pub fn text(self, job: JobId) -> String {
        match self {
            Self::Done { priority } => format!(
                "Priorities of pending opcodes for job {job} have been changed to {priority}"
            ),
            Self::NothingPending => format!("Job {job} had no pending opcodes"),
            Self::Canceling => format!("Job {job} is cancelling"),
            Self::Finished => format!("Job {job} is finished"),
        }
    }
}

/// Notifies `/job/<id>` that its job was canceled or had its priority changed. The actor reads the
/// details from the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobControlChanged {}

/// Asks for a [`ClusterInfo`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryCluster {
    /// Returns the settings as they were before this log entry.
    pub at: Option<Revision>,
}

/// The configuration and status of the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterInfo {
    pub cluster: Cluster,
    pub master: Node,
    /// The master's group, so that clients can show its name.
    pub groups: Vec<NodeGroup>,
    pub term: MasterTerm,
    pub revision: Revision,
    /// Version of the program that answers.
    pub software_version: String,
    /// The master's architecture, such as `x86_64`.
    pub architecture: String,
    pub versions: Versions,
    pub level: LevelStatus,
    /// The Raft members.
    pub raft_members: RaftMembers,
    pub master_ip: MasterIpStatus,
    /// The names of nodes that have not yet reported to a new master, so their resources and
    /// guests are still unknown.
    pub unreported_nodes: Vec<String>,
    /// Disks that belong to no instance, each with the names of its nodes.
    pub detached: Vec<(DetachedDisk, Vec<String>)>,
}

/// The status of the master IP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MasterIpStatus {
    /// Whether the address is up on the master.
    pub is_up: bool,
    /// Why the address is not in its configured state.
    pub trouble: Option<String>,
}

/// The Raft members by name, or by UUID if they are not in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RaftMembers {
    /// Voters and learners that do not answer the master: they are off, disconnected, or their disk
    /// has failed.
    pub silent: Vec<String>,
    /// Master candidates without the cluster key, which cannot open the cluster's secrets.
    pub keyless: Vec<String>,
    /// The cluster works while a majority of these is available.
    pub voters: Vec<String>,
    /// Members that receive the log but do not vote.
    pub learners: Vec<String>,
}

impl ClusterInfo {
    /// The architecture as Ganeti reports it: the number of bits and the machine name.
    #[must_use]
    pub fn ganeti_architecture(&self) -> (u32, &str) {
        let machine = self.architecture.as_str();
        let is_64 = machine.ends_with("64") || machine == "s390x";
        (if is_64 { 64 } else { 32 }, machine)
    }

    /// The version control description of the build, or Ganeti's format for releases if the build
    /// has none.
    #[must_use]
    pub fn vcs_version(&self) -> String {
        match self.versions.vcs.as_str() {
            "" => format!("(gantry) version v{}", self.software_version),
            version => version.to_owned(),
        }
    }
}

/// The versions of the protocols and formats of the answering program. Zero means that the program
/// lacks the feature or is too old to report it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Versions {
    /// Newest version of the protocol between nodes.
    pub protocol: u32,
    /// The committed state level, which determines the rules and variants that the log and the
    /// configuration may contain. It rises only when every Raft member supports the next one.
    pub configuration: u32,
    /// The highest supported version of the OS interface.
    pub os_api: u32,
    /// The version of the export format.
    pub export: u32,
    /// The version control description of the build; empty if it was not recorded.
    pub vcs: String,
}

/// Asks for the problems of the cluster, as `gnt-cluster verify` does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryHealth {
    /// Checks only this group, and not the cluster's configuration.
    pub group: Option<crate::names::GroupName>,
}

/// Searches the tags of all objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SearchTags {
    /// May match anywhere in a tag.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub pattern: Pattern,
}

/// A matching tag and the object that has it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FoundTag {
    /// Ganeti's path of the object: `/cluster`, `/nodes/node1.example`.
    pub path: String,
    pub tag: String,
}

/// Issues a one-time join token for a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenIssue {
    /// Must be unused, unless the node is being re-added.
    pub node_name: NodeName,
    /// How long the token is valid.
    pub valid: Millis,
    pub join_options: JoinOptions,
    /// Set to re-add an existing node, with an empty disk or on another machine. This change is
    /// applied to the node, and its other settings stay.
    pub readd: Option<Box<NodeChange>>,
    /// The priority of the job that will add the node.
    pub priority: i8,
    /// Who submits that job.
    pub origin: Origin,
    /// The reason trail of that job.
    pub reason: Vec<Reason>,
}

impl TokenIssue {
    /// A request for a new node with default options.
    #[must_use]
    pub fn new(node_name: NodeName, valid: Millis) -> Self {
        let join_options = JoinOptions::default();
        let reason = Vec::new();
        Self {
            node_name,
            valid,
            join_options,
            readd: None,
            priority: 0,
            origin: Origin::Program,
            reason,
        }
    }
}

/// A one-time token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenIssued {
    /// To be given to `gantry join`. The only place where the secret exists.
    pub token: String,
    pub expires: Timestamp,
    /// The node's previous address, if it is already in the cluster.
    pub address: Option<String>,
    /// Whether this token has invalidated an earlier one for the same node.
    pub replaces: bool,
}

/// Joins the cluster with a one-time token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Join {
    /// The secret of the token.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub secret: Vec<u8>,
    /// Certificate request, DER: carries the public key.
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub csr: Vec<u8>,
    /// Where the joining node's daemon will listen, `host:port`.
    pub address: String,
    /// Whether the operator gave no address. A re-added node then keeps its old one.
    pub is_address_guessed: bool,
    /// The state levels that the node's program supports.
    pub levels: Levels,
    /// The cluster and node whose state is already in the data directory. While that node is a
    /// cluster member, only a token that re-adds it is accepted.
    pub existing_identity: Option<(ClusterUuid, NodeUuid)>,
    /// See [`Node::cpu_level`](crate::config::Node::cpu_level).
    pub cpu_level: u8,
}

/// The answer to a successful [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinReply {
    /// The cluster, including its CA certificate.
    pub cluster: Cluster,
    pub node: NodeUuid,
    pub node_name: NodeName,
    /// Where the node's daemon must listen, `host:port`.
    pub address: String,
    /// The node's certificate chain, DER, leaf first.
    pub chain: Vec<Vec<u8>>,
    /// The master, to report to.
    pub master: Node,
    /// Whether the node is a candidate, and so a Raft member from its first start on.
    pub is_raft_member: bool,
    pub revocations: RevocationList,
}

/// How long a candidate may take to become the master. An election takes a second; the rest is for
/// a candidate that must first catch up with the log. A higher value keeps operators waiting for a
/// node that is off.
pub const MASTER_FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes a candidate the master. Succeeds at once if the receiver is that node. Any other master
/// hands over and is then no longer the master, so the client learns the result by asking again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MasterFailover {
    pub to: NodeUuid,
}

/// Asks for a chunk of the exported state, in the format of the export file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExportState {
    /// The revision that the first chunk reported; `None` starts a new export.
    pub revision: Option<u64>,
    /// The byte offset of the chunk.
    pub offset: u64,
}

/// A chunk of the exported state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateChunk {
    pub revision: u64,
    /// The size of the whole export.
    pub size_bytes: u64,
    #[serde(with = "serde_bytes")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
    pub data: Vec<u8>,
}

/// A batch of events that a node reports to the master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Report {
    pub node: NodeUuid,
    /// Identifies the current run of the node's daemon.
    pub boot: BootId,
    /// Number of the first event; events are numbered from 0 in each run.
    pub first: u64,
    pub events: Vec<ReportEvent>,
}

/// What the leader wants next from a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReportAck {
    /// The event with this number.
    Next(u64),
    /// A full report, because the leader has no observed state for this run.
    Full,
    /// Nothing, because the node is not a member of the cluster.
    NotAMember,
}

/// The answer to a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReportAnswer {
    pub ack: ReportAck,
    /// The node's limit for bulk data, per second; 0 for none.
    pub transfer_bandwidth: crate::units::MiB,
}

super::messages! {
    SubmitJobs = "cluster.submit-jobs", Operate, Result<Vec<Result<JobId, Fault>>, Fault>;
    PlanJob = "cluster.plan-job", Plan, Result<JobPlan, Fault>;
    QueryTable = "cluster.query-table", Read, Result<Table, Fault>;
    QueryFields = "cluster.query-fields", Read, Result<Fields, Fault>;
    QueryJobs = "cluster.query-jobs", Read, Result<Vec<JobRecord>, Fault>;
    ArchiveJobs = "cluster.archive-jobs", Operate, Result<Vec<Result<(), Fault>>, Fault>;
    AutoArchiveJobs = "cluster.auto-archive-jobs", Operate, Result<AutoArchiveResult, Fault>;
    WaitJob = "cluster.wait-job", Read, Result<JobChange, Fault>;
    CancelJob = "cluster.cancel-job", Operate, Result<CancelOutcome, Fault>;
    ChangeJobPriority = "cluster.change-job-priority", Operate, Result<PriorityOutcome, Fault>;
    JobControlChanged = "job.control-changed", Consensus, ();
    QueryCluster = "cluster.query", Read, Result<ClusterInfo, Fault>;
    QueryHealth = "cluster.query-health", Read, Result<crate::verify::VerifyReport, Fault>;
    SearchTags = "cluster.search-tags", Read, Result<Vec<FoundTag>, Fault>;
    PauseWatcher = "cluster.pause-watcher", Operate, Result<Option<Timestamp>, Fault>;
    QuerySubmission = "cluster.query-submission", Operate, Result<Vec<JobId>, Fault>;
    ChangeQueue = "cluster.change-queue", Operate, Result<(), Fault>;
    MasterFailover = "cluster.master-failover", Operate, Result<(), Fault>;
    TokenIssue = "cluster.token-issue", Operate, Result<TokenIssued, Fault>;
    ExportState = "cluster.export-state", Operate, Result<StateChunk, Fault>;
    Join = "cluster.join", Join, Result<JoinReply, Fault>;
    Report = "cluster.report", Peer, Result<ReportAnswer, Fault>;
}
