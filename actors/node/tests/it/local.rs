//! Tests of the local override, which starts and stops a node's guests without the master.

use gantry_model::config::Nic;
use gantry_model::config::firewall::NicFirewall;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{MasterTerm, RunEpoch};
use gantry_model::messages::{
    CallNode, LOCAL_ACTIONS_MAX, LocalAction, LocalActionKind, LocalActionOutcome, LocalGuests,
    MasterReachability, QueryLocalGuests, StartLocally, StopLocally, local_path,
};
use gantry_model::rpc::calls::NodeFirewall;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{Millis, Timestamp};
use gantry_node::journal::{Journal, JournalError};
use gantry_runtime::simulate;

use crate::fixture::{Fixture, Node, WEB1, disk, eventually, message, spec, start, stop};

async fn list(node: &Node) -> LocalGuests {
    node.ask(local_path(), QueryLocalGuests { check_master: true }).await.expect("listed")
}

async fn start_locally(node: &Node, force: bool) -> Result<Vec<String>, Fault> {
    node.ask(local_path(), StartLocally { instance: WEB1, force }).await
}

async fn stop_locally(node: &Node, force: bool) -> Result<Vec<String>, Fault> {
    let timeout = Millis(10_000);
    node.ask(local_path(), StopLocally { instance: WEB1, timeout, force }).await
}

#[test]
fn without_a_master_a_guest_is_stopped_and_restarted_with_its_last_spec() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(3))).await;
        let guests = list(&node).await;
        assert!(matches!(guests.master, MasterReachability::Unreachable { .. }), "{guests:?}");
        let [guest] = &guests.guests[..] else { panic!("one guest: {guests:?}") };
        assert_eq!((guest.instance, guest.epoch), (WEB1, RunEpoch(3)));
        assert_eq!((guest.state, guest.startable), (Some(GuestState::Running), true));
        assert!(guest.since.is_some());

        stop_locally(&node, false).await.expect("stopped");
        assert_eq!(fixture.running_epochs().await, []);
        assert_eq!(list(&node).await.guests[0].state, None, "known, and down");
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        start_locally(&node, false).await.expect("started");
        assert_eq!(
            fixture.running_epochs().await,
            [RunEpoch(3)],
            "only the Raft log assigns new epochs"
        );
        assert!(list(&node).await.guests[0].since > guest.since, "it runs since the new start");
        let reported = || fixture.leader.epoch(WEB1) == Some(RunEpoch(3));
        eventually("the guest is reported", reported).await;
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_guest_that_runs_is_not_started_a_second_time() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        let fault = start_locally(&node, true).await.expect_err("it runs");
        assert_eq!(fault.code, FaultCode::WrongState);
        assert!(fault.one_line().contains("already running here"), "{}", fault.one_line());
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_guest_that_shut_itself_down_can_be_started_again() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        fixture.guest_store.user_shutdown(WEB1).await.expect("shuts down");
        start_locally(&node, false).await.expect("started");
        let state = || {
            fixture
                .leader
                .with_state(|observed| observed.guests.get(&WEB1).map(|guest| guest.state))
        };
        eventually("it is seen to run", || state() == Some(GuestState::Running)).await;
        fixture.assert_no_violation().await;
    });
}

#[test]
fn a_node_cannot_start_a_guest_that_it_has_never_run() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        let fault = start_locally(&node, false).await.expect_err("unknown");
        assert_eq!(fault.code, FaultCode::UnknownEntity);
        assert_eq!(list(&node).await.guests, []);
    });
}

#[test]
fn a_reachable_master_is_bypassed_only_with_force() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        fixture.leader.with_state(|observed| observed.is_master = true);
        let error = stop_locally(&node, false).await.expect_err("there is a master");
        assert!(error.one_line().contains("node9.example is reachable"), "{error:?}");
        assert_eq!(fixture.running_epochs().await, [RunEpoch(1)]);
        stop_locally(&node, true).await.expect("forced");
        start_locally(&node, false).await.expect_err("there is a master");
        assert_eq!(fixture.running_epochs().await, []);
        let forced = || {
            fixture
                .leader
                .with_state(|observed| observed.local_actions.iter().all(|action| action.forced))
        };
        eventually("the action is reported as forced", forced).await;
    });
}

/// The node records its local actions on its own disk.
#[test]
fn local_actions_are_reported_to_a_later_master() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(2))).await;
        stop_locally(&node, false).await.expect("stopped");
        start_locally(&node, false).await.expect("started");
        node.crash().await;
        fixture.leader.with_state(|observed| *observed = Default::default());
        let _node = fixture.boot().await;
        let reported = || fixture.leader.with_state(|observed| observed.local_actions.clone());
        eventually("the actions are reported", || !reported().is_empty()).await;
        let actions = reported();
        let kinds: Vec<_> =
            actions.iter().map(|action| (action.kind, action.epoch, action.end.clone())).collect();
        let expected = [LocalActionKind::Stop, LocalActionKind::Start]
            .map(|kind| (kind, RunEpoch(2), LocalActionOutcome::Done));
        assert_eq!(kinds, expected);
    });
}

#[test]
fn an_instance_that_has_left_the_node_is_forgotten() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        node.call_ok(&message(2, stop(0))).await;
        fixture.leader.with_state(|observed| observed.foreign_instances = vec![WEB1]);
        // The node finds out with its next query to the master at the latest.
        tokio::time::sleep(std::time::Duration::from_secs(1_200)).await;
        assert_eq!(list(&node).await.guests, []);
    });
}

