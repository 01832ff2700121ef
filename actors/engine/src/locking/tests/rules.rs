//! Tests of request validation and lock conflicts.

use gantry_model::errors::FaultCode;

use super::*;
use crate::locking::{CHANGES_PER_REQUEST_MAX, LockError, config_lock};

// covers: L10
#[test]
fn only_shared_locks_are_compatible() {
    let mut fixture = Fixture::default();
    assert_eq!(fixture.acquire(1, "node/a=s"), ["1 has node/a=s"]);
    assert_eq!(fixture.acquire(2, "node/a=s"), ["2 has node/a=s"]);
    assert_eq!(fixture.acquire(3, "node/a=x"), ["3 waits for 1,2"]);
    assert_eq!(fixture.acquire(4, "node/b=x"), ["4 has node/b=x"]);
    assert_eq!(fixture.acquire(5, "node/b=s"), ["5 waits for 4"]);
}

// covers: L10 L71
#[test]
fn a_waiting_request_is_not_partially_applied() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=x");
    fixture.acquire(2, "instance/i=x");
    assert_eq!(fixture.acquire(2, "node/a=x node/b=x instance/i=-"), ["2 waits for 1"]);
    assert_eq!(fixture.held(2), "instance/i=x");
    assert_eq!(fixture.release(1), ["2 has node/a=x node/b=x"]);
}

// covers: L10
#[test]
fn a_refused_request_changes_nothing() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x node/b=x");
    let before = fixture.table.clone();
    let twice = fixture.acquire(1, "node/a=- node/c=x node/c=s");
    assert_eq!(twice, ["1.1 refused: lock node/c is named twice in one request"]);
    assert_eq!(fixture.table, before);
}

// covers: L12
#[test]
fn an_exclusive_set_conflicts_with_every_member_of_others() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=s");
    assert_eq!(fixture.acquire(2, "node/[lockset]=x"), ["2 waits for 1"]);
    assert_eq!(fixture.release(1), ["2 has node/[lockset]=x"]);
    assert_eq!(fixture.acquire(3, "node/never-seen=s"), ["3 waits for 2"]);
    assert_eq!(fixture.acquire(4, "node-res/a=x"), ["4 has node-res/a=x"]);
}

// covers: L12
#[test]
fn a_shared_set_conflicts_with_exclusive_members_of_others_only() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/[lockset]=s");
    assert_eq!(fixture.acquire(2, "node/a=s"), ["2 has node/a=s"]);
    assert_eq!(fixture.acquire(3, "node/b=x"), ["3 waits for 1"]);
    assert_eq!(fixture.acquire(4, "node/[lockset]=s"), ["4 waits for 3"]);
    assert_eq!(fixture.release(1), ["3 has node/b=x"]);
    assert_eq!(fixture.release(3), ["4 has node/[lockset]=s"]);
}

// covers: L12
#[test]
fn the_set_is_free_only_when_the_last_member_is() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x node/b=x");
    assert_eq!(fixture.acquire(2, "node/[lockset]=s"), ["2 waits for 1"]);
    assert_eq!(fixture.acquire(1, "node/a=-"), ["1 has node/b=x"]);
    assert_eq!(fixture.acquire(1, "node/b=-"), ["1 has", "2 has node/[lockset]=s"]);
}

// covers: L12
#[test]
fn a_job_does_not_conflict_with_its_own_set_or_members() {
    let mut fixture = Fixture::default();
    let locks = "node/[lockset]=x node/a=x node/b=s";
    assert_eq!(fixture.acquire(1, locks), [format!("1 has {locks}")]);
}

