//! Tests that need real threads.

use std::sync::mpsc;
use std::time::Duration;

use gantry_runtime::{
    BlockingClass, BlockingError, MailboxLimits, Platform, PlatformError, RealConfig, STUCK_AFTER,
    SpawnOptions, System, SystemEvent, Thread,
};
use gantry_wire::AskError;

use crate::fixture::*;

/// Timeout for waiting on another thread. Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(120);

fn real_system(workers: usize) -> System {
    let config = RealConfig { workers, ..RealConfig::default() };
    system_on(Platform::real(config).expect("threads"), 1)
}

fn options_for_thread(thread: Thread) -> SpawnOptions {
    SpawnOptions { thread, ..SpawnOptions::default() }
}

/// Returns the thread that an actor runs on.
fn thread_of(probe: &ProbeRef) -> std::thread::ThreadId {
    let (thread_tx, thread_rx) = mpsc::channel();
    let report_thread = move |_: &mut Probe, _: &mut gantry_runtime::Context<Probe>| {
        thread_tx.send(std::thread::current().id()).expect("the test waits");
    };
    probe.act(report_thread).expect("not full");
    thread_rx.recv_timeout(TIMEOUT).expect("the actor runs")
}

#[test]
fn the_network_thread_works_while_the_control_thread_is_blocked() {
    let config = RealConfig { has_network_thread: true, ..RealConfig::default() };
    let system = system_on(Platform::real(config).expect("threads"), 1);
    let (control, _) = probe(&system, "/probe/c", options_for_thread(Thread::Control));
    let (network, _) = probe(&system, "/probe/n", options_for_thread(Thread::Network));
    let control_thread = thread_of(&control);
    let (release, released) = mpsc::channel::<()>();
    control
        .act(move |_, _| {
            let _released = released.recv_timeout(TIMEOUT);
        })
        .expect("not full");
    let (thread_tx, thread_rx) = mpsc::channel();
    let link_runtime = system.platform().network_runtime().expect("a real platform");
    drop(link_runtime.spawn(async move {
        thread_tx.send(std::thread::current().id()).expect("the test waits");
    }));
    let link_thread = thread_rx.recv_timeout(TIMEOUT).expect("the task runs");
    assert_ne!(link_thread, control_thread);
    assert_eq!(thread_of(&network), link_thread);
    release.send(()).expect("it still blocks");
}

#[test]
fn actors_run_on_the_threads_that_they_were_given() {
    let system = real_system(2);
    let probe = |at: &str, thread| probe(&system, at, options_for_thread(thread)).0;
    let control = thread_of(&probe("/probe/c", Thread::Control));
    let first = thread_of(&probe("/probe/0", Thread::Worker(0)));
    let second = thread_of(&probe("/probe/1", Thread::Worker(1)));
    let wrapped = thread_of(&probe("/probe/2", Thread::Worker(2)));
    assert_eq!(wrapped, first);
    let mut threads = vec![control, first, second, std::thread::current().id()];
    threads.dedup();
    assert_eq!(threads.len(), 4);
}

#[tokio::test]
async fn asks_cross_threads() {
    let system = real_system(2);
    let (probe, _) = probe(&system, "/probe/1", options_for_thread(Thread::Worker(1)));
    for n in 1..=1000 {
        assert_eq!(probe.to::<Note>().ask(note("x"), TIMEOUT).await, Ok(n));
    }
    assert!(system.shutdown(TIMEOUT).await);
    system.platform().stop();
}

