//! Answers queries from the configuration and the observed state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_engine::query::{
    InstancesByNode, LiveData, NAMED_ROWS_MAX, ObservedState, QueryParams, execute_query,
    field_definitions, get_instances, search_tags,
};
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::os::API_NEWEST;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::LockRow;
use gantry_model::messages::{
    ClusterInfo, Fields, FoundTag, GetInstances, InstancePage, JOB_RECORDS_MAX, QueryCluster,
    QueryFields, QueryJobs, QueryLocks, QueryTable, SearchTags, Versions,
};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Resource, Table, TableCursor};
use gantry_runtime::{Context, Delivery, Handler, LocalRef, Reply};
use gantry_store::Snapshot;

use super::ClusterActor;
use super::archive::load_archived_job;
use crate::context::MasterContext;
use crate::locks::LockActor;

/// Timeout for the lock actor to answer a user's query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of archived jobs in a list; the newest are shown. Each is read from a file. A
/// lower value hides jobs that still exist; with a higher one the reply does not fit in a message.
const ARCHIVED_LIST_MAX: usize = 5_000;

/// Queries with at most this many values are answered by the actor itself. They take a millisecond,
/// about the cost of a round trip to another thread. A higher value delays all other messages.
const INLINE_VALUES_MAX: usize = 2_000;

impl Handler<QueryTable> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryTable,
        reply: Reply<Result<Table, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if matches!(message.resource, Resource::Instance | Resource::Node) {
            return self.after_first_reports(message, reply, ctx, Self::answer_table);
        }
        self.answer_table(message, reply, &ctx.delivery().clone(), ctx);
    }
}

impl Handler<GetInstances> for ClusterActor {
    fn handle(
        &mut self,
        message: GetInstances,
        reply: Reply<Result<InstancePage, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        self.after_first_reports(message, reply, ctx, Self::answer_instances);
    }
}

/// A method that answers the query `M`.
type Answer<M, T> =
    fn(&ClusterActor, M, Reply<Result<T, Fault>>, &Delivery, &mut Context<ClusterActor>);

impl ClusterActor {
    /// Delays a query while a new master still awaits the reports of connected nodes.
    fn after_first_reports<M: 'static, T: Send + 'static>(
        &self,
        message: M,
        reply: Reply<Result<T, Fault>>,
        ctx: &mut Context<Self>,
        answer: Answer<M, T>,
    ) {
        let delivery = ctx.delivery().clone();
        if !self.awaits_reports() {
            return answer(self, message, reply, &delivery, ctx);
        }
        let slot = match self.query_pool.admit(&delivery) {
            Ok(slot) => slot,
            Err(fault) => return reply.send(Err(fault)),
        };
        let remaining = (self.started_at + QUERY_DELAY_MAX)
            .saturating_duration_since(self.context.system.platform().clock().now());
        ctx.spawn_then(tokio::time::sleep(remaining), move |actor, (), ctx| {
            drop(slot);
            answer(actor, message, reply, &delivery, ctx);
        });
    }

    fn answer_instances(
        &self,
        message: GetInstances,
        reply: Reply<Result<InstancePage, Fault>>,
        delivery: &Delivery,
        ctx: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        if message.at.is_none() && message.names.len() == 1 {
            return reply.send(get_instances(&state, &self.observed, &message));
        }
        let context = self.context.clone();
        let observed = Arc::clone(&self.observed);
        let at = message.at;
        let reading = async move {
            let Some(revision) = at else { return Ok((ClusterState::clone(&state), observed)) };
            let (past, _) =
                super::events::reconstruct_config_before(&context, &state, revision).await?;
            Ok((past, Arc::new(ObservedState::historical())))
        };
        let describe = move |(state, observed): (ClusterState, Arc<ObservedState>)| {
            get_instances(&state, &observed, &message)
        };
        self.answer_on_pool("describe instances", reading, describe, reply, delivery, ctx);
    }

