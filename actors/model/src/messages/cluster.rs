//! What is said to `/cluster`.

use std::time::Duration;

use gantry_wire::{BootId, RequestId};
use serde::{Deserialize, Serialize};

use crate::config::job_filters::JobFilter;
use crate::config::trust::Distrust;
use crate::config::{Cluster, DetachedDisk, Node, NodeChange, NodeGroup, NodeTerms};
use crate::errors::Fault;
use crate::ids::{ClusterUuid, FilterUuid, JobId, NodeUuid, ReignId, Revision};
use crate::jobs::plan::JobPlan;
use crate::jobs::{JobRecord, LogLine};
use crate::levels::{LevelStanding, Levels};
use crate::messages::WaitReason;
use crate::messages::node::ActorRow;
use crate::names::NodeName;
use crate::opcodes::{JobStatus, NewJob};
use crate::query::{FieldDef, Filter, Pattern, Resource, Table, TablePlace};
use crate::reasons::Reason;
use crate::rpc::report::ReportEvent;
use crate::units::{Millis, Timestamp};

/// Longest wait for a change of a job in one message (row Q37 has 89 s; ours is shorter than any
/// idle time-out of a link). A client waits longer by asking again.
pub const WAIT_MAX: Duration = Duration::from_secs(30);

/// Makes jobs. Answered when they are durable, each with its id or its refusal (Q50).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmitJobs {
    /// The same id again gives the same jobs again.
    pub request: RequestId,
    pub jobs: Vec<NewJob>,
    /// Whether a drained queue takes them too (C9, X42).
    pub ignores_drain: bool,
}

/// Asks what a job would do; nothing is submitted, and no lock is taken. Refused as the job would
/// be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanJob {
    pub job: NewJob,
}

/// Asks for a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTable {
    pub resource: Resource,
    /// Columns; empty is every column there is.
    pub fields: Vec<String>,
    /// Rows by name, id or number; empty is all. A name that does not exist is a fault.
    pub names: Vec<String>,
    /// Of jobs: archived ones too, the newest of them. Slow: they are read from files.
    pub archived: bool,
    /// Of these rows only those that it wants. One that asks for nothing but names asks for rows by
    /// name where `names` has none: then each must exist.
    pub filter: Option<Filter>,
    /// Where to begin, if an earlier answer was only a part ([`Table::rest`]).
    pub from: Option<TablePlace>,
    /// The configuration as it was before this entry of the log. Live values are missing then.
    pub at: Option<Revision>,
}

/// Asks for what can be asked for. Answered for each name, also for those that do not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryFields {
    pub resource: Resource,
    /// Columns; empty is every column there is, sorted.
    pub fields: Vec<String>,
}

/// The columns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fields {
    /// In the order asked for.
    pub fields: Vec<FieldDef>,
    /// Those that do not exist.
    pub unknown_fields: Vec<String>,
}

/// Most jobs that are answered whole at once. A job with some hundred steps has 100 KiB; higher
/// makes answers that do not fit a message, lower makes more round trips.
pub const WHOLE_JOBS_MAX: usize = 100;

/// Asks for whole jobs, at most [`WHOLE_JOBS_MAX`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryJobs {
    /// Which; an unknown one is a fault.
    pub jobs: Vec<JobId>,
}

/// Archives jobs that have ended (row C87). Answers for each in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveJobs {
    pub jobs: Vec<JobId>,
}

/// Archives old jobs (row C88).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoArchiveJobs {
    /// Since their end; without it all that have ended.
    pub age: Option<Millis>,
}

/// What was archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoArchived {
    pub archived: u64,
    /// How many more were old enough, when the time was over.
    pub left: u64,
}

/// Leaves instances that are down alone for some time, or no longer (rows S175, C25).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseWatcher {
    /// For how long from now on; nothing ends the pause.
    pub pause: Option<Millis>,
}

/// Changes which jobs the queue accepts and starts. It is not a job, so that it works while the
/// queue holds everything back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeQueue {
    /// Refuses new jobs, or accepts them again (C24).
    Drain(bool),
    /// Adds a filter, or replaces the one with its id (C41, C45).
    SetFilter(Box<JobFilter>),
    /// Removes a filter (C46).
    RemoveFilter(FilterUuid),
}

/// Waits until a job differs from what is known of it, at most `wait` (Q37).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitJob {
    pub job: JobId,
    /// The state that is known.
    pub known: Option<JobStatus>,
    /// The last log line that is known.
    pub log_after: u64,
    /// How long to wait; cut to [`WAIT_MAX`].
    pub wait: Millis,
}

