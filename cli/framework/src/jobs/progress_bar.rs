//! Turns the progress reports in a job's log into the text of a progress bar.
//!
//! indicatif only renders the bar. Its own estimates use the times of its updates, which are wrong
//! if log lines arrive late or all at once, so the rate comes from the timestamps of the reports.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::Timestamp;
use indicatif::{BinaryBytes, HumanDuration, ProgressDrawTarget, ProgressStyle, TermLike};
use parking_lot::Mutex;

const TEMPLATE: &str = "{prefix} [{wide_bar}] {msg}";

/// The total width of the spaces and brackets in [`TEMPLATE`].
const PUNCTUATION_WIDTH: usize = 4;

/// The minimum width of the bar. A narrower bar would show too little, so it is left out.
const BAR_WIDTH_MIN: usize = 5;

/// The shortest time over which a rate is measured.
const RATE_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// For how many intervals between reports the bar advances without one. It is more than 1 because
/// the intervals grow; a higher value would hide a stall for longer.
const EXTRAPOLATED_INTERVALS_MAX: u32 = 3;

/// The state of the activity that a job has reported last.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProgressBar {
    progress: Progress,
    /// Bytes or objects per second.
    rate: Option<f64>,
    /// The time and the amount of the report from which the next rate is measured.
    measured_at: Timestamp,
    measured_done: u64,
    /// What had been sent by then. It exceeds the amount if a guest changes what was sent.
    measured_sent: u64,
    /// Whether that has happened, so that the remaining time is unknown.
    is_resending: bool,
    /// The longest time over which a rate has been measured.
    interval_max: Duration,
}

impl ProgressBar {
    /// Starts a bar with the first report of an activity. It has a rate if the node has estimated
    /// the remaining time.
    pub(super) fn new(progress: Progress, reported_at: Timestamp) -> Self {
        let measured_sent = progress.done;
        let progress = apply_remaining(progress);
        let rate = match (progress.total, progress.seconds_left) {
            (Some(total), Some(seconds @ 1..)) => {
                Some(total.saturating_sub(progress.done) as f64 / seconds as f64)
            }
            _ => None,
        };
        Self {
            progress,
            rate,
            measured_at: reported_at,
            measured_done: progress.done,
            measured_sent,
            is_resending: false,
            interval_max: Duration::ZERO,
        }
    }

    /// Applies the next report. Another activity, or one that has started over, gets a new bar.
    pub(super) fn update(&mut self, progress: Progress, reported_at: Timestamp) {
        let sent = progress.done;
        let previous =
            if progress.remaining.is_some() { self.measured_sent } else { self.progress.done };
        if progress.activity != self.progress.activity || sent < previous {
            *self = Self::new(progress, reported_at);
            return;
        }
        let progress = apply_remaining(progress);
        self.is_resending |= progress.done < self.progress.done;
        self.progress = progress;
        let elapsed = Duration::from_micros(reported_at.micros_since(self.measured_at));
        // Reports are logged with some delay, which would distort the rate of a short interval.
        if elapsed >= RATE_INTERVAL_MIN.max(self.interval_max / 2) {
            let amount = progress
                .done
                .saturating_sub(self.measured_done)
                .max(sent.saturating_sub(self.measured_sent));
            self.measured_sent = sent;
            self.rate = Some(amount as f64 / elapsed.as_secs_f64());
            self.measured_at = reported_at;
            self.measured_done = progress.done;
            self.interval_max = self.interval_max.max(elapsed);
        }
    }

    /// Estimates the state at `age` after the last report. The estimate stops advancing when the
    /// next report is overdue, and never reaches the total.
    pub(super) fn extrapolate(mut self, age: Duration) -> Self {
        let Some(rate) = self.rate.filter(|rate| *rate > 0.0 && !self.is_resending) else {
            return self;
        };
        let age = age.min(self.interval_max * EXTRAPOLATED_INTERVALS_MAX);
        let mut amount = (rate * age.as_secs_f64()) as u64;
        if let Some(total) = self.total() {
            amount = amount.min(total.saturating_sub(self.progress.done) / 10 * 9);
        }
        self.progress.done = self.progress.done.saturating_add(amount);
        if let Some(seconds @ 1..) = self.progress.seconds_left {
            self.progress.seconds_left = Some(seconds.saturating_sub(age.as_secs()).max(1));
        }
        self
    }

