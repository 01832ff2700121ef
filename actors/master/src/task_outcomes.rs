//! The outcomes of the reconcilers' work, for `verify` and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_model::tasks::{MasterTask, TaskKind};
use gantry_model::units::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a task must go without a success after a failure until that is reported. A lower value
/// reports a candidate that is restarting into its role; a higher one hides a missing master IP.
const REPORT_AFTER: Duration = Duration::from_secs(60);

/// Each reconciler writes only the records of its own tasks.
#[derive(Default)]
pub(crate) struct TaskOutcomes(Mutex<BTreeMap<TaskKind, Record>>);

#[derive(Default)]
struct Record {
    last_success: Option<Timestamp>,
    failure: Option<Failure>,
}

struct Failure {
    since: Instant,
    reason: String,
}

impl TaskOutcomes {
    pub(crate) fn record_success(&self, kind: TaskKind, now: Timestamp) {
        self.0.lock().insert(kind, Record { last_success: Some(now), failure: None });
    }

    pub(crate) fn record_failure(&self, kind: TaskKind, reason: String) {
        let mut records = self.0.lock();
        let failure = &mut records.entry(kind).or_default().failure;
        let since = failure.as_ref().map_or_else(Instant::now, |earlier| earlier.since);
        *failure = Some(Failure { since, reason });
    }

    /// Ends the finding of a task that has nothing to do any more.
    pub(crate) fn clear_failure(&self, kind: TaskKind) {
        self.0.lock().entry(kind).and_modify(|record| record.failure = None);
    }

    pub(crate) fn list(&self) -> Vec<MasterTask> {
        let mut tasks = Vec::new();
        for (kind, Record { last_success, failure }) in self.0.lock().iter() {
            let lasting =
                failure.as_ref().filter(|failure| failure.since.elapsed() >= REPORT_AFTER);
            let failure = lasting.map(|failure| failure.reason.clone());
            tasks.push(MasterTask { kind: *kind, last_success: *last_success, failure });
        }
        tasks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_failures_without_a_success_in_between_are_reported() {
        let outcomes = TaskOutcomes::default();
        let fail = async || {
            outcomes.record_failure(TaskKind::Archive, "no space".to_owned());
            tokio::time::advance(REPORT_AFTER / 2).await;
            outcomes.list().remove(0).failure
        };
        assert_eq!(fail().await, None);
        outcomes.record_success(TaskKind::Archive, Timestamp(1));
        assert_eq!(fail().await, None);
        assert_eq!(fail().await.as_deref(), Some("no space"));
    }
}