    fn answer_table(
        &self,
        message: QueryTable,
        reply: Reply<Result<Table, Fault>>,
        delivery: &Delivery,
        ctx: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        let cluster = match message.resource {
            Resource::Cluster => match self.cluster_info() {
                Ok(info) => Some(info),
                Err(fault) => return reply.send(Err(fault)),
            },
            _ => None,
        };
        let needs_more_data = match message.resource {
            _ if message.at.is_some() => true,
            Resource::Lock => true,
            Resource::Job => needs_archive(&message, &state),
            Resource::Instance | Resource::Node | Resource::Cluster => false,
            Resource::Group | Resource::Network | Resource::Filter => false,
        };
        let is_inline =
            !needs_more_data && table_query(&message).estimated_cost(&state) <= INLINE_VALUES_MAX;
        let jobs = match message.resource {
            Resource::Job => self.live_statuses.clone(),
            _ => BTreeMap::new(),
        };
        let shows_nodes = matches!(message.resource, Resource::Instance | Resource::Node);
        let caveat = shows_nodes.then(|| self.caveat(&state)).flatten();
        let observed = Arc::clone(&self.observed);
        let inputs = TableInputs {
            caveat,
            state,
            past: None,
            observed,
            jobs,
            cluster,
            archived: Vec::new(),
            locks: Vec::new(),
        };
        if is_inline {
            return reply.send(inputs.build_table(&message));
        }
        let context = self.context.clone();
        let locks = self.locks.clone();
        let completing = async move {
            let inputs = inputs.fetch_missing(&context, &locks, &message).await?;
            Ok((inputs, message))
        };
        let fill = |(inputs, message): (TableInputs, QueryTable)| inputs.build_table(&message);
        self.answer_on_pool("fill a table", completing, fill, reply, delivery, ctx);
    }
}

/// The data from which a table is filled.
struct TableInputs {
    caveat: Option<String>,
    state: Snapshot,
    /// The earlier configuration that is shown instead.
    past: Option<ClusterState>,
    observed: Arc<ObservedState>,
    jobs: BTreeMap<JobId, JobStatus>,
    cluster: Option<ClusterInfo>,
    archived: Vec<JobRecord>,
    locks: Vec<LockRow>,
}

impl TableInputs {
    /// Adds the data that the cluster actor does not have: history, archived jobs and locks.
    async fn fetch_missing(
        mut self,
        context: &MasterContext,
        locks: &LocalRef<LockActor>,
        message: &QueryTable,
    ) -> Result<Self, Fault> {
        if let Some(revision) = message.at {
            if matches!(message.resource, Resource::Job | Resource::Lock | Resource::Filter) {
                let text = format!("earlier {}s are not recorded", message.resource.as_str());
                return Err(Fault::new(FaultCode::WrongInput, text));
            }
            let (past, note) =
                super::events::reconstruct_config_before(context, &self.state, revision).await?;
            self.cluster = self.cluster.map(|info| with_past_config(info, &past));
            self.past = Some(past);
            self.caveat = Some(note);
            self.observed = Arc::new(ObservedState::historical());
        }
        match message.resource {
            Resource::Job => self.archived = read_archived_jobs(context, message).await?,
            Resource::Lock => {
                let rows = locks.to::<QueryLocks>().ask(QueryLocks {}, QUERY_TIMEOUT).await;
                self.locks =
                    rows.map_err(|error| Fault::from_ask(&error).context("ask for the locks"))?;
            }
            Resource::Instance | Resource::Node | Resource::Cluster => {}
            Resource::Group | Resource::Network | Resource::Filter => {}
        }
        Ok(self)
    }