// covers: L1 L2 L3 L4 L5 L6 L13
#[test]
fn locks_below_the_highest_held_lock_are_refused() {
    let order = [
        "cluster/[lockset]",
        "cluster/BGL",
        "instance/[lockset]",
        "instance/a",
        "instance/b",
        "nodegroup/[lockset]",
        "nodegroup/a",
        "node/[lockset]",
        "node/a",
        "node-res/[lockset]",
        "node-res/a",
        "network/[lockset]",
        "network/a",
        "cluster/config",
    ];
    for (held, lower) in (0..order.len()).flat_map(|held| (0..held).map(move |lower| (held, lower)))
    {
        let held = order[held];
        let lower = order[lower];
        let mut fixture = Fixture::default();
        fixture.acquire(1, &format!("{held}=x"));
        let effects = fixture.acquire(1, &format!("{lower}=s"));
        let reason =
            format!("lock {lower} was requested out of order: the job already holds {held}");
        assert_eq!(effects, [format!("1.1 refused: {reason}")]);
        fixture.release(1);
        fixture.acquire(1, &format!("{lower}=x"));
        let effects = fixture.acquire(1, &format!("{held}=x"));
        assert_eq!(effects, [format!("1 has {}", fixture.held(1))], "{lower} before {held}");
        assert!(fixture.held(1).contains(&format!("{held}=x")));
    }
}

// covers: L13
#[test]
fn covered_locks_may_be_requested_out_of_order() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "instance/a=x node/[lockset]=s node-res/a=x");
    let effects = fixture.acquire(1, "instance/a=s node/b=s");
    assert_eq!(effects, ["1 has instance/a=s node/[lockset]=s node/b=s node-res/a=x"]);
    let effects = fixture.acquire(1, "instance/a=x");
    let reason = "lock instance/a was requested out of order: the job already holds node-res/a";
    assert_eq!(effects, [format!("1.1 refused: {reason}")]);
}

// covers: L13
#[test]
fn a_lock_released_in_the_same_request_still_counts_as_held() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=x");
    let effects = fixture.acquire(1, "node/a=x node/b=-");
    let reason = "lock node/a was requested out of order: the job already holds node/b";
    assert_eq!(effects, [format!("1.1 refused: {reason}")]);
}

// covers: L14
#[test]
fn an_exclusive_member_is_refused_while_the_job_holds_the_set_shared() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/[lockset]=s");
    let reason = "lock node/a was requested exclusively while its set is held shared";
    assert_eq!(fixture.acquire(1, "node/a=x"), [format!("1.1 refused: {reason}")]);
    assert_eq!(fixture.acquire(1, "node/a=s"), ["1 has node/[lockset]=s node/a=s"]);
    let set = "lock node/[lockset] was requested out of order: the job already holds node/a";
    assert_eq!(fixture.acquire(1, "node/[lockset]=x"), [format!("1.1 refused: {set}")]);
}

// covers: L12 L14 L40 L76
#[test]
fn an_exclusive_set_is_narrowed_to_members_without_waiting() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/[lockset]=x");
    assert_eq!(fixture.acquire(2, "node/a=x"), ["2 waits for 1"]);
    assert_eq!(fixture.acquire(3, "node/b=x"), ["3 waits for 1"]);
    let effects = fixture.acquire(1, "node/a=x node/[lockset]=-");
    assert_eq!(effects, ["1 has node/a=x", "3 has node/b=x"]);
    assert_eq!(fixture.release(1), ["2 has node/a=x"]);
}

// covers: L15 L76
#[test]
fn an_upgrade_waits_for_the_other_holders() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=s");
    fixture.acquire(2, "node/a=s");
    assert_eq!(fixture.acquire(1, "node/a=x"), ["1 waits for 2"]);
    assert_eq!(fixture.held(1), "node/a=s");
    assert_eq!(fixture.release(2), ["1 has node/a=x"]);
}

// covers: L15
#[test]
fn an_upgrade_overtakes_jobs_that_wait_for_the_upgrader() {
    let mut fixture = Fixture::default();
    fixture.acquire(5, "node/a=s");
    assert_eq!(fixture.acquire_as(1, 1, -10, "node/a=x"), ["1 waits for 5"]);
    assert_eq!(fixture.acquire(5, "node/a=x"), ["5 has node/a=x"]);
}