#[test]
fn concurrent_tells_are_neither_lost_nor_duplicated() {
    let system = real_system(1);
    let limits = MailboxLimits { messages: 100, bytes: usize::MAX };
    let options = SpawnOptions { mailbox: limits, ..SpawnOptions::default() };
    let (probe, _) = probe(&system, "/probe/1", options);
    let senders: Vec<_> = (0..4)
        .map(|_| {
            let to = probe.to::<Note>();
            std::thread::spawn(move || (0..5000).filter(|_| to.tell(note("x")).is_ok()).count())
        })
        .collect();
    let accepted: usize = senders.into_iter().map(|sender| sender.join().expect("no panic")).sum();
    assert!(accepted >= 100);
    let (count_tx, count_rx) = mpsc::channel();
    let mut spare_tx = Some(count_tx);
    let handled = loop {
        // The mailbox may still be full, so retry until the closure is accepted.
        let Some(count_tx) = spare_tx.take() else { unreachable!("refilled before each retry") };
        let next_tx = count_tx.clone();
        let sent = probe.act(move |_, ctx| {
            let handled = ctx.system().actors()[0].handled;
            count_tx.send(handled).expect("the test waits");
        });
        match sent {
            Ok(()) => break count_rx.recv_timeout(TIMEOUT).expect("the actor runs"),
            Err(_) => spare_tx = Some(next_tx),
        }
        std::thread::yield_now();
    };
    // The actor takes one turn per accepted message, plus one for its `started` hook.
    assert_eq!(handled, accepted as u64 + 1);
}

#[tokio::test]
async fn a_thread_that_ends_resolves_every_ask() {
    let system = real_system(1);
    let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
    let started = probe.to::<Later>().ask(Later(3_600_000), TIMEOUT);
    assert_eq!(probe.to::<Note>().ask(note("x"), TIMEOUT).await, Ok(1));
    system.platform().stop();
    let outcome = started.await;
    assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
    assert!(system.stop_and_wait(path("/probe/1"), TIMEOUT).await, "it is forgotten too");
}

#[tokio::test]
async fn blocking_work_runs_on_another_thread_without_blocking_the_actor() {
    let system = real_system(1);
    let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
    let (release, wait) = mpsc::channel();
    let (result_tx, result_rx) = tokio::sync::oneshot::channel();
    probe
        .act(move |_, ctx| {
            let actor_thread = std::thread::current().id();
            let work = ctx.run_blocking(BlockingClass::Disk, "wait for the test", move || {
                wait.recv_timeout(TIMEOUT).expect("the test goes on");
                std::thread::current().id()
            });
            ctx.spawn_then(work, move |_, work_thread, _| {
                assert!(
                    result_tx
                        .send(work_thread.map(|work_thread| work_thread == actor_thread))
                        .is_ok()
                );
            });
        })
        .expect("not full");
    assert_eq!(probe.to::<Note>().ask(note("meanwhile"), TIMEOUT).await, Ok(1));
    release.send(()).expect("the work waits");
    assert_eq!(result_rx.await, Ok(Ok(false)));
}

