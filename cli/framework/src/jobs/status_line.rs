//! The status line that a terminal shows while a command waits for a job.
//!
//! [`Context`] draws the line and clears it before other output. It is disabled with `--json` and
//! if stderr is not a terminal. While the job reports progress, the line is a progress bar.

use std::time::Duration;

use gantry_model::ids::JobId;
use gantry_model::jobs::LogLine;
use gantry_model::opcodes::JobStatus;
use gantry_model::rpc::progress::Progress;
use tokio::time::{Instant, sleep_until};

use super::progress_bar::ProgressBar;
use crate::context::Context;
use crate::error::CommandError;

/// Interval between redraws, and the delay before the first. A shorter interval would flicker for
/// jobs that finish immediately; a longer one leaves users wondering.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// A job's position in a batch, shown as `[2/3]`.
#[derive(Clone, Copy, Debug)]
pub struct BatchPosition {
    /// The job's number within the batch, starting at 1.
    pub nth: usize,
    pub n_jobs: usize,
}

impl BatchPosition {
    /// The position of a job that is not part of a batch.
    pub const SINGLE: Self = Self { nth: 1, n_jobs: 1 };
}

/// A progress bar for work that the command does itself.
#[derive(Default)]
pub struct LocalProgress(Option<ProgressBar>);

impl LocalProgress {
    /// Redraws the bar, if stderr is a terminal.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub fn show(&mut self, ctx: &mut Context<'_>, progress: Progress) -> Result<(), CommandError> {
        if !ctx.io.stderr_is_terminal || ctx.json() {
            return Ok(());
        }
        let now = (ctx.io.now)();
        let bar = self.0.get_or_insert_with(|| ProgressBar::new(progress, now));
        bar.update(progress, now);
        let text = bar.render("", ctx.status_width());
        ctx.show_status(&text)
    }
}

/// Decides when to redraw the status line, and formats it.
pub(super) struct StatusLine {
    started: Instant,
    next_redraw: Instant,
    is_enabled: bool,
    /// Set while the last line of the log is a progress report.
    bar: Option<ProgressBar>,
    /// When the last line of the log arrived.
    recorded_at: Instant,
}

impl StatusLine {
    /// The line first appears after [`REDRAW_INTERVAL`]. It never appears if `quiet` is set.
    pub(super) fn begin(ctx: &Context<'_>, quiet: bool) -> Self {
        let started = Instant::now();
        let is_enabled = ctx.io.stderr_is_terminal && !ctx.json() && !quiet;
        Self {
            started,
            next_redraw: started + REDRAW_INTERVAL,
            is_enabled,
            bar: None,
            recorded_at: started,
        }
    }

    /// Takes note of the next line of the job's log. A progress report updates the bar, and any
    /// other line removes it.
    pub(super) fn record(&mut self, line: &LogLine) {
        match line.progress.as_deref() {
            Some(progress) if self.is_enabled => match &mut self.bar {
                Some(bar) => bar.update(*progress, line.at),
                None => self.bar = Some(ProgressBar::new(*progress, line.at)),
            },
            _ => self.bar = None,
        }
        self.recorded_at = Instant::now();
        if self.has_bar() {
            self.next_redraw = self.recorded_at;
        }
    }

    /// Whether the line that was recorded last is shown as a bar.
    pub(super) fn has_bar(&self) -> bool {
        self.bar.is_some()
    }

    /// Completes when the line should be redrawn, or never if it is disabled.
    pub(super) async fn wait_until_due(&self) {
        if self.is_enabled {
            sleep_until(self.next_redraw).await;
        } else {
            std::future::pending::<()>().await;
        }
    }

    /// Shows the job's progress bar, or else its current status.
    ///
    /// # Errors
    /// `Failure::Stream` if the write fails.
    pub(super) fn draw(
        &mut self,
        ctx: &mut Context<'_>,
        job: JobId,
        position: BatchPosition,
        status: Option<JobStatus>,
        waits_for: Option<&str>,
    ) -> Result<(), CommandError> {
        let BatchPosition { nth, n_jobs } = position;
        let prefix = if n_jobs > 1 { format!("[{nth}/{n_jobs}] ") } else { String::new() };
        self.next_redraw = Instant::now() + REDRAW_INTERVAL;
        if let Some(bar) = &self.bar {
            let text =
                bar.extrapolate(self.recorded_at.elapsed()).render(&prefix, ctx.status_width());
            return ctx.show_status(&text);
        }
        let status = status.map_or("submitted", |status| status.as_str());
        let suffix = waits_for.map(|reason| format!(" for {reason}")).unwrap_or_default();
        let elapsed_s = self.started.elapsed().as_secs();
        let text = format!("{prefix}job {job}: {elapsed_s} s, {status}{suffix}");
        ctx.show_status(&text)
    }
}
