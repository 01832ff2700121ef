//! Buffers the output of long-running calls until the master fetches it for the job's log.
//!
//! The lines are only informational. They are not journaled, and are gone if a reply is lost.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::progress::Progress;
use tokio::time::Instant;

/// Maximum number of lines between two fetches. The cluster keeps a job's log for weeks.
const LINES_MAX: usize = 40;
const LINE_CHARS_MAX: usize = 200;

/// The minimum interval between two progress reports.
const REPORT_PAUSE: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Unheard {
    lines: VecDeque<String>,
    has_gap: bool,
    progress: Option<Progress>,
}

/// The pending output per instance. The instance's lock ensures that only one job produces it.
#[derive(Default)]
pub(crate) struct Remarks(Mutex<BTreeMap<InstanceUuid, Unheard>>);

impl Remarks {
    fn all(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, Unheard>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends a line, and drops the oldest one if there are too many.
    pub(crate) fn say(&self, instance: InstanceUuid, line: &str) {
        let mut buffers = self.all();
        let buffer = buffers.entry(instance).or_default();
        buffer.lines.push_back(line.chars().take(LINE_CHARS_MAX).collect());
        if buffer.lines.len() > LINES_MAX {
            buffer.has_gap = buffer.lines.pop_front().is_some();
        }
    }

    /// Removes the lines, and the latest progress, that the master has not fetched yet.
    pub(crate) fn take(&self, instance: InstanceUuid) -> (Vec<String>, Option<Progress>) {
        let Unheard { lines, has_gap, progress } = self.all().remove(&instance).unwrap_or_default();
        let gap = has_gap.then(|| "(some lines are left out)".to_owned());
        (gap.into_iter().chain(lines).collect(), progress)
    }
}

/// Reports progress less often the longer the work takes: about 25 times in its first hour.
pub(crate) struct Reporter<'a> {
    remarks: &'a Remarks,
    instance: InstanceUuid,
    begun: Instant,
    next: Duration,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(remarks: &'a Remarks, instance: InstanceUuid) -> Self {
        Self { remarks, instance, begun: Instant::now(), next: REPORT_PAUSE }
    }

    pub(crate) fn report(&mut self, progress: Progress) {
        let elapsed = self.begun.elapsed();
        if elapsed >= self.next {
            self.next = elapsed + elapsed / 4 + REPORT_PAUSE;
            self.remarks.all().entry(self.instance).or_default().progress = Some(progress);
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
        let output = Remarks::default();
        for number in 0..100 {
            output.say(WEB, &number.to_string());
        }
        let (lines, _) = output.take(WEB);
        assert_eq!([&lines[0], &lines[1], &lines[40]], ["(some lines are left out)", "60", "99"]);
        assert!(output.take(WEB).0.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_hour_of_work_has_few_reports() {
        let output = Remarks::default();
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
