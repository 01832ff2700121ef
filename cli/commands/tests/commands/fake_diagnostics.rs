//! The fake cluster's replies to diagnostic, node-local and other administrative requests.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use gantry_model::config::trust::IssuedCertificateRecord;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{HolderUuid, InstanceUuid, JobId, RunEpoch};
use gantry_model::jobs::locks::{LockLevel, LockMode, LockName, LockRow};
use gantry_model::messages::{
    ActorList, ActorRow, ActorState, ActorTree, CancelJob, CancelOutcome, CertificateRow,
    ConsoleChunk, ExportState, FlightRow, LinkCounts, LinkRow, LinkTable, LocalGuest, LocalGuests,
    MasterReachability, QueryActorTree, QueryCertificates, QueryFlight, QueryLocalGuests,
    ReadLocalConsole, StallRow, StartLocally, StateChunk, StopLocally, TaskRow, TurnAge,
    WriteLocalConsole,
};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::JobStatus;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{Millis, Timestamp};
use gantry_wire::{ActorPath, AskError, Envelope, Message, decode};

use crate::fake_cluster::reply;
use crate::fake_tables::WEB1;
use crate::harness::NOW;

/// One certificate with the reader role.
pub(crate) fn certificates() -> Result<Bytes, AskError> {
    let role = "reader".to_owned();
    let holder = "monitoring".to_owned();
    let record = IssuedCertificateRecord { role, holder, at: NOW };
    let id = HolderUuid(uuid::Uuid::from_u128(7));
    reply::<QueryCertificates>(&Ok(vec![CertificateRow { id, record, revoked: false }]))
}

/// Two flight recorder entries of `/cluster`, the only actor.
pub(crate) fn flight_records(request: &QueryFlight) -> Result<Bytes, AskError> {
    if let Some(path) = request.path.as_ref().filter(|path| *path != "/cluster") {
        let text = format!("no actor exists at {path} on this node");
        return reply::<QueryFlight>(&Err(Fault::new(FaultCode::UnknownEntity, text)));
    }
    let row = |message: &str, before_us, took_ns| FlightRow {
        at: Timestamp(NOW.0 - before_us),
        path: "/cluster".to_owned(),
        message: message.to_owned(),
        took_ns,
    };
    let rows = vec![row("cluster.query-table", 1_500, 41_200), row("timer", 700_000, 0)];
    reply::<QueryFlight>(&Ok(rows.into_iter().take(request.limit as usize).collect()))
}

/// Two links: one to a node, with counters, and one to a reader, without.
pub(crate) fn links() -> LinkTable {
    let row = |peer: &str, role: &str, counts| LinkRow {
        peer: peer.to_owned(),
        role: role.to_owned(),
        address: "192.0.2.2:1811".to_owned(),
        version: 2,
        counts,
    };
    let counts = LinkCounts {
        since: Timestamp(NOW.0 - 3_600_000_000),
        rtt_us: 212,
        sent_bytes: 1_048_576,
        received_bytes: 65_536,
        lost_packets: 1,
        streams: 2,
    };
    LinkTable {
        now: NOW,
        rows: vec![
            row("00000000-0000-0000-0000-0000000000a2", "candidate", Some(counts)),
            row("00000000-0000-0000-0000-0000000000e9", "reader", None),
        ],
    }
}

/// Four guests: two running, one stopped, and one running that the node could not start again.
fn local_guests(has_master: bool) -> LocalGuests {
    let guest = |number: u128, name: &str, epoch| LocalGuest {
        instance: InstanceUuid(uuid::Uuid::from_u128(number)),
        name: InstanceName::new(name).expect("valid"),
        hypervisor: HypervisorKind::Kvm,
        state: Some(GuestState::Running),
        unreadable: None,
        epoch: RunEpoch(epoch),
        since: Some(Timestamp(NOW.0 - 3_600_000_000)),
        startable: true,
    };
    let reason = "no master is known at the moment".to_owned();
    let name = |name: &str| NodeName::new(name).expect("valid");
    LocalGuests {
        node: name("node2.example"),
        master: if has_master {
            MasterReachability::Reachable { master: name("node1.example") }
        } else {
            MasterReachability::Unreachable { reason }
        },
        guests: vec![
            LocalGuest { state: None, ..guest(2, "db1.example", 7) },
            LocalGuest { since: None, startable: false, ..guest(3, "old1.example", 1) },
            guest(1, "web1.example", 3),
            guest(4, "web1.other", 1),
        ],
    }
}

/// The reply to a local start or stop. A stop without `force` times out and kills the guest.
fn start_or_stop_locally(body: &[u8]) -> Result<Vec<String>, Fault> {
    if let Ok(StopLocally { force: false, .. }) = decode(body) {
        return Ok(vec!["it did not shut down in time and was killed".to_owned()]);
    }
    Ok(Vec::new())
}

/// Answers requests to the local node. Returns `None` if the request is never answered.
pub(crate) fn answer_local_request(
    envelope: &Envelope,
    has_master: bool,
    console: &mut VecDeque<ConsoleChunk>,
    typed: &mut Vec<u8>,
) -> Option<Result<Bytes, AskError>> {
    let body = &envelope.body;
    Some(match envelope.message.as_str() {
        QueryLocalGuests::WIRE_NAME => reply::<QueryLocalGuests>(&Ok(local_guests(has_master))),
        ReadLocalConsole::WIRE_NAME => reply::<ReadLocalConsole>(&Ok(console.pop_front()?)),
        WriteLocalConsole::WIRE_NAME => {
            let request: WriteLocalConsole = decode(body).expect("decodes");
            typed.extend(request.write.bytes);
            reply::<WriteLocalConsole>(&Ok(()))
        }
        StopLocally::WIRE_NAME | StartLocally::WIRE_NAME => {
            reply::<StopLocally>(&start_or_stop_locally(body))
        }
        other => panic!("{other} is not a node-local request"),
    })
}