/// Time is paused, so that all callers are queued before the first one times out.
#[tokio::test(start_paused = true)]
async fn a_full_pool_rejects_work_and_queued_work_times_out() {
    let platform = Platform::real(RealConfig { workers: 0, ..RealConfig::default() });
    let platform = platform.expect("threads");
    let (release, wait) = mpsc::channel::<()>();
    let wait = std::sync::Arc::new(parking_lot::Mutex::new(wait));
    let class = BlockingClass::Quick;
    let deadline = |wait| platform.clock().now() + wait;
    let run = |deadline| {
        let platform = platform.clone();
        let wait = wait.clone();
        gantry_tasks::spawn_once(async move {
            let work = move || wait.lock().recv_timeout(TIMEOUT).is_ok();
            platform.run_blocking(class, "wait", "/test", deadline, work).await
        })
    };
    let mut running = Vec::new();
    let mut n_rejected = 0;
    let mut n_timed_out = 0;
    for _ in 0..4 {
        running.push(run(deadline(TIMEOUT)));
    }
    tokio::task::yield_now().await;
    let waiting: Vec<_> = (0..1100).map(|_| run(deadline(Duration::from_millis(200)))).collect();
    for task in waiting {
        match task.await.expect("no panic") {
            Err(BlockingError::Busy { .. }) => n_rejected += 1,
            Err(BlockingError::NotStarted { .. }) => n_timed_out += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((n_rejected, n_timed_out), (1100 - 1024, 1024));
    for _ in 0..4 {
        release.send(()).expect("somebody waits");
    }
    for task in running {
        assert_eq!(task.await.expect("no panic"), Ok(true));
    }
}

#[tokio::test]
async fn a_panic_in_blocking_work_is_an_error() {
    let system = real_system(0);
    let platform = system.platform();
    let deadline = platform.clock().now() + TIMEOUT;
    let work = || -> u8 { panic!("bad block") };
    let outcome = platform.run_blocking(BlockingClass::Disk, "read", "/test", deadline, work).await;
    let text = "bad block".to_owned();
    assert_eq!(outcome, Err(BlockingError::Panicked { name: "read", text }));
}

#[test]
fn an_excessive_number_of_workers_is_rejected() {
    let refused = Platform::real(RealConfig { workers: 100_000, ..RealConfig::default() });
    assert!(matches!(refused, Err(PlatformError::TooManyWorkers { workers: 100_000 })));
}

#[test]
fn randomness_differs() {
    let system = real_system(0);
    let mut bytes = [[0; 16]; 2];
    for bytes in &mut bytes {
        system.platform().fill_random(bytes);
    }
    assert_ne!(bytes[0], bytes[1]);
}

/// Waits for a `Stuck` event and returns the actor's path and the name of the turn.
fn wait_for_stall(
    events: &mut tokio::sync::broadcast::Receiver<SystemEvent>,
) -> (String, &'static str) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while tokio::time::Instant::now() < deadline {
        match events.try_recv() {
            Ok(SystemEvent::Stuck { path, during, took }) => {
                assert!(took >= STUCK_AFTER, "reported too early: {took:?}");
                return (path.to_string(), during);
            }
            _ => std::thread::yield_now(),
        }
    }
    panic!("the watchdog has reported no stall");
}

#[test]
fn a_handler_that_blocks_its_thread_is_reported_while_it_runs() {
    let system = real_system(1);
    let (probe, _) = probe(&system, "/probe/1", options_for_thread(Thread::Worker(0)));
    let mut events = system.events();
    let (release, released) = mpsc::channel::<()>();
    let block = move |_: &mut Probe, _: &mut gantry_runtime::Context<Probe>| {
        // Blocks until the test has seen the report. Without a report, the test times out first.
        let _released = released.recv_timeout(TIMEOUT * 2);
    };
    probe.act(block).expect("not full");
    assert_eq!(wait_for_stall(&mut events), ("/probe/1".to_owned(), "closure"));
    let [info] = system.actors().try_into().expect("one actor");
    assert_eq!(info.stalls, 1);
    let stall = info.last_stall.expect("the stall was reported");
    assert_eq!((stall.during, stall.is_over), ("closure", false));
    assert!(stall.took >= STUCK_AFTER && stall.since.elapsed() >= STUCK_AFTER, "{stall:?}");
    assert_eq!(info.busy.map(|(name, took)| (name, took >= STUCK_AFTER)), Some(("closure", true)));
    release.send(()).expect("it still blocks");
    // The watchdog notices the end only at its next poll.
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let over = loop {
        let [info] = system.actors().try_into().expect("one actor");
        match info.last_stall.expect("it is remembered") {
            stall if stall.is_over => break (info.stalls, stall.during, stall.since),
            _ => assert!(tokio::time::Instant::now() < deadline, "the end was not reported"),
        }
        std::thread::yield_now();
    };
    assert_eq!(over, (1, "closure", stall.since));
}

#[test]
fn a_future_that_blocks_its_thread_is_reported() {
    let system = real_system(1);
    let (probe, _) = probe(&system, "/probe/1", options_for_thread(Thread::Control));
    let mut events = system.events();
    let (release, released) = mpsc::channel::<()>();
    let block = move |_: &mut Probe, ctx: &mut gantry_runtime::Context<Probe>| {
        let poll = async move {
            let _released = released.recv_timeout(TIMEOUT * 2);
        };
        ctx.spawn_then(poll, |_, (), _| {});
    };
    probe.act(block).expect("not full");
    assert_eq!(wait_for_stall(&mut events), ("/probe/1".to_owned(), "then"));
    release.send(()).expect("it still blocks");
}