#[test]
fn an_instance_whose_disk_is_removed_is_forgotten_at_once() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        node.call_ok(&message(1, start(1))).await;
        node.call_ok(&message(2, stop(0))).await;
        assert_eq!(list(&node).await.guests.len(), 1);
        let disk = disk(&fixture);
        assert_eq!(disk.instance, WEB1);
        node.call_ok(&message(
            3,
            gantry_model::rpc::calls::DiskRemove { disk, undoes_creation: false },
        ))
        .await;
        assert_eq!(list(&node).await.guests, []);
    });
}

/// Stops a guest that ignores shutdown requests twice, starting `second` five seconds after
/// `first`. Returns how long it took until both had finished.
async fn time_concurrent_stops(
    first: impl AsyncFnOnce(&Node),
    second: impl AsyncFnOnce(&Node),
) -> std::time::Duration {
    let fixture = Fixture::new();
    let node = fixture.boot().await;
    node.call_ok(&message(1, start(1))).await;
    fixture.guest_store.set_ignores_power_button(WEB1, true).await.expect("fault is injected");
    let begun = tokio::time::Instant::now();
    tokio::join!(first(&node), async {
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        second(&node).await;
    });
    assert_eq!(fixture.running_epochs().await, []);
    fixture.assert_no_violation().await;
    begun.elapsed()
}

async fn stop_by_job(node: &Node, timeout_ms: u64) {
    node.call_ok(&message(2, stop(timeout_ms))).await;
}

/// A stop with a short timeout does not wait for a concurrent stop with a longer one.
#[test]
fn the_earlier_deadline_of_two_concurrent_stops_wins() {
    simulate(async {
        let locally = async |node: &Node| drop(stop_locally(node, false).await.expect("stopped"));
        let long = 600_000;
        let took = time_concurrent_stops(async |node| stop_by_job(node, long).await, locally).await;
        assert!((15..20).contains(&took.as_secs()), "a job, then a local stop: {took:?}");
        let took = time_concurrent_stops(locally, async |node| stop_by_job(node, 0).await).await;
        assert!(took.as_secs() < 7, "a local stop, then a job: {took:?}");
        let took = time_concurrent_stops(locally, locally).await;
        assert!((10..15).contains(&took.as_secs()), "the same timeout, later: {took:?}");
    });
}

/// A job may be about to start the guest, so a local action must not run at the same time.
#[test]
fn a_running_call_other_than_a_stop_blocks_local_actions() {
    simulate(async {
        let fixture = Fixture::new();
        let node = fixture.boot().await;
        fixture.guest_store.injector().set_latency(std::time::Duration::from_secs(30));
        let call = message(1, start(1));
        let (started, local_stop) = tokio::join!(node.call(&call), stop_locally(&node, false));
        started.expect("answered").expect("started");
        assert!(local_stop.expect_err("refused").one_line().contains("operating on instance"));
    });
}

/// A deposed master may not know which instances belong to this node by now.
#[test]
fn only_the_newest_master_makes_a_node_forget() {
    let dir = tempfile::tempdir().expect("a directory");
    let journal = Journal::open(&dir.path().join("agent.redb")).expect("opens");
    let started = CallNode { term: MasterTerm(5), ..message(1, start(2)) };
    journal.begin(&started, Timestamp(7)).expect("new");
    let left = |epoch| vec![(WEB1, RunEpoch(epoch))];
    let error = journal.forget_starts(MasterTerm(4), left(2)).expect_err("its term is over");
    assert!(matches!(error, JournalError::StaleTerm { .. }), "{error}");
    journal.forget_starts(MasterTerm(5), left(1)).expect("not this start");
    let known = journal.last_start(WEB1).expect("readable").expect("still there");
    assert_eq!((known.spec, known.at), (spec(2), Timestamp(7)));
    journal.forget_starts(MasterTerm(5), left(2)).expect("this one");
    assert_eq!(journal.last_starts().expect("readable"), []);
}

#[test]
fn a_local_start_has_the_firewall_rules_of_the_last_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let journal = Journal::open(&dir.path().join("agent.redb")).expect("opens");
    let nic = serde_json::json!({
        "uuid": uuid::Uuid::from_u128(1).to_string(),
        "mac": "aa:00:00:00:00:01",
        "nicparams": { "mode": "bridged" },
    });
    let nic: Nic = serde_json::from_value(nic).expect("valid");
    let closed = NicFirewall { rules: Some(Vec::new()), ..NicFirewall::default() };
    let mut change = NodeFirewall::default();
    change.push(nic.uuid, closed.clone());
    let mut started = start(1);
    started.spec.nics.push(nic);

    journal.begin(&message(1, started), Timestamp(7)).expect("new");
    journal.begin(&message(2, change), Timestamp(8)).expect("new");
    let known = journal.last_start(WEB1).expect("readable").expect("recorded");
    assert_eq!(known.spec.nics[0].firewall, closed);
}

#[test]
fn only_the_newest_local_actions_are_kept() {
    let dir = tempfile::tempdir().expect("a directory");
    let journal = Journal::open(&dir.path().join("agent.redb")).expect("opens");
    let action = LocalAction {
        number: 0,
        at: Timestamp(7),
        kind: LocalActionKind::Stop,
        instance: WEB1,
        name: spec(1).name,
        epoch: RunEpoch(1),
        forced: false,
        end: LocalActionOutcome::Open,
    };
    for number in 0..LOCAL_ACTIONS_MAX + 2 {
        assert_eq!(journal.begin_local(&action).expect("recorded"), number);
    }
    journal.end_local(0, LocalActionOutcome::Done).expect("a pruned action is ignored");
    let kept = journal.local_actions().expect("readable");
    let numbers: Vec<u64> = kept.iter().map(|action| action.number).collect();
    assert_eq!(numbers, (2..LOCAL_ACTIONS_MAX + 2).collect::<Vec<_>>());
}
