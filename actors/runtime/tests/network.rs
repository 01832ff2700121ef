//! Tests on the simulated network: determinism, node crashes and bulk streams.

use std::sync::Arc;
use std::time::Duration;

use gantry_link::sim::{SimConfig, SimNetwork, TraceEvent};
use gantry_link::{BulkError, BulkRefusal, Certainty, Link, Peer, PeerEvent};
use gantry_runtime::{
    ActorEvent, BulkKind, Location, NodeCertainty, Platform, Router, SpawnOptions, System,
    SystemConfig, simulate,
};
use gantry_wire::{Access, ActorPath, BootId, NodeId, Role};
use tokio::time::Instant;
use uuid::Uuid;

use crate::fixture::*;

/// Starts boot number `boot` of node `n` (1 to 3), with a probe actor.
fn start(net: &SimNetwork, seed: u64, n: u64, boot: u64, log: &EventLog) -> System {
    let platform = Platform::simulated(seed * 100 + n * 10 + boot);
    let node = node_id(u128::from(n));
    let boot = BootId(Uuid::from_u128(u128::from(boot)));
    let system = System::new(platform, SystemConfig { node, boot });
    let link = net.start(node, Role::Candidate, boot, system.inbound());
    for other in (1..=3).map(node_id).filter(|other| *other != node) {
        link.add_peer(other, vec![net.addr(other)]);
    }
    system.attach(Arc::new(link));
    let _probe = probe_with_log(&system, "/probe/1", SpawnOptions::default(), log);
    system
}

fn lossy_network() -> SimConfig {
    SimConfig { loss_per_mille: 50, duplicate_per_mille: 50, ..SimConfig::default() }
}

fn crash(net: &SimNetwork, system: &System) {
    net.crash(system.node());
    system.platform().sim_node().expect("simulated").crash();
}

/// Sends `Note` and `Break` asks to random nodes, using the node's own RNG, and logs the outcomes.
async fn send_random_asks(system: System, log: EventLog, start: Instant) {
    for round in 0..40 {
        let draw = system.platform().random_u64();
        let to = node_id(u128::from(draw % 3) + 1);
        tokio::time::sleep(Duration::from_micros(draw % 5000)).await;
        let probe_path = path("/probe/1");
        let outcome = if draw.is_multiple_of(11) {
            let boom = Break(format!("round {round}"));
            format!("{:?}", system.remote::<Break>(to, probe_path).ask(boom, SECOND).await)
        } else {
            format!("{:?}", system.remote::<Note>(to, probe_path).ask(note("x"), SECOND / 2).await)
        };
        let elapsed_us = start.elapsed().as_micros();
        let node = system.node();
        log_event(&log, format!("{elapsed_us} {node} to {to}: {outcome}"));
    }
}