    /// Returns a line of at most `width` characters that starts with `prefix`. If space is short,
    /// the bar is left out first, and then the figures, from the right.
    pub(super) fn render(&self, prefix: &str, width: u16) -> String {
        let label = format!("{prefix}{}", describe(self.progress.activity));
        let mut figures = self.format_figures();
        let message = figures.join(", ");
        let width_with_bar = label.len() + PUNCTUATION_WIDTH + BAR_WIDTH_MIN + message.len();
        if let Some(total) = self.total()
            && width_with_bar <= usize::from(width)
        {
            let screen = CapturedLine { width, text: Arc::default() };
            let target = ProgressDrawTarget::term_like(Box::new(screen.clone()));
            let style = ProgressStyle::with_template(TEMPLATE).expect("the template is valid");
            let bar = indicatif::ProgressBar::with_draw_target(Some(total), target)
                .with_style(style.progress_chars("=> "))
                .with_prefix(label)
                .with_message(message)
                .with_position(self.progress.done.min(total));
            bar.force_draw();
            return screen.text.lock().trim_end().to_owned();
        }
        while !figures.is_empty() {
            let line = format!("{label}: {}", figures.join(", "));
            if line.len() <= usize::from(width) {
                return line;
            }
            figures.pop();
        }
        label.chars().take(usize::from(width)).collect()
    }

    /// The total, if it is known. Hypervisors report 0 until they know it.
    fn total(&self) -> Option<u64> {
        self.progress.total.filter(|total| *total > 0)
    }

    /// The amount, followed by the rate and the remaining time if they are known.
    fn format_figures(&self) -> Vec<String> {
        let done = self.format_amount(self.progress.done);
        let amount = match self.total() {
            Some(total) if self.progress.done > total => {
                let resent = self.format_amount(self.progress.done - total);
                format!("{} + {resent} resent", self.format_amount(total))
            }
            Some(total) => format!("{done}/{}", self.format_amount(total)),
            None => done,
        };
        let unit = if self.progress.activity.counts_bytes() { "" } else { " objects" };
        let mut figures = vec![format!("{amount}{unit}")];
        if let Some(rate) = self.rate {
            if self.progress.activity.counts_bytes() {
                figures.push(format!("{}/s", BinaryBytes(rate as u64)));
            } else {
                figures.push(format!("{rate:.1}{unit}/s"));
            }
        }
        if self.is_resending {
            figures.push("resending changes".to_owned());
        } else if let Some(seconds) = self.seconds_left() {
            figures.push(format!("{:#} left", HumanDuration(Duration::from_secs(seconds))));
        }
        figures
    }

    fn format_amount(&self, amount: u64) -> String {
        if self.progress.activity.counts_bytes() {
            BinaryBytes(amount).to_string()
        } else {
            amount.to_string()
        }
    }

    /// The remaining time: the node's estimate, or else an estimate from the rate.
    fn seconds_left(&self) -> Option<u64> {
        let remaining = self.total()?.saturating_sub(self.progress.done);
        if remaining == 0 {
            // An estimate of 0 would stay on the screen for as long as a guest's memory is resent.
            return self.progress.seconds_left.filter(|seconds| *seconds > 0);
        }
        self.progress.seconds_left.or_else(|| {
            let rate = self.rate.filter(|rate| *rate > 0.0)?;
            Some((remaining as f64 / rate).ceil() as u64)
        })
    }
}

/// Counts everything as done that does not remain, such as zero pages that a migration skips.
fn apply_remaining(progress: Progress) -> Progress {
    match (progress.total, progress.remaining) {
        (Some(total), Some(remaining)) => {
            Progress { done: total.saturating_sub(remaining), ..progress }
        }
        _ => progress,
    }
}

