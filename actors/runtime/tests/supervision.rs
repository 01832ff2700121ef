//! Tests of supervision: panics, restarts, escalation and shutdown.

use std::sync::Arc;
use std::time::Duration;

use gantry_runtime::{
    Actor, Backoff, Context, Escalation, Protocol, SpawnOptions, Supervision, System, SystemEvent,
    simulate,
};
use gantry_wire::NotDelivered;
use tokio::sync::broadcast;
use tokio::time::Instant;

use crate::fixture::*;

fn supervised_options(supervision: Supervision) -> SpawnOptions {
    SpawnOptions { supervision, ..SpawnOptions::default() }
}

fn child_options(parent: &str) -> SpawnOptions {
    SpawnOptions { parent: Some(path(parent)), ..SpawnOptions::default() }
}

fn drain_events(events: &mut broadcast::Receiver<SystemEvent>) -> Vec<SystemEvent> {
    std::iter::from_fn(|| events.try_recv().ok()).collect()
}

async fn wait_for_restarts() {
    tokio::time::sleep(SECOND).await;
}

#[test]
fn a_panic_in_a_handler_leaves_ref_and_queue_alive() {
    simulate(async {
        let system = system();
        let mut events = system.events();
        let (probe, log) = probe(&system, "/probe/1", SpawnOptions::default());
        probe.to::<Note>().tell(note("lost with the state")).expect("not full");
        probe.to::<Break>().tell(Break("boom".into())).expect("not full");
        let queued = probe.to::<Note>().ask(note("queued"), SECOND);
        assert_eq!(queued.await, Ok(1), "handled by the restarted actor");
        assert_eq!(entries(&log), ["/probe/1 started", "/probe/1 started"]);
        let at = path("/probe/1");
        let failed =
            SystemEvent::Failed { path: at.clone(), during: "test.break", text: "boom".into() };
        assert_eq!(
            drain_events(&mut events),
            [failed, SystemEvent::Restarted { path: at, restarts: 1 }]
        );
    });
}

#[test]
fn a_killed_actor_is_restarted_as_after_a_panic() {
    simulate(async {
        let system = system();
        let (probe, log) = probe(&system, "/probe/1", SpawnOptions::default());
        assert_eq!(probe.to::<Note>().ask(note("lost with the state"), SECOND).await, Ok(1));
        assert!(system.kill(path("/probe/1")));
        assert_eq!(probe.to::<Note>().ask(note("queued"), SECOND).await, Ok(1));
        assert_eq!(entries(&log), ["/probe/1 started", "/probe/1 started"]);
        assert!(!system.kill(path("/probe/2")));
    });
}

#[test]
fn panics_in_closures_and_continuations_are_caught_too() {
    simulate(async {
        let system = system();
        let mut events = system.events();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        probe.act(|_, _| panic!("in a closure")).expect("not full");
        probe.act(|_, ctx| ctx.spawn_then(async {}, |_, (), _| panic!("then"))).expect("not full");
        wait_for_restarts().await;
        probe
            .act(|_, ctx| ctx.spawn_then(async { panic!("future") }, |_, (), _| {}))
            .expect("not full");
        wait_for_restarts().await;
        probe.act(|_, ctx| ctx.hold_then(async {}, |_, (), _| panic!("hold"))).expect("not full");
        wait_for_restarts().await;
        assert_eq!(probe.to::<Note>().ask(note("alive"), SECOND).await, Ok(1));
        let texts: Vec<_> = drain_events(&mut events)
            .into_iter()
            .filter_map(|event| match event {
                SystemEvent::Failed { during, text, .. } => Some((during, text)),
                _ => None,
            })
            .collect();
        let expected =
            [("closure", "in a closure"), ("then", "then"), ("then", "future"), ("hold", "hold")];
        assert_eq!(texts, expected.map(|(during, text)| (during, text.to_owned())));
    });
}

