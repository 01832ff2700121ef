//! The settings that let backups survive a site: copies, object lock, and views of an earlier time.

use gantry_engine::state::ClusterState;
use gantry_model::config::backups::lock_renewal_days;
use gantry_model::config::backups::{LOCK_DAYS_MAX, Repository, RepositoryLocation};
use gantry_model::errors::Fault;
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::RepositorySet;
use gantry_model::units::{Millis, Timestamp};

use super::find;
use crate::wrong_input;

/// Enough to find the weekend in an hourly schedule.
const EXAMINED_ROUNDS: usize = 200;

pub(super) fn check_arguments(op: &RepositorySet) -> Result<(), Fault> {
    if op.lock_days.is_some_and(|days| days > LOCK_DAYS_MAX) {
        return Err(wrong_input(format!("lock_days must be at most {LOCK_DAYS_MAX}")));
    }
    if op.as_of.is_some() && op.place.is_none() {
        return Err(wrong_input("as_of: only a new repository can be a view of an earlier time"));
    }
    Ok(())
}

/// The repository that `copy` is a copy of, the source of that one, and so on.
fn sources<'a>(
    state: &'a ClusterState,
    copy: &'a Repository,
) -> impl Iterator<Item = &'a RepositoryName> {
    let source_of = |name: &&RepositoryName| state.repositories.get(*name)?.copy_of.as_ref();
    std::iter::successors(copy.copy_of.as_ref(), source_of).take(state.repositories.len() + 1)
}

/// Applies the opcode's settings, once `new` has all others.
pub(super) fn apply(
    op: &RepositorySet,
    state: &ClusterState,
    now: Timestamp,
    new: &mut Repository,
) -> Result<(), Fault> {
    new.lock_days = op.lock_days.unwrap_or(new.lock_days);
    new.as_of = op.as_of.map(|seconds| Timestamp(seconds.saturating_mul(1_000_000))).or(new.as_of);
    match op.copy_of.as_deref() {
        None => {}
        Some("none") => new.copy_of = None,
        Some(text) => {
            let name = text.parse().map_err(|error| wrong_input(format!("copy_of: {error}")))?;
            new.copy_of = Some(find(state, Some(&name))?.name.clone());
        }
    }
    let is_s3 = matches!(RepositoryLocation::parse(&new.place), Ok(RepositoryLocation::S3(_)));
    let is_written = new.schedule.is_some() || new.copy_of.is_some() || new.lock_days > 0;
    let problem = if !is_s3 && (new.lock_days > 0 || new.as_of.is_some()) {
        "lock_days and as_of need an S3 bucket with object lock; a directory has none"
    } else if new.as_of.is_some_and(|at| at > now) {
        "as_of must be in the past"
    } else if new.as_of.is_some() && is_written {
        "a view of an earlier time is read-only, so it takes no schedule, copy_of or lock_days"
    } else if sources(state, new).any(|source| *source == new.name) {
        "copy_of must be another repository, and not a copy of this one"
    } else if new.copy_of.is_some() && new.tag.is_some() {
        "a copy gets all backups of its source, so it takes no tag"
    } else if (new.copy_of.is_some() || new.as_of.is_some()) && new.drills.schedule.is_some() {
        "drills are scheduled on the original repository; `gantry backup drill` tests any other"
    } else {
        return Ok(());
    };
    Err(wrong_input(problem))
}

/// The longest time between two of the next rounds; `None` without a schedule.
fn longest_pause(repository: &Repository, now: Timestamp) -> Option<Millis> {
    let schedule = repository.schedule.as_ref()?;
    let next = |at: &Timestamp| schedule.next_after(*at, &repository.time_zone).ok();
    let times: Vec<_> = std::iter::successors(Some(now), next).take(EXAMINED_ROUNDS).collect();
    times.array_windows().map(|[from, to]| Millis(to.micros_since(*from) / 1_000)).max()
}

/// Lines for the job log.
pub(super) fn warnings(op: &RepositorySet, new: &Repository, now: Timestamp) -> Vec<String> {
    let days = new.lock_days;
    let mut lines = Vec::new();
    if op.lock_days.is_some() && days > 0 {
        lines.push(format!(
            " - WARNING: Nobody can free the space of these backups for at least {days} day(s), \
             not even the owner of the bucket"
        ));
    }
    // The hour allows for the end of daylight saving time.
    let pause_max = Millis((u64::from(lock_renewal_days(days)) * 24 + 1) * 3_600_000);
    if days > 0 && longest_pause(new, now).is_none_or(|pause| pause > pause_max) {
        lines.push(format!(
            " - WARNING: Only backups and copies extend the locks, so they last less than {days} \
             day(s) unless the schedule runs at least every {} day(s)",
            lock_renewal_days(days)
        ));
    }
    lines
}