    fn build_table(&self, message: &QueryTable) -> Result<Table, Fault> {
        let live = LiveData {
            observed: &self.observed,
            jobs: &self.jobs,
            archived: &self.archived,
            locks: &self.locks,
            cluster: self.cluster.as_ref(),
            instances_by_node: &InstancesByNode::default(),
        };
        let state = self.past.as_ref().unwrap_or(&self.state);
        Ok(Table {
            caveat: self.caveat.clone(),
            ..execute_query(state, live, table_query(message))?
        })
    }
}

/// Replaces the settings, groups and master with those of an earlier configuration.
fn with_past_config(info: ClusterInfo, past: &ClusterState) -> ClusterInfo {
    let master = past.master.and_then(|master| past.nodes.get(&master));
    ClusterInfo {
        cluster: past.cluster.as_deref().cloned().unwrap_or(info.cluster),
        master: master.map_or(info.master, |master| Node::clone(master)),
        groups: past.groups.values().map(|group| group.as_ref().clone()).collect(),
        ..info
    }
}

impl Handler<QueryFields> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryFields,
        reply: Reply<Result<Fields, Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        reply.send(field_definitions(message.resource, &message.fields));
    }
}

impl Handler<SearchTags> for ClusterActor {
    fn handle(
        &mut self,
        message: SearchTags,
        reply: Reply<Result<Vec<FoundTag>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        if state.instances.len() + state.nodes.len() <= INLINE_VALUES_MAX {
            return reply.send(Ok(search_tags(&state, &message.pattern)));
        }
        let search = move |()| Ok(search_tags(&state, &message.pattern));
        let delivery = ctx.delivery().clone();
        self.answer_on_pool("look for tags", async { Ok(()) }, search, reply, &delivery, ctx);
    }
}

impl Handler<QueryJobs> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryJobs,
        reply: Reply<Result<Vec<JobRecord>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let n_jobs = message.jobs.len();
        if n_jobs > JOB_RECORDS_MAX {
            let text =
                format!("{n_jobs} jobs were requested at once; the limit is {JOB_RECORDS_MAX}");
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        let slot = match self.query_pool.admit(ctx.delivery()) {
            Ok(slot) => slot,
            Err(fault) => return reply.send(Err(fault)),
        };
        let found: Vec<Result<(Arc<JobRecord>, JobStatus), JobId>> = message
            .jobs
            .iter()
            .map(|id| match state.jobs.get(id) {
                Some(job) => Ok((Arc::clone(job), self.status_of(job))),
                None => Err(*id),
            })
            .collect();
        let context = self.context.clone();
        let reading = async move {
            let _permit = slot.acquire().await;
            let mut jobs = Vec::with_capacity(found.len());
            for job in found {
                jobs.push(match job {
                    Ok((current, status)) => with_live_status(&current, status),
                    Err(id) => load_archived_job(&context, id).await?,
                });
                // Let other tasks run between two jobs.
                tokio::task::yield_now().await;
            }
            Ok(jobs)
        };
        ctx.spawn_then(reading, |_, jobs, _| reply.send(jobs));
    }
}

/// Returns a redacted copy of a job with its live status, which is not in the log.
fn with_live_status(job: &JobRecord, status: JobStatus) -> JobRecord {
    let mut record = job.redacted();
    if let Some(op) = record.ops.iter_mut().find(|op| !op.status.is_final()) {
        op.status = status;
    }
    record
}

impl ClusterActor {
    /// Awaits `fetch`, runs `answer` on its result on the query pool, and sends the reply.
    pub(super) fn answer_on_pool<F: Send + 'static, T: Send + 'static>(
        &self,
        name: &'static str,
        fetch: impl Future<Output = Result<F, Fault>> + 'static,
        answer: impl FnOnce(F) -> Result<T, Fault> + Send + 'static,
        reply: Reply<Result<T, Fault>>,
        delivery: &Delivery,
        ctx: &mut Context<Self>,
    ) {
        let slot = match self.query_pool.admit(delivery) {
            Ok(slot) => slot,
            Err(fault) => return reply.send(Err(fault)),
        };
        let context = self.context.clone();
        let deadline = delivery.deadline;
        let answering = async move {
            let permit = slot.acquire().await;
            if !reply.is_wanted() {
                return;
            }
            let input = match fetch.await {
                Ok(input) => input,
                Err(fault) => return reply.send(Err(fault)),
            };
            // Reply from the pool: encoding a long list takes as long as building it.
            let answer = move || reply.send(answer(input));
            if let Err(fault) = permit.compute(&context, name, deadline, answer).await {
                tracing::warn!(fault = fault.one_line(), "a query was not answered");
            }
        };
        ctx.spawn_then(answering, |_, (), _| {});
    }
}

