//! A fake cluster that gives scripted replies to every message over the in-process transport.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gantry_client::{Client, InProcess};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, Revision};
use gantry_model::jobs::locks::LockMode;
use gantry_model::jobs::plan::{
    ChangedObject, JobPlan, OpPlan, PlannedChange, PlannedLock, PlannedStep,
};
use gantry_model::jobs::{JobRecord, LogKind, LogLine, OpRecord};
use gantry_model::messages::{
    ArchiveJobs, AutoArchiveJobs, AutoArchiveResult, CancelJob, ChangeAccounts, ChangeAcme,
    ChangeJobPriority, ChangeQueue, ConsoleChunk, ExportState, Fields, FoundTag, GetInstances,
    JobChange, Login, MasterFailover, PauseWatcher, PlanJob, PriorityOutcome, PutFile,
    QueryAccounts, QueryAcme, QueryActorTree, QueryCertificates, QueryCluster, QueryEvents,
    QueryFields, QueryFlight, QueryHealth, QueryHistory, QueryJobEnds, QueryJobs, QueryLinks,
    QueryLogin, QueryNotifications, QueryProjectUsage, QueryTable, ReadConsole, RunShell,
    SearchTags, SubmitJobs, TestReceiver, TokenIssue, TokenIssued, WaitJob, WaitReason,
    WriteConsole, local_path, workflows_path,
};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{JobStatus, NewJob, OpCode, OpRequest};
use gantry_model::query::{Cell, FieldKind, Resource, Table};
use gantry_model::rpc::calls::ProgramResult;
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::tags::check_tags;
use gantry_model::units::Timestamp;
use gantry_wire::{AskError, Envelope, Message, NotDelivered, decode, encode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::fake_diagnostics::{
    actor_tree, answer_local_request, cancel, certificates, flight_records, links, state_chunk,
};
use crate::fake_instances::get_instances;
use crate::fake_tables::{WEB1, cluster, instances, nodes, select};
use crate::fake_workflows::FakeWorkflows;
use crate::harness::NOW;
use crate::power::oob_result;

/// A handle to the fake cluster. Clones share its state.
#[derive(Clone)]
pub(crate) struct FakeCluster(Arc<Mutex<State>>);

/// An injected failure that affects every message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InjectedFailure {
    /// The daemon runs another version and does not understand the message.
    OtherVersion,
    /// The cluster has no master.
    NoMaster,
    /// The client has the reader role, and even queries are denied.
    Forbidden,
    /// The connection is lost after the message was delivered.
    Lost,
}

impl InjectedFailure {
    fn answer(self, envelope: &Envelope) -> Result<Bytes, AskError> {
        let message = envelope.message.to_string();
        match self {
            Self::OtherVersion => {
                let path = envelope.to.to_string();
                let reason = "no such message".to_owned();
                Err(NotDelivered::NotUnderstood { path, message, reason }.into())
            }
            Self::NoMaster => {
                let text =
                    "node2.example is no longer the master, and no new master has been elected yet";
                let fault = Fault::new(FaultCode::NotMaster, text);
                Ok(encode(&Err::<(), Fault>(fault)).expect("encodes").into())
            }
            Self::Forbidden => {
                Err(NotDelivered::Forbidden { role: "reader".to_owned(), message }.into())
            }
            Self::Lost => Err(AskError::Unknown("connection lost".into())),
        }
    }
}

#[derive(Default)]
struct State {
    failure: Option<InjectedFailure>,
    /// One opcode per job, by job ID: its `OobCommand` if it has one, otherwise its first opcode.
    /// [`scripted_updates`] derives the job's updates from it.
    submitted: BTreeMap<u64, OpRequest>,
    /// All opcodes of all jobs.
    opcodes: Vec<OpRequest>,
    /// The updates that `WaitJob` has yet to return, by job ID.
    changes: BTreeMap<u64, VecDeque<JobChange>>,
    /// Pending console output. If the last chunk does not close the console, further reads block.
    console: VecDeque<ConsoleChunk>,
    console_input: Vec<u8>,
    queue_is_full: bool,
    /// Whether the local node can reach a master.
    has_master: bool,
    /// The last request for a join token.
    token_request: Option<TokenIssue>,
    /// Whether a command tried to connect.
    was_contacted: bool,
    jobs_succeed: bool,
    /// `Some` if the cluster is the unbalanced one in [`crate::fake_unbalanced`]. Counts the
    /// `QueryCluster` requests.
    unbalanced_queries: Option<usize>,
    workflows: FakeWorkflows,
}

