//! Runs jobs on other master candidates (`job_placement`).
//!
//! The master chooses a job's host when the job starts, and keeps control of its locks and log
//! entries. The master's `JobActor` (`/job/<id>`) becomes a proxy: it asks the `/job-host` of
//! another Raft member to run the job, and waits. The host spawns its own `JobActor` at
//! `/hosted-job/<id>/<attempt>`, which reads the local state, calls nodes directly, and asks the
//! proxy to acquire locks and commit. Every reply of the master names the revision that it is based
//! on, and the host continues only after it has applied that revision.
//!
//! Either actor may stop at any time. The master takes a job back when the host returns it or stops
//! responding. A new placement then invalidates the old one, as after a failure on the master
//! itself, so nothing here has to be durable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::MembershipRequests;
use gantry_model::config::JobPlacement;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, NodeUuid, Revision};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::messages::{JobControlChanged, WaitReason};
use gantry_model::opcodes::JobStatus;
use gantry_runtime::{
    Actor, Context, Escalation, Handler, LocalRef, Protocol, Reply, SpawnError, SpawnOptions,
    Supervision, System, Thread,
};
use gantry_store::Store;
pub use gantry_store::formats::CommitHosted;
use gantry_wire::{Access, ActorPath, Message};
use serde::{Deserialize, Serialize};

use crate::context::{MasterConfig, MasterContext};
use crate::down_nodes::DownNodes;
use crate::job::JobActor;
use crate::job::guest_memory::GuestMemoryCache;
use crate::leases::Leases;
use crate::reconcilers::master_ip::MasterIpHandle;
use crate::reconcilers::membership::{UNRESPONSIVE_AFTER, membership_from_repr};
use crate::requests::SharedRequests;

/// How long a host may take to apply a revision that the master already has. The entry is already
/// in flight; a host that lags further behind would only delay its jobs.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks `/job-host` to run a job. The reply comes when the job's end is committed, or when the
/// master must take the job back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HostJob {
    pub job: JobId,
    /// The placement to run.
    pub attempt: JobAttempt,
    /// The master term in which the job was placed.
    pub term: MasterTerm,
    pub master: NodeUuid,
    /// A revision that includes this placement.
    pub revision: Revision,
}

/// Tells `/job-host` that the log has a change to a hosted job, as [`JobControlChanged`] does on
/// the master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HostedJobChanged {
    pub job: JobId,
    /// The placement to notify.
    pub attempt: JobAttempt,
    /// A revision that includes the change.
    pub revision: Revision,
}

/// Asks a job's proxy on the master to acquire locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcquireHosted {
    pub attempt: JobAttempt,
    /// Lower values are more urgent.
    pub priority: i8,
    /// The locks to acquire, change or release, in the global lock order.
    pub changes: Vec<(LockName, LockChange)>,
}

/// The reply to a granted [`AcquireHosted`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HostedLocks {
    /// All locks that the job now holds.
    pub held: Vec<(LockName, LockMode)>,
    /// A revision that includes everything that earlier holders did under these locks.
    pub revision: Revision,
}

/// Sends an update to a job's proxy on the master. It needs no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HostedJobUpdate {
    pub attempt: JobAttempt,
    pub update: JobUpdate,
}

/// An update from a job to the master's cluster actor or lock actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum JobUpdate {
    /// The job's live status, which is not in the log.
    Status(JobStatus),
    /// What the job waits for; `None` when it continues.
    WaitReason(Option<WaitReason>),
    /// The new priority of the job's pending lock request.
    Priority(i8),
    /// The job releases or downgrades some locks. Its changes under them are committed.
    RelaxLocks(Vec<(LockName, LockChange)>),
    /// The job releases all locks and withdraws its request. Its changes are committed.
    ReleaseLocks,
    /// The job has proposed its last entry, and needs no running slot any more.
    Ending,
}

impl JobUpdate {
    /// The name of the variant, for log messages.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Status(_) => "status",
            Self::WaitReason(_) => "wait_reason",
            Self::Priority(_) => "priority",
            Self::RelaxLocks(_) => "relax_locks",
            Self::ReleaseLocks => "release_locks",
            Self::Ending => "ending",
        }
    }
}

/// `message!(Type = "wire.name", Reply)` declares a message that only Raft members may send.
macro_rules! message {
    ($name:ident = $wire:literal, $reply:ty) => {
        impl Message for $name {
            const WIRE_NAME: &'static str = $wire;
            const ACCESS: Access = Access::Consensus;
            type Reply = $reply;
        }
    };
}
message!(HostJob = "job.host", Result<(), Fault>);
message!(HostedJobChanged = "job.hosted-changed", ());
message!(AcquireHosted = "job.acquire-hosted", Result<HostedLocks, Fault>);
message!(HostedJobUpdate = "job.update-hosted", ());

/// The path of the actor that runs jobs for the master. Every Raft member has one.
///
/// # Panics
/// Never, because the constant is a valid path.
#[must_use]
pub fn job_host_path() -> ActorPath {
    ActorPath::new("/job-host").expect("the constant is a valid path")
}

/// The path of the actor that runs a hosted job. Each placement has its own path, because the next
/// one may arrive while the old one is stopping.
fn hosted_path((job, attempt): Placement) -> ActorPath {
    let path = format!("/hosted-job/{job}/{attempt}");
    ActorPath::new(&path).expect("two numbers form a valid path")
}