fn table_query(message: &QueryTable) -> QueryParams<'_> {
    let QueryTable { resource, fields, names, filter, from, .. } = message;
    let filter = filter.as_ref();
    let from = from.as_ref();
    QueryParams { resource: *resource, fields, names, filter, from }
}

/// As in Ganeti, a query that mentions this field includes archived jobs.
const ARCHIVED_FIELD: &str = "archived";

/// Whether a job list needs archived jobs.
fn needs_archive(message: &QueryTable, state: &ClusterState) -> bool {
    let by_name = table_query(message).names_from_filter();
    let names = by_name.as_deref().unwrap_or(&message.names);
    match names {
        [] => wants_archived(message),
        names => names.iter().any(|name| archived_job_id(name, state).is_some()),
    }
}

/// Returns the id if `name` is the id of a job that is not in the state. Names that are not numbers
/// are handled when the table is filled.
fn archived_job_id(name: &str, state: &ClusterState) -> Option<JobId> {
    name.parse().ok().filter(|id| !state.jobs.contains_key(id))
}

fn wants_archived(message: &QueryTable) -> bool {
    let is_in_filter =
        message.filter.as_ref().is_some_and(|filter| filter.uses_field(ARCHIVED_FIELD));
    message.archived || is_in_filter || message.fields.iter().any(|field| field == ARCHIVED_FIELD)
}

/// Reads the archived jobs for a list: the named ones, or else the newest if they are requested.
async fn read_archived_jobs(
    context: &MasterContext,
    message: &QueryTable,
) -> Result<Vec<JobRecord>, Fault> {
    let by_name = table_query(message).names_from_filter();
    let names = by_name.as_deref().unwrap_or(&message.names);
    let n_earlier = match &message.from {
        Some(TableCursor::Number(number)) => *number as usize,
        Some(TableCursor::After(_)) | None => 0,
    };
    let mut jobs = Vec::new();
    // Read one more than the reply holds, to find out whether there is another page.
    for name in names.iter().skip(n_earlier).take(NAMED_ROWS_MAX + 1) {
        if let Some(id) = archived_job_id(name, &context.state()) {
            match load_archived_job(context, id).await {
                Ok(job) => jobs.push(job),
                Err(fault) if fault.code == FaultCode::UnknownEntity => {}
                Err(fault) => return Err(fault),
            }
        }
    }
    if names.is_empty() && wants_archived(message) {
        let newest =
            context.store.read_archived_jobs(ARCHIVED_LIST_MAX).await.map_err(|error| {
                Fault::from_error(FaultCode::EnvironmentError, "read the archived jobs", &error)
            })?;
        if newest.being_fetched {
            tracing::info!("the list of archived jobs is incomplete: some are still being fetched");
        }
        for damage in &newest.damaged {
            tracing::error!(
                damage,
                "the list of archived jobs is incomplete: some are no longer readable"
            );
        }
        jobs = newest.jobs;
    }
    Ok(jobs)
}

