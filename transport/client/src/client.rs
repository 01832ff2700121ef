//! [`Client`] and its requests for jobs, queries and consoles.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, JobId, NodeUuid, Revision};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::LockRow;
use gantry_model::jobs::plan::JobPlan;
use gantry_model::messages::{
    ActorTree, ArchiveJobs, AutoArchiveJobs, AutoArchiveResult, CANCEL_TIMEOUT, CancelJob,
    CancelOutcome, ChangeJobPriority, ChangeQueue, ClusterInfo, ConsoleChunk, ExportState, Fields,
    FlightRow, FoundTag, GetInstances, InstanceDetails, InstancePage, JOB_RECORDS_MAX, LinkTable,
    MASTER_FAILOVER_TIMEOUT, MasterFailover, PauseWatcher, PlanJob, PriorityOutcome,
    QueryActorTree, QueryCluster, QueryFields, QueryFlight, QueryJobs, QueryLinks, QueryLocks,
    QuerySubmission, QueryTable, ReadConsole, SearchTags, StateChunk, SubmitJobs, TokenIssue,
    TokenIssued, WriteConsole, cluster_path, inspector_path, locks_path,
};
use gantry_model::opcodes::NewJob;
use gantry_model::query::{Pattern, Resource, Table};
use gantry_model::rpc::calls::{instance_path, node_path};
use gantry_model::rpc::facts::ALLOCATOR_TIMEOUT;
use gantry_model::units::{Millis, Timestamp};
use gantry_wire::{Access, ActorPath, Envelope, Message, RequestId, SpanId, TraceContext, TraceId};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::endpoint::explain_missing_daemon;
use crate::retry::RetryState;
use crate::{
    ATTEMPT_TIMEOUT, ClientConfig, ClientError, JobWatch, LocalTransport, QuicTransport,
    READ_TIMEOUT, SUBMIT_TIMEOUT, Transport,
};

/// Generates the UUID from which a client's request ids are derived.
///
/// The cluster treats two requests with the same id as one, so the default generator uses the
/// operating system's randomness. Simulations pass a seeded generator.
pub type RequestIdSource = Arc<dyn Fn() -> Uuid + Send + Sync>;

/// Numbers the requests of one client. Requests with the same base UUID share a trace.
struct RequestCounter {
    new_base: RequestIdSource,
    /// The current base UUID, and the last number that was used with it.
    state: Mutex<Option<(Uuid, u16)>>,
}

impl RequestCounter {
    fn new(new_base: RequestIdSource) -> Arc<Self> {
        Arc::new(Self { new_base, state: Mutex::new(None) })
    }

    fn advance(&self, by: u16) -> RequestId {
        let mut state = self.state.lock();
        let (base, last) = state.unwrap_or_else(|| ((self.new_base)(), 0));
        // When the numbers run out, start a new base and with it a new trace.
        let (base, number) = match last.checked_add(by) {
            Some(number) => (base, number),
            None => ((self.new_base)(), by),
        };
        *state = Some((base, number));
        RequestId::numbered(base, number)
    }

    fn next(&self) -> RequestId {
        self.advance(1)
    }

    fn trace(&self) -> TraceId {
        self.advance(0).into()
    }
}

/// A connection to a cluster. Cheap to clone.
///
/// Besides the errors that each method lists, any request can fail with [`ClientError::Ask`] if the
/// client's role may not send it, and with [`ClientError::Codec`].
#[derive(Clone)]
pub struct Client {
    transport: Arc<dyn Transport>,
    requests: Arc<RequestCounter>,
    on_delay: Option<DelayCallback>,
    /// If set, queries return the configuration as it was before this revision.
    pub(crate) at: Option<Revision>,
}

/// A callback that receives the request's remaining time while no master is reachable, and an
/// error that has a [`ClientError::no_master_reason`].
pub type DelayCallback = Arc<dyn Fn(&ClientError, Duration) + Send + Sync>;

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("transport", &self.transport.describe()).finish()
    }
}

/// Converts the fault in a reply to [`ClientError::Fault`].
pub(crate) fn flatten_reply<T>(reply: Result<T, Fault>) -> Result<T, ClientError> {
    reply.map_err(ClientError::Fault)
}

