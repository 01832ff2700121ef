//! Tests of mailbox limits and of fairness between actors.

use std::task::Poll;

use gantry_runtime::{MailboxLimits, SpawnOptions, simulate};
use gantry_wire::NotDelivered;
use tokio::sync::oneshot;

use crate::fixture::*;

fn options_with_limits(messages: usize, bytes: usize) -> SpawnOptions {
    SpawnOptions { mailbox: MailboxLimits { messages, bytes }, ..SpawnOptions::default() }
}

#[test]
fn the_message_limit_holds_across_many_refs() {
    simulate(async {
        let (probe, _) = probe(&system(), "/probe/1", options_with_limits(5, usize::MAX));
        let refs: Vec<_> = (0..1000).map(|_| probe.to::<Note>().clone()).collect();
        let accepted = refs.iter().filter(|actor_ref| actor_ref.tell(note("x")).is_ok()).count();
        assert_eq!(accepted, 5);
        assert_eq!(refs[0].tell(note("x")), Err(NotDelivered::MailboxFull("/probe/1".into())));
    });
}

#[test]
fn started_messages_no_longer_count() {
    simulate(async {
        let (probe, _) = probe(&system(), "/probe/1", options_with_limits(2, usize::MAX));
        for round in 1..=10_u64 {
            probe.to::<Note>().tell(note("x")).expect("empty again");
            let n = probe.to::<Note>().ask(note("x"), SECOND).await;
            assert_eq!(n, Ok(round * 2));
        }
    });
}

#[test]
fn messages_behind_a_running_one_still_count() {
    simulate(async {
        let (probe, _) = probe(&system(), "/probe/1", options_with_limits(3, usize::MAX));
        probe.to::<Hold>().tell(Hold(100)).expect("not full");
        for _ in 0..2 {
            probe.to::<Note>().tell(note("x")).expect("not full");
        }
        tokio::time::sleep(SECOND / 20).await;
        // The `Hold` has started and has left the mailbox. The two messages behind it have not.
        assert_eq!(probe.to::<Note>().tell(note("x")), Ok(()));
        assert!(probe.to::<Note>().tell(note("x")).is_err());
    });
}

#[test]
fn the_byte_limit_is_enforced() {
    simulate(async {
        let (probe, _) = probe(&system(), "/probe/1", options_with_limits(1000, 10_000));
        let accepted = (0..20).filter(|_| probe.to::<Blob>().tell(Blob(vec![0; 3000])).is_ok());
        assert_eq!(accepted.count(), 3);
    });
}

#[test]
fn a_message_larger_than_the_mailbox_is_rejected_as_too_large() {
    simulate(async {
        let (probe, _) = probe(&system(), "/probe/1", options_with_limits(1000, 10_000));
        let sent = probe.to::<Blob>().tell(Blob(vec![0; 10_001]));
        assert_eq!(sent, Err(NotDelivered::TooLarge { bytes: 10_001, bytes_max: 10_000 }));
    });
}

#[test]
fn closures_count_too() {
    simulate(async {
        let (probe, _) = probe(&system(), "/probe/1", options_with_limits(2, usize::MAX));
        let accepted = (0..5).filter(|_| probe.act(|_, _| ()).is_ok()).count();
        assert_eq!(accepted, 2);
    });
}

#[test]
fn a_flooded_actor_lets_its_neighbours_run() {
    simulate(async {
        let system = system();
        let options = options_with_limits(1_000_000, usize::MAX);
        let (flooded, _) = probe(&system, "/probe/1", options);
        let (neighbour, _) = probe(&system, "/probe/2", SpawnOptions::default());
        for _ in 0..10_000 {
            flooded.to::<Note>().tell(note("x")).expect("not full");
        }
        let (depth_tx, depth_rx) = tokio::sync::oneshot::channel();
        let report_depth = move |_: &mut Probe, ctx: &mut gantry_runtime::Context<Probe>| {
            assert!(depth_tx.send(ctx.system().actors()[0].mailbox_messages).is_ok());
        };
        neighbour.act(report_depth).expect("not full");
        let waiting = depth_rx.await.expect("the neighbour ran");
        assert!(waiting > 5000, "the neighbour had to wait for the flood: {waiting} left");
    });
}

/// The size of a flood: more messages than an actor handles in one poll.
const FLOOD: u64 = 200;

/// Yields so that each task that is already scheduled runs exactly once.
async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[test]
fn a_message_sent_while_a_flooded_actor_yields_is_handled() {
    simulate(async {
        let system = system();
        let (flooded, _) = probe(&system, "/probe/1", SpawnOptions::default());
        let (neighbour, _) = probe(&system, "/probe/2", SpawnOptions::default());
        let (answer_tx, answer_rx) = oneshot::channel();
        let flood = async move {
            for _ in 0..FLOOD {
                flooded.to::<Note>().tell(note("x")).expect("not full");
            }
            yield_once().await;
            flooded.to::<Note>().ask(note("last"), SECOND).await
        };
        let queued = neighbour.act(move |_, ctx| {
            ctx.spawn_then(flood, |_, n, _| answer_tx.send(n).expect("the test waits"));
        });
        queued.expect("not full");
        assert_eq!(answer_rx.await.expect("no panic"), Ok(FLOOD + 1));
    });
}
