//! The actor at `/node/<uuid>/call-output`, which buffers the output of long-running calls until
//! the master fetches it for the job's log.
//!
//! The lines are only informational. They are not journaled, and are gone if a reply is lost or the
//! actor fails.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use gantry_host::stall;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_runtime::{Actor, Protocol};
use tokio::time::Instant;

use crate::services::handle::ActorHandle;

/// Maximum number of lines between two fetches. The cluster keeps a job's log for weeks.
const LINES_MAX: usize = 40;
const LINE_CHARS_MAX: usize = 200;

/// When the first progress report is due: in time for the master's first poll.
const FIRST_REPORT_DELAY: Duration = Duration::from_millis(500);

/// The interval between reports doubles until it reaches this, and then grows slowly.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between reports within a later chunk of a disk. The end of each chunk is reported
/// anyway, so starting with short intervals again would only fill the job's log.
const LATER_CHUNK_REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// How often the position of a running write is read.
const WRITE_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
struct PendingOutput {
    lines: VecDeque<String>,
    has_gap: bool,
    progress: Option<Progress>,
}

/// The pending output per instance. The instance's lock ensures that only one job produces it.
#[derive(Default)]
pub(crate) struct CallOutput(BTreeMap<InstanceUuid, PendingOutput>);

impl CallOutput {
    /// Appends a line, and drops the oldest one if there are too many.
    fn push_line(&mut self, instance: InstanceUuid, line: &str) {
        let buffer = self.0.entry(instance).or_default();
        buffer.lines.push_back(line.chars().take(LINE_CHARS_MAX).collect());
        if buffer.lines.len() > LINES_MAX {
            buffer.has_gap = buffer.lines.pop_front().is_some();
        }
    }

    fn take(&mut self, instance: InstanceUuid) -> (Vec<String>, Option<Progress>) {
        let PendingOutput { lines, has_gap, progress } =
            self.0.remove(&instance).unwrap_or_default();
        let gap = has_gap.then(|| "(some lines are left out)".to_owned());
        (gap.into_iter().chain(lines).collect(), progress)
    }
}

impl Actor for CallOutput {
    const KIND: &'static str = "call-output";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
    }
}

impl ActorHandle<CallOutput> {
    /// Appends lines. They share one request, so that a burst cannot fill the mailbox.
    pub(crate) fn push_lines(&self, instance: InstanceUuid, lines: Vec<String>) {
        self.tell(move |output, _| {
            for line in &lines {
                output.push_line(instance, line);
            }
        });
    }

    /// Removes the lines, and the latest progress, that the master has not fetched yet. Returns
    /// nothing if the actor fails, which must not fail a call.
    pub(crate) async fn take(&self, instance: InstanceUuid) -> (Vec<String>, Option<Progress>) {
        self.ask(move |output, _| output.take(instance)).await.unwrap_or_default()
    }
}