/// Chooses the node that runs a job; `None` means this master. Jobs are spread round-robin over the
/// voters that respond and are eligible to lead.
pub(crate) fn choose_host(context: &MasterContext, job: &JobRecord) -> Option<NodeUuid> {
    let state = context.state();
    let placement = state.cluster.as_ref()?.settings.job_placement;
    let may_run_elsewhere = || job.ops.iter().all(|op| gantry_ops::may_run_elsewhere(&op.input.op));
    if placement != JobPlacement::Spread || !may_run_elsewhere() {
        return None;
    }
    let local_node = context.config.node;
    let no_requests = MembershipRequests::default();
    let is_eligible = |node: &NodeUuid| {
        let is_responsive =
            || context.store.time_since_response(*node).is_some_and(|ago| ago < UNRESPONSIVE_AFTER);
        *node == local_node || (state.may_lead(*node, &no_requests) && is_responsive())
    };
    let voters: Vec<NodeUuid> = membership_from_repr(&context.store.members())
        .voters
        .into_iter()
        .filter(is_eligible)
        .collect();
    let index = usize::try_from(job.id.0).unwrap_or_default().checked_rem(voters.len())?;
    voters.get(index).copied().filter(|node| *node != local_node)
}

/// Identifies one attempt to run a job.
pub(crate) type Placement = (JobId, JobAttempt);

/// The `/job-host` actor. It holds the master's pending request for each job that runs here.
pub(crate) struct JobHost {
    system: System,
    store: Store,
    config: MasterConfig,
    guest_memory: GuestMemoryCache,
    running: BTreeMap<Placement, Reply<Result<(), Fault>>>,
}

/// Spawns the actor that runs jobs on this Raft member for the current master.
///
/// # Errors
/// [`SpawnError`] if the actor system is shutting down.
pub fn spawn_job_host(
    system: &System,
    store: &Store,
    config: &MasterConfig,
) -> Result<(), SpawnError> {
    let parts = (system.clone(), store.clone(), config.clone());
    let make = move || {
        let (system, store, config) = parts.clone();
        let guest_memory = GuestMemoryCache::default();
        JobHost { system, store, config, guest_memory, running: BTreeMap::new() }
    };
    system.spawn(job_host_path(), control_thread_options(), make).map(drop)
}

fn control_thread_options() -> SpawnOptions {
    SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() }
}

impl JobHost {
    /// Tells the master that a job has ended, or that it must take the job back.
    pub(crate) fn finish(&mut self, placement: Placement, result: Result<(), Fault>) {
        if let Some(reply) = self.running.remove(&placement) {
            reply.send(result);
        }
    }
}

impl Actor for JobHost {
    const KIND: &'static str = "job-host";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<HostJob>().on::<HostedJobChanged>()
    }
}

impl Handler<HostJob> for JobHost {
    fn handle(
        &mut self,
        message: HostJob,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let HostJob { job, attempt, term, master, revision } = message;
        let context = MasterContext {
            system: self.system.clone(),
            store: self.store.clone(),
            term,
            config: self.config.clone(),
            data_keys: Arc::default(),
            surveys: Arc::default(),
            tasks: Arc::default(),
            acme_challenges: Default::default(),
            controller_rechecks: Arc::default(),
            // Unused on a host: opcodes that need these requests run on the master.
            requests: SharedRequests::default(),
            keyless_candidates: Arc::default(),
            master_ip: MasterIpHandle::default(),
            networks: Default::default(),
            down_nodes: DownNodes::default(),
            leases: Leases::start(),
            guest_memory: self.guest_memory.clone(),
        };
        let trace = ctx.delivery().trace.map(|trace| trace.trace);
        let job_host = ctx.local();
        let placed_before = Arc::default();
        let make = move || {
            let hosted = HostContext { master, host: job_host.clone(), revision };
            let placed_before = Arc::clone(&placed_before);
            JobActor::new_hosted(context.clone(), hosted, (job, attempt), trace, placed_before)
        };
        // The job stops with this actor when the node is demoted, but its failures stay its own.
        let options = SpawnOptions {
            parent: Some(job_host_path()),
            supervision: Supervision { escalation: Escalation::Report, ..Supervision::default() },
            ..control_thread_options()
        };
        match self.system.spawn(hosted_path((job, attempt)), options, make) {
            Ok(_) => drop(self.running.insert((job, attempt), reply)),
            Err(error) => {
                let fault = Fault::from_error(FaultCode::InternalError, "host the job", &error);
                reply.send(Err(fault));
            }
        }
    }
}

impl Handler<HostedJobChanged> for JobHost {
    fn handle(&mut self, message: HostedJobChanged, reply: Reply<()>, ctx: &mut Context<Self>) {
        let HostedJobChanged { job, attempt, revision } = message;
        let store = self.store.clone();
        let applied = async move { store.wait_for(revision, CATCH_UP_TIMEOUT).await.map(drop) };
        ctx.spawn_then(applied, move |host, applied, _| {
            let path = hosted_path((job, attempt));
            let sent = host.system.actor_ref::<JobControlChanged>(path).tell(JobControlChanged {});
            // If this fails, the job has ended, or it sees the change before it continues.
            tracing::debug!(%job, ?applied, ?sent, "notified a hosted job of a change");
            reply.send(());
        });
    }
}

/// The master and the `/job-host` actor that a hosted job works for.
#[derive(Clone)]
pub(crate) struct HostContext {
    pub(crate) master: NodeUuid,
    pub(crate) host: LocalRef<JobHost>,
    /// The job starts once this revision is applied locally.
    pub(crate) revision: Revision,
}