impl Client {
    /// Connects to a daemon and waits for its hello.
    ///
    /// # Errors
    /// [`ClientError::NoDaemon`] if no daemon replies within [`crate::CONNECT_TIMEOUT`], and
    /// [`ClientError::Refused`] if the daemon rejects the certificate or is in another cluster.
    pub async fn connect(config: ClientConfig) -> Result<Self, ClientError> {
        let transport = QuicTransport::connect(config).await?;
        Ok(Self::with_transport(Arc::new(transport)))
    }

    /// Connects to the daemon of a state directory. This tries the Unix socket, where the kernel
    /// identifies the user, and then the network with the directory's credentials. With an
    /// `endpoint`, it always connects to that node over the network.
    ///
    /// # Errors
    /// [`ClientError::NotPermitted`] if the daemon rejects this user, [`ClientError::NoDaemon`] if
    /// it is not running, and [`ClientError::NotACluster`] if there are no credentials.
    pub async fn discover(state_dir: &Path, endpoint: Option<&str>) -> Result<Self, ClientError> {
        if endpoint.is_some() {
            return Self::connect(ClientConfig::discover(state_dir, endpoint).await?).await;
        }
        if let Some(local) = LocalTransport::connect(state_dir).await? {
            return Ok(Self::with_transport(Arc::new(local)));
        }
        let connecting =
            async { Self::connect(ClientConfig::discover(state_dir, None).await?).await };
        connecting.await.map_err(|error| explain_missing_daemon(error, state_dir))
    }

    /// Creates a client that uses `transport`.
    #[must_use]
    pub fn with_transport(transport: Arc<dyn Transport>) -> Self {
        Self {
            transport,
            requests: RequestCounter::new(Arc::new(Uuid::new_v4)),
            on_delay: None,
            at: None,
        }
    }

    /// Sets a callback that is called once for each request that has to wait for a master.
    #[must_use]
    pub fn with_delay_callback(self, on_delay: DelayCallback) -> Self {
        Self { on_delay: Some(on_delay), ..self }
    }

    /// Replaces the generator of request ids.
    #[must_use]
    pub fn with_request_ids(self, request_ids: RequestIdSource) -> Self {
        Self { requests: RequestCounter::new(request_ids), ..self }
    }

    /// The trace id that marks this client's requests in the logs of all nodes.
    #[must_use]
    pub fn trace(&self) -> TraceId {
        self.requests.trace()
    }

    /// A new id for a request that the cluster deduplicates.
    #[must_use]
    pub fn next_request_id(&self) -> RequestId {
        self.requests.next()
    }

    /// A human-readable description of the peer, such as its address.
    #[must_use]
    pub fn describe(&self) -> String {
        self.transport.describe()
    }

    /// Closes the connection, waiting at most `grace` for the peer to be notified.
    pub async fn close(&self, grace: Duration) {
        self.transport.close(grace).await;
    }

    /// Sends a message once and waits for the reply.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if the message was not delivered or its outcome is unknown. A fault
    /// inside the reply is not an error here.
    pub async fn ask<M: Message>(
        &self,
        to: &ActorPath,
        message: &M,
        timeout: Duration,
    ) -> Result<M::Reply, ClientError> {
        self.ask_with_id(to, message, timeout, None).await
    }

    async fn ask_with_id<M: Message>(
        &self,
        to: &ActorPath,
        message: &M,
        timeout: Duration,
        request: Option<RequestId>,
    ) -> Result<M::Reply, ClientError> {
        let codec = |action, source| ClientError::Codec { action, message: M::WIRE_NAME, source };
        let body = message.to_wire().map_err(|source| codec("encode", source))?;
        let deadline_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let plain = Envelope::new(to.clone(), M::WIRE_NAME.into(), body, deadline_ms);
        let reply = self.ask_encoded(plain, M::WIRE_NAME, M::ACCESS, request).await?;
        M::reply_from_wire(&reply).map_err(|source| codec("read the answer to", source))
    }