fn instance_name(text: &str) -> InstanceName {
    InstanceName::new(text).expect("valid")
}

fn search_tags(request: &SearchTags) -> Result<Bytes, AskError> {
    let tags = [("/cluster", "env:test"), ("/instances/web1", "owner:user2")];
    let matching = tags.into_iter().filter(|(_, tag)| request.pattern.is_match(tag));
    let matching = matching.map(|(path, tag)| FoundTag { path: path.into(), tag: tag.into() });
    reply::<SearchTags>(&Ok(matching.collect()))
}

/// Encodes the reply of `M`.
pub(crate) fn reply<M: Message>(reply: &M::Reply) -> Result<Bytes, AskError> {
    Ok(encode(reply).expect("encodes").into())
}

fn job_change(status: JobStatus, log: &[(LogKind, &str)], first_serial: u64) -> JobChange {
    let lines = (first_serial..).zip(log).map(|(serial, (kind, text))| LogLine {
        serial,
        at: Timestamp(NOW.0 + serial * 1_000_000),
        kind: *kind,
        text: (*text).to_owned(),
        progress: None,
    });
    JobChange { status, log: lines.collect(), fault: None, results: Vec::new(), waits_for: None }
}

/// A report that `done_gib` of 4 GiB of memory have been migrated.
fn migration_report(done_gib: u64, serial: u64) -> JobChange {
    let progress = Progress::new(Activity::Migration, done_gib << 30, 4 << 30);
    let text = progress.to_string();
    let mut change = job_change(JobStatus::Running, &[(LogKind::Message, text.as_str())], serial);
    change.log[0].progress = Some(Box::new(progress));
    change
}

/// A job that failed its prerequisite check.
fn prerequisite_failure(fault: Fault) -> JobChange {
    failed_job(Fault { prerequisite: true, ..fault })
}

fn failed_job(fault: Fault) -> JobChange {
    JobChange { fault: Some(fault), ..job_change(JobStatus::Error, &[], 1) }
}

fn success() -> JobChange {
    JobChange { results: vec![json!(null)], ..job_change(JobStatus::Success, &[], 1) }
}

fn success_with(result: Value) -> JobChange {
    JobChange { results: vec![result], ..success() }
}

