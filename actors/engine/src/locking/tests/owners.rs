//! Tests of attempts, withdrawals, takeovers and the end of a job.

use gantry_model::errors::FaultCode;

use super::*;
use crate::locking::LockError;

// covers: L17
#[test]
fn a_second_request_while_one_is_pending_is_an_error_and_the_first_stays() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x");
    fixture.acquire(2, "node/a=x");
    let reason = "the job requested locks while its previous request is still pending";
    assert_eq!(fixture.acquire(2, "node/b=x"), [format!("2.1 refused: {reason}")]);
    assert_eq!(fixture.acquire_opportunistic(2, 0, "node/b"), [format!("2.1 refused: {reason}")]);
    assert_eq!(fixture.release(1), ["2 has node/a=x"]);
}

// covers: L16 L17
#[test]
fn a_request_of_releases_only_withdraws_the_pending_one_and_keeps_the_rest() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/c=x");
    fixture.acquire(2, "node/a=x node/b=x");
    fixture.acquire(2, "node/c=x node/d=x");
    assert_eq!(fixture.acquire(3, "node/d=x"), ["3 waits for 2"]);
    assert_eq!(
        fixture.acquire(2, "node/a=-"),
        ["2.1 refused: the request for locks was withdrawn", "2 has node/b=x", "3 has node/d=x"]
    );
    assert!(fixture.release(1).is_empty());
    assert_eq!(fixture.held(2), "node/b=x");
}

// covers: L17 L61
#[test]
fn an_empty_request_only_withdraws() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x");
    fixture.acquire(2, "node/a=x");
    let withdrawn = "2.1 refused: the request for locks was withdrawn";
    assert_eq!(fixture.acquire(2, ""), [withdrawn, "2 has"]);
    assert!(fixture.release(1).is_empty());
    assert!(fixture.table.is_empty());
}

// covers: L11 L16 L65 L75
#[test]
fn release_drops_held_locks_and_the_pending_request() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=x");
    fixture.acquire(2, "node/a=x");
    fixture.acquire(2, "node/b=x");
    fixture.acquire(3, "node/a=s");
    fixture.acquire(4, "node/b=s");
    let withdrawn = "2.1 refused: the request for locks was withdrawn";
    assert_eq!(fixture.release(2), [withdrawn, "3 has node/a=s"]);
    assert_eq!(fixture.release(1), ["4 has node/b=s"]);
    assert!(fixture.release(3).is_empty());
    assert!(fixture.release(4).is_empty());
    assert_eq!(fixture.table, LockTable::default());
}

// covers: L11
#[test]
fn releasing_an_unknown_job_does_nothing() {
    let mut fixture = Fixture::default();
    assert!(fixture.release(7).is_empty());
    assert_eq!(fixture.table, LockTable::default());
}

// covers: L11
#[test]
fn an_older_attempt_is_refused() {
    let mut fixture = Fixture::default();
    fixture.acquire_as(1, 2, 0, "node/a=x");
    let before = fixture.table.clone();
    let reason = "an outdated attempt requested locks; the job now runs as attempt 2";
    assert_eq!(fixture.acquire_as(1, 1, 0, "node/b=x"), [format!("1.1 refused: {reason}")]);
    assert_eq!(fixture.acquire_opportunistic(1, 0, "node/b"), [format!("1.1 refused: {reason}")]);
    assert_eq!(fixture.restore(1, 1, "node/b=x"), [format!("1.1 refused: {reason}")]);
    assert_eq!(fixture.table, before);
    let stale = LockError::StaleAttempt { known: JobAttempt(2) };
    assert_eq!(stale.to_fault().code, FaultCode::StaleToken);
}

// covers: L11 L75
#[test]
fn a_newer_attempt_replaces_what_the_older_one_held_and_asked_for() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/b=x");
    fixture.acquire(2, "node/a=x");
    fixture.acquire(2, "node/b=x");
    fixture.acquire(3, "node/a=x");
    assert_eq!(
        fixture.acquire_as(2, 2, 0, "instance/i=x"),
        [
            "2.1 refused: the request for locks was superseded by attempt 2",
            "2 has instance/i=x",
            "3 has node/a=x"
        ]
    );
    assert!(fixture.release(1).is_empty());
}

// covers: L22 L75
#[test]
fn a_takeover_restores_held_locks_before_new_requests() {
    let mut fixture = Fixture::default();
    assert!(fixture.restore(1, 3, "node/a=x node/b=s").is_empty());
    assert!(fixture.restore(2, 1, "node/b=s").is_empty());
    assert_eq!(fixture.acquire(3, "node/b=x"), ["3 waits for 1,2"]);
    assert_eq!(fixture.acquire_as(1, 3, 0, "node/c=x"), ["1 has node/a=x node/b=s node/c=x"]);
    assert!(fixture.release(2).is_empty());
    assert_eq!(fixture.release(1), ["3 has node/b=x"]);
}

// covers: L22
#[test]
fn restoring_replaces_all_that_the_job_had() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x node/b=x");
    fixture.acquire(2, "node/c=x");
    fixture.acquire(3, "node/b=x");
    fixture.acquire(1, "node/c=x");
    assert_eq!(
        fixture.restore(1, 2, "node/a=x"),
        ["1.1 refused: the request for locks was superseded by attempt 2", "3 has node/b=x"]
    );
    assert_eq!(fixture.held(1), "node/a=x");
    assert!(fixture.release(2).is_empty());
}

// covers: L22
#[test]
fn restoring_the_same_attempt_is_idempotent() {
    let mut fixture = Fixture::default();
    fixture.restore(1, 1, "node/a=x");
    fixture.acquire(2, "node/a=x");
    assert!(fixture.restore(1, 1, "node/a=x").is_empty());
    assert_eq!(fixture.table.blockers(JobId(2)), [JobId(1)].into());
    assert_eq!(fixture.release(1), ["2 has node/a=x"]);
}

// covers: L22
#[test]
fn restoring_no_locks_removes_the_job() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x");
    assert!(fixture.restore(1, 2, "").is_empty());
    assert!(fixture.table.is_empty());
}

// covers: L22
#[test]
fn conflicting_locks_cannot_be_restored() {
    let mut fixture = Fixture::default();
    fixture.restore(1, 1, "node/a=x");
    let before = fixture.table.clone();
    let effects = fixture.restore(2, 1, "instance/i=x node/[lockset]=s");
    let reason = "lock node/[lockset] cannot be restored, job 1 holds it";
    assert_eq!(effects, [format!("2.1 refused: {reason}")]);
    assert_eq!(fixture.table, before);
}

// covers: L17
#[test]
fn only_withdrawn_and_superseded_answer_an_earlier_request() {
    assert!(LockError::Withdrawn.answers_earlier_request());
    assert!(LockError::Superseded { by: JobAttempt(2) }.answers_earlier_request());
    assert!(!LockError::RequestPending.answers_earlier_request());
    assert!(!LockError::StaleAttempt { known: JobAttempt(2) }.answers_earlier_request());
}