/// Serves the exported state in two chunks.
pub(crate) fn state_chunk(request: &ExportState) -> Result<Bytes, AskError> {
    let document = b"gantry state 1: cluster cluster.example, entry 4711\n...";
    let begin = usize::try_from(request.offset).expect("a small number");
    let end = if begin == 0 { 20 } else { document.len() };
    let revision = 4711;
    let size_bytes = document.len() as u64;
    reply::<ExportState>(&Ok(StateChunk {
        revision,
        size_bytes,
        data: document[begin..end].to_vec(),
    }))
}

/// Job 7 has finished, 8 is executing, 9 does not exist, 12 is waiting, and 13 is slow to cancel.
/// All other jobs are queued.
pub(crate) fn cancel(request: &CancelJob) -> Result<CancelOutcome, Fault> {
    match request.job.0 {
        7 => Ok(CancelOutcome::AlreadyFinished),
        8 if request.kill => Err(Fault::new(FaultCode::WrongState, "job 8 acts")),
        8 => Ok(CancelOutcome::Executing),
        9 => Err(Fault::new(FaultCode::UnknownEntity, "job 9 does not exist")),
        12 => Ok(CancelOutcome::Stopped),
        13 => Ok(CancelOutcome::NotYet(JobStatus::Canceling)),
        _ => Ok(CancelOutcome::Dequeued),
    }
}

/// Two locks: one that is held and has waiters, and one that is free.
pub(crate) fn locks() -> Vec<LockRow> {
    vec![
        LockRow {
            name: LockName::instance(&InstanceName::new("web1").expect("valid")),
            mode: Some(LockMode::Exclusive),
            owners: vec![JobId(8)],
            pending: vec![(LockMode::Shared, vec![JobId(9), JobId(11)])],
        },
        LockRow {
            name: LockName::set(LockLevel::Node),
            mode: None,
            owners: Vec::new(),
            pending: Vec::new(),
        },
    ]
}

const NODE1_UUID: &str = "00000000-0000-0000-0000-0000000000a1";
const NODE2_UUID: &str = "00000000-0000-0000-0000-0000000000a2";

fn idle_actor(kind: &str, path: &str) -> ActorRow {
    ActorRow {
        path: ActorPath::new(path).expect("valid"),
        kind: kind.to_owned(),
        parent: None,
        state: ActorState::Idle,
        mailbox: 0,
        handled: 1234,
        since_last_turn: Some(Millis(40)),
        in_progress: None,
        tasks: Vec::new(),
        restarts: 0,
        last_failure: None,
        slowest: Some(("cluster.query-table".to_owned(), 950)),
        stalls: 0,
        last_stall: None,
    }
}

/// Four actors: one is idle, one has failed and stalled earlier, one is busy, and one is stuck.
fn actors_of_node1() -> ActorList {
    let call = |age_ms| TurnAge { name: "node.call".to_owned(), age: Millis(age_ms) };
    let stall = |took, is_over| StallRow {
        during: "node.call".to_owned(),
        since: Timestamp(1_795_327_674_773_264),
        took: Millis(took),
        is_over,
    };
    let node = ActorRow {
        restarts: 1,
        last_failure: Some(call(3_600_000)),
        stalls: 2,
        last_stall: Some(stall(740, true)),
        ..idle_actor("node", &format!("/node/{NODE1_UUID}"))
    };
    let instance = ActorRow {
        parent: Some(node.path.clone()),
        state: ActorState::Busy,
        in_progress: Some(call(300_000)),
        tasks: vec![TaskRow { oldest: call(300_000), n_tasks: 1 }],
        ..idle_actor("instance", &format!("/instance/{WEB1}"))
    };
    let storage = ActorRow {
        parent: Some(node.path.clone()),
        state: ActorState::Stuck,
        mailbox: 2,
        in_progress: Some(call(2000)),
        stalls: 1,
        last_stall: Some(stall(2000, false)),
        ..idle_actor("storage", &format!("/node/{NODE1_UUID}/storage"))
    };
    ActorList {
        rows: vec![storage, instance, node, idle_actor("cluster", "/cluster")],
        omitted: BTreeMap::from([("instance".to_owned(), 400)]),
    }
}

/// The actors of two nodes. If all nodes are asked, a third one does not answer.
pub(crate) fn actor_tree(query: &QueryActorTree) -> Result<ActorTree, Fault> {
    let name = |name: &str| NodeName::new(name).expect("valid");
    let rows = vec![idle_actor("node", &format!("/node/{NODE2_UUID}"))];
    let mut tree = ActorTree::default();
    tree.nodes.insert(name("node1.example"), actors_of_node1());
    tree.nodes.insert(name("node2.example"), ActorList { rows, omitted: BTreeMap::new() });
    tree.names.insert(NODE1_UUID.to_owned(), "node1.example".to_owned());
    tree.names.insert(NODE2_UUID.to_owned(), "node2.example".to_owned());
    tree.names.insert(WEB1.to_string(), "web1".to_owned());
    if query.nodes.is_empty() {
        tree.unreachable.insert(name("node3.example"), "no connection".to_owned());
        return Ok(tree);
    }
    let is_named = |node: &NodeName, typed: &NodeName| {
        node == typed || node.as_str() == format!("{typed}.example")
    };
    for typed in &query.nodes {
        if !tree.nodes.keys().any(|node| is_named(node, typed)) {
            return Err(Fault::new(FaultCode::UnknownEntity, format!("Node '{typed}' not known")));
        }
    }
    tree.nodes.retain(|node, _| query.nodes.iter().any(|typed| is_named(node, typed)));
    Ok(tree)
}