/// The scripted updates of a job that runs `op`.
fn scripted_updates(op: &OpRequest) -> VecDeque<JobChange> {
    let unknown = |kind: &str, name: &str| {
        prerequisite_failure(Fault::new(
            FaultCode::UnknownEntity,
            format!("{kind} '{name}' not known"),
        ))
    };
    let changes = match &op.op {
        OpCode::InstanceCreate(op)
            if op.pnode.as_ref().is_some_and(|node| node.as_str() == "nodd1") =>
        {
            vec![unknown("Node", "nodd1")]
        }
        OpCode::InstanceCreate(_) => vec![
            job_change(JobStatus::Running, &[(LogKind::Message, "* disk 0, size 64M")], 1),
            job_change(
                JobStatus::Running,
                &[
                    (LogKind::Message, "* creating instance disks..."),
                    (LogKind::Info, "no acceleration: running under TCG"),
                    (LogKind::Warning, "the node is short of memory"),
                ],
                2,
            ),
            success(),
        ],
        OpCode::InstanceStartup(op) if op.instance_name == instance_name("db1") => {
            vec![prerequisite_failure(Fault::new(
                FaultCode::WrongState,
                "node node2.example is offline",
            ))]
        }
        OpCode::InstanceShutdown(op) if op.instance_name == instance_name("db1") => {
            vec![job_change(JobStatus::Canceled, &[], 1)]
        }
        OpCode::TestDelay(op) if op.interruptible => vec![
            job_change(JobStatus::Running, &[(LogKind::DelayTest, "/tmp/gantry-delay-1/sock")], 1),
            job_change(
                JobStatus::Running,
                &[(LogKind::Info, "Interrupted, time spent waiting: 1")],
                2,
            ),
            success(),
        ],
        OpCode::InstanceReboot(_) => {
            let fault = Fault::new(FaultCode::EnvironmentError, "no such file: /usr/bin/qemu")
                .context("start instance web1");
            vec![failed_job(fault)]
        }
        OpCode::TestDelay(_) if op.common.priority == 10 => {
            let waiting = JobChange {
                waits_for: Some(WaitReason::Locks {
                    blocker: Some("lock node/x, held by job 3".to_owned()),
                }),
                ..job_change(JobStatus::Waiting, &[], 1)
            };
            let queued = job_change(JobStatus::Queued, &[], 1);
            [vec![queued; 3], vec![waiting; 3], vec![success()]].concat()
        }
        OpCode::TestDelay(op) if op.duration.0.0 == 9_000_000 => {
            // This job never finishes.
            return VecDeque::new();
        }
        // A delay of 4.25 seconds stands in for a job that reports progress.
        OpCode::TestDelay(op) if op.duration.0.0 == 4_250 => vec![
            migration_report(1, 1),
            migration_report(2, 2),
            job_change(JobStatus::Running, &[(LogKind::Message, "* switching over")], 3),
            success(),
        ],
        OpCode::NodeRemove(_) => {
            vec![prerequisite_failure(Fault::new(
                FaultCode::WrongState,
                "instance db1 lives on it",
            ))]
        }
        OpCode::NodeSetParams(_) => {
            vec![success_with(json!([["drained", "True"], ["vm_capable", "False"]]))]
        }
        OpCode::OobCommand(op) => vec![success_with(oob_result(op))],
        OpCode::OsDiagnose(op) if op.output_fields == ["name", "variants"] => {
            vec![success_with(serde_json::json!([["debian", ["12", "13"]]]))]
        }
        _ => vec![success()],
    };
    changes.into()
}

impl FakeCluster {
    pub(crate) fn new() -> Self {
        Self(Arc::default())
    }

    pub(crate) fn client(&self) -> Client {
        let cluster = self.clone();
        let transport = InProcess::new("fake", move |envelope| {
            let answer = cluster.unbalanced_answer(&envelope).or_else(|| cluster.answer(&envelope));
            let delay = cluster.reply_delay(&envelope);
            async move {
                tokio::time::sleep(delay).await;
                match answer {
                    Some(answer) => answer,
                    None => std::future::pending().await,
                }
            }
            .boxed()
        });
        Client::with_transport(Arc::new(transport))
    }

    /// One opcode per submitted job, in submission order.
    pub(crate) fn submitted(&self) -> Vec<OpRequest> {
        self.0.lock().submitted.values().cloned().collect()
    }

    /// All opcodes of all submitted jobs, in submission order.
    pub(crate) fn opcodes(&self) -> Vec<OpRequest> {
        self.0.lock().opcodes.clone()
    }

    /// Inspects or changes the scripted workflows.
    pub(crate) fn with_workflows<T>(&self, access: impl FnOnce(&mut FakeWorkflows) -> T) -> T {
        access(&mut self.0.lock().workflows)
    }

    pub(crate) fn token_request(&self) -> Option<TokenIssue> {
        self.0.lock().token_request.clone()
    }

    /// Makes all further messages fail with `failure`.
    pub(crate) fn inject_failure(&self, failure: InjectedFailure) {
        self.0.lock().failure = Some(failure);
    }

    /// Whether a command tried to connect.
    pub(crate) fn was_contacted(&self) -> bool {
        self.0.lock().was_contacted
    }

    pub(crate) fn mark_contacted(&self) {
        self.0.lock().was_contacted = true;
    }

    /// Makes all further jobs succeed, even if their script fails them.
    pub(crate) fn make_jobs_succeed(&self) {
        self.0.lock().jobs_succeed = true;
    }

    /// Switches to the unbalanced cluster in [`crate::fake_unbalanced`].
    pub(crate) fn make_unbalanced(&self) {
        self.0.lock().unbalanced_queries = Some(0);
    }

    pub(crate) fn fill_queue(&self) {
        self.0.lock().queue_is_full = true;
    }

    /// Makes the master reachable from the local node.
    pub(crate) fn make_master_reachable(&self) {
        self.0.lock().has_master = true;
    }

