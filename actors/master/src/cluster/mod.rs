//! The cluster actor (`/cluster`), which serves requests from commands, nodes and jobs.
//!
//! It owns the observed state of the nodes, the queue order and the clients that wait for jobs.
//! None of this is durable or outlives the master term: after a restart the actor reads the state
//! and asks the nodes again. Decisions are made elsewhere: `engine::query` fills tables,
//! `engine::jobs::Scheduler` orders the queue, and each job has its own actor.

mod accounts;
mod acme;
pub(crate) mod adoption;
mod archive;
mod backup_rounds;
mod bin;
mod certificates;
mod changed_instances;
mod events;
mod export;
mod failover;
mod fencing;
mod health;
mod host_names;
mod job_control;
mod job_ends;
mod join;
mod level;
mod merge;
mod notifications;
mod objects;
mod plan;
mod queries;
mod query_pool;
mod queue;
mod replicas;
mod replication_rounds;
mod reports;
mod repositories;
mod san_lock;
mod sealing;
mod second_factors;
mod submit;
mod transitions;
mod undo;
mod waiting;
mod watcher;
mod workflows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_engine::automation::{ReconnectScheduler, Watcher};
use gantry_engine::jobs::Scheduler;
use gantry_engine::query::{ObservedState, StatusChanges};
use gantry_engine::state::ClusterState;
use gantry_model::fault_injection;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::{JobRecord, follow_up_jobs};
use gantry_model::levels::LevelStatus;
use gantry_model::messages::{
    AnnounceAbsence, ArchiveJobs, AutoArchiveJobs, CancelJob, CertificateIssue, CertificateRenew,
    CertificateRevoke, ChangeAdoption, ChangeJobPriority, ChangeQueue, ChangeSanLock,
    ClusterKeyFetch, ConfirmMaster, ConfirmStep, ExportState, GetInstances, HandOver,
    ImportObjects, Join, LocksGranted, MasterFailover, Merge, PauseWatcher, PlanApply, PlanJob,
    PlanUndo, QueryBin, QueryCertificates, QueryCluster, QueryClusterInventory, QueryConfiguration,
    QueryEvents, QueryFields, QueryHealth, QueryHistory, QueryJobs, QueryRevocationList,
    QueryTable, QueryTrust, QueryVersion, RenewLease, Report, ReportLocal, ReportReplicas,
    SearchTags, SubmitJobs, TokenIssue, WaitJob, WaitReason, job_path,
};
use gantry_model::opcodes::{JobStatus, OpCode};
use gantry_runtime::{Actor, Context, LocalRef, Protocol, SpawnOptions, Thread};
use gantry_wire::TraceId;
use query_pool::QueryPool;
use tokio::time::Instant;
use waiting::Waiters;

use crate::context::MasterContext;
use crate::job::JobActor;
use crate::job::hosting::choose_host;
use crate::locks;
use crate::locks::LockActor;

/// Runs when a job has ended.
type JobEndCallback = Box<dyn FnOnce(&mut ClusterActor, &JobRecord, &mut Context<ClusterActor>)>;