#[test]
fn a_failure_drops_the_futures_and_timers_of_the_actor() {
    simulate(async {
        let system = system();
        let (probe, log) = probe(&system, "/probe/1", SpawnOptions::default());
        let actor_log = log.clone();
        probe
            .act(move |_, ctx| {
                let then_log = actor_log.clone();
                let timer_log = actor_log;
                let sleep = tokio::time::sleep(SECOND / 2);
                ctx.spawn_then(sleep, move |_, (), _| log_event(&then_log, "then"));
                ctx.after(SECOND / 2, move |_, _| log_event(&timer_log, "timer")).detach();
            })
            .expect("not full");
        probe.act(|_, _| panic!("boom")).expect("not full");
        wait_for_restarts().await;
        assert_eq!(entries(&log), ["/probe/1 started", "/probe/1 started"]);
    });
}

/// An actor whose factory panics at first.
struct FlakyActor;

impl Actor for FlakyActor {
    const KIND: &'static str = "unborn";
    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
    fn started(&mut self, _ctx: &mut Context<Self>) {}
}

/// Spawns an actor whose factory logs the time and panics the first `n_failures` times.
fn spawn_flaky(
    system: &System,
    supervision: Supervision,
    n_failures: usize,
) -> (EventLog, Instant) {
    let log = EventLog::default();
    let start = Instant::now();
    let factory_log = log.clone();
    let factory = move || {
        log_event(&factory_log, format!("{}", start.elapsed().as_millis()));
        assert!(entries(&factory_log).len() > n_failures, "not yet");
        FlakyActor
    };
    system.spawn(path("/unborn"), supervised_options(supervision), factory).expect("a free path");
    (log, start)
}

#[test]
fn a_panicking_factory_is_retried_with_growing_backoff() {
    simulate(async {
        let backoff =
            Backoff { first: Duration::from_millis(100), max: Duration::from_millis(300) };
        let (log, _) = spawn_flaky(&system(), Supervision { backoff, ..Supervision::default() }, 4);
        tokio::time::sleep(5 * SECOND).await;
        let waits: Vec<u64> =
            entries(&log).iter().map(|entry| entry.parse().expect("ms")).collect();
        let steps: Vec<_> = waits.windows(2).map(|pair| pair[1] - pair[0]).collect();
        // tokio's timer has a granularity of one millisecond.
        let expected = [100, 200, 300, 300];
        assert_eq!(steps.len(), expected.len());
        for (step, expected) in steps.iter().zip(expected) {
            assert!(step.abs_diff(expected) <= 2, "{steps:?}");
        }
    });
}

#[test]
fn too_many_failures_stop_the_actor_and_are_reported() {
    simulate(async {
        let system = system();
        let mut events = system.events();
        let policy = Supervision {
            restarts_max: 2,
            escalation: Escalation::Report,
            ..Supervision::default()
        };
        let (probe, _) = probe(&system, "/probe/1", supervised_options(policy));
        for _ in 0..4 {
            probe.to::<Break>().tell(Break("boom".into())).expect("not full");
        }
        let queued = probe.to::<Note>().ask(note("queued"), 10 * SECOND);
        assert!(matches!(queued.await, Err(gantry_wire::AskError::NotStarted(_))));
        assert!(!system.is_live(&path("/probe/1")));
        let last = drain_events(&mut events).pop();
        let escalated =
            SystemEvent::Escalated { path: path("/probe/1"), parent: None, text: "boom".into() };
        assert_eq!(last, Some(escalated));
        let sent = probe.to::<Note>().tell(note("x"));
        assert!(matches!(sent, Err(NotDelivered::Stopped(_))));
    });
}

#[test]
fn too_many_failures_fail_the_parent() {
    simulate(async {
        let system = system();
        let log = EventLog::default();
        let parent = probe_with_log(&system, "/probe/parent", SpawnOptions::default(), &log);
        parent.to::<Note>().tell(note("state")).expect("not full");
        let policy = Supervision { restarts_max: 0, ..Supervision::default() };
        let options =
            SpawnOptions { parent: Some(path("/probe/parent")), ..supervised_options(policy) };
        let child = probe_with_log(&system, "/probe/child", options, &log);
        child.to::<Break>().tell(Break("boom".into())).expect("not full");
        wait_for_restarts().await;
        assert!(!system.is_live(&path("/probe/child")));
        let notes = parent.to::<Notes>().ask(Notes, SECOND).await;
        assert_eq!(notes, Ok(vec![]), "the parent was restarted");
        let started =
            entries(&log).iter().filter(|entry| *entry == "/probe/parent started").count();
        assert_eq!(started, 2);
    });
}