    /// Queues output on the console of web1. `closed` closes the console after this chunk.
    pub(crate) fn push_console_output(&self, offset: u64, text: &str, closed: bool) {
        let chunk = ConsoleChunk { offset, bytes: text.as_bytes().to_vec(), closed };
        self.0.lock().console.push_back(chunk);
    }

    /// The input that the console has received.
    pub(crate) fn console_input(&self) -> String {
        String::from_utf8(self.0.lock().console_input.clone()).expect("UTF-8")
    }

    /// How long to delay the reply. Only `WaitJob` is delayed, and only once a `TestDelay` of 2.5
    /// seconds has been submitted, which stands in for a slow job.
    fn reply_delay(&self, envelope: &Envelope) -> Duration {
        let state = self.0.lock();
        let is_slow = |request: &OpRequest| match &request.op {
            OpCode::TestDelay(op) => op.duration.0.0 == 2_500,
            _ => false,
        };
        let is_wait = envelope.message.as_str() == WaitJob::WIRE_NAME;
        if is_wait && state.submitted.values().any(is_slow) {
            Duration::from_millis(2_500)
        } else {
            Duration::ZERO
        }
    }

    fn unbalanced_answer(&self, envelope: &Envelope) -> Option<Result<Bytes, AskError>> {
        let mut state = self.0.lock();
        crate::fake_unbalanced::answer(envelope, state.unbalanced_queries.as_mut()?)
    }