/// Says what is being done. The text is ASCII, so its length is also its width.
fn describe(activity: Activity) -> String {
    match activity {
        Activity::Wipe { disk } => format!("Wiping disk {disk}"),
        Activity::Copy { disk } => format!("Copying disk {disk}"),
        Activity::Resync { disk } => format!("Syncing disk {disk}"),
        Activity::Dump { disk } => format!("Transferring disk {disk}"),
        Activity::Replication => "Updating the replica".to_owned(),
        Activity::LiveCopy => "Copying disks".to_owned(),
        Activity::Compare => "Comparing disks".to_owned(),
        Activity::Migration => "Migrating memory".to_owned(),
        Activity::Download => "Downloading".to_owned(),
        Activity::Backup => "Backing up".to_owned(),
        Activity::Restore => "Restoring".to_owned(),
        Activity::RepositoryScan => "Scanning repository".to_owned(),
    }
}

/// A terminal for indicatif that records what is drawn, so that the context can write it. It is
/// drawn on only once, so there is no cursor to move and nothing to clear.
#[derive(Clone, Debug)]
struct CapturedLine {
    width: u16,
    text: Arc<Mutex<String>>,
}

impl TermLike for CapturedLine {
    fn width(&self) -> u16 {
        self.width
    }

    fn move_cursor_up(&self, _n_lines: usize) -> io::Result<()> {
        Ok(())
    }

    fn move_cursor_down(&self, _n_lines: usize) -> io::Result<()> {
        Ok(())
    }

    fn move_cursor_right(&self, _n_columns: usize) -> io::Result<()> {
        Ok(())
    }

    fn move_cursor_left(&self, _n_columns: usize) -> io::Result<()> {
        Ok(())
    }

    fn write_line(&self, text: &str) -> io::Result<()> {
        self.write_str(text)
    }

    fn write_str(&self, text: &str) -> io::Result<()> {
        self.text.lock().push_str(text);
        Ok(())
    }