/// What a job is like now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobChange {
    pub status: JobStatus,
    /// Log lines after the known one.
    pub log: Vec<LogLine>,
    /// Its failure, if it failed.
    pub fault: Option<Fault>,
    /// Results of its opcodes, if it succeeded.
    pub results: Vec<serde_json::Value>,
    pub waits_for: Option<WaitReason>,
}

/// Stops jobs that have not begun to act, or wait for a guest to shut down (rows C89, Q34, Q35).
/// Answered when that is durable and, if it has an actor, when the job has ended or after
/// [`CANCEL_WAIT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelJob {
    pub job: JobId,
    /// Also if it has begun to act. That is refused: see [`Canceled`].
    pub kill: bool,
}

/// How long the answer to [`CancelJob`] waits for the end of the job. A job that waits for locks
/// ends at once, one that asks its nodes ends when they have answered, which takes them up to ten
/// seconds. Lower reports such a job as not canceled yet; higher outlasts a client's patience.
pub const CANCEL_WAIT: Duration = Duration::from_secs(12);

/// What became of a [`CancelJob`].
///
/// There is no kill of a job that acts: Ganeti kills its process and leaves behind what it had
/// done. Here a job has no process; whoever carries it on does so from its journal, to its end or
/// back to its beginning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Canceled {
    /// It had not left the queue and never will.
    Dequeued,
    /// It waited, for locks or for its nodes, and has ended.
    Stopped,
    /// It waited for a guest to shut down, and has ended. What became of the guest, for people.
    GaveUp(String),
    /// It acts and goes on; of its opcodes none will begin after the present one.
    Acts,
    /// It had ended before it could be stopped.
    EndedAs(JobStatus),
    /// It has been told to stop and has not done so yet.
    NotYet(JobStatus),
    /// There was nothing to stop: it had ended before anybody asked.
    Over,
}

impl Canceled {
    /// Whether it is as was wished, in Ganeti's eyes.
    #[must_use]
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Dequeued | Self::Stopped | Self::GaveUp(_))
    }

    /// What Ganeti says, with what it does not know.
    #[must_use]
    pub fn text(&self, job: JobId) -> String {
        match self {
            Self::Dequeued => format!("Dequeued job {job}"),
            Self::Stopped => "Job successfully cancelled".to_owned(),
            Self::GaveUp(left) => format!("Job successfully cancelled; {left}"),
            Self::Acts => "Job no longer waiting, can't cancel (informed it anyway)".to_owned(),
            Self::EndedAs(status) => {
                format!("Job exited before it could have been canceled, status {status}")
            }
            Self::NotYet(status) => format!("Job could not be canceled, status {status}"),
            Self::Over => format!("Job {job} not found in queue: it has already ended"),
        }
    }
}

/// Changes the urgency of those opcodes of a job that have not begun to act (rows C93, Q31). If it
/// waits for locks, its place in their queues changes with it (L63).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJobPriority {
    pub job: JobId,
    /// The new urgency, -20 to 19; lower is more urgent.
    pub priority: i8,
}

/// What became of a [`ChangeJobPriority`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PriorityChanged {
    /// Changed.
    Done {
        /// The urgency that its pending opcodes have now.
        priority: i8,
    },
    /// It acts on its last opcode; nothing is pending.
    NothingPending,
    /// It is being canceled.
    Canceling,
    /// It has ended.
    Finished,
}

impl PriorityChanged {
    /// Whether it is as was wished.
    #[must_use]
    pub fn is_success(self) -> bool {
        matches!(self, Self::Done { .. })
    }

    /// What Ganeti says.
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

/// The log has something new of a job that its actor did not put there: it was asked to stop, or
/// is urgent in another way. Said to `/job/<id>`; what it is, the actor reads in the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTouched {}

/// Asks for the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryCluster {
    /// Its settings as they were before this entry of the log.
    pub at: Option<Revision>,
}

/// The cluster itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    pub cluster: Cluster,
    pub master: Node,
    /// Its group, for the name.
    pub groups: Vec<NodeGroup>,
    /// Present reign.
    pub reign: ReignId,
    /// Present revision.
    pub revision: Revision,
    /// Version of the program that answers.
    pub software_version: String,
    /// `x86_64` and the like, of the master.
    pub architecture: String,
    /// What else has a version.
    pub versions: Versions,
    /// Where the state level is, and who keeps it there.
    pub level: LevelStanding,
    /// Who holds the log.
    pub holders: LogHolders,
    /// Where the address of the master is.
    pub master_ip: MasterIpStanding,
    /// Nodes from which a new master still expects the first report, by name: nobody knows yet what
    /// they have and run.
    pub unheard: Vec<String>,
    /// Disks that belong to no instance, each with the names of its nodes.
    pub detached: Vec<(DetachedDisk, Vec<String>)>,
}