    /// Returns `None` if the request is never answered.
    fn answer(&self, envelope: &Envelope) -> Option<Result<Bytes, AskError>> {
        let mut state = self.0.lock();
        let body = &envelope.body;
        let path = envelope.to.as_str();
        if let Some(failure) = state.failure {
            return Some(failure.answer(envelope));
        }
        if envelope.to == workflows_path() {
            return state.workflows.answer(envelope);
        }
        if envelope.to == local_path() {
            let State { has_master, console, console_input, .. } = &mut *state;
            return answer_local_request(envelope, *has_master, console, console_input);
        }
        Some(match envelope.message.as_str() {
            SubmitJobs::WIRE_NAME => state.submit(&decode(body).expect("decodes")),
            PlanJob::WIRE_NAME => plan(&decode(body).expect("decodes")),
            WaitJob::WIRE_NAME => return state.wait(&decode(body).expect("decodes")),
            QueryJobEnds::WIRE_NAME => state.query_job_ends(&decode(body).expect("decodes")),
            CancelJob::WIRE_NAME => reply::<CancelJob>(&cancel(&decode(body).expect("decodes"))),
            ChangeJobPriority::WIRE_NAME => {
                let request: ChangeJobPriority = decode(body).expect("decodes");
                reply::<ChangeJobPriority>(&Ok(match request.job.0 {
                    7 => PriorityOutcome::Finished,
                    8 => PriorityOutcome::NothingPending,
                    _ => PriorityOutcome::Done { priority: request.priority },
                }))
            }
            ArchiveJobs::WIRE_NAME => archive(&decode(body).expect("decodes")),
            AutoArchiveJobs::WIRE_NAME => auto_archive(&decode(body).expect("decodes")),
            QueryJobs::WIRE_NAME => state.query_jobs(&decode(body).expect("decodes")),
            QueryFields::WIRE_NAME => {
                let QueryFields { resource, fields } = decode(body).expect("decodes");
                let names = Vec::new();
                let archived = false;
                let filter = None;
                let from = None;
                let request =
                    QueryTable { resource, fields, names, archived, filter, from, at: None };
                reply::<QueryFields>(&query_table(&request).map(|table| Fields {
                    fields: table.fields,
                    unknown_fields: table.unknown_fields,
                }))
            }
            QueryTable::WIRE_NAME => {
                reply::<QueryTable>(&query_table(&decode(body).expect("decodes")))
            }
            GetInstances::WIRE_NAME => {
                reply::<GetInstances>(&get_instances(&decode(body).expect("decodes")))
            }
            QueryCluster::WIRE_NAME => reply::<QueryCluster>(&Ok(cluster())),
            PauseWatcher::WIRE_NAME => pause_watcher(&decode(body).expect("decodes")),
            QueryHistory::WIRE_NAME => reply::<QueryHistory>(&Ok(Default::default())),
            QueryNotifications::WIRE_NAME => reply::<QueryNotifications>(&Ok(Default::default())),
            TestReceiver::WIRE_NAME => reply::<TestReceiver>(&Ok(())),
            QueryHealth::WIRE_NAME => reply::<QueryHealth>(&Ok(Default::default())),
            QueryEvents::WIRE_NAME => reply::<QueryEvents>(&Ok(Default::default())),
            PutFile::WIRE_NAME => reply::<PutFile>(&Ok(())),
            RunShell::WIRE_NAME => {
                reply::<RunShell>(&Ok(ProgramResult { status: 0, output: "ok\n".into() }))
            }
            ChangeAccounts::WIRE_NAME => {
                reply::<ChangeAccounts>(&Ok(gantry_model::messages::AccountsOutcome::Changed))
            }
            QueryAccounts::WIRE_NAME => reply::<QueryAccounts>(&Ok(Some(Default::default()))),
            ChangeAcme::WIRE_NAME => reply::<ChangeAcme>(&Ok(())),
            QueryAcme::WIRE_NAME => reply::<QueryAcme>(&Ok(Some(acme_status()))),
            QueryProjectUsage::WIRE_NAME => reply::<QueryProjectUsage>(&Ok(Default::default())),
            ChangeQueue::WIRE_NAME => reply::<ChangeQueue>(&Ok(())),
            MasterFailover::WIRE_NAME => reply::<MasterFailover>(&Ok(())),
            QueryCertificates::WIRE_NAME => certificates(),
            SearchTags::WIRE_NAME => search_tags(&decode(body).expect("decodes")),
            QueryActorTree::WIRE_NAME => {
                reply::<QueryActorTree>(&actor_tree(&decode(body).expect("decodes")))
            }
            QueryFlight::WIRE_NAME => flight_records(&decode(body).expect("decodes")),
            QueryLinks::WIRE_NAME => reply::<QueryLinks>(&Ok(links())),
            ExportState::WIRE_NAME => state_chunk(&decode(body).expect("decodes")),
            TokenIssue::WIRE_NAME => {
                let request: TokenIssue = decode(body).expect("decodes");
                reply::<TokenIssue>(&issue_token(&mut state, &request))
            }
            ReadConsole::WIRE_NAME if path == format!("/instance/{WEB1}") => {
                return state.console.pop_front().map(|chunk| reply::<ReadConsole>(&Ok(chunk)));
            }
            QueryLogin::WIRE_NAME => {
                let login = Login { user: None, host_key: None, installation: "first".to_owned() };
                reply::<QueryLogin>(&Ok(login))
            }
            WriteConsole::WIRE_NAME => {
                state.console_input.extend(decode::<WriteConsole>(body).expect("decodes").bytes);
                reply::<WriteConsole>(&Ok(()))
            }
            ReadConsole::WIRE_NAME => {
                let bytes = b"Power down.\r\n".to_vec();
                reply::<ReadConsole>(&Ok(ConsoleChunk { offset: 0, bytes, closed: true }))
            }
            _ => Err(NotDelivered::NoSuchActor(path.to_owned()).into()),
        })
    }
}

fn auto_archive(request: &AutoArchiveJobs) -> Result<Bytes, AskError> {
    let archived = request.age.map_or(5, |age| age.0 / 3_600_000);
    reply::<AutoArchiveJobs>(&Ok(AutoArchiveResult { archived, left: 0 }))
}

fn pause_watcher(request: &PauseWatcher) -> Result<Bytes, AskError> {
    reply::<PauseWatcher>(&Ok(request.pause.map(|pause| Timestamp(NOW.0 + pause.0 * 1000))))
}

