//! Tests of routing, authorization and forwarding between nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_runtime::{
    AskOptions, Location, Platform, Router, SpawnOptions, System, SystemEvent, simulate,
};
use gantry_wire::{ActorPath, AskError, IncarnationId, NodeId, NotDelivered, Role};

use crate::fixture::*;

/// A router with a fixed table of paths.
struct TableRouter(BTreeMap<&'static str, NodeId>);

impl Router for TableRouter {
    fn locate(&self, path: &ActorPath, _from: Option<&gantry_link::Peer>) -> Location {
        match self.0.get(path.as_str()) {
            Some(node) => Location::Node(*node),
            None => Location::Unknown("not on the map".into()),
        }
    }
}

fn set_routes(system: &System, map: &[(&'static str, u128)]) {
    let map = map.iter().map(|(path, n)| (*path, node_id(*n))).collect();
    system.set_router(Arc::new(TableRouter(map)));
}

/// Starts nodes 1, 2 and 3 with the given roles, and `/probe/1` on node 1.
fn start_three_nodes(roles: [Role; 3]) -> [System; 3] {
    let net = Loopback::default();
    let mut n = 0;
    roles.map(|role| {
        n += 1;
        let system = system_on(Platform::simulated(n), u128::from(n));
        net.join(&system, role);
        if n == 1 {
            let (_probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        }
        system
    })
}

#[test]
fn a_path_ref_reaches_both_local_and_remote_actors() {
    simulate(async {
        let [node1, node2, _] = start_three_nodes([Role::Candidate; 3]);
        set_routes(&node2, &[("/probe/1", 1)]);
        assert_eq!(node1.actor_ref::<Note>(path("/probe/1")).ask(note("a"), SECOND).await, Ok(1));
        let remote = node2.actor_ref::<Note>(path("/probe/1"));
        assert_eq!(remote.ask(note("b"), SECOND).await, Ok(2));
        remote.tell(note("c")).expect("the link takes it");
        tokio::time::sleep(SECOND).await;
        let notes = node2.actor_ref::<Notes>(path("/probe/1")).ask(Notes, SECOND).await;
        assert_eq!(notes, Ok(vec!["a".into(), "b".into(), "c".into()]));
    });
}

#[test]
fn a_node_ref_ignores_the_router() {
    simulate(async {
        let [_, node2, _] = start_three_nodes([Role::Candidate; 3]);
        set_routes(&node2, &[]);
        let remote = node2.remote::<Note>(node_id(1), path("/probe/1"));
        assert_eq!(remote.ask(note("a"), SECOND).await, Ok(1));
    });
}

#[test]
fn outcomes_reach_a_remote_asker() {
    simulate(async {
        let [node1, node2, _] = start_three_nodes([Role::Candidate; 3]);
        let to = |at: &str| node2.remote::<Note>(node_id(1), path(at));
        let no_such_actor = to("/probe/none").ask(note("x"), SECOND).await;
        let expected = NotDelivered::NoSuchActor("/probe/none".into());
        assert_eq!(no_such_actor, Err(AskError::NotDelivered(expected)));
        let broken = node2.remote::<Break>(node_id(1), path("/probe/1"));
        let unknown = broken.ask(Break("boom".into()), SECOND).await;
        assert_eq!(unknown, Err(AskError::Unknown("the handler panicked: boom".into())));
        node1.actor_ref::<Hold>(path("/probe/1")).tell(Hold(500)).expect("not full");
        let late = to("/probe/1").ask(note("x"), SECOND / 10).await;
        assert!(late.is_err());
        let notes = node1.actor_ref::<Notes>(path("/probe/1")).ask(Notes, SECOND).await;
        assert_eq!(notes, Ok(vec!["held".into()]), "the expired message was not handled");
    });
}

#[test]
fn the_role_decides_who_may_send_what() {
    simulate(async {
        let [node1, node2, node3] = start_three_nodes([Role::Candidate, Role::Reader, Role::Admin]);
        let mut events = node1.events();
        let at = || path("/probe/1");
        let read = node2.remote::<Notes>(node_id(1), at()).ask(Notes, SECOND).await;
        assert_eq!(read, Ok(vec![]));
        let changed = node2.remote::<Note>(node_id(1), at()).ask(note("x"), SECOND).await;
        let forbidden =
            NotDelivered::Forbidden { role: "reader".into(), message: "test.note".into() };
        assert_eq!(changed, Err(AskError::NotDelivered(forbidden.clone())));
        let rejected = SystemEvent::Rejected {
            from: node_id(2),
            path: at(),
            message: "test.note".into(),
            reason: forbidden.to_string(),
        };
        assert_eq!(events.try_recv(), Ok(rejected));
        assert_eq!(node3.remote::<Note>(node_id(1), at()).ask(note("x"), SECOND).await, Ok(1));
    });
}

#[test]
fn a_node_forwards_a_message_with_the_role_of_its_sender() {
    simulate(async {
        let [_, node2, node3] = start_three_nodes([Role::Candidate, Role::Node, Role::Reader]);
        set_routes(&node2, &[("/probe/1", 1)]);
        let via_node2 = |at| node3.remote::<Notes>(node_id(2), at);
        assert_eq!(via_node2(path("/probe/1")).ask(Notes, SECOND).await, Ok(vec![]));
        let refused = node3.remote::<Note>(node_id(2), path("/probe/1")).ask(note("x"), SECOND);
        let Err(AskError::NotDelivered(NotDelivered::Forbidden { role, .. })) = refused.await
        else {
            panic!("a reader must not change anything through a node")
        };
        assert_eq!(role, "reader");
    });
}

#[test]
fn a_routing_loop_ends() {
    simulate(async {
        let [_, node2, node3] = start_three_nodes([Role::Candidate; 3]);
        set_routes(&node2, &[("/probe/x", 3)]);
        set_routes(&node3, &[("/probe/x", 2)]);
        let outcome = node2.actor_ref::<Note>(path("/probe/x")).ask(note("x"), SECOND).await;
        let Err(AskError::NotDelivered(NotDelivered::Unreachable { reason, .. })) = outcome else {
            panic!("must be refused: {outcome:?}")
        };
        assert!(reason.contains("forwarded 3 times"), "{reason}");
    });
}

#[test]
fn an_unknown_location_is_reported_with_its_reason() {
    simulate(async {
        let system = system();
        set_routes(&system, &[]);
        let sent = system.actor_ref::<Note>(path("/probe/1")).tell(note("x"));
        let Err(NotDelivered::Unreachable { reason, .. }) = sent else { panic!("{sent:?}") };
        assert_eq!(reason, "not on the map");
    });
}

#[test]
fn a_message_for_another_incarnation_is_rejected() {
    simulate(async {
        let [node1, node2, _] = start_three_nodes([Role::Candidate; 3]);
        let options =
            SpawnOptions { incarnation: Some(IncarnationId(4)), ..SpawnOptions::default() };
        let (_moved, _) = probe(&node1, "/probe/moved", options);
        for system in [&node1, &node2] {
            let to = system.remote::<Note>(node_id(1), path("/probe/moved"));
            let ask = |incarnation| {
                let incarnation = Some(IncarnationId(incarnation));
                to.ask_with(note("x"), AskOptions { incarnation, ..AskOptions::within(SECOND) })
            };
            for stale in [3, 5] {
                let outcome = ask(stale).await;
                let moved = matches!(outcome, Err(AskError::NotDelivered(NotDelivered::Moved(_))));
                assert!(moved, "{outcome:?}");
            }
            assert!(ask(4).await.is_ok());
        }
    });
}

#[test]
fn without_a_link_nothing_is_reachable() {
    simulate(async {
        let sent = system().remote::<Note>(node_id(9), path("/probe/1")).tell(note("x"));
        assert!(matches!(sent, Err(NotDelivered::Unreachable { .. })));
    });
}
