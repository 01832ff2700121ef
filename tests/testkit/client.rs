//! A client of a simulated cluster. It is a separate process on the simulated network.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use gantry_client::{Client, ClientError, InProcess};
use gantry_link::sim::{SimLink, SimNetwork};
use gantry_link::{Inbound, Link, Peer, Responder};
use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::jobs::LogLine;
use gantry_model::messages::JOB_WAIT_MAX;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest};
use gantry_sim::derive_uuid;
use gantry_wire::{AskError, BootId, Envelope, NodeId, NotDelivered, Role};
use parking_lot::Mutex;
use serde_json::Value;

/// The ids of the jobs whose submission was acknowledged to a client.
pub(crate) type AcknowledgedJobs = Arc<Mutex<BTreeSet<JobId>>>;

/// How a job ended, as its client saw it.
#[derive(Clone, Debug, PartialEq)]
pub struct JobEnd {
    pub job: JobId,
    pub status: JobStatus,
    /// Why the job failed.
    pub fault: Option<Fault>,
    /// The results of its opcodes.
    pub results: Vec<Value>,
    /// The job's complete log.
    pub log: Vec<LogLine>,
    /// The distinct reasons for which the job reported that it was waiting.
    pub waited_for: BTreeSet<String>,
}

impl JobEnd {
    /// Asserts that the job succeeded, and returns `self`.
    ///
    /// # Panics
    /// If the job did not succeed.
    #[track_caller]
    pub fn expect_success(self) -> Self {
        assert_eq!(self.status, JobStatus::Success, "job {}: {:?}", self.job, self.fault);
        self
    }
}

/// A client that is connected to one node. It dereferences to the real [`Client`].
#[derive(Clone)]
pub struct SimClient {
    client: Client,
    network: SimNetwork,
    link: SimLink,
    id: NodeId,
    entry_node: NodeId,
    acknowledged: AcknowledgedJobs,
}

impl std::fmt::Debug for SimClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimClient")
            .field("id", &self.id)
            .field("entry_node", &self.entry_node)
            .finish()
    }
}

impl Deref for SimClient {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl SimClient {
    /// Creates the cluster's client number `number`, which talks to `entry_node`.
    pub(crate) fn new(
        network: &SimNetwork,
        seed: u64,
        number: u64,
        role: Role,
        entry_node: NodeId,
        acknowledged: AcknowledgedJobs,
    ) -> Self {
        let id = NodeId(derive_uuid(seed, "client", number));
        let boot = BootId(derive_uuid(seed, "client boot", number));
        let link = network.start(id, role, boot, Arc::new(RejectAll));
        link.add_peer(entry_node, vec![network.addr(entry_node)]);
        let sender = link.clone();
        let transport = InProcess::new(format!("client {number}"), move |envelope| {
            sender.ask(entry_node, envelope)
        });
        let next = AtomicU64::new(0);
        let request_ids = Arc::new(move || {
            let request = next.fetch_add(1, Ordering::Relaxed);
            derive_uuid(seed, "request", number * 1_000_000 + request)
        });
        let client = Client::with_transport(Arc::new(transport)).with_request_ids(request_ids);
        Self { client, network: network.clone(), link, id, entry_node, acknowledged }
    }

    /// The client's id on the network.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Kills the client's process without closing its connections.
    pub fn die(&self) {
        self.network.crash(self.id);
    }

    /// Sends a raw message once, without retries, and returns the encoded reply.
    ///
    /// # Errors
    /// [`AskError`] if the message was not delivered or its outcome is unknown.
    pub async fn send(&self, envelope: Envelope) -> Result<Bytes, AskError> {
        self.link.ask(self.entry_node, envelope).await
    }

    /// Submits one job per opcode, and returns the job ids.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if a job is rejected, or another variant if there is no reply.
    pub async fn submit_ops<T: Into<OpRequest>>(
        &self,
        ops: impl IntoIterator<Item = T>,
    ) -> Result<Vec<JobId>, ClientError> {
        let jobs = ops.into_iter().map(|op| NewJob { ops: vec![op.into()] }).collect();
        let answers = self.client.submit(jobs).await?;
        let ids: Vec<JobId> =
            answers.into_iter().collect::<Result<_, _>>().map_err(ClientError::Fault)?;
        self.acknowledged.lock().extend(&ids);
        Ok(ids)
    }

    /// Submits one opcode as a job.
    ///
    /// # Panics
    /// If the job is not accepted.
    pub async fn submit_one(&self, op: impl Into<OpRequest>) -> JobId {
        let submitted = self.submit_ops([op.into()]).await.expect("the job is accepted");
        submitted[0]
    }

    /// Waits for a job to end.
    ///
    /// # Panics
    /// If the job cannot be watched.
    pub async fn wait(&self, job: JobId) -> JobEnd {
        let mut watch = self.client.watch(job);
        let mut log = Vec::new();
        let mut waited_for = BTreeSet::new();
        loop {
            let change = watch.next(JOB_WAIT_MAX).await.expect("the job can be followed");
            let change = change.expect("a job that goes on has a next change");
            log.extend(change.log);
            waited_for.extend(change.waits_for.map(|reason| reason.to_string()));
            if change.status.is_final() {
                let status = change.status;
                let fault = change.fault;
                let results = change.results;
                return JobEnd { job, status, fault, results, log, waited_for };
            }
        }
    }

    /// Submits one opcode and waits for its end.
    pub async fn submit_and_wait(&self, op: impl Into<OpRequest>) -> JobEnd {
        let job = self.submit_one(op).await;
        self.wait(job).await
    }

    /// Submits one opcode, which must succeed.
    pub async fn run_ok(&self, op: impl Into<OpRequest>) -> JobEnd {
        self.submit_and_wait(op).await.expect_success()
    }
}

/// The inbound handler of a process without actors. It rejects every message.
pub(crate) struct RejectAll;

fn no_such_actor(envelope: &Envelope) -> NotDelivered {
    NotDelivered::NoSuchActor(envelope.to.to_string())
}

impl Inbound for RejectAll {
    fn tell(&self, _from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        Err(no_such_actor(&envelope))
    }

    fn ask(&self, _from: &Peer, envelope: Envelope, answer: Responder) {
        answer.refuse(no_such_actor(&envelope));
    }
}