/// Returns the same plan for every opcode: start a guest.
fn plan(request: &PlanJob) -> Result<Bytes, AskError> {
    let lock = |name: &str, mode| PlannedLock { name: name.to_owned(), mode };
    let step = |name: &str, action: &str, node: Option<&str>, undo: Option<&str>| PlannedStep {
        name: name.to_owned(),
        action: action.to_owned(),
        node: node.map(str::to_owned),
        undo: undo.map(str::to_owned),
        may_fail: node.is_some(),
    };
    let ops = request.job.ops.iter().map(|op_request| OpPlan {
        changes_configuration: true,
        summary: op_request.op.summary(),
        submits: Vec::new(),
        notes: Vec::new(),
        locks: vec![
            vec![lock("cluster/BGL", LockMode::Shared), lock("instance/web1", LockMode::Exclusive)],
            vec![lock("node-res/1", LockMode::Exclusive)],
        ],
        nodes: vec!["node1.example".to_owned()],
        steps: vec![
            step("begin a new run of the instance", "configuration", None, None),
            step(
                "start instance web1",
                "instance.start",
                Some("node1.example"),
                Some("instance.stop"),
            ),
        ],
        changes: vec![PlannedChange {
            object: ChangedObject::Instance("web1".to_owned()),
            field: "admin_state".to_owned(),
            before: json!("down"),
            after: json!("up"),
        }],
    });
    reply::<PlanJob>(&Ok(JobPlan { revision: Revision(42), ops: ops.collect() }))
}

/// Job 10 is still running; all other jobs have finished.
fn archive(request: &ArchiveJobs) -> Result<Bytes, AskError> {
    let running = Fault::new(FaultCode::WrongState, "job 10 has not ended, it is running");
    let archive_job = |job: &JobId| if job.0 == 10 { Err(running.clone()) } else { Ok(()) };
    reply::<ArchiveJobs>(&Ok(request.jobs.iter().map(archive_job).collect()))
}

impl State {
    fn submit(&mut self, request: &SubmitJobs) -> Result<Bytes, AskError> {
        if self.queue_is_full {
            let full = Fault::new(FaultCode::QueueFull, "it holds 5000 jobs");
            return reply::<SubmitJobs>(&Ok(request
                .jobs
                .iter()
                .map(|_| Err(full.clone()))
                .collect()));
        }
        let ids = request.jobs.iter().map(|job| self.add(job)).collect();
        reply::<SubmitJobs>(&Ok(ids))
    }

    fn add(&mut self, job: &NewJob) -> Result<JobId, Fault> {
        if let OpCode::TagsSet(op) = &job.ops[0].op {
            check_tags(&op.tags)
                .map_err(|error| Fault::new(FaultCode::InvalidTag, error.to_string()))?;
        }
        // IDs start at 101 so that they cannot be confused with log serial numbers.
        let id = 101 + self.submitted.len() as u64;
        let is_power = |request: &&OpRequest| matches!(request.op, OpCode::OobCommand(_));
        let op = job.ops.iter().find(is_power).unwrap_or(&job.ops[0]).clone();
        self.opcodes.extend(job.ops.iter().cloned());
        let mut changes = scripted_updates(&op);
        let fails =
            |change: &JobChange| change.fault.is_some() || change.status == JobStatus::Canceled;
        if self.jobs_succeed && changes.iter().any(fails) {
            changes = [success()].into();
        }
        self.changes.insert(id, changes);
        self.submitted.insert(id, op);
        Ok(JobId(id))
    }

    fn wait(&mut self, request: &WaitJob) -> Option<Result<Bytes, AskError>> {
        if request.job == JobId(7) {
            let done = job_change(JobStatus::Success, &[(LogKind::Message, "done long ago")], 1);
            return Some(reply::<WaitJob>(&Ok(done)));
        }
        let Some(changes) = self.changes.get_mut(&request.job.0) else {
            let text = format!("job {} does not exist", request.job);
            return Some(reply::<WaitJob>(&Err(Fault::new(FaultCode::UnknownEntity, text))));
        };
        changes.pop_front().map(|change| reply::<WaitJob>(&Ok(change)))
    }

    /// A job counts as ended if its script ends. Its outcome has the lines of all its updates.
    fn query_job_ends(&self, request: &QueryJobEnds) -> Result<Bytes, AskError> {
        let find_end = |job: &JobId| {
            let changes = self.changes.get(&job.0)?;
            let last = changes.back().filter(|change| change.status.is_final())?;
            let log = changes.iter().flat_map(|change| change.log.clone()).collect();
            Some(JobChange { log, ..last.clone() })
        };
        reply::<QueryJobEnds>(&Ok(request.jobs.iter().map_while(find_end).collect()))
    }

