//! Buffers the output of long-running calls until the master fetches it for the job's log.
//!
//! The lines are only informational. They are not journaled, and are gone if a reply is lost.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::progress::Progress;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Maximum number of lines between two fetches. The cluster keeps a job's log for weeks.
const LINES_MAX: usize = 40;
const LINE_CHARS_MAX: usize = 200;

/// The minimum interval between two progress reports.
const REPORT_INTERVAL_MIN: Duration = Duration::from_secs(5);

#[derive(Default)]
struct PendingOutput {
    lines: VecDeque<String>,
    has_gap: bool,
    progress: Option<Progress>,
}

/// The pending output per instance. The instance's lock ensures that only one job produces it.
#[derive(Default)]
pub(crate) struct CallOutput(Mutex<BTreeMap<InstanceUuid, PendingOutput>>);

impl CallOutput {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, PendingOutput>> {
        self.0.lock()
    }

    /// Appends a line, and drops the oldest one if there are too many.
    pub(crate) fn push_line(&self, instance: InstanceUuid, line: &str) {
        let mut buffers = self.lock();
        let buffer = buffers.entry(instance).or_default();
        buffer.lines.push_back(line.chars().take(LINE_CHARS_MAX).collect());
        if buffer.lines.len() > LINES_MAX {
            buffer.has_gap = buffer.lines.pop_front().is_some();
        }
    }

    /// Removes the lines, and the latest progress, that the master has not fetched yet.
    pub(crate) fn take(&self, instance: InstanceUuid) -> (Vec<String>, Option<Progress>) {
        let PendingOutput { lines, has_gap, progress } =
            self.lock().remove(&instance).unwrap_or_default();
        let gap = has_gap.then(|| "(some lines are left out)".to_owned());
        (gap.into_iter().chain(lines).collect(), progress)
    }
}

/// Reports progress less often the longer the work takes: about 25 times in its first hour.
pub(crate) struct Reporter<'a> {
    output: &'a CallOutput,
    instance: InstanceUuid,
    started_at: Instant,
    next: Duration,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(output: &'a CallOutput, instance: InstanceUuid) -> Self {
        Self { output, instance, started_at: Instant::now(), next: REPORT_INTERVAL_MIN }
    }

    pub(crate) fn report(&mut self, progress: Progress) {
        let elapsed = self.started_at.elapsed();
        if elapsed >= self.next {
            self.next = elapsed + elapsed / 4 + REPORT_INTERVAL_MIN;
            self.output.lock().entry(self.instance).or_default().progress = Some(progress);
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::rpc::progress::Activity;

    use super::*;

    const WEB: InstanceUuid = InstanceUuid(uuid::Uuid::nil());

    #[test]
    fn overflow_keeps_the_last_lines_and_marks_the_gap() {
        let output = CallOutput::default();
        for number in 0..100 {
            output.push_line(WEB, &number.to_string());
        }
        let (lines, _) = output.take(WEB);
        assert_eq!([&lines[0], &lines[1], &lines[40]], ["(some lines are left out)", "60", "99"]);
        assert!(output.take(WEB).0.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_hour_of_work_has_few_reports() {
        let output = CallOutput::default();
        let mut reporter = Reporter::new(&output, WEB);
        let mut reported = Vec::new();
        for second in 0..3600 {
            reporter.report(Progress::new(Activity::Download, second, 3600));
            reported.extend(output.take(WEB).1.map(|progress| progress.done));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!(reported[0] == 5 && (20..30).contains(&reported.len()), "{reported:?}");
    }
}
