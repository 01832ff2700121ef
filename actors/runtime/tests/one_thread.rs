//! Tests of real nodes over QUIC, in particular that a busy actor does not block the network.

use std::sync::mpsc;
use std::time::Duration;

use gantry_runtime::{QuickNode, SpawnOptions, Thread};
use gantry_wire::AskError;

use crate::fixture::*;

/// Timeout for waiting on another thread. Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A timeout that is meant to expire.
const SHORT_TIMEOUT: Duration = Duration::from_millis(100);

fn options_for_thread(thread: Thread) -> SpawnOptions {
    SpawnOptions { thread, ..SpawnOptions::default() }
}

/// Starts two nodes, of which the first knows the address of the second.
fn start_pair(dir: &std::path::Path) -> (QuickNode, QuickNode) {
    let client = QuickNode::start(dir, 1).expect("starts");
    let server = QuickNode::start(dir, 2).expect("starts");
    client.add_peer(2, server.addr);
    (client, server)
}

/// Retries a check that depends on a short timeout until it succeeds, because a busy machine may
/// delay the ask or its reply.
async fn retry_until(what: &str, check: impl AsyncFn() -> bool) {
    let repeated = async { while !check().await {} };
    tokio::time::timeout(TIMEOUT, repeated).await.unwrap_or_else(|_| panic!("never: {what}"));
}

#[tokio::test]
async fn a_busy_actor_does_not_block_the_network() {
    let dir = tempfile::tempdir().expect("a directory");
    let (client, server) = start_pair(&dir.path().join("nodes"));
    let (busy, _) = probe(&server.system, "/probe/busy", options_for_thread(Thread::Worker(0)));
    let (_control, _) =
        probe(&server.system, "/probe/control", options_for_thread(Thread::Control));
    let (release, released) = mpsc::channel::<()>();
    busy.act(move |_, _| {
        let _released = released.recv_timeout(TIMEOUT);
    })
    .expect("not full");
    let node = QuickNode::node_id(2);
    let control = client.system.remote::<Note>(node, path("/probe/control"));
    for n in 1..=100 {
        assert_eq!(control.ask(note("x"), TIMEOUT).await, Ok(n), "while the other is busy");
    }
    // An ask that is queued at the busy actor must end with `NotStarted` at its deadline.
    let late = client.system.remote::<Note>(node, path("/probe/busy"));
    let not_started =
        async || matches!(late.ask(note("x"), SHORT_TIMEOUT).await, Err(AskError::NotStarted(_)));
    retry_until("the ask ends with NotStarted", not_started).await;
    release.send(()).expect("it still blocks");
    let outcome = late.ask(note("y"), TIMEOUT).await;
    assert_eq!(outcome, Ok(1), "the expired asks were not handled");
    for node in [client, server] {
        assert!(node.system.shutdown(TIMEOUT).await);
        node.system.platform().stop();
    }
}

#[tokio::test]
async fn all_four_outcomes_arrive_over_quic() {
    let dir = tempfile::tempdir().expect("a directory");
    let (client, server) = start_pair(&dir.path().join("nodes"));
    let (_probe, _) = probe(&server.system, "/probe/1", options_for_thread(Thread::Control));
    let node = QuickNode::node_id(2);
    let done = client.system.remote::<Note>(node, path("/probe/1")).ask(note("x"), TIMEOUT).await;
    assert_eq!(done, Ok(1));
    let no_such_actor =
        client.system.remote::<Note>(node, path("/probe/2")).ask(note("x"), TIMEOUT).await;
    assert!(matches!(no_such_actor, Err(AskError::NotDelivered(_))), "{no_such_actor:?}");
    let late = async || {
        let hold =
            client.system.remote::<Hold>(node, path("/probe/1")).ask(Hold(2_000), SHORT_TIMEOUT);
        let behind =
            client.system.remote::<Note>(node, path("/probe/1")).ask(note("x"), SHORT_TIMEOUT);
        let outcomes = tokio::join!(hold, behind);
        matches!(outcomes, (Err(AskError::Unknown(_)), Err(AskError::NotStarted(_))))
    };
    retry_until("the first ask is Unknown and the second NotStarted", late).await;
    let broken = client.system.remote::<Break>(node, path("/probe/1"));
    let broken = broken.ask(Break("boom".into()), TIMEOUT).await;
    let expected = AskError::Unknown("the handler panicked: boom".into());
    assert_eq!(broken, Err(expected), "the asker gets the panic message");
    for node in [client, server] {
        assert!(node.system.shutdown(TIMEOUT).await);
        node.system.platform().stop();
    }
}
