//! Archives old jobs.

use std::time::Duration;

use gantry_engine::state::{Applied, ClusterState, Command};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::messages::AutoArchiveResult;
use gantry_model::tasks::TaskKind;
use gantry_model::units::{Millis, Timestamp};
use tokio::time::Instant;

use super::Reconciler;
use crate::context::MasterContext;

/// Interval of automatic archiving, the same as that of Ganeti's watcher. A lower value creates a
/// log entry for every few jobs; a higher one keeps old jobs in the state for longer.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(300);

/// A job is archived this long after its end: 6 hours, as in Ganeti. A lower value hides last
/// night's jobs from lists; a higher one makes lists and snapshots longer.
const ARCHIVE_AFTER: Millis = Millis(6 * 3600 * 1000);

/// Maximum number of jobs that one log entry archives. Applying it takes about 20 µs per job. A
/// lower value creates more entries; a higher one delays the entries behind it.
pub(crate) const ARCHIVE_BATCH_MAX: usize = 500;

/// Time limit for one `autoarchive`, which reports how many jobs remain. A lower value does not
/// finish a full queue; a higher one keeps the client waiting.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Archiver(pub(super) MasterContext);

impl Reconciler for Archiver {
    async fn run_once(&mut self) {
        tokio::time::sleep(ARCHIVE_INTERVAL).await;
        let Self(context) = self;
        match auto_archive(context.clone(), Some(ARCHIVE_AFTER)).await {
            Ok(AutoArchiveResult { archived, left }) => {
                if archived > 0 {
                    tracing::info!(archived, left, "old jobs archived");
                }
                context.tasks.record_success(TaskKind::Archive, context.now());
            }
            Err(fault) => {
                tracing::warn!(fault = fault.one_line(), "old jobs were not archived");
                context.tasks.record_failure(TaskKind::Archive, fault.one_line());
            }
        }
    }
}

pub(crate) async fn auto_archive(
    context: MasterContext,
    age: Option<Millis>,
) -> Result<AutoArchiveResult, Fault> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    let jobs = jobs_to_archive(&context.state(), context.now(), age);
    let mut archived = 0;
    let mut left = jobs.len() as u64;
    for batch in jobs.chunks(ARCHIVE_BATCH_MAX) {
        if Instant::now() >= deadline {
            break;
        }
        archived += archive_batch(&context, batch.to_vec()).await?.len() as u64;
        left -= batch.len() as u64;
    }
    Ok(AutoArchiveResult { archived, left })
}

/// Returns the jobs that ended at least `age` ago, by id. `None` selects all finished jobs.
fn jobs_to_archive(state: &ClusterState, now: Timestamp, age: Option<Millis>) -> Vec<JobId> {
    let is_old = |end: Timestamp| age.is_none_or(|age| end.has_passed(age, now));
    let is_due = |job: &JobRecord| job.status().is_final() && job.end.is_some_and(is_old);
    state.jobs.values().filter(|job| is_due(job)).map(|job| job.id).collect()
}

/// Archives these jobs in one entry of the log, and returns those that were archived.
pub(crate) async fn archive_batch(
    context: &MasterContext,
    jobs: Vec<JobId>,
) -> Result<Vec<JobId>, Fault> {
    match context.commit_for_client(Command::Archive { term: context.term, jobs }).await? {
        Applied::Jobs(archived) => Ok(archived),
        other => {
            let text = format!("the log answered {other:?} to archiving");
            Err(Fault::new(FaultCode::InternalError, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gantry_model::ids::JobAttempt;

    use super::*;

    fn job_record(id: u64, end: Option<u64>) -> JobRecord {
        JobRecord {
            id: JobId(id),
            ops: Vec::new(),
            received: Timestamp(1),
            start: None,
            end: end.map(Timestamp),
            attempt: JobAttempt(1),
            cancel: false,
            kill: false,
            acknowledged: true,
        }
    }

    // covers: S227 S228
    #[test]
    fn jobs_that_ended_long_enough_ago_are_archived_in_order() {
        let mut state = ClusterState::default();
        let second = 1_000_000;
        for job in
            [job_record(1, Some(5 * second)), job_record(2, Some(2 * second)), job_record(3, None)]
        {
            state.jobs.insert(job.id, Arc::new(job));
        }
        let now = Timestamp(10 * second);
        assert_eq!(jobs_to_archive(&state, now, Some(Millis(5_000))), [JobId(1), JobId(2)]);
        assert_eq!(jobs_to_archive(&state, now, Some(Millis(5_001))), [JobId(2)]);
        assert_eq!(jobs_to_archive(&state, now, None), [JobId(1), JobId(2)]);
        assert_eq!(jobs_to_archive(&state, now, Some(Millis(u64::MAX))), []);
    }
}
