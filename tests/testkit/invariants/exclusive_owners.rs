//! Invariant: a lock that one job holds exclusively is held by no other job.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::ids::JobId;
use gantry_model::jobs::locks::{LockMember, LockMode, LockName, LockRow};

/// Checks the locks in the cluster state. This holds at every revision.
#[must_use]
pub fn check_state(state: &ClusterState) -> Vec<String> {
    let held = state
        .locks
        .iter()
        .flat_map(|(job, held)| held.iter().map(|(name, mode)| (name.clone(), *mode, *job)));
    find_conflicts(held.collect())
}

/// Checks the rows of the lock table that users see.
#[must_use]
pub fn check_rows(rows: &[LockRow]) -> Vec<String> {
    let held = rows.iter().flat_map(|row| {
        let mode = row.mode.unwrap_or(LockMode::Shared);
        row.owners.iter().map(move |job| (row.name.clone(), mode, *job))
    });
    find_conflicts(held.collect())
}

fn find_conflicts(held: Vec<(LockName, LockMode, JobId)>) -> Vec<String> {
    let mut by_level: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, mode, job) in held {
        by_level.entry(name.level).or_default().push((name, mode, job));
    }
    let mut violations = Vec::new();
    for owners in by_level.values() {
        for (i, (name, mode, job)) in owners.iter().enumerate() {
            for (other_name, other_mode, other_job) in &owners[..i] {
                let overlap = name == other_name
                    || name.member == LockMember::Set
                    || other_name.member == LockMember::Set;
                let excludes = [mode, other_mode].contains(&&LockMode::Exclusive);
                if overlap && excludes && job != other_job {
                    violations.push(format!(
                        "job {job} holds {name} ({}) and job {other_job} holds {other_name} ({})",
                        mode.as_str(),
                        other_mode.as_str()
                    ));
                }
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: LockName, mode: LockMode, owners: &[u64]) -> LockRow {
        let owners = owners.iter().map(|id| JobId(*id)).collect();
        LockRow { name, mode: Some(mode), owners, pending: Vec::new() }
    }

    #[test]
    fn conflicts_are_found_between_owners_and_between_a_set_and_its_member() {
        let name = LockName::instance(&crate::ops::instance_name("web1"));
        let set = LockName::set(name.level);
        assert!(check_rows(&[row(name.clone(), LockMode::Shared, &[1, 2])]).is_empty());
        assert_eq!(check_rows(&[row(name.clone(), LockMode::Exclusive, &[1, 2])]).len(), 1);
        let set_and_member =
            [row(set, LockMode::Exclusive, &[1]), row(name, LockMode::Shared, &[2])];
        assert_eq!(check_rows(&set_and_member).len(), 1);
    }
}