impl Handler<QueryCluster> for ClusterActor {
    fn handle(
        &mut self,
        message: QueryCluster,
        reply: Reply<Result<ClusterInfo, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let info = self.cluster_info();
        let Some(revision) = message.at else { return reply.send(info) };
        let context = self.context.clone();
        let delivery = ctx.delivery().clone();
        let reading = async move {
            let (past, _) =
                super::events::reconstruct_config_before(&context, &context.state(), revision)
                    .await?;
            Ok(with_past_config(info?, &past))
        };
        self.answer_on_pool("read the history", reading, Ok, reply, &delivery, ctx);
    }
}

/// How long a new master waits for a node's first report. Nodes retry after at most 5 s. A lower
/// value treats nodes as dead that are about to report; a higher one delays complete results for a
/// cluster with dead nodes.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long node and instance queries wait after a master failover. Connected nodes report to the
/// new master within a few hundred milliseconds. A lower value shows healthy nodes as down; a
/// higher one delays replies.
const QUERY_DELAY_MAX: Duration = Duration::from_secs(1);

impl ClusterActor {
    /// Whether a connected node has not reported to this master yet.
    fn awaits_reports(&self) -> bool {
        let system = &self.context.system;
        let (Some(link), true) =
            (system.link(), system.platform().clock().now() < self.started_at + QUERY_DELAY_MAX)
        else {
            return false;
        };
        let is_connected =
            |node: NodeUuid| node == self.context.config.node || link.is_connected(node.into());
        let state = self.context.state();
        let mut nodes = state.nodes.values().filter(|node| !node.offline && !node.witness);
        nodes.any(|node| self.observed.node(node.uuid).is_none() && is_connected(node.uuid))
    }

    /// Gives the nodes some time for their first report.
    pub(super) fn expect_reports(&mut self, ctx: &mut Context<Self>) {
        self.observed_mut().expect_reports(true);
        ctx.after(FIRST_REPORT_TIMEOUT, |actor, _| actor.observed_mut().expect_reports(false))
            .detach();
    }

    fn caveat(&self, state: &ClusterState) -> Option<String> {
        let nodes = self.unreported_nodes(state).join(", ");
        let age = (self.context.system.platform().clock().now() - self.started_at).as_secs();
        (!nodes.is_empty() && !state.instances.is_empty()).then(|| {
            format!(
                "the master took over {age} s ago and has no report from {nodes} yet; the status \
                 of instances there is from before that"
            )
        })
    }

    /// Names of the nodes whose first report is still expected.
    fn unreported_nodes(&self, state: &ClusterState) -> Vec<String> {
        let runs_guests = |node: &&Arc<Node>| !node.offline && node.vm_capable && !node.witness;
        let nodes = state.nodes.values().filter(runs_guests);
        let unreported = nodes.filter(|node| self.observed.awaits_first_report(node.uuid));
        unreported.map(|node| node.name.to_string()).collect()
    }

    fn cluster_info(&self) -> Result<ClusterInfo, Fault> {
        let state = self.context.verified_state()?;
        let master = state.master.and_then(|master| state.nodes.get(&master));
        match (&state.cluster, master) {
            (Some(cluster), Some(master)) => Ok(ClusterInfo {
                cluster: cluster.as_ref().clone(),
                master: master.as_ref().clone(),
                groups: state.groups.values().map(|group| group.as_ref().clone()).collect(),
                term: state.term,
                revision: state.revision,
                software_version: self.context.config.software_version.clone(),
                architecture: std::env::consts::ARCH.to_owned(),
                versions: Versions {
                    protocol: gantry_link::protocol_version().into(),
                    configuration: state.level,
                    os_api: API_NEWEST,
                    export: 0,
                    vcs: self.context.config.vcs_version.clone(),
                },
                level: self.level_status(&state),
                raft_members: crate::reconcilers::membership::membership_status(
                    &self.context,
                    &state,
                ),
                master_ip: self.context.master_ip.status(),
                unreported_nodes: self.unreported_nodes(&state),
                detached: state.detached_disks(),
            }),
            _ => Err(Fault::new(FaultCode::WrongState, "there is no cluster")),
        }
    }
}