    /// The part of a request that is the same for all types of messages.
    fn ask_encoded(
        &self,
        plain: Envelope,
        message: &'static str,
        access: Access,
        request: Option<RequestId>,
    ) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        let trace = TraceContext { trace: self.trace(), parent: SpanId::default() };
        let path = plain.to.to_string();
        let envelope = Envelope { request, trace: Some(trace), ..plain };
        Box::pin(async move {
            let reply = self.transport.ask(envelope, access).await;
            reply.map_err(|source| ClientError::Ask { message, path, source })
        })
    }

    /// Retries a request until it succeeds, the deadline passes, or the error is permanent. Only
    /// for messages that are safe to repeat.
    pub(crate) async fn ask_with_retry<M: Message, T>(
        &self,
        to: &ActorPath,
        message: &M,
        request: Option<RequestId>,
        mut attempts: RetryState,
        flatten: impl Fn(M::Reply) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        loop {
            let timeout = attempts.timeout();
            let answer = self.ask_with_id(to, message, timeout, request).await.and_then(&flatten);
            match answer {
                Ok(value) => return Ok(value),
                Err(error) => {
                    if error.no_master_reason().is_some()
                        && let Some(on_delay) = &self.on_delay
                        && let Some(remaining) = attempts.take_due_notice()
                    {
                        on_delay(&error, remaining);
                    }
                    attempts.back_off(M::WIRE_NAME, error).await?;
                }
            }
        }
    }

    /// Sends an idempotent request with the default retry policy.
    pub(crate) async fn read<M, T>(&self, to: &ActorPath, message: &M) -> Result<T, ClientError>
    where
        M: Message<Reply = Result<T, Fault>>,
    {
        let attempts = RetryState::new(READ_TIMEOUT, ATTEMPT_TIMEOUT);
        self.ask_with_retry(to, message, None, attempts, flatten_reply).await
    }

    /// Submits jobs, and returns the id or the fault of each. Retries use the same request id, so
    /// no job is created twice.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply within [`SUBMIT_TIMEOUT`]; the jobs may or may
    /// not exist. [`ClientError::Fault`] if the whole submission is rejected.
    pub async fn submit(
        &self,
        jobs: Vec<NewJob>,
    ) -> Result<Vec<Result<JobId, Fault>>, ClientError> {
        self.submit_with(jobs, false).await
    }

    /// Like [`Client::submit`]. With `ignores_drain`, even a drained queue accepts the jobs.
    pub async fn submit_with(
        &self,
        jobs: Vec<NewJob>,
        ignores_drain: bool,
    ) -> Result<Vec<Result<JobId, Fault>>, ClientError> {
        let n_jobs = jobs.len();
        let request = self.requests.next();
        let message = SubmitJobs { request, jobs, ignores_drain };
        let attempts = RetryState::new(SUBMIT_TIMEOUT, ATTEMPT_TIMEOUT);
        let answers = self
            .ask_with_retry(&cluster_path(), &message, Some(request), attempts, flatten_reply)
            .await?;
        if answers.len() != n_jobs {
            let reason = format!("{} answers for {n_jobs} jobs", answers.len());
            return Err(ClientError::Protocol { message: SubmitJobs::WIRE_NAME, reason });
        }
        Ok(answers)
    }

    /// Returns what a job would do, without submitting it.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the job would be rejected, and [`ClientError::GaveUp`] if there is
    /// no reply. The timeout is long, because an allocator may have to run.
    pub async fn plan(&self, job: NewJob) -> Result<JobPlan, ClientError> {
        let total_timeout = ALLOCATOR_TIMEOUT + READ_TIMEOUT;
        let attempt_timeout = ALLOCATOR_TIMEOUT + 2 * ATTEMPT_TIMEOUT;
        let attempts = RetryState::new(total_timeout, attempt_timeout);
        self.ask_with_retry(&cluster_path(), &PlanJob { job }, None, attempts, flatten_reply).await
    }

    /// Watches a job, starting with its first log line.
    #[must_use]
    pub fn watch(&self, job: JobId) -> JobWatch {
        JobWatch::new(self.clone(), job)
    }

    /// Queries a table. Empty `fields` selects all fields, and empty `names` all rows.
    /// [`Client::list`] returns typed rows instead.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a name is unknown, [`ClientError::GaveUp`] if there is no reply.
    pub async fn query(
        &self,
        resource: Resource,
        fields: &[&str],
        names: &[String],
    ) -> Result<Table, ClientError> {
        let fields = fields.iter().map(|field| (*field).to_owned()).collect();
        let names = names.to_vec();
        let archived = false;
        let filter = None;
        let from = None;
        self.query_table(&QueryTable { resource, fields, names, archived, filter, from, at: None })
            .await
    }

    /// Like [`Client::query`] for jobs, but includes the most recently archived jobs.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a job is unknown, [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_archived(
        &self,
        fields: &[&str],
        names: &[String],
    ) -> Result<Table, ClientError> {
        let fields = fields.iter().map(|field| (*field).to_owned()).collect();
        let resource = Resource::Job;
        let names = names.to_vec();
        let archived = true;
        let filter = None;
        let from = None;
        self.query_table(&QueryTable { resource, fields, names, archived, filter, from, at: None })
            .await
    }

    /// Queries a table with all options of [`QueryTable`]. A long table is fetched in several
    /// pages, so it is not a consistent snapshot.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a name is unknown or the filter is invalid,
    /// [`ClientError::GaveUp`] if there is no reply, and [`ClientError::Protocol`] if the reply is
    /// malformed.
    pub async fn query_table(&self, message: &QueryTable) -> Result<Table, ClientError> {
        let message = &QueryTable { at: message.at.or(self.at), ..message.clone() };
        let mut table = self.query_table_page(message).await?;
        while let Some(from) = table.rest.take() {
            let next = QueryTable { from: Some(from), ..message.clone() };
            let page = self.query_table_page(&next).await?;
            if page.fields != table.fields || page.rest == next.from {
                let reason = "the parts of a table do not fit together".to_owned();
                return Err(ClientError::Protocol { message: QueryTable::WIRE_NAME, reason });
            }
            table.rows.extend(page.rows);
            table.rest = page.rest;
        }
        Ok(table)
    }

    /// Reads whole instances: the named ones in this order, or all if there are no names. For a few
    /// fields of many instances, [`Client::list`] is cheaper.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a name is unknown, and [`ClientError::GaveUp`] if there is no
    /// reply.
    pub async fn get_instances(
        &self,
        names: &[String],
    ) -> Result<Vec<InstanceDetails>, ClientError> {
        let mut message = GetInstances { names: names.to_vec(), from: None, at: self.at };
        let mut instances = Vec::new();
        loop {
            let page: InstancePage = self.read(&cluster_path(), &message).await?;
            instances.extend(page.instances);
            if page.rest.is_none() || page.rest == message.from {
                return Ok(instances);
            }
            message.from = page.rest;
        }
    }

    /// Reads one instance by its name or UUID.
    ///
    /// # Errors
    /// As [`Client::get_instances`].
    pub async fn get_instance(&self, name: &str) -> Result<InstanceDetails, ClientError> {
        self.get_instances(&[name.to_owned()]).await?.pop().ok_or_else(|| ClientError::Protocol {
            message: GetInstances::WIRE_NAME,
            reason: format!("the answer lacks {name}"),
        })
    }

    /// Fetches one page of a table, for callers that cannot hold all of it. [`Table::rest`] says
    /// where the next page begins.
    ///
    /// # Errors
    /// As [`Client::query_table`].
    pub async fn query_table_page(&self, message: &QueryTable) -> Result<Table, ClientError> {
        let table: Table = self.read(&cluster_path(), message).await?;
        match table.rows.iter().find(|row| row.len() != table.fields.len()) {
            None => Ok(table),
            Some(row) => {
                let reason =
                    format!("a row of {} cells under {} fields", row.len(), table.fields.len());
                Err(ClientError::Protocol { message: QueryTable::WIRE_NAME, reason })
            }
        }
    }

    /// Returns the definitions of the named fields, or of all fields if `names` is empty.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_fields(
        &self,
        resource: Resource,
        names: &[String],
    ) -> Result<Fields, ClientError> {
        self.read(&cluster_path(), &QueryFields { resource, fields: names.to_vec() }).await
    }

    /// Returns the cluster-level configuration.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_cluster(&self) -> Result<ClusterInfo, ClientError> {
        self.read(&cluster_path(), &QueryCluster { at: self.at }).await
    }

    /// Returns the current problems of the cluster, or of one node group.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the group is unknown, [`ClientError::GaveUp`] if there is no
    /// reply.
    pub async fn query_health(
        &self,
        group: Option<gantry_model::names::GroupName>,
    ) -> Result<gantry_model::verify::VerifyReport, ClientError> {
        self.read(&cluster_path(), &gantry_model::messages::QueryHealth { group }).await
    }

    /// Searches the tags of all objects for a pattern.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn search_tags(&self, pattern: Pattern) -> Result<Vec<FoundTag>, ClientError> {
        self.read(&cluster_path(), &SearchTags { pattern }).await
    }

    /// Returns the complete records of these jobs.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a job is unknown, [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_jobs(&self, jobs: Vec<JobId>) -> Result<Vec<JobRecord>, ClientError> {
        let mut records = Vec::with_capacity(jobs.len());
        for jobs in jobs.chunks(JOB_RECORDS_MAX) {
            let jobs = jobs.to_vec();
            records.extend(self.read(&cluster_path(), &QueryJobs { jobs }).await?);
        }
        Ok(records)
    }

    /// Cancels a job that has not started to make changes, and waits for it to end. Canceling is
    /// idempotent, so the request is retried.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the job is unknown, or if `kill` is set and the job is already
    /// making changes. [`ClientError::GaveUp`] if there is no reply.
    pub async fn cancel_job(&self, job: JobId, kill: bool) -> Result<CancelOutcome, ClientError> {
        let attempts =
            RetryState::new(CANCEL_TIMEOUT + READ_TIMEOUT, CANCEL_TIMEOUT + ATTEMPT_TIMEOUT);
        let message = CancelJob { job, kill };
        self.ask_with_retry(&cluster_path(), &message, None, attempts, flatten_reply).await
    }

    /// Changes the priority of the job's opcodes that have not started to make changes.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the job is unknown or the priority is invalid, and
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn change_job_priority(
        &self,
        job: JobId,
        priority: i8,
    ) -> Result<PriorityOutcome, ClientError> {
        self.read(&cluster_path(), &ChangeJobPriority { job, priority }).await
    }

    /// Makes a candidate the master, and waits until it has taken over. The request is retried,
    /// because the old master may step down before it can reply.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the node is not a candidate or does not take over in time, and
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn fail_over_master(&self, to: NodeUuid) -> Result<(), ClientError> {
        let total_timeout = MASTER_FAILOVER_TIMEOUT + READ_TIMEOUT;
        let attempt_timeout = MASTER_FAILOVER_TIMEOUT + ATTEMPT_TIMEOUT;
        let attempts = RetryState::new(total_timeout, attempt_timeout);
        self.ask_with_retry(&cluster_path(), &MasterFailover { to }, None, attempts, flatten_reply)
            .await
    }

    /// Archives jobs, and returns one result per job. The request is not retried, because a second
    /// attempt would fail for the jobs that the first one archived.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn archive(&self, jobs: Vec<JobId>) -> Result<Vec<Result<(), Fault>>, ClientError> {
        self.ask(&cluster_path(), &ArchiveJobs { jobs }, READ_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Archives jobs that ended at least `age` ago, or all that have ended.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn auto_archive(
        &self,
        age: Option<Millis>,
    ) -> Result<AutoArchiveResult, ClientError> {
        self.ask(&cluster_path(), &AutoArchiveJobs { age }, READ_TIMEOUT)
            .await
            .and_then(flatten_reply)
    }

    /// Pauses the watcher for `pause`, or resumes it if `None`. Returns the time at which the pause
    /// ends.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the change cannot be committed, and [`ClientError::Ask`] if there
    /// is no reply.
    pub async fn pause_watcher(
        &self,
        pause: Option<Millis>,
    ) -> Result<Option<Timestamp>, ClientError> {
        self.ask(&cluster_path(), &PauseWatcher { pause }, READ_TIMEOUT)
            .await
            .and_then(flatten_reply)
    }

    /// Returns the jobs that were already submitted with this client's next request id. There can
    /// only be any if [`Client::with_request_ids`] repeats the ids of an earlier client.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn find_earlier_submission(&self) -> Result<Vec<JobId>, ClientError> {
        self.read(&cluster_path(), &QuerySubmission { request: self.next_request_id() }).await
    }

    /// Drains or undrains the queue, or changes a job filter.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the change is rejected, [`ClientError::Ask`] if there is no reply.
    pub async fn change_queue(&self, change: &ChangeQueue) -> Result<(), ClientError> {
        self.ask(&cluster_path(), change, READ_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Returns the lock table.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_locks(&self) -> Result<Vec<LockRow>, ClientError> {
        let attempts = RetryState::new(READ_TIMEOUT, ATTEMPT_TIMEOUT);
        self.ask_with_retry(&locks_path(), &QueryLocks {}, None, attempts, Ok).await
    }

    /// Lists the actors of the cluster. This needs no master, and a node that does not answer is
    /// named in the result.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a name is unknown, [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_actor_tree(&self, query: &QueryActorTree) -> Result<ActorTree, ClientError> {
        self.read(&inspector_path(), query).await
    }

    /// Reads a node's flight recorder: the latest messages that the actor at `path`, or any actor,
    /// has handled, newest first.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if there is no such actor, and [`ClientError::GaveUp`] if there is no
    /// reply.
    pub async fn read_flight_records(
        &self,
        node: NodeUuid,
        path: Option<String>,
        limit: u32,
    ) -> Result<Vec<FlightRow>, ClientError> {
        self.read(&node_path(node), &QueryFlight { path, limit }).await
    }

    /// Lists a node's connections.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn list_links(&self, node: NodeUuid) -> Result<LinkTable, ClientError> {
        self.read(&node_path(node), &QueryLinks {}).await
    }

    /// Issues a one-time join token. The request is not retried, because a second token would
    /// invalidate the first, and the caller could not tell which one it had received.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the name is taken, [`ClientError::Ask`] if there is no reply.
    pub async fn issue_token(&self, request: &TokenIssue) -> Result<TokenIssued, ClientError> {
        self.ask(&cluster_path(), request, READ_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Exports the whole cluster state, in the format of the export file.
    ///
    /// # Errors
    /// [`ClientError::Fault`] or [`ClientError::Ask`] if the master changes during the export or
    /// does not reply. The caller has to start again.
    pub async fn export_state(&self) -> Result<Vec<u8>, ClientError> {
        let mut document = Vec::new();
        let mut revision = None;
        loop {
            let request = ExportState { revision, offset: document.len() as u64 };
            let piece =
                self.ask(&cluster_path(), &request, READ_TIMEOUT).await.and_then(flatten_reply)?;
            let StateChunk { revision: piece_revision, size_bytes, data } = piece;
            document.extend(&data);
            if document.len() as u64 >= size_bytes || data.is_empty() {
                return Ok(document);
            }
            revision = Some(piece_revision);
        }
    }

    /// Looks up the UUID of an instance.
    ///
    /// # Errors
    /// As [`Client::query`].
    pub async fn find_instance_uuid(&self, name: &str) -> Result<InstanceUuid, ClientError> {
        self.find_uuid(Resource::Instance, name).await.map(InstanceUuid)
    }

    /// Looks up the UUID of a node.
    ///
    /// # Errors
    /// As [`Client::query`].
    pub async fn find_node_uuid(&self, name: &str) -> Result<NodeUuid, ClientError> {
        self.find_uuid(Resource::Node, name).await.map(NodeUuid)
    }

    async fn find_uuid(&self, resource: Resource, name: &str) -> Result<Uuid, ClientError> {
        let mut uuids: Vec<Uuid> = self.list_column(resource, "uuid", &[name.to_owned()]).await?;
        uuids.pop().ok_or_else(|| ClientError::Protocol {
            message: QueryTable::WIRE_NAME,
            reason: format!("no id for {} {name}", resource.as_str()),
        })
    }

    /// Reads a guest's console output from `offset` on, waiting up to `wait` for new output.
    /// Reading is idempotent, so the request is retried after a lost connection.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is not running, and [`ClientError::GaveUp`] if there is
    /// no reply.
    pub async fn read_console(
        &self,
        instance: InstanceUuid,
        offset: u64,
        wait: Duration,
    ) -> Result<ConsoleChunk, ClientError> {
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let message = ReadConsole { offset, wait: Millis(wait_ms) };
        let attempts = RetryState::new(wait + READ_TIMEOUT, wait + ATTEMPT_TIMEOUT);
        self.ask_with_retry(&instance_path(instance), &message, None, attempts, flatten_reply).await
    }

    /// Writes to a guest's console. The request is not retried, because input is not idempotent.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the guest is not running, and [`ClientError::Ask`] if there is no
    /// reply.
    pub async fn write_console(
        &self,
        instance: InstanceUuid,
        bytes: Vec<u8>,
    ) -> Result<(), ClientError> {
        let message = WriteConsole { bytes };
        self.ask(&instance_path(instance), &message, ATTEMPT_TIMEOUT).await.and_then(flatten_reply)
    }
}
