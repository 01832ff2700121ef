//! Checks that the model finds a violation when one of the safeguards is removed.

use stateright::{Checker, HasDiscoveries, Model};

use super::{ALWAYS, JobEffect, NO_TWO_OWNERS, Walk};
use crate::state::JobFact;

/// A safeguard that the model can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    /// Locks are passed on only after the entry that releases them.
    ReleasesFirstInTheLog,
    /// The log checks the master term and attempt of an entry.
    TokensInTheLog,
    /// The lock actor checks the attempt of a request.
    TokensAtTheLocks,
}

/// If `effect` commits the release of all locks, returns a release to send before the commit.
pub(super) fn release_of(effect: &JobEffect) -> Option<JobEffect> {
    let JobEffect::Commit(facts) = effect else { return None };
    let gives_all = |fact: &JobFact| matches!(fact, JobFact::Locks(held) if held.is_empty());
    facts.iter().any(gives_all).then_some(JobEffect::Release)
}

/// Checks the model without `guard` and returns the violated invariants.
fn found_without(guard: Guard) -> Vec<&'static str> {
    let walk = Walk { one_is_late: true, without: Some(guard) };
    let checker = walk.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let found = checker.discoveries();
    let is_wrong = |name: &&'static str| ALWAYS.contains(name);
    found.keys().copied().filter(is_wrong).collect()
}

// covers: L75 L76
#[test]
fn locks_that_are_passed_on_before_their_release_is_committed_have_two_owners() {
    let found = found_without(Guard::ReleasesFirstInTheLog);
    assert!(found.contains(&NO_TWO_OWNERS), "{found:?}");
}

// covers: L76 Q34
#[test]
fn an_entry_of_the_old_leader_that_counts_does_harm() {
    assert_ne!(found_without(Guard::TokensInTheLog), [""; 0]);
}

// covers: L76
#[test]
fn a_late_request_for_locks_that_counts_does_harm() {
    assert_ne!(found_without(Guard::TokensAtTheLocks), [""; 0]);
}