/// Reports progress less often the longer the work takes: about 25 times in its first hour.
pub(crate) struct Reporter<'a> {
    output: &'a ActorHandle<CallOutput>,
    instance: InstanceUuid,
    started_at: Instant,
    next: Duration,
    interval_min: Duration,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(output: &'a ActorHandle<CallOutput>, instance: InstanceUuid) -> Self {
        Self {
            output,
            instance,
            started_at: Instant::now(),
            next: FIRST_REPORT_DELAY,
            interval_min: Duration::ZERO,
        }
    }

    pub(crate) fn report(&mut self, progress: Progress) {
        let elapsed = self.started_at.elapsed();
        if elapsed >= self.next {
            let interval = (elapsed + FIRST_REPORT_DELAY).min(elapsed / 4 + REPORT_INTERVAL);
            self.next = elapsed + interval.max(self.interval_min);
            let instance = self.instance;
            self.output.tell(move |output, _| {
                output.0.entry(instance).or_default().progress = Some(progress);
            });
        }
    }

    /// Runs `work`, which writes a disk or a file from offset `start.done` with a
    /// [`BulkWriter`](gantry_host::BulkWriter), and reports how far it has got.
    pub(crate) async fn track_writes<F: Future>(self, start: Progress, work: F) -> F::Output {
        stall::set_write_position(start.done);
        self.track(start, stall::write_position, work).await
    }

    /// Runs `work`, and reports its `position`, which begins at `start.done`.
    pub(crate) async fn track<F: Future>(
        mut self,
        mut start: Progress,
        position: impl Fn() -> u64,
        work: F,
    ) -> F::Output {
        if start.done > 0 {
            self.next = LATER_CHUNK_REPORT_INTERVAL;
            self.interval_min = LATER_CHUNK_REPORT_INTERVAL;
        }
        let mut work = pin!(work);
        let mut previous = start.done;
        loop {
            if let Ok(result) = tokio::time::timeout(WRITE_POLL_INTERVAL, &mut work).await {
                return result;
            }
            let done = position();
            if done < previous && matches!(start.activity, Activity::Copy { .. }) {
                // A local copy ends with a second pass that reads the disk back.
                start.activity = Activity::Compare;
                self = Self::new(self.output, self.instance);
            }
            previous = done;
            if done > start.done {
                let elapsed = self.started_at.elapsed();
                self.report(Progress { done, ..start }.with_rate(done - start.done, elapsed));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_runtime::{Platform, System, simulate};

    use super::*;
    use crate::services::testing::kill;
    use crate::services::testing::new_system;
    use crate::services::testing::path;

    const WEB: InstanceUuid = InstanceUuid(uuid::Uuid::nil());

    fn start(system: &System) -> ActorHandle<CallOutput> {
        let output = ActorHandle::<CallOutput>::default();
        output.spawn(system, &path("/node"), "output", CallOutput::default).expect("spawned");
        output
    }

    #[test]
    fn overflow_keeps_the_last_lines_and_marks_the_gap() {
        let mut output = CallOutput::default();
        for number in 0..100 {
            output.push_line(WEB, &number.to_string());
        }
        let (lines, _) = output.take(WEB);
        assert_eq!([&lines[0], &lines[1], &lines[40]], ["(some lines are left out)", "60", "99"]);
        assert!(output.take(WEB).0.is_empty());
    }

    #[test]
    fn an_hour_of_work_has_few_reports() {
        simulate(async {
            let system = new_system(Platform::simulated(1));
            let output = start(&system);
            let mut reporter = Reporter::new(&output, WEB);
            let mut reported = Vec::new();
            for second in 0..3600 {
                reporter.report(Progress::new(Activity::Download, second, 3600));
                reported.extend(output.take(WEB).await.1.map(|progress| progress.done));
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            assert_eq!(reported[..4], [1, 3, 7, 14]);
            assert!((20..30).contains(&reported.len()), "{reported:?}");
        });
    }

    #[test]
    fn output_continues_after_a_failure_of_the_actor() {
        simulate(async {
            let system = new_system(Platform::simulated(1));
            let output = start(&system);
            output.push_lines(WEB, vec!["before".to_owned()]);
            assert_eq!(output.take(WEB).await.0, ["before"]);
            kill(&system, "/node/output").await;
            output.push_lines(WEB, vec!["after".to_owned()]);
            assert_eq!(output.take(WEB).await.0, ["after"]);
        });
    }

    #[test]
    fn a_long_write_reports_its_position() {
        simulate(async {
            let system = new_system(Platform::simulated(1));
            let output = start(&system);
            let write = async {
                stall::set_write_position(25);
                tokio::time::sleep(Duration::from_secs(1)).await;
            };
            let nothing_done = Progress::new(Activity::Copy { disk: 0 }, 0, 100);
            let tracked = Reporter::new(&output, WEB).track_writes(nothing_done, write);
            stall::run_unless_stalled(Duration::from_secs(60), tracked).await.expect("finishes");
            assert_eq!(output.take(WEB).await.1.map(|progress| progress.done), Some(25));
        });
    }
}