pub(crate) struct ClusterActor {
    context: MasterContext,
    locks: LocalRef<LockActor>,
    /// What the nodes have reported. Shared with the queries that are being computed.
    observed: Arc<ObservedState>,
    /// Counts changes of the observed state, except for new node measurements.
    observed_version: u64,
    /// The numbers of each node's ended local actions that have been applied to saved memory. Nodes
    /// repeat them, and they say nothing about memory that was saved after their first report.
    applied_local_actions: BTreeMap<NodeUuid, BTreeSet<u64>>,
    baselines: changed_instances::Baselines,
    query_pool: QueryPool,
    n_event_watchers: usize,
    /// When this actor started to collect reports.
    started_at: Instant,
    /// Guests whose status may have changed and is not in the log yet.
    status_changes: StatusChanges,
    is_writing_transitions: bool,
    watcher: Watcher,
    last_down: Option<watcher::DownInstances>,
    reconnecting: ReconnectScheduler,
    health: Arc<health::Health>,
    scheduler: Scheduler,
    /// Granted locks of jobs that wait to get a running slot again.
    pending_grants: BTreeMap<JobId, (locks::LockReply, LocksGranted)>,
    /// Jobs that the log may have acknowledged although their clients were told of a failure.
    reported_as_failed: BTreeSet<JobId>,
    /// Jobs whose ids had not been sent to their clients at the previous check.
    previously_unanswered: BTreeSet<JobId>,
    /// The trace id of the command that submitted each unfinished job.
    traces: BTreeMap<JobId, TraceId>,
    /// Job statuses that are not in the log.
    live_statuses: BTreeMap<JobId, JobStatus>,
    wait_reasons: BTreeMap<JobId, WaitReason>,
    waiters: Waiters,
    end_callbacks: BTreeMap<JobId, Vec<JobEndCallback>>,
    /// The level status at the last poll of the Raft members.
    level: LevelStatus,
    /// The state export that a client is downloading.
    export: Option<export::Export>,
    /// Secret hashes of the join tokens whose job is being committed.
    joining_tokens: BTreeSet<String>,
}

impl ClusterActor {
    pub(crate) fn new(context: MasterContext, locks: LocalRef<LockActor>) -> Self {
        let traces = unfinished_job_traces(&context.state());
        let started_at = context.system.platform().clock().now();
        Self {
            context,
            locks,
            observed: Arc::default(),
            observed_version: 0,
            applied_local_actions: BTreeMap::new(),
            baselines: changed_instances::Baselines::default(),
            query_pool: QueryPool::default(),
            n_event_watchers: 0,
            started_at,
            status_changes: StatusChanges::default(),
            is_writing_transitions: false,
            watcher: Watcher::default(),
            last_down: None,
            reconnecting: ReconnectScheduler::default(),
            health: Arc::default(),
            scheduler: Scheduler::default(),
            pending_grants: BTreeMap::new(),
            reported_as_failed: BTreeSet::new(),
            previously_unanswered: BTreeSet::new(),
            traces,
            live_statuses: BTreeMap::new(),
            wait_reasons: BTreeMap::new(),
            waiters: Waiters::default(),
            end_callbacks: BTreeMap::new(),
            level: LevelStatus::default(),
            export: None,
            joining_tokens: BTreeSet::new(),
        }
    }

    /// Records a job status that is not stored in the log.
    pub(crate) fn set_job_status(&mut self, job: JobId, status: JobStatus) {
        self.live_statuses.insert(job, status);
        self.answer_waiters(job);
    }

    /// Frees the running slot of a job that waits for a lock.
    pub(crate) fn on_job_blocked(&mut self, job: JobId, ctx: &mut Context<Self>) {
        self.scheduler.mark_blocked(job);
        self.start_jobs(ctx);
    }

    /// Frees the running slot of a job that has proposed its last entry.
    pub(crate) fn on_job_ending(&mut self, job: JobId, ctx: &mut Context<Self>) {
        self.scheduler.mark_ending(job, running_jobs_max(&self.context.state()));
        self.start_jobs(ctx);
    }

    /// Records that a blocked job has its locks. The job is told when it gets a running slot.
    pub(crate) fn on_job_unblocked(
        &mut self,
        job: JobId,
        answer: locks::LockReply,
        granted: LocksGranted,
        ctx: &mut Context<Self>,
    ) {
        self.pending_grants.insert(job, (answer, granted));
        self.scheduler.mark_unblocked(job);
        self.start_jobs(ctx);
    }

    /// Records what a job waits for; `None` means that it continues.
    pub(crate) fn set_wait_reason(&mut self, job: JobId, reason: Option<WaitReason>) {
        match reason {
            Some(reason) => self.wait_reasons.insert(job, reason),
            None => self.wait_reasons.remove(&job),
        };
    }

    /// Notifies the waiting clients after a job has committed a log entry.
    pub(crate) fn on_job_updated(&mut self, job: JobId, _ctx: &mut Context<Self>) {
        self.answer_waiters(job);
    }

