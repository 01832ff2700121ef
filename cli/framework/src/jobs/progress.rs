//! Follows a running job.
//!
//! Prints the job's log lines and a notice if it waits for a long time. On a terminal it also shows
//! a status line.

use std::time::Duration;

use gantry_client::Client;
use gantry_model::errors::Fault;
use gantry_model::ids::JobId;
use gantry_model::jobs::locks::LockRow;
use gantry_model::jobs::{LogKind, LogLine};
use gantry_model::messages::{JOB_WAIT_MAX, JobChange, WaitReason};
use gantry_model::opcodes::{JobStatus, Operation};
use serde_json::{Value, json};

use super::status_line::{BatchPosition, StatusLine};
use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::text::failure_lines;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::output::escape::escape_controls;
use crate::output::json::{fault_document, log_document};
use crate::output::time::format_log_time;

/// How long a job must be silent before a notice says what it is waiting for. A shorter delay would
/// also report jobs that only queue behind a short one; a longer one leaves users wondering.
pub(super) const NOTICE_DELAY: Duration = Duration::from_secs(5);

const _: () = assert!(NOTICE_DELAY.as_secs() < JOB_WAIT_MAX.as_secs());

/// The outcome of a finished job, with its complete log.
#[derive(Clone, Debug)]
pub struct JobEnd {
    pub job: JobId,
    /// Always a final status.
    pub status: JobStatus,
    /// The error, if the job failed or was canceled.
    pub fault: Option<Fault>,
    /// The result of each opcode, if the job succeeded.
    pub results: Vec<Value>,
    pub log: Vec<LogLine>,
}

impl JobEnd {
    /// Converts an unsuccessful job into an error.
    ///
    /// # Errors
    /// [`Failure::Job`] if the job failed, and [`Failure::JobCanceled`] if it was canceled.
    pub fn into_result(self) -> Result<Self, CommandError> {
        match (self.status, self.fault.clone()) {
            (JobStatus::Canceled, fault) => {
                let explanation = fault.and_then(|fault| fault.cancel_explanation());
                let canceled = Failure::JobCanceled { job: self.job, explanation };
                Err(CommandError::new(CommandErrorKind::Failed, canceled))
            }
            (JobStatus::Error, Some(fault)) => Err(CommandError::job(self.job, fault)),
            (JobStatus::Error, None) => {
                let text = format!("job {} failed without an error message", self.job);
                Err(CommandError::new(CommandErrorKind::Internal, Failure::Bug(text)))
            }
            _ => Ok(self),
        }
    }

    /// The result of the job's last opcode, which must be an `O`. `None` after a dry run.
    ///
    /// # Errors
    /// [`Failure::Bug`] if the result does not have the type that `O` defines.
    pub fn output<O: Operation>(&self) -> Result<Option<O::Output>, CommandError> {
        let Some(stored) = self.results.last() else { return Ok(None) };
        O::decode_result(stored).map_err(|error| {
            let text = format!("the result of job {} cannot be read: {error}", self.job);
            CommandError::new(CommandErrorKind::Internal, Failure::Bug(text))
        })
    }

    /// The outcome in the format of `--json`.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({
            "job": self.job,
            "status": self.status.as_str(),
            "results": self.results,
            "fault": self.fault.as_ref().map(fault_document),
            "log": log_document(&self.log),
        })
    }
}

/// Whether the job succeeded.
#[must_use]
pub fn is_success(end: &JobEnd) -> bool {
    end.status == JobStatus::Success
}

/// The job's error message without hints. Empty if the job succeeded.
pub fn job_error_message(end: JobEnd, dialect: Dialect) -> String {
    match end.into_result() {
        Ok(_) => String::new(),
        Err(error) => failure_lines(&error.error, dialect).join("\n"),
    }
}

/// Describes the job that holds a lock for which `job` is waiting.
pub fn find_blocker(locks: &[LockRow], job: JobId) -> Option<String> {
    let awaited =
        locks.iter().filter(|lock| lock.pending.iter().any(|(_, jobs)| jobs.contains(&job)));
    let holder = awaited.flat_map(|lock| &lock.owners).find(|owner| **owner != job)?;
    Some(format!("a lock that job {holder} holds"))
}

/// Waits until a job finishes.
///
/// Unless `quiet` is set, it prints the job's log lines and, after a silence, what the job is
/// waiting for. On a terminal, a status line also shows the job's `position` in its batch, and
/// a bar that replaces the log's progress lines unless stdout is redirected.
///
/// # Errors
/// [`Failure::Client`] if the job does not exist or the cluster does not answer, and
/// [`Failure::Stream`] if the output cannot be written. A failed job is not an error.
pub async fn follow(
    ctx: &mut Context<'_>,
    client: &Client,
    job: JobId,
    position: BatchPosition,
    quiet: bool,
) -> Result<JobEnd, CommandError> {
    let detail = if quiet { Detail::Nothing } else { Detail::Log };
    follow_unless_ended(ctx, client, job, position, detail, None).await
}

/// Like [`follow`], for a command that reports its steps itself. Of the log, it prints warnings.
///
/// # Errors
/// As for [`follow`].
pub async fn follow_briefly(
    ctx: &mut Context<'_>,
    client: &Client,
    job: JobId,
) -> Result<JobEnd, CommandError> {
    follow_unless_ended(ctx, client, job, BatchPosition::SINGLE, Detail::Warnings, None).await
}

/// How much of a running job is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Nothing,
    Warnings,
    Log,
}

