//! Validation of lock requests: the acquisition order, and which locks a job's held locks cover.
//!
//! These rules depend only on the requesting job, never on other jobs.

use std::collections::BTreeMap;

use gantry_model::jobs::locks::{LockChange, LockLevel, LockMember, LockMode, LockName};

use super::event::LockError;

/// The maximum number of changes in one request.
///
/// With a lower limit, opcodes that name every instance of a large cluster (20,000, plus nodes and
/// node resources) would have to take the set lock and block all other jobs. With a higher limit,
/// one message could occupy the lock actor for more than 100 ms, during which it grants nothing.
pub const CHANGES_PER_REQUEST_MAX: usize = 65_536;

/// The locks that a job holds.
pub(super) type HeldLocks = BTreeMap<LockName, LockMode>;

const CONFIG: &str = "config";

/// Returns the name of the configuration lock, `cluster/config`. It comes last in the acquisition
/// order, so it may be taken at any point. It is not a member of the cluster level's set.
#[must_use]
pub fn config_lock() -> LockName {
    LockName { level: LockLevel::Cluster, member: LockMember::One(CONFIG.into()) }
}

pub(super) fn is_config(name: &LockName) -> bool {
    name.level == LockLevel::Cluster
        && matches!(&name.member, LockMember::One(member) if member == CONFIG)
}

/// Returns the sort key for the acquisition order: by name, but with the configuration lock last.
fn order_key(name: &LockName) -> (bool, &LockName) {
    (is_config(name), name)
}

/// One validated change in a lock request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RequestItem {
    pub(super) name: LockName,
    pub(super) change: LockChange,
    /// Whether the change can conflict with other jobs, that is, it is neither a release nor
    /// covered by the job's locks. A waiting job's locks do not change, so this stays valid.
    may_conflict: bool,
}

impl RequestItem {
    /// Returns the mode to acquire, or `None` if the change cannot conflict with other jobs.
    pub(super) fn mode_to_acquire(&self) -> Option<LockMode> {
        match self.change {
            LockChange::Hold(mode) if self.may_conflict => Some(mode),
            LockChange::Hold(_) | LockChange::Release => None,
        }
    }
}

/// Validates `changes` against the job's held locks and sorts them by name.
pub(super) fn validate_request(
    changes: Vec<(LockName, LockChange)>,
    held: Option<&HeldLocks>,
) -> Result<Vec<RequestItem>, LockError> {
    if changes.len() > CHANGES_PER_REQUEST_MAX {
        let n_changes = changes.len();
        return Err(LockError::TooManyChanges { n_changes, max: CHANGES_PER_REQUEST_MAX });
    }
    let changes = sort_distinct(changes)?;
    let Some(held) = held else {
        let to_item = |(name, change)| RequestItem {
            name,
            change,
            may_conflict: change != LockChange::Release,
        };
        return Ok(changes.into_iter().map(to_item).collect());
    };
    let config = held.get_key_value(&config_lock());
    let highest = config.or_else(|| held.last_key_value()).map(|(name, _)| name);
    changes.into_iter().map(|(name, change)| validate_change(name, change, held, highest)).collect()
}

/// Sorts `changes` by name. Fails if a lock appears twice.
pub(super) fn sort_distinct<T>(
    mut changes: Vec<(LockName, T)>,
) -> Result<Vec<(LockName, T)>, LockError> {
    changes.sort_by(|(left, _), (right, _)| left.cmp(right));
    match changes.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some(pair) => Err(LockError::NamedTwice { name: pair[0].0.clone() }),
        None => Ok(changes),
    }
}

fn validate_change(
    name: LockName,
    change: LockChange,
    held: &HeldLocks,
    highest: Option<&LockName>,
) -> Result<RequestItem, LockError> {
    let LockChange::Hold(mode) = change else {
        return Ok(RequestItem { name, change, may_conflict: false });
    };
    if is_covered(&name, mode, held) {
        return Ok(RequestItem { name, change, may_conflict: false });
    }
    if let Some(highest) = highest.filter(|highest| order_key(&name) < order_key(highest)) {
        return Err(LockError::OutOfOrder { name, highest: highest.clone() });
    }
    let set_held = is_member(&name) && held.contains_key(&LockName::set(name.level));
    if mode == LockMode::Exclusive && set_held {
        return Err(LockError::SetHeldShared { name });
    }
    Ok(RequestItem { name, change, may_conflict: true })
}

/// Whether a lock belongs to the set of its level.
pub(super) fn is_member(name: &LockName) -> bool {
    name.member != LockMember::Set && !is_config(name)
}

/// Whether the job already holds the lock or its set in at least `mode`.
pub(super) fn is_covered(name: &LockName, mode: LockMode, held: &HeldLocks) -> bool {
    let suffices = |name: &LockName| held.get(name).is_some_and(|held_mode| *held_mode >= mode);
    suffices(name) || is_member(name) && suffices(&LockName::set(name.level))
}