    fn clear_line(&self) -> io::Result<()> {
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const COPY: Activity = Activity::Copy { disk: 0 };

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000_000)
    }

    /// A bar after two reports that are eight seconds apart.
    fn bar_after(first: Progress, second: Progress) -> ProgressBar {
        let mut bar = ProgressBar::new(first, at(100));
        bar.update(second, at(108));
        bar
    }

    fn half_copied() -> ProgressBar {
        bar_after(Progress::new(COPY, GIB, 4 * GIB), Progress::new(COPY, 2 * GIB, 4 * GIB))
    }

    #[test]
    fn the_first_report_has_no_rate_or_remaining_time() {
        let bar = ProgressBar::new(Progress::new(COPY, GIB, 4 * GIB), at(100));
        assert_eq!(bar.render("", 43), "Copying disk 0 [==>     ] 1.00 GiB/4.00 GiB");
    }

    #[test]
    fn the_rate_and_the_remaining_time_follow_from_the_timestamps() {
        assert_eq!(
            half_copied().render("[2/3] ", 73),
            "[2/3] Copying disk 0 [====>   ] 2.00 GiB/4.00 GiB, 128.00 MiB/s, 16s left"
        );
    }

    #[test]
    fn the_estimate_of_the_node_takes_precedence() {
        let mut bar = half_copied();
        let report = Progress { seconds_left: Some(600), ..Progress::new(COPY, 3 * GIB, 4 * GIB) };
        bar.update(report, at(124));
        assert_eq!(bar.format_figures(), ["3.00 GiB/4.00 GiB", "64.00 MiB/s", "10m left"]);
    }

    #[test]
    fn simultaneous_reports_give_no_rate() {
        let mut bar = ProgressBar::new(Progress::new(COPY, GIB, 4 * GIB), at(100));
        bar.update(Progress::new(COPY, 2 * GIB, 4 * GIB), at(100));
        assert_eq!(bar.format_figures(), ["2.00 GiB/4.00 GiB"]);
    }

    #[test]
    fn a_stalled_copy_has_no_remaining_time() {
        let report = Progress::new(COPY, GIB, 4 * GIB);
        assert_eq!(bar_after(report, report).format_figures(), ["1.00 GiB/4.00 GiB", "0 B/s"]);
    }

    #[test]
    fn another_activity_or_a_restart_resets_the_rate() {
        let mut bar = half_copied();
        bar.update(Progress::new(Activity::Copy { disk: 1 }, 3 * GIB, 4 * GIB), at(116));
        assert_eq!(bar.format_figures(), ["3.00 GiB/4.00 GiB"]);
        let mut bar = half_copied();
        bar.update(Progress::new(COPY, GIB, 4 * GIB), at(116));
        assert_eq!(bar.format_figures(), ["1.00 GiB/4.00 GiB"]);
    }

    #[test]
    fn resent_memory_is_shown_next_to_a_full_bar() {
        let first = Progress::new(Activity::Migration, 4 * GIB, 4 * GIB);
        let second = Progress { done: 5 * GIB, seconds_left: Some(0), ..first };
        assert_eq!(
            bar_after(first, second).render("", 68),
            "Migrating memory [========] 4.00 GiB + 1.00 GiB resent, 128.00 MiB/s"
        );
    }

    #[test]
    fn an_unknown_total_has_no_bar() {
        for total in [None, Some(0)] {
            let first = Progress { total, ..Progress::new(Activity::Download, GIB, 0) };
            let bar = bar_after(first, Progress { done: 2 * GIB, ..first });
            assert_eq!(bar.render("", 78), "Downloading: 2.00 GiB, 128.00 MiB/s");
        }
    }

    #[test]
    fn a_repository_scan_counts_objects() {
        let first = Progress::new(Activity::RepositoryScan, 2_000, 2_020);
        let bar = bar_after(first, Progress { done: 2_004, ..first });
        assert_eq!(bar.format_figures(), ["2004/2020 objects", "0.5 objects/s", "32s left"]);
    }

    #[test]
    fn the_line_fits_any_width() {
        let bar = half_copied();
        assert_eq!(bar.render("", 40), "Copying disk 0: 2.00 GiB/4.00 GiB");
        for width in 0..100 {
            let line = bar.render("", width);
            assert!(line.len() <= usize::from(width), "{width}: {line}");
        }
    }

    #[test]
    fn skipped_zero_pages_count_as_done() {
        let sent = Progress::new(Activity::Migration, GIB / 4, 4 * GIB);
        let first = Progress { remaining: Some(3 * GIB), ..sent };
        let second = Progress { remaining: Some(GIB), ..sent };
        assert_eq!(
            bar_after(first, second).format_figures(),
            ["3.00 GiB/4.00 GiB", "256.00 MiB/s", "4s left"]
        );
        assert_eq!(second.to_string(), "* memory transfer progress: 6.25 %");
    }

    #[test]
    fn a_busy_guest_shows_the_rate_at_which_it_is_sent_and_no_remaining_time() {
        let report = |sent, remaining| Progress {
            remaining: Some(remaining),
            ..Progress::new(Activity::Migration, sent, 4 * GIB)
        };
        assert_eq!(
            bar_after(report(5 * GIB, GIB / 2), report(7 * GIB, GIB)).format_figures(),
            ["3.00 GiB/4.00 GiB", "256.00 MiB/s", "resending changes"]
        );
    }

    #[test]
    fn an_estimate_of_the_node_gives_the_first_report_a_rate() {
        let report = Progress { seconds_left: Some(24), ..Progress::new(COPY, GIB, 4 * GIB) };
        assert_eq!(
            ProgressBar::new(report, at(100)).format_figures(),
            ["1.00 GiB/4.00 GiB", "128.00 MiB/s", "24s left"]
        );
    }

    #[test]
    fn the_bar_advances_between_reports_but_not_to_the_end() {
        let bar = half_copied().extrapolate(Duration::from_secs(4));
        assert_eq!(bar.format_figures(), ["2.50 GiB/4.00 GiB", "128.00 MiB/s", "12s left"]);
        let bar = half_copied().extrapolate(Duration::from_secs(3_600));
        assert_eq!(bar.format_figures()[0], "3.80 GiB/4.00 GiB");
    }

    #[test]
    fn the_bar_stops_when_a_report_is_overdue() {
        let bar = bar_after(Progress::new(COPY, 0, 100 * GIB), Progress::new(COPY, GIB, 100 * GIB));
        assert_eq!(bar.extrapolate(Duration::from_secs(3_600)).progress.done, 4 * GIB);
    }
}
