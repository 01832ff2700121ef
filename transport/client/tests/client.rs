//! Tests of the client against a scripted cluster in the same process, on a paused clock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};
use gantry_client::views::JobView;
use gantry_client::{
    ATTEMPT_TIMEOUT, BACKOFF_FIRST, Client, ClientConfig, ClientError, EventWatchError, InProcess,
    OperationError, SUBMIT_TIMEOUT, WATCH_TIMEOUT,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::{LogKind, LogLine};
use gantry_model::messages::{
    Author, Event, EventBatch, EventCursor, EventKind, JobChange, QueryEvents, QueryTable,
    SubmitJobs, WaitJob,
};
use gantry_model::opcodes::{JobStatus, NewJob, TestDelay};
use gantry_model::query::{Cell, FieldDef, Filter, Resource, Table};
use gantry_model::units::Timestamp;
use gantry_wire::{AskError, Envelope, Message, NotDelivered, decode, encode};
use parking_lot::Mutex;

type Answer = Result<Bytes, AskError>;

/// A fake cluster that returns scripted replies in order, and records the requests.
#[derive(Clone, Default)]
struct ScriptedCluster {
    answers: Arc<Mutex<VecDeque<Answer>>>,
    requests: Arc<Mutex<Vec<Envelope>>>,
}

impl ScriptedCluster {
    fn new(answers: Vec<Answer>) -> Self {
        Self { answers: Arc::new(Mutex::new(answers.into())), ..Self::default() }
    }

    fn client(&self) -> Client {
        let script = self.clone();
        let transport = InProcess::new("script", move |envelope| {
            script.requests.lock().push(envelope);
            let answer = script.answers.lock().pop_front();
            async move {
                match answer {
                    Some(answer) => answer,
                    None => std::future::pending().await,
                }
            }
            .boxed()
        });
        Client::with_transport(Arc::new(transport))
    }

    fn requests<M: Message>(&self) -> Vec<M> {
        let asked = self.requests.lock();
        asked.iter().map(|envelope| decode(&envelope.body).expect("decodes")).collect()
    }

    fn n_remaining(&self) -> usize {
        self.answers.lock().len()
    }
}

fn encoded_reply<M: Message>(reply: &M::Reply) -> Answer {
    Ok(encode(reply).expect("encodes").into())
}

fn unreachable() -> Answer {
    let reason = "silent".to_owned();
    Err(NotDelivered::Unreachable { node: "node1".into(), reason }.into())
}

fn one_job() -> Vec<NewJob> {
    vec![NewJob { ops: vec![TestDelay::default().into()] }]
}

fn change(status: JobStatus, serials: &[u64]) -> JobChange {
    let line = |serial: &u64| LogLine {
        serial: *serial,
        at: Timestamp(*serial),
        kind: LogKind::Message,
        text: format!("line {serial}"),
        progress: None,
    };
    JobChange {
        status,
        log: serials.iter().map(line).collect(),
        fault: None,
        results: Vec::new(),
        waits_for: None,
    }
}

#[tokio::test(start_paused = true)]
async fn a_submission_is_retried_with_the_same_request_id() {
    let not_master = Fault::new(FaultCode::NotMaster, "no leader");
    let script = ScriptedCluster::new(vec![
        unreachable(),
        Err(AskError::Unknown("connection lost".into())),
        encoded_reply::<SubmitJobs>(&Err(not_master)),
        encoded_reply::<SubmitJobs>(&Ok(vec![Ok(JobId(7))])),
    ]);
    let ids = script.client().submit(one_job()).await.expect("submitted");
    assert_eq!(ids, [Ok(JobId(7))]);
    let requests = script.requests::<SubmitJobs>();
    assert_eq!(requests.len(), 4);
    assert!(requests.iter().all(|message| message.request == requests[0].request));
    let envelopes = script.requests.lock();
    assert!(envelopes.iter().all(|envelope| envelope.request == Some(requests[0].request)));
}

#[tokio::test(start_paused = true)]
async fn two_submissions_have_two_request_ids() {
    let ok = || encoded_reply::<SubmitJobs>(&Ok(vec![Ok(JobId(1))]));
    let script = ScriptedCluster::new(vec![ok(), ok()]);
    let client = script.client();
    client.submit(one_job()).await.expect("submitted");
    client.submit(one_job()).await.expect("submitted");
    let requests = script.requests::<SubmitJobs>();
    assert_ne!(requests[0].request, requests[1].request);
}

#[tokio::test(start_paused = true)]
async fn a_fault_from_the_receiver_is_not_retried() {
    let full = Fault::new(FaultCode::QueueFull, "the queue is full");
    let script =
        ScriptedCluster::new(vec![encoded_reply::<SubmitJobs>(&Err(full.clone())), unreachable()]);
    let error = script.client().submit(one_job()).await.expect_err("refused");
    assert_eq!(error.fault(), Some(&full));
    assert_eq!(script.n_remaining(), 1, "the second answer was not asked for");
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_message_is_not_retried() {
    let forbidden =
        NotDelivered::Forbidden { role: "reader".into(), message: "cluster.submit-jobs".into() };
    let script = ScriptedCluster::new(vec![Err(forbidden.clone().into()), unreachable()]);
    let error = script.client().submit(one_job()).await.expect_err("forbidden");
    assert_eq!(error.ask_error(), Some(&AskError::NotDelivered(forbidden)));
    assert_eq!(script.n_remaining(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_submission_gives_up_at_its_deadline_and_keeps_the_last_error() {
    let script = ScriptedCluster::new(Vec::new());
    let begun = tokio::time::Instant::now();
    let error = script.client().submit(one_job()).await.expect_err("no answer");
    assert!(matches!(error, ClientError::GaveUp { .. }), "{error}");
    assert!(matches!(error.ask_error(), Some(AskError::Unknown(_))), "{error}");
    assert!(begun.elapsed() <= SUBMIT_TIMEOUT);
    assert!(begun.elapsed() + ATTEMPT_TIMEOUT >= SUBMIT_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_reply_for_the_wrong_number_of_jobs_is_a_protocol_error() {
    let script = ScriptedCluster::new(vec![encoded_reply::<SubmitJobs>(&Ok(Vec::new()))]);
    let error = script.client().submit(one_job()).await.expect_err("protocol");
    assert!(matches!(error, ClientError::Protocol { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_watch_survives_lost_connections_and_returns_each_line_once() {
    let script = ScriptedCluster::new(vec![
        encoded_reply::<WaitJob>(&Ok(change(JobStatus::Running, &[1, 2]))),
        unreachable(),
        Err(AskError::Unknown("connection lost".into())),
        // The new leader resends a line that the client already has.
        encoded_reply::<WaitJob>(&Ok(change(JobStatus::Running, &[2, 3]))),
        encoded_reply::<WaitJob>(&Ok(change(JobStatus::Success, &[4]))),
    ]);
    let changes: Vec<_> = script.client().watch(JobId(3)).into_stream().collect().await;
    let changes: Vec<JobChange> =
        changes.into_iter().map(|change| change.expect("answered")).collect();
    let serials: Vec<u64> =
        changes.iter().flat_map(|change| &change.log).map(|line| line.serial).collect();
    assert_eq!(serials, [1, 2, 3, 4]);
    assert_eq!(changes.last().map(|change| change.status), Some(JobStatus::Success));
    let known: Vec<_> = script
        .requests::<WaitJob>()
        .into_iter()
        .map(|request| (request.known, request.log_after))
        .collect();
    let running = Some(JobStatus::Running);
    assert_eq!(known, [(None, 0), (running, 2), (running, 2), (running, 2), (running, 3)]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_an_unknown_job_ends_with_the_fault() {
    let unknown = Fault::new(FaultCode::UnknownEntity, "job 9 does not exist");
    let script = ScriptedCluster::new(vec![encoded_reply::<WaitJob>(&Err(unknown.clone()))]);
    let changes: Vec<_> = script.client().watch(JobId(9)).into_stream().collect().await;
    assert_eq!(changes.len(), 1);
    let error = changes.into_iter().next().and_then(Result::err).expect("refused");
    assert_eq!(error.fault(), Some(&unknown));
}

#[tokio::test(start_paused = true)]
async fn a_watch_gives_up_after_its_timeout() {
    let script = ScriptedCluster::new(Vec::new());
    let begun = tokio::time::Instant::now();
    let error = script.client().watch(JobId(1)).next(Duration::ZERO).await.expect_err("silence");
    assert!(matches!(error, ClientError::GaveUp { .. }), "{error}");
    assert!(begun.elapsed() + BACKOFF_FIRST >= WATCH_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_table_with_ragged_rows_is_refused() {
    let table = Table { rows: vec![vec![Cell::NoData]], ..Table::default() };
    let script = ScriptedCluster::new(vec![encoded_reply::<QueryTable>(&Ok(table))]);
    let error = script.client().query(Resource::Node, &["name"], &[]).await.expect_err("ragged");
    assert!(matches!(error, ClientError::Protocol { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_view_asks_only_for_its_own_fields() {
    let fields = ["id", "status", "summary"];
    let row = vec![
        Cell::Value(7.into()),
        Cell::Value("running".into()),
        Cell::Value(vec!["TEST_DELAY(1)"].into()),
    ];
    let table =
        Table { fields: fields.map(FieldDef::unknown).into(), rows: vec![row], ..Table::default() };
    let script = ScriptedCluster::new(vec![encoded_reply::<QueryTable>(&Ok(table))]);
    let filter = Filter::IsTrue { field: "archived".to_owned() };

    let jobs: Vec<JobView> = script.client().list_matching(filter.clone()).await.expect("fits");

    assert_eq!((jobs[0].id, jobs[0].status), (JobId(7), JobStatus::Running));
    let request = script.requests::<QueryTable>().remove(0);
    assert_eq!(request.resource, Resource::Job);
    assert_eq!(request.fields, fields);
    assert_eq!(request.filter, Some(filter));
}

#[tokio::test(start_paused = true)]
async fn typed_characters_are_never_sent_twice() {
    let script = ScriptedCluster::new(vec![
        Err(AskError::Unknown("connection lost".into())),
        encoded_reply::<gantry_model::messages::WriteConsole>(&Ok(())),
    ]);
    let instance = gantry_model::ids::InstanceUuid(uuid::Uuid::nil());
    let error = script.client().write_console(instance, b"x".to_vec()).await.expect_err("lost");
    assert!(matches!(error.ask_error(), Some(AskError::Unknown(_))), "{error}");
    assert_eq!(script.n_remaining(), 1);
}

#[tokio::test]
async fn a_directory_without_credentials_is_not_a_cluster() {
    let dir = tempfile::tempdir().expect("temporary directory");
    for path in [dir.path().join("missing"), dir.path().to_owned()] {
        let error = ClientConfig::discover(&path, None).await.expect_err("nothing there");
        assert!(matches!(error, ClientError::NotACluster { .. }), "{error}");
    }
    assert!(!dir.path().join("missing").exists(), "looking must not make it");
}

#[tokio::test]
async fn a_node_whose_daemon_does_not_run_is_still_part_of_its_cluster() {
    let dir = tempfile::tempdir().expect("temporary directory");
    std::fs::write(dir.path().join("endpoint"), "192.0.2.7:1811\n").expect("written");
    let error = Client::discover(dir.path(), None).await.expect_err("nobody is there");
    let text = "no daemon answers at 192.0.2.7:1811: the daemon is not running";
    assert_eq!(error.to_string(), text);
    // Connecting to another node needs client credentials, which this directory does not have.
    let other = Client::discover(dir.path(), Some("192.0.2.8:1811")).await;
    assert!(matches!(other, Err(ClientError::NotACluster { .. })), "no right to ask another");
}

#[tokio::test(start_paused = true)]
async fn reading_a_console_survives_a_lost_connection() {
    let chunk = gantry_model::messages::ConsoleChunk {
        offset: 5,
        bytes: b"login: ".to_vec(),
        closed: false,
    };
    let script = ScriptedCluster::new(vec![
        Err(AskError::Unknown("connection lost".into())),
        encoded_reply::<gantry_model::messages::ReadConsole>(&Ok(chunk.clone())),
    ]);
    let instance = gantry_model::ids::InstanceUuid(uuid::Uuid::nil());
    let read = script.client().read_console(instance, 5, Duration::from_secs(20)).await;
    assert_eq!(read.expect("answered"), chunk);
    let requests = script.requests::<gantry_model::messages::ReadConsole>();
    assert_eq!(requests.iter().map(|read| read.offset).collect::<Vec<_>>(), [5, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_canceled_operation_is_an_error_that_names_its_job() {
    let script = ScriptedCluster::new(vec![
        encoded_reply::<SubmitJobs>(&Ok(vec![Ok(JobId(7))])),
        encoded_reply::<WaitJob>(&Ok(change(JobStatus::Waiting, &[]))),
        encoded_reply::<WaitJob>(&Ok(change(JobStatus::Canceled, &[]))),
    ]);
    let error = script.client().execute(TestDelay::default()).await.expect_err("canceled");
    assert!(
        matches!(error, OperationError::Canceled { job: JobId(7), explanation: None }),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_missed_events_and_continues() {
    let cursor = |position| EventCursor { position, ..EventCursor::default() };
    let what = EventKind::Job {
        author: Author::default(),
        status: JobStatus::Queued,
        error: None,
        received: Default::default(),
        project: None,
    };
    let event = Event { at: Timestamp(1), what };
    let batch = |position, events, is_truncated| {
        let batch = EventBatch { events, is_truncated, cursor: cursor(position) };
        encoded_reply::<QueryEvents>(&Ok(batch))
    };
    let script = ScriptedCluster::new(vec![
        batch(1, Vec::new(), false),
        batch(2, Vec::new(), false),
        batch(9000, vec![event.clone()], true),
    ]);
    let mut watch = script.client().watch_events().await.expect("has a cursor");
    assert!(matches!(watch.next().await, Err(EventWatchError::Missed)));
    assert_eq!(watch.next().await.expect("was in the batch"), event);
    let requests = script.requests::<QueryEvents>();
    let asked: Vec<_> = requests.into_iter().map(|query| query.after).collect();
    assert_eq!(asked, [None, Some(cursor(1)), Some(cursor(2))]);
}