#[test]
fn an_actor_restarts_without_its_siblings() {
    simulate(async {
        let system = system();
        let log = EventLog::default();
        let spawn = |at: &str| probe_with_log(&system, at, child_options("/team"), &log);
        let _a = spawn("/probe/a");
        let b = spawn("/probe/b");
        let _c = spawn("/probe/c");
        tokio::time::sleep(Duration::from_millis(1)).await;
        let before = entries(&log).len();
        assert_eq!(before, 3);
        b.to::<Break>().tell(Break("boom".into())).expect("not full");
        wait_for_restarts().await;
        assert_eq!(entries(&log).split_off(before), ["/probe/b started"]);
    });
}

#[test]
fn an_actor_is_down_during_its_back_off_and_keeps_its_queue() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        probe.to::<Note>().tell(note("before")).expect("not full");
        probe.to::<Break>().tell(Break("boom".into())).expect("not full");
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(system.actors().iter().all(|actor| actor.is_down));
        let queued = probe.to::<Note>().ask(note("meanwhile"), SECOND).await;
        assert_eq!(queued, Ok(1), "fresh state, kept message");
    });
}

#[test]
fn children_stop_when_their_parent_does() {
    simulate(async {
        let system = system();
        let (_parent, _) = probe(&system, "/probe/parent", SpawnOptions::default());
        let (_child, _) = probe(&system, "/probe/child", child_options("/probe/parent"));
        assert!(system.stop_and_wait(path("/probe/parent"), SECOND).await);
        assert!(system.stop_and_wait(path("/probe/child"), SECOND).await);
        assert_eq!(system.actors(), []);
    });
}

#[test]
fn an_actor_in_back_off_can_be_stopped() {
    simulate(async {
        let system = system();
        let backoff = Backoff { first: 3600 * SECOND, max: 3600 * SECOND };
        let policy = Supervision { backoff, ..Supervision::default() };
        let (probe, _) = probe(&system, "/probe/1", supervised_options(policy));
        probe.to::<Break>().tell(Break("boom".into())).expect("not full");
        let queued = probe.to::<Note>().ask(note("x"), 10 * SECOND);
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(system.stop_and_wait(path("/probe/1"), SECOND).await);
        assert!(matches!(queued.await, Err(gantry_wire::AskError::NotStarted(_))));
    });
}

#[test]
fn shutdown_stops_actors_in_reverse_order_and_rejects_spawns() {
    simulate(async {
        let system = system();
        let log = EventLog::default();
        for at in ["/probe/b", "/probe/a", "/probe/c"] {
            let _probe = probe_with_log(&system, at, SpawnOptions::default(), &log);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(system.shutdown(SECOND).await);
        let stopped = entries(&log).split_off(3);
        assert_eq!(stopped, ["/probe/c stopping", "/probe/a stopping", "/probe/b stopping"]);
        let refused = system.spawn(path("/probe/d"), SpawnOptions::default(), || FlakyActor);
        assert_eq!(refused.err(), Some(gantry_runtime::SpawnError::ShuttingDown(path("/probe/d"))));
    });
}

#[test]
fn shutdown_breaks_reference_cycles() {
    simulate(async {
        let system = system();
        let marker = Arc::new(());
        let captured = (system.clone(), marker.clone());
        system.set_activator("probe", move |_, path| {
            let _both = &captured;
            Err(NotDelivered::NoSuchActor(path.to_string()))
        });
        assert!(system.shutdown(SECOND).await);
        assert_eq!(Arc::strong_count(&marker), 1);
    });
}

#[test]
fn a_path_has_one_actor() {
    simulate(async {
        let system = system();
        let (_probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        let second = system.spawn(path("/probe/1"), SpawnOptions::default(), || FlakyActor);
        assert_eq!(second.err(), Some(gantry_runtime::SpawnError::AlreadyLive(path("/probe/1"))));
    });
}