/// What has become of the address of the master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterIpStanding {
    /// Whether the master has it.
    pub is_up: bool,
    /// Why not, where it should, or why it is still there.
    pub trouble: Option<String>,
}

/// Who holds the log, by name; one that the configuration does not know (any more) by id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHolders {
    /// Those of both that do not answer the master: they are off, cut off, or their disk has
    /// failed.
    pub silent: Vec<String>,
    /// Master candidates without the cluster key: none of them can open the cluster's secrets.
    pub keyless: Vec<String>,
    /// Those that vote: the cluster works while more than half of them do.
    pub voters: Vec<String>,
    /// Those that get the log and do not vote.
    pub learners: Vec<String>,
}

impl ClusterInfo {
    /// Ganeti's two words for the architecture: how many bits, and the machine.
    #[must_use]
    pub fn architecture_words(&self) -> (u32, &str) {
        let machine = self.architecture.as_str();
        let is_64 = machine.ends_with("64") || machine == "s390x";
        (if is_64 { 64 } else { 32 }, machine)
    }

    /// What version control calls the sources; in Ganeti's form for releases when it was not asked.
    #[must_use]
    pub fn vcs_version(&self) -> String {
        match self.versions.vcs.as_str() {
            "" => format!("(gantry) version v{}", self.software_version),
            told => told.to_owned(),
        }
    }
}

/// Versions of what the answering program speaks and writes (C15). Zero is none: the program does
/// not have it, or is too old to say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// Newest version of the protocol between nodes.
    pub protocol: u32,
    /// The committed level of the state: which rules and variants the log and the configuration
    /// may contain. It rises only when every holder of the log supports it.
    pub configuration: u32,
    /// Interface of OS definitions. Zero: no OS scripts are run yet, images are copied.
    pub os_api: u32,
    /// Interface of exports. Zero: there are none yet.
    pub export: u32,
    /// The name that version control has for the sources of the build; empty if nobody said it.
    pub vcs: String,
}

/// Asks what is wrong with the cluster (row C10).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryHealth {
    /// Only this group, and not the cluster's configuration.
    pub group: Option<crate::names::GroupName>,
}

/// Looks for a pattern in the tags of everything (row C23).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchTags {
    /// Found anywhere in a tag.
    pub pattern: Pattern,
}

/// A tag, and whose it is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FoundTag {
    /// Ganeti's path of the object: `/cluster`, `/nodes/node1.example`.
    pub path: String,
    pub tag: String,
}

/// Asks for the live actors of the node that answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryActors {}

/// Makes a one-time token for a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenIssue {
    /// For the node of this name; must be free, unless the node comes again.
    pub node_name: NodeName,
    /// How long it is good.
    pub valid: Millis,
    /// What the node is to be like.
    pub terms: NodeTerms,
    /// The node is in the cluster and is to come again, with an empty disk or on another machine;
    /// this changes of it, the rest stays.
    pub readd: Option<Box<NodeChange>>,
    /// Urgency of the job that will add the node.
    pub priority: i8,
    /// Who asks for the node and why: goes into that job.
    pub reason: Vec<Reason>,
}

impl TokenIssue {
    /// For a node of which nothing else is said.
    #[must_use]
    pub fn new(node_name: NodeName, valid: Millis) -> Self {
        let terms = NodeTerms::default();
        let reason = Vec::new();
        Self { node_name, valid, terms, readd: None, priority: 0, reason }
    }
}

/// A one-time token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenIssued {
    /// To be given to `gantry join`. The only place where the secret exists.
    pub token: String,
    /// From then on it is refused.
    pub expires: Timestamp,
    /// Where the node was reached before, if it is in the cluster.
    pub address: Option<String>,
    /// Whether an earlier token for the same node is refused from now on.
    pub replaces: bool,
}