    /// Frees the running slot of a finished job, queues its follow-ups and notifies clients.
    pub(crate) fn on_job_ended(&mut self, job: JobId, ctx: &mut Context<Self>) {
        self.live_statuses.remove(&job);
        self.traces.remove(&job);
        self.wait_reasons.remove(&job);
        self.pending_grants.remove(&job);
        self.scheduler.remove(job);
        let state = self.context.state();
        if let Some(record) = state.jobs.get(&job) {
            if record.ops.iter().any(|op| changes_nodes(&op.input.op)) {
                self.update_node_addresses(ctx);
            }
            if record.ops.iter().any(|op| sets_node_parameters(&op.input.op)) {
                self.scheduler.reapply_filters(&state);
            }
            if record.ops.iter().any(|op| examines_nodes(&op.input.op)) {
                self.health.invalidate_all(self.context.now());
            }
            self.enqueue(
                record.ops.iter().filter_map(|op| op.result.as_ref()).flat_map(follow_up_jobs),
            );
            for on_end in self.end_callbacks.remove(&job).unwrap_or_default() {
                on_end(self, record, ctx);
            }
        }
        self.answer_waiters(job);
        self.start_jobs(ctx);
    }

    /// Starts or resumes as many jobs as there are free running slots.
    pub(crate) fn start_jobs(&mut self, ctx: &mut Context<Self>) {
        fault_injection::maybe_panic("begin jobs");
        let state = self.context.state();
        let running_max = running_jobs_max(&state);
        for job in self.scheduler.resume_unblocked(running_max) {
            if let Some((reply, granted)) = self.pending_grants.remove(&job) {
                reply.send(Ok(granted));
            }
        }
        for job in self.scheduler.start_ready_jobs(&state, running_max) {
            self.start_job(job, ctx);
        }
    }

    fn start_job(&self, job: JobId, ctx: &Context<Self>) {
        let context = self.context.clone();
        let cluster = ctx.local();
        let locks = self.locks.clone();
        let host = self.context.state().jobs.get(&job).and_then(|job| choose_host(&context, job));
        let trace = self.traces.get(&job).copied();
        let placed_before = Arc::default();
        // Use the thread of the cluster and lock actors: a thread hop costs more than a message.
        let options = SpawnOptions { thread: Thread::Control, ..SpawnOptions::default() };
        let spawned = ctx.system().spawn(job_path(job), options, move || {
            JobActor::new(
                context.clone(),
                cluster.clone(),
                locks.clone(),
                job,
                trace,
                Arc::clone(&placed_before),
                host,
            )
        });
        if let Err(error) = spawned {
            tracing::error!(%job, %error, "the job could not be placed");
        }
    }

    fn add_job_end_callback(&mut self, job: JobId, callback: JobEndCallback) {
        self.end_callbacks.entry(job).or_default().push(callback);
    }

    /// The number of callbacks that wait for the end of a job.
    fn n_end_callbacks(&self, job: JobId) -> usize {
        self.end_callbacks.get(&job).map_or(0, Vec::len)
    }

    fn is_member(&self, node: NodeUuid) -> bool {
        self.context.state().nodes.contains_key(&node)
    }
}

fn running_jobs_max(state: &ClusterState) -> usize {
    state.cluster.as_ref().map_or(1, |cluster| cluster.max_running_jobs) as usize
}

/// Recovers the trace ids of unfinished jobs from the request ids in the state.
fn unfinished_job_traces(state: &ClusterState) -> BTreeMap<JobId, TraceId> {
    let jobs = state.requests.iter().flat_map(|(request, jobs)| {
        let unfinished = jobs.iter().filter(|job| state.unfinished.contains(*job));
        unfinished.map(|job| (*job, TraceId::from(*request)))
    });
    jobs.collect()
}

fn examines_nodes(op: &OpCode) -> bool {
    matches!(op, OpCode::ClusterVerifyGroup(_) | OpCode::GroupVerifyDisks(_))
}

