//! Checks that the model finds a violation when one of the safeguards is removed.

use stateright::{Checker, HasDiscoveries, Model};

use super::{INVARIANTS, JobModel, NO_TWO_OWNERS};
use crate::jobs::JobEffect;
use crate::state::JobFact;

/// A safeguard that the model can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    /// Locks are passed on only after the entry that releases them.
    ReleaseAfterCommit,
    /// The log checks the master term and attempt of an entry.
    LogFencing,
    /// The lock actor checks the attempt of a request.
    LockFencing,
}

/// If `effect` commits the release of all locks, returns a release to send before the commit.
pub(super) fn premature_release(effect: &JobEffect) -> Option<JobEffect> {
    let JobEffect::Commit(facts) = effect else { return None };
    let releases_all = |fact: &JobFact| matches!(fact, JobFact::Locks(held) if held.is_empty());
    facts.iter().any(releases_all).then_some(JobEffect::Release)
}

/// Checks the model without `guard` and returns the violated invariants.
fn violations_without(guard: Guard) -> Vec<&'static str> {
    let model = JobModel { has_late_message: true, disabled_guard: Some(guard) };
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let discoveries = checker.discoveries();
    let is_invariant = |name: &&'static str| INVARIANTS.contains(name);
    discoveries.keys().copied().filter(is_invariant).collect()
}

// covers: L75 L76
#[test]
fn locks_that_are_passed_on_before_their_release_is_committed_have_two_owners() {
    let violations = violations_without(Guard::ReleaseAfterCommit);
    assert!(violations.contains(&NO_TWO_OWNERS), "{violations:?}");
}

// covers: L76 Q34
#[test]
fn accepting_an_entry_from_the_old_leader_violates_an_invariant() {
    assert_ne!(violations_without(Guard::LogFencing), [""; 0]);
}

// covers: L76
#[test]
fn accepting_a_late_lock_request_violates_an_invariant() {
    assert_ne!(violations_without(Guard::LockFencing), [""; 0]);
}