/// Joins the cluster with a one-time token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The secret of the token.
    #[serde(with = "serde_bytes")]
    pub secret: Vec<u8>,
    /// Certificate request, DER: carries the public key.
    #[serde(with = "serde_bytes")]
    pub csr: Vec<u8>,
    /// Where its daemon will listen, `host:port`.
    pub address: String,
    /// Whether nobody has said so: a node that is in the cluster then keeps its address.
    pub is_address_guessed: bool,
    /// Which state levels its program knows.
    pub levels: Levels,
    /// The node whose state is in its directory already, and its cluster. As long as that node is
    /// in a cluster, only a token by which it comes again is taken from it.
    pub keeps: Option<(ClusterUuid, NodeUuid)>,
    /// See [`Node::cpu_level`](crate::config::Node::cpu_level).
    pub cpu_level: u8,
}

/// Welcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The cluster, with its authority's certificate.
    pub cluster: Cluster,
    pub node: NodeUuid,
    pub node_name: NodeName,
    /// Where its daemon is to listen, `host:port`.
    pub address: String,
    /// Its certificate chain, DER, its own first.
    pub chain: Vec<Vec<u8>>,
    /// The master, to report to.
    pub master: Node,
    /// It is a candidate: it holds the log from its first start on.
    pub hold_log: bool,
    /// Whom it must not obey.
    pub distrust: Distrust,
}

/// How long a candidate may take to become the master. An election takes a second; a candidate that
/// has to get the log first needs the rest, and lower would refuse it. Higher keeps people waiting
/// for a node that is off.
pub const FAILOVER_WAIT: Duration = Duration::from_secs(20);

/// Makes a candidate the master. Asked of a master that is this node already, it is done. Another
/// one hands over and is then not the master any more, so that whoever asks again is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterFailover {
    pub to: NodeUuid,
}

/// Asks for a piece of the whole state, as it is written to a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportState {
    /// Of which revision, as the first piece has said; `None` begins.
    pub revision: Option<u64>,
    /// Where the piece begins.
    pub offset: u64,
}

/// A piece of the whole state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatePiece {
    pub revision: u64,
    /// Bytes of all pieces.
    pub size_bytes: u64,
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

/// What happened on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub node: NodeUuid,
    /// Which run of its daemon.
    pub boot: BootId,
    /// Number of the first event; events are numbered from 0 in each run.
    pub first: u64,
    pub events: Vec<ReportEvent>,
}

/// What the leader wants next from a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReportAck {
    /// The event with this number.
    Next(u64),
    /// A full report: the leader has no picture of this run.
    Full,
    /// Nothing: the node is not in the cluster (any more).
    NotAMember,
}

super::messages! {
    SubmitJobs = "cluster.submit-jobs", Operate, Result<Vec<Result<JobId, Fault>>, Fault>;
    PlanJob = "cluster.plan-job", Plan, Result<JobPlan, Fault>;
    QueryTable = "cluster.query-table", Read, Result<Table, Fault>;
    QueryFields = "cluster.query-fields", Read, Result<Fields, Fault>;
    QueryJobs = "cluster.query-jobs", Read, Result<Vec<JobRecord>, Fault>;
    ArchiveJobs = "cluster.archive-jobs", Operate, Result<Vec<Result<(), Fault>>, Fault>;
    AutoArchiveJobs = "cluster.auto-archive-jobs", Operate, Result<AutoArchived, Fault>;
    WaitJob = "cluster.wait-job", Read, Result<JobChange, Fault>;
    CancelJob = "cluster.cancel-job", Operate, Result<Canceled, Fault>;
    ChangeJobPriority = "cluster.change-job-priority", Operate, Result<PriorityChanged, Fault>;
    JobTouched = "job.touched", Consensus, ();
    QueryCluster = "cluster.query", Read, Result<ClusterInfo, Fault>;
    QueryHealth = "cluster.query-health", Read, Result<crate::verify::Verdict, Fault>;
    SearchTags = "cluster.search-tags", Read, Result<Vec<FoundTag>, Fault>;
    QueryActors = "node.query-actors", Read, Result<Vec<ActorRow>, Fault>;
    PauseWatcher = "cluster.pause-watcher", Operate, Result<Option<Timestamp>, Fault>;
    ChangeQueue = "cluster.change-queue", Operate, Result<(), Fault>;
    MasterFailover = "cluster.master-failover", Operate, Result<(), Fault>;
    TokenIssue = "cluster.token-issue", Operate, Result<TokenIssued, Fault>;
    ExportState = "cluster.export-state", Operate, Result<StatePiece, Fault>;
    Join = "cluster.join", Join, Result<Joined, Fault>;
    Report = "cluster.report", Peer, Result<ReportAck, Fault>;
}