fn changes_nodes(op: &OpCode) -> bool {
    matches!(op, OpCode::NodeAdd(_) | OpCode::NodeRemove(_))
}

/// Whether an opcode may change how many migrations run at once.
fn sets_node_parameters(op: &OpCode) -> bool {
    matches!(op, OpCode::ClusterSetParams(_) | OpCode::GroupSetParams(_) | OpCode::NodeSetParams(_))
}

impl Actor for ClusterActor {
    const KIND: &'static str = "cluster";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<SubmitJobs>()
            .on::<PlanJob>()
            .on::<PlanUndo>()
            .on::<QueryBin>()
            .on::<PlanApply>()
            .on::<QueryConfiguration>()
            .on::<QueryVersion>()
            .on::<QueryTable>()
            .on::<GetInstances>()
            .on::<QueryFields>()
            .on::<QueryJobs>()
            .on::<ArchiveJobs>()
            .on::<AutoArchiveJobs>()
            .on::<QueryCluster>()
            .on::<QueryHistory>()
            .on::<QueryEvents>()
            .on::<SearchTags>()
            .on::<gantry_model::messages::QueryStamp>()
            .on::<QueryHealth>()
            .on::<gantry_model::messages::QueryNotifications>()
            .on::<gantry_model::messages::TestReceiver>()
            .on::<WaitJob>()
            .on::<gantry_model::messages::QueryJobEnds>()
            .on::<CancelJob>()
            .on::<ChangeJobPriority>()
            .on::<ChangeQueue>()
            .on::<gantry_model::messages::QueryProjectUsage>()
            .on::<gantry_model::messages::ChangeAccounts>()
            .on::<gantry_model::messages::QueryAccounts>()
            .on::<gantry_model::messages::AddSecondFactor>()
            .on::<gantry_model::messages::UseLoginCode>()
            .on::<gantry_model::messages::QueryAcme>()
            .on::<gantry_model::messages::QueryAcmeChallenges>()
            .on::<gantry_model::messages::FetchAcmeKey>()
            .on::<gantry_model::messages::ChangeAcme>()
            .on::<gantry_model::messages::QuerySubmission>()
            .on::<gantry_model::messages::QueryBackupResults>()
            .on::<gantry_model::messages::QueryRepositories>()
            .on::<gantry_model::messages::QueryChangedInstances>()
            .on::<gantry_model::messages::QueryInstancesAt>()
            .on::<QueryClusterInventory>()
            .on::<ImportObjects>()
            .on::<ChangeAdoption>()
            .on::<HandOver>()
            .on::<Merge>()
            .on::<MasterFailover>()
            .on::<PauseWatcher>()
            .on::<ExportState>()
            .on::<TokenIssue>()
            .on::<Join>()
            .on::<CertificateRenew>()
            .on::<CertificateIssue>()
            .on::<CertificateRevoke>()
            .on::<QueryCertificates>()
            .on::<QueryTrust>()
            .on::<QueryRevocationList>()
            .on::<ClusterKeyFetch>()
            .on::<Report>()
            .on::<ReportLocal>()
            .on::<ReportReplicas>()
            .on::<RenewLease>()
            .on::<ConfirmStep>()
            .on::<ChangeSanLock>()
            .on::<AnnounceAbsence>()
            .on::<ConfirmMaster>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        let state = self.context.state();
        for id in &state.unfinished {
            if let Some(record) = state.jobs.get(id)
                && !record.is_unacknowledged()
                && !ctx.system().is_live(&job_path(*id))
            {
                self.scheduler.enqueue(*id, record.priority());
            }
        }
        self.update_node_addresses(ctx);
        self.watch_nodes(ctx);
        self.expect_reports(ctx);
        self.expire_unanswered(ctx);
        self.watch_instances(ctx);
        self.watch_health(Default::default(), std::time::Duration::ZERO, ctx);
        self.run_backup_rounds(Default::default(), ctx);
        self.run_replication_rounds(ctx);
        bin::purge_periodically(Default::default(), ctx);
        self.start_level_upgrades(ctx);
        self.start_jobs(ctx);
    }
}