// covers: L15 L76
#[test]
fn a_downgrade_never_waits_and_lets_others_in() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x");
    assert_eq!(fixture.acquire(2, "node/a=s"), ["2 waits for 1"]);
    assert_eq!(fixture.acquire(1, "node/a=s"), ["1 has node/a=s", "2 has node/a=s"]);
}

// covers: L15
#[test]
fn a_second_upgrader_is_refused_at_once_and_may_retry() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=s");
    fixture.acquire(2, "node/a=s");
    fixture.acquire(1, "node/a=x");
    let reason =
        "lock node/a cannot be taken: job 1 is waiting for this job in order to upgrade it";
    assert_eq!(fixture.acquire(2, "node/a=x"), [format!("2.1 refused: {reason}")]);
    assert_eq!(fixture.held(2), "node/a=s");
    let fault = LockError::UpgradeContended { name: lock("node/a"), other: JobId(1) }.to_fault();
    assert_eq!((fault.code, fault.retryable), (FaultCode::WrongState, true));
    assert_eq!(fixture.release(2), ["1 has node/a=x"]);
}

// covers: L12 L15 L24
#[test]
fn the_second_of_a_set_upgrade_and_a_member_upgrade_is_refused() {
    let holding = || {
        let mut fixture = Fixture::default();
        fixture.acquire(1, "node/[lockset]=s");
        fixture.acquire(2, "node/a=s");
        fixture
    };
    for wanted in ["node/a", "node/b"] {
        let mut fixture = holding();
        assert_eq!(fixture.acquire(1, "node/[lockset]=x"), ["1 waits for 2"]);
        let reason = format!(
            "lock {wanted} cannot be taken: job 1 is waiting for this job in order to upgrade it"
        );
        let effects = fixture.acquire(2, &format!("{wanted}=x"));
        assert_eq!(effects, [format!("2.1 refused: {reason}")]);
        assert_eq!(fixture.release(2), ["1 has node/[lockset]=x"]);

        let mut fixture = holding();
        assert_eq!(fixture.acquire(2, &format!("{wanted}=x")), ["2 waits for 1"]);
        let set = "lock node/[lockset] cannot be taken: job 2 is waiting for this job in order to \
                   upgrade it";
        assert_eq!(fixture.acquire(1, "node/[lockset]=x"), [format!("1.1 refused: {set}")]);
        assert!(fixture.release(1)[0].starts_with("2 has"), "the first goes on");
    }
}

// covers: L16
#[test]
fn any_subset_can_be_released_and_unheld_locks_are_ignored() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x node/b=s node/c=x");
    assert_eq!(fixture.acquire(2, "node/a=s node/c=s"), ["2 waits for 1"]);
    assert_eq!(fixture.acquire(1, "node/a=-"), ["1 has node/b=s node/c=x"]);
    let effects = fixture.acquire(1, "node/c=- node/z=-");
    assert_eq!(effects, ["1 has node/b=s", "2 has node/a=s node/c=s"]);
}

// covers: L16
#[test]
fn a_released_set_leaves_the_members_that_were_taken_by_name() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/[lockset]=s node/a=s");
    assert_eq!(fixture.acquire(2, "node/b=x"), ["2 waits for 1"]);
    assert_eq!(fixture.acquire(1, "node/[lockset]=-"), ["1 has node/a=s", "2 has node/b=x"]);
    assert_eq!(fixture.acquire(3, "node/a=x"), ["3 waits for 1"]);
}

// covers: L20
#[test]
fn an_object_can_be_locked_before_it_exists() {
    let mut fixture = Fixture::default();
    let effects = fixture.acquire(1, "instance/not-yet-created=x");
    assert_eq!(effects, ["1 has instance/not-yet-created=x"]);
    assert_eq!(fixture.acquire(2, "instance/not-yet-created=x"), ["2 waits for 1"]);
}

