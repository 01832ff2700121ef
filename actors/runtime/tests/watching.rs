//! Tests of death watch, both local and across nodes.

use std::sync::Arc;

use gantry_link::{Certainty, Peer, PeerEvent};
use gantry_runtime::{
    ActorEvent, Location, NodeCertainty, Platform, Router, SpawnOptions, Supervision, System,
    simulate,
};
use gantry_wire::{ActorPath, BootId, NodeId, Role};
use uuid::Uuid;

use crate::fixture::*;

struct FixedRouter(NodeId);

impl Router for FixedRouter {
    fn locate(&self, _path: &ActorPath, _from: Option<&Peer>) -> Location {
        Location::Node(self.0)
    }
}

fn break_with(text: &str) -> Break {
    Break(text.into())
}

/// Starts two nodes. Node 2 routes every path to node 1.
fn start_two_nodes() -> (Loopback, System, System) {
    let net = Loopback::default();
    let node1 = system_on(Platform::simulated(1), 1);
    let node2 = system_on(Platform::simulated(2), 2);
    net.join(&node1, Role::Candidate);
    net.join(&node2, Role::Candidate);
    node2.set_router(Arc::new(FixedRouter(node_id(1))));
    (net, node1, node2)
}

#[test]
fn a_watcher_is_notified_of_restart_escalation_and_stop() {
    simulate(async {
        let system = system();
        let supervision = Supervision { restarts_max: 1, ..Supervision::default() };
        let options = SpawnOptions { supervision, ..SpawnOptions::default() };
        let (probe_1, _) = probe(&system, "/probe/1", options);
        let (_probe_2, _) = probe(&system, "/probe/2", SpawnOptions::default());
        let mut watch_1 = system.watch(&path("/probe/1"));
        let mut watch_2 = system.watch(&path("/probe/2"));
        probe_1.to::<Break>().tell(break_with("a")).expect("not full");
        assert_eq!(watch_1.next().await, Some(ActorEvent::Restarted));
        probe_1.to::<Break>().tell(break_with("b")).expect("not full");
        assert_eq!(watch_1.next().await, Some(ActorEvent::Escalated { text: "b".into() }));
        system.stop(path("/probe/2"));
        let reason = "it was told to stop".into();
        assert_eq!(watch_2.next().await, Some(ActorEvent::Stopped { reason }));
    });
}

#[test]
fn watching_a_missing_actor_reports_stopped_immediately() {
    simulate(async {
        let mut watch = system().watch(&path("/probe/1"));
        let reason = "no actor at /probe/1".into();
        assert_eq!(watch.next().await, Some(ActorEvent::Stopped { reason }));
    });
}

#[test]
fn watching_does_not_activate_an_actor() {
    simulate(async {
        let (_net, node1, node2) = start_two_nodes();
        node1.set_activator("probe", |system, path| {
            let _probe = probe(system, path.as_str(), SpawnOptions::default());
            Ok(())
        });
        for watcher in [&node1, &node2] {
            let mut watch = watcher.watch(&path("/probe/1"));
            tokio::time::sleep(SECOND).await;
            assert!(!node1.is_live(&path("/probe/1")));
            let reason = "no actor at /probe/1".into();
            assert_eq!(watch.next().await, Some(ActorEvent::Stopped { reason }));
        }
    });
}

#[test]
fn an_actor_on_another_node_is_watched_through_its_runtime() {
    simulate(async {
        let (_net, node1, node2) = start_two_nodes();
        let (probe, _) = probe(&node1, "/probe/1", SpawnOptions::default());
        let mut watch = node2.watch(&path("/probe/1"));
        tokio::time::sleep(SECOND).await;
        probe.to::<Break>().tell(break_with("a")).expect("not full");
        assert_eq!(watch.next().await, Some(ActorEvent::Restarted));
        node1.stop(path("/probe/1"));
        let reason = "it was told to stop".into();
        assert_eq!(watch.next().await, Some(ActorEvent::Stopped { reason }));
        let mut late = node2.watch(&path("/probe/1"));
        let reason = "no actor at /probe/1".into();
        assert_eq!(late.next().await, Some(ActorEvent::Stopped { reason }));
    });
}

#[test]
fn a_node_failure_reaches_watchers_with_its_certainty() {
    simulate(async {
        let (net, node1, node2) = start_two_nodes();
        let (_probe, _) = probe(&node1, "/probe/1", SpawnOptions::default());
        let mut watch = node2.watch(&path("/probe/1"));
        let mut nodes = node2.watch_nodes();
        tokio::time::sleep(SECOND).await;
        net.down(node_id(1), Certainty::Silent);
        let silent = ActorEvent::NodeDown { certainty: NodeCertainty::Silent };
        assert_eq!(watch.next().await, Some(silent));
        node2.node_fenced(node_id(1), BootId(Uuid::from_u128(1)), "power is off");
        let fenced = ActorEvent::NodeDown { certainty: NodeCertainty::Fenced };
        assert_eq!(watch.next().await, Some(fenced));
        let changes = [nodes.recv().await, nodes.recv().await].map(|event| match event {
            Ok(PeerEvent::Down { node, certainty, .. }) => (node, certainty),
            other => panic!("{other:?}"),
        });
        let expected =
            [Certainty::Silent, Certainty::Fenced].map(|certainty| (node_id(1), certainty));
        assert_eq!(changes, expected);
    });
}

#[test]
fn a_node_that_cannot_be_asked_is_silent() {
    simulate(async {
        let (net, _node1, node2) = start_two_nodes();
        net.down(node_id(1), Certainty::Gone);
        tokio::time::sleep(SECOND).await;
        let mut watch = node2.watch(&path("/probe/1"));
        let silent = ActorEvent::NodeDown { certainty: NodeCertainty::Silent };
        assert_eq!(watch.next().await, Some(silent));
    });
}

#[test]
fn a_slow_watcher_learns_how_much_it_missed() {
    simulate(async {
        let system = system();
        let supervision = Supervision { restarts_max: 100, ..Supervision::default() };
        let options = SpawnOptions { supervision, ..SpawnOptions::default() };
        let (probe, _) = probe(&system, "/probe/1", options);
        let mut watch = system.watch(&path("/probe/1"));
        for _ in 0..gantry_runtime::WATCH_EVENTS_KEPT + 3 {
            probe.to::<Break>().tell(break_with("x")).expect("not full");
        }
        let done = probe.to::<Note>().ask(note("x"), 3600 * SECOND).await;
        assert_eq!(done, Ok(1));
        assert_eq!(watch.next().await, Some(ActorEvent::Missed(3)));
        assert_eq!(watch.next().await, Some(ActorEvent::Restarted));
    });
}