/// Runs three nodes on a lossy network while one crashes and restarts. Returns the event log and
/// the network trace.
fn run(seed: u64) -> (Vec<String>, Vec<TraceEvent>) {
    simulate(async move {
        let started_at = Instant::now();
        let net = SimNetwork::new(seed, lossy_network());
        let log = EventLog::default();
        let mut nodes: Vec<_> = (1..=3).map(|n| start(&net, seed, n, 1, &log)).collect();
        let tasks: Vec<_> = nodes
            .iter()
            .map(|system| {
                tokio::task::spawn_local(send_random_asks(system.clone(), log.clone(), started_at))
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(60)).await;
        crash(&net, &nodes[2]);
        tokio::time::sleep(Duration::from_millis(60)).await;
        nodes[2] = start(&net, seed, 3, 2, &log);
        for task in tasks {
            task.await.expect("no panic");
        }
        for info in nodes.iter().flat_map(System::actors) {
            log_event(&log, format!("{} {} {}", info.path, info.handled, info.restarts));
        }
        (entries(&log), net.trace())
    })
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let (events, trace) = run(1);
    assert!(events.len() > 100, "{}", events.len());
    assert!(trace.len() > 100, "{}", trace.len());
    assert!(events.iter().any(|entry| entry.contains("panicked")), "a panic was among it");
    let (events_again, trace_again) = run(1);
    assert_eq!(events, events_again);
    assert_eq!(trace, trace_again);
    assert_ne!(events, run(2).0, "the seed decides");
}

struct RouteToNode3;

impl Router for RouteToNode3 {
    fn locate(&self, _path: &ActorPath, _from: Option<&Peer>) -> Location {
        Location::Node(node_id(3))
    }
}

#[test]
fn a_crash_is_reported_as_silent_and_a_new_boot_as_gone() {
    simulate(async {
        let net = SimNetwork::new(1, SimConfig::default());
        let log = EventLog::default();
        let node1 = start(&net, 1, 1, 1, &log);
        let node3 = start(&net, 1, 3, 1, &log);
        node1.stop_and_wait(path("/probe/1"), SECOND).await;
        node1.set_router(Arc::new(RouteToNode3));
        let mut nodes = node1.watch_nodes();
        let mut watch = node1.watch(&path("/probe/1"));
        let probe = node1.actor_ref::<Note>(path("/probe/1"));
        assert_eq!(probe.ask(note("x"), SECOND).await, Ok(1));
        crash(&net, &node3);
        let silent = ActorEvent::NodeDown { certainty: NodeCertainty::Silent };
        assert_eq!(watch.next().await, Some(silent));
        let _back = start(&net, 1, 3, 2, &log);
        assert_eq!(probe.ask(note("x"), 10 * SECOND).await, Ok(1), "the same path, afresh");
        let gone = ActorEvent::NodeDown { certainty: NodeCertainty::Gone };
        assert_eq!(watch.next().await, Some(gone), "a new boot proves it");
        let changes: Vec<_> =
            std::iter::from_fn(|| nodes.try_recv().ok()).map(status_change).collect();
        let boot = |n| BootId(Uuid::from_u128(n));
        assert_eq!(
            changes,
            [
                (node_id(3), boot(1), None),
                (node_id(3), boot(1), Some(Certainty::Silent)),
                (node_id(3), boot(1), Some(Certainty::Gone)),
                (node_id(3), boot(2), None),
            ]
        );
    });
}

/// Converts an event to node, boot and certainty. The certainty is `None` if the node is up.
fn status_change(event: PeerEvent) -> (NodeId, BootId, Option<Certainty>) {
    match event {
        PeerEvent::Up(peer) => (peer.node, peer.boot, None),
        PeerEvent::Down { node, boot, certainty, .. } => (node, boot, Some(certainty)),
    }
}

/// A kind of bulk stream whose header is a volume name.
struct Volume;

impl BulkKind for Volume {
    const KIND: &'static str = "volume";
    const ACCESS: Access = Access::Peer;
    type Header = String;
}

#[test]
fn a_bulk_stream_has_a_typed_header_and_carries_data() {
    simulate(async {
        let net = SimNetwork::new(7, SimConfig::default());
        let log = EventLog::default();
        let node1 = start(&net, 7, 1, 1, &log);
        let node2 = start(&net, 7, 2, 1, &log);
        let (streams_tx, mut streams) = tokio::sync::mpsc::unbounded_channel();
        let check = |_: &Peer, name: &String| match name.as_str() {
            "disk0" => Ok(()),
            other => Err(BulkRefusal::Declined { reason: format!("no volume {other}") }),
        };
        let on_stream = move |peer: &Peer, name: String, stream| {
            streams_tx.send((peer.node, name, stream)).expect("the test waits");
        };
        node2.bulk().accept::<Volume>(check, on_stream).expect("it has a link");
        let refused = node1.bulk().open::<Volume>(node_id(2), &"disk9".to_owned()).await;
        let reason = BulkRefusal::Declined { reason: "no volume disk9".to_owned() };
        let node = node_id(2).to_string();
        assert_eq!(refused.map(drop), Err(BulkError::Refused { node, reason }));
        let opened = node1.bulk().open::<Volume>(node_id(2), &"disk0".to_owned()).await;
        let mut outgoing = opened.expect("it is taken");
        let (from, name, mut incoming) = streams.recv().await.expect("it came");
        assert_eq!((from, name.as_str()), (node_id(1), "disk0"));
        outgoing.writer.write("blocks".into()).await.expect("it takes them");
        let finish = outgoing.writer.finish();
        let read = async {
            let bytes = incoming.reader.read().await;
            (bytes, incoming.reader.read().await)
        };
        let (finished, read) = tokio::join!(finish, read);
        assert_eq!((finished, read), (Ok(()), (Ok(Some("blocks".into())), Ok(None))));
    });
}