// covers: L21
#[test]
fn acquire_opportunistic_takes_the_locks_that_are_free() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=s");
    assert_eq!(
        fixture.acquire_opportunistic(2, 2, "node/c node/b node/a"),
        ["2 has node/a=x node/c=x"]
    );
    assert_eq!(fixture.acquire_opportunistic(3, 0, "node/a node/b"), ["3 has"]);
    assert!(!fixture.table.is_waiting(JobId(3)));
}

// covers: L21 L19
#[test]
fn acquire_opportunistic_takes_nothing_if_too_few_are_free() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=x");
    let before = fixture.table.clone();
    let reason = "1 of the locks are free, at least 2 are needed";
    assert_eq!(
        fixture.acquire_opportunistic(2, 2, "node/a node/b"),
        [format!("2.1 refused: {reason}")]
    );
    assert_eq!(fixture.table, before);
    let fault = LockError::TooFewFree { n_free: 1, at_least: 2 }.to_fault();
    assert_eq!((fault.code, fault.retryable), (FaultCode::TempInsufficientResources, true));
}

// covers: L21
#[test]
fn acquire_opportunistic_ignores_held_locks_and_enforces_the_order() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=x");
    let reason = "1 of the locks are free, at least 2 are needed";
    assert_eq!(
        fixture.acquire_opportunistic(1, 2, "node/b node/c"),
        [format!("1.1 refused: {reason}")]
    );
    let order = "lock node/a was requested out of order: the job already holds node/b";
    assert_eq!(fixture.acquire_opportunistic(1, 0, "node/a"), [format!("1.1 refused: {order}")]);
}

// covers: L21 L73
#[test]
fn a_lock_with_waiters_is_not_free() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x");
    fixture.acquire_as(9, 1, 19, "node/a=x node/b=x");
    assert_eq!(fixture.acquire_opportunistic(2, 0, "node/b node/c"), ["2 has node/c=x"]);
    assert_eq!(fixture.release(1), ["9 has node/a=x node/b=x"]);
}

// covers: L7
#[test]
fn the_configuration_lock_is_taken_at_any_point_and_is_in_no_set() {
    let mut fixture = Fixture::default();
    assert_eq!(lock("cluster/config"), config_lock());
    fixture.acquire(1, "cluster/[lockset]=x");
    assert_eq!(fixture.acquire(2, "network/a=x"), ["2 has network/a=x"]);
    assert_eq!(fixture.acquire(2, "cluster/config=x"), ["2 has cluster/config=x network/a=x"]);
    assert_eq!(fixture.acquire(1, "cluster/config=s"), ["1 waits for 2"]);
}

// covers: L1 L64
#[test]
fn the_big_lock_waits_for_running_jobs_and_blocks_new_ones() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "cluster/BGL=s");
    fixture.acquire(2, "cluster/BGL=s");
    assert_eq!(fixture.acquire(3, "cluster/BGL=x"), ["3 waits for 1,2"]);
    assert_eq!(fixture.acquire(4, "cluster/BGL=s"), ["4 waits for 3"]);
    assert_eq!(fixture.acquire(1, "instance/a=x"), ["1 has cluster/BGL=s instance/a=x"]);
    assert!(fixture.release(1).is_empty());
    assert_eq!(fixture.release(2), ["3 has cluster/BGL=x"]);
    assert_eq!(fixture.release(3), ["4 has cluster/BGL=s"]);
}

#[test]
fn a_request_with_too_many_changes_is_refused() {
    let names = |n: usize| {
        let name = |number| (lock(&format!("node/{number}")), LockChange::Release);
        (0..n).map(name).collect::<Vec<_>>()
    };
    let request = |n: usize| LockEvent::Acquire {
        job: JobId(1),
        attempt: JobAttempt(1),
        priority: 0,
        changes: names(n),
    };
    let mut fixture = Fixture::default();
    assert_eq!(fixture.step(request(CHANGES_PER_REQUEST_MAX)), ["1 has"]);
    let reason = "65537 locks in one request, at most 65536 are possible";
    assert_eq!(
        fixture.step(request(CHANGES_PER_REQUEST_MAX + 1)),
        [format!("1.1 refused: {reason}")]
    );
}