    fn query_jobs(&self, request: &QueryJobs) -> Result<Bytes, AskError> {
        let query_job = |job: &JobId| match self.submitted.get(&job.0) {
            Some(input) => Ok(job_record(*job, input)),
            None => Err(Fault::new(FaultCode::UnknownEntity, format!("job {job} does not exist"))),
        };
        reply::<QueryJobs>(&request.jobs.iter().map(query_job).collect())
    }
}

fn query_table(request: &QueryTable) -> Result<Table, Fault> {
    match request.resource {
        Resource::Instance => select(&instances(), request, "instance"),
        Resource::Node => select(&nodes(), request, "node"),
        Resource::Job => {
            let value =
                |values: Vec<Value>| values.into_iter().map(Cell::Value).collect::<Vec<Cell>>();
            let fields = vec![
                (
                    "id",
                    "ID",
                    FieldKind::Number,
                    value([7, 8, 10, 12, 14].map(Value::from).to_vec()),
                ),
                (
                    "status",
                    "Status",
                    FieldKind::Text,
                    value(
                        ["success", "running", "error", "waiting", "queued"]
                            .map(Value::from)
                            .to_vec(),
                    ),
                ),
                (
                    "summary",
                    "Summary",
                    FieldKind::Other,
                    value(vec![
                        json!(["INSTANCE_CREATE(web1)"]),
                        json!(["TEST_DELAY(0.3)", "TEST_DELAY(1.0)"]),
                        json!(["INSTANCE_REMOVE(db1)"]),
                        json!(["INSTANCE_STARTUP(web1)"]),
                        json!(["INSTANCE_STARTUP(web2)"]),
                    ]),
                ),
                (
                    "received_ts",
                    "Received",
                    FieldKind::Other,
                    value((0..5).map(|us| json!([NOW.seconds(), us])).collect()),
                ),
                (
                    "archived",
                    "Archived",
                    FieldKind::Bool,
                    value([true, false, false, false, false].map(Value::from).to_vec()),
                ),
            ];
            select(&fields, request, "job")
        }
        _ => crate::fake_model::query_engine_table(request),
    }
}

/// Issues a join token. Adding node1 fails because it is already a member, and re-adding node7
/// fails because it is unknown.
fn issue_token(state: &mut State, request: &TokenIssue) -> Result<TokenIssued, Fault> {
    match (request.node_name.as_str(), &request.readd) {
        ("node7.example", Some(_)) => return Err(Fault::new(FaultCode::UnknownEntity, "no node")),
        ("node1.example", None) => return Err(Fault::new(FaultCode::AlreadyExists, "a node")),
        _ => {}
    }
    state.token_request = Some(request.clone());
    let expires = Timestamp(NOW.0 + request.valid.0 * 1000);
    let token = "gantry-join-1.0123456789abcdef".to_owned();
    Ok(TokenIssued { token, expires, address: None, replaces: false })
}

fn job_record(id: JobId, input: &OpRequest) -> JobRecord {
    let at = |micros: u64| Some(Timestamp(NOW.0 + micros));
    JobRecord {
        id,
        ops: vec![OpRecord {
            input: input.clone(),
            status: JobStatus::Success,
            result: Some(json!({"nodes": ["node1.example"]})),
            created: Vec::new(),
            fault: None,
            log: job_change(JobStatus::Success, &[(LogKind::Info, "waited")], 1).log,
            start: at(1_959_545),
            exec: at(2_000_000),
            end: at(3_625_796),
            plan: None,
            steps: Vec::new(),
            rolling_back: None,
            priority: None,
        }],
        received: NOW,
        start: at(1_959_545),
        end: at(3_625_809),
        attempt: JobAttempt(1),
        cancel: false,
        kill: false,
        acknowledged: true,
    }
}

/// A certificate for 90 days.
fn acme_status() -> gantry_model::acme::AcmeStatus {
    let status = serde_json::json!({
        "revision": 1,
        "settings": { "domains": ["gantry.example.org"], "directory": "https://ca.example/acme" },
        "certificate": { "chain": "", "usable_from": 0, "expires": 90 * 86_400_000_000_u64 },
        "is_order_requested": false,
    });
    serde_json::from_value(status).expect("a status")
}