/// Like [`follow`], but sends no request if the job's outcome is already known as `end`.
pub(super) async fn follow_unless_ended(
    ctx: &mut Context<'_>,
    client: &Client,
    job: JobId,
    position: BatchPosition,
    detail: Detail,
    mut end: Option<JobChange>,
) -> Result<JobEnd, CommandError> {
    let quiet = detail == Detail::Nothing;
    ctx.awaited_job = Some(job);
    let mut watch = client.watch(job);
    let mut notices = Notices::default();
    let mut status_line = StatusLine::begin(ctx, quiet);
    let mut status = None;
    let mut waits_for = None;
    let mut log = Vec::new();
    let mut wait = NOTICE_DELAY;
    let started = tokio::time::Instant::now();
    loop {
        let update = watch.next(wait);
        let next = async { if end.is_some() { Ok(end.take()) } else { update.await } };
        let mut next = std::pin::pin!(next);
        let change = loop {
            tokio::select! {
                biased;
                change = &mut next => break change,
                () = status_line.wait_until_due() => {
                    status_line.draw(ctx, job, position, status, waits_for.as_deref())?;
                }
            }
        };
        let Some(mut change) = change? else { break };
        let is_notice_due = !quiet
            && change.log.is_empty()
            && !notices.waiting
            && started.elapsed() >= NOTICE_DELAY;
        if is_notice_due
            && let Some(WaitReason::Locks { blocker: holder @ None }) = &mut change.waits_for
        {
            // The lock holder is only a detail, so a failed query is ignored.
            *holder = client.query_locks().await.ok().and_then(|locks| find_blocker(&locks, job));
        }
        status = Some(change.status);
        waits_for = change.waits_for.as_ref().map(WaitReason::to_string);
        if !quiet {
            for line in &change.log {
                status_line.record(line);
                if detail == Detail::Warnings {
                    if line.kind == LogKind::Warning {
                        ctx.warn(&format!("Warning: {}", line.text))?;
                    }
                    continue;
                }
                // A pipe or a file gets every line, because scripts may read them.
                if status_line.has_bar() && ctx.io.stdout_is_terminal {
                    continue;
                }
                print_log_line(ctx, line)?;
            }
            if change.log.is_empty() {
                for notice in notices.take_due_notices(job, &change) {
                    ctx.warn(&notice)?;
                }
            }
        }
        // Once the last notice has been printed, there is no need to wake up early.
        wait = if notices.is_done() { JOB_WAIT_MAX } else { NOTICE_DELAY };
        log.extend(change.log);
        if change.status.is_final() {
            ctx.awaited_job = None;
            if status_line.has_bar() {
                ctx.clear_status()?;
            }
            let JobChange { status, fault, results, .. } = change;
            return Ok(JobEnd { job, status, fault, results, log });
        }
    }
    let text = format!("the watch of job {job} ended before the job");
    Err(CommandError::new(CommandErrorKind::Internal, Failure::Bug(text)))
}

/// Prints one line of a job's log.
///
/// # Errors
/// [`Failure::Stream`] if it cannot be written.
pub fn print_log_line(ctx: &mut Context<'_>, line: &LogLine) -> Result<(), CommandError> {
    let text = line_text(line).split('\n').map(escape_controls).collect::<Vec<_>>().join("\n");
    if ctx.dialect == Dialect::Ganeti {
        let time = format_log_time(line.at, &(ctx.io.time_zone)());
        return ctx.print_line(&format!("{time} {text}"));
    }
    match text.strip_prefix(" - WARNING: ") {
        Some(warning) => ctx.warn(&format!("warning: {warning}")),
        None if line.kind == LogKind::DelayTest => ctx.print_line(&escape_controls(&line.text)),
        None => ctx.print_message(text.trim_start_matches(" - INFO: ").trim_start_matches("* ")),
    }
}

/// Formats a log line with the prefix for its kind.
fn line_text(line: &LogLine) -> String {
    match line.kind {
        LogKind::Message => line.text.clone(),
        LogKind::Info => format!(" - INFO: {}", line.text),
        LogKind::Warning => format!(" - WARNING: {}", line.text),
        // Formatted as a Python list, because programs parse it.
        LogKind::DelayTest => format!("['{}']", line.text),
    }
}

/// Tracks which notices have been printed, so that each appears only once.
#[derive(Debug, Default)]
struct Notices {
    last_status: Option<JobStatus>,
    queued: bool,
    waiting: bool,
}

impl Notices {
    fn is_done(&self) -> bool {
        self.waiting
    }

    /// Returns the notices to print if the job's status has not changed since the last call.
    fn take_due_notices(&mut self, job: JobId, change: &JobChange) -> Vec<String> {
        let is_unchanged = self.last_status == Some(change.status);
        self.last_status = Some(change.status);
        if !is_unchanged {
            return Vec::new();
        }
        let mut lines = Vec::new();
        if change.status == JobStatus::Queued && !self.queued {
            self.queued = true;
            lines.push(format!("Job {job} is waiting in queue"));
            if let Some(reason @ WaitReason::Migrations { .. }) = &change.waits_for {
                lines.push(format!("Job {job} is waiting for {reason}"));
            }
        }
        if change.status == JobStatus::Running
            && !self.waiting
            && let Some(reason) = &change.waits_for
        {
            self.waiting = true;
            lines.push(format!("Job {job} is waiting for {reason}"));
        }
        if change.status == JobStatus::Waiting && !self.waiting {
            self.waiting = true;
            // Ganeti's message, which would be wrong if the job already has its locks.
            if !matches!(change.waits_for, Some(WaitReason::Answers { .. })) {
                lines.push(format!("Job {job} is trying to acquire all necessary locks"));
            }
            if let Some(reason) = &change.waits_for {
                lines.push(format!("Job {job} is waiting for {reason}"));
            }
        }
        lines
    }
}
