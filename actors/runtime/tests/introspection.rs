//! Tests of the actor list and the flight recorder.

use gantry_runtime::{Escalation, SpawnOptions, Supervision, Thread, simulate};

use crate::fixture::*;

#[test]
fn actors_are_listed_with_their_counters() {
    simulate(async {
        let system = system();
        let supervision = Supervision { escalation: Escalation::Report, ..Supervision::default() };
        let options = SpawnOptions {
            thread: Thread::Control,
            parent: Some(path("/probe")),
            supervision,
            ..SpawnOptions::default()
        };
        let (probe, _) = probe(&system, "/probe/1", options);
        probe.to::<Break>().tell(Break("boom".into())).expect("not full");
        assert_eq!(probe.to::<Note>().ask(note("x"), SECOND).await, Ok(1));
        probe.to::<Hold>().tell(Hold(1000)).expect("not full");
        tokio::task::yield_now().await;
        tokio::time::sleep(SECOND / 10).await;
        probe.to::<Blob>().tell(Blob(vec![0; 1000])).expect("not full");
        let [info] = system.actors().try_into().expect("one actor");
        assert_eq!(info.path, path("/probe/1"));
        assert_eq!(info.kind, "probe");
        assert_eq!(info.parent, Some(path("/probe")));
        assert_eq!((info.mailbox_messages, info.mailbox_bytes), (1, 1000));
        assert_eq!(info.restarts, 1);
        // The five turns are `started`, `Break`, `started`, `Note` and `Hold`.
        assert_eq!(info.handled, 5);
        assert!(!info.is_down);
    });
}

#[test]
fn the_flight_recorder_has_the_last_turns() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        assert_eq!(probe.to::<Note>().ask(note("x"), SECOND).await, Ok(1));
        tokio::time::sleep(SECOND).await;
        assert_eq!(probe.to::<Later>().ask(Later(10), SECOND).await, Ok(()));
        let records = system.flight(&path("/probe/1")).expect("it lives");
        let names: Vec<_> = records.iter().map(|record| record.name).collect();
        assert_eq!(names, ["started", "test.note", "test.later", "then"]);
        assert!(records[2].at >= records[1].at + SECOND);
        assert_eq!(system.flight(&path("/probe/2")), None);
    });
}

#[test]
fn futures_are_listed_by_the_message_that_started_them_until_they_end() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        let tasks = || {
            let [info] = system.actors().try_into().expect("one actor");
            let groups = info.tasks.into_iter();
            groups.map(|group| (group.started_by, group.n_tasks, group.is_hold)).collect::<Vec<_>>()
        };
        let first = probe.to::<Later>().ask(Later(5000), 10 * SECOND);
        tokio::time::sleep(SECOND).await;
        let second = probe.to::<Later>().ask(Later(5000), 10 * SECOND);
        let hold = probe.to::<Hold>().ask(Hold(2000), 10 * SECOND);
        tokio::time::sleep(SECOND).await;
        assert_eq!(tasks(), [("test.later", 2, false), ("test.hold", 1, true)]);
        let oldest = system.actors()[0].tasks[0].clone();
        assert!(oldest.is_for_message);
        assert_eq!(oldest.oldest.as_secs(), 2);
        assert_eq!(hold.await, Ok(()));
        assert_eq!(first.await, Ok(()));
        assert_eq!(tasks(), [("test.later", 1, false)]);
        assert_eq!(second.await, Ok(()));
        assert!(tasks().is_empty());
    });
}

#[test]
fn a_failure_is_remembered_and_ends_the_listed_futures() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        probe.to::<Later>().tell(Later(60_000)).expect("not full");
        probe.to::<Break>().tell(Break("boom".into())).expect("not full");
        assert_eq!(probe.to::<Note>().ask(note("x"), SECOND).await, Ok(1));
        let [info] = system.actors().try_into().expect("one actor");
        assert_eq!(info.last_failure.map(|failure| failure.during), Some("test.break"));
        assert!(info.tasks.is_empty(), "{info:?}");
    });
}
