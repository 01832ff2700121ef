//! Runs a command on several jobs, selected by number or by status, and reports each outcome.

use futures_util::future::BoxFuture;
use gantry_client::views::JobView;
use gantry_client::{Client, ClientError, View as _};
use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::{ListArgs, UnitsArgs};
use gantry_framework::output::cells::format_query_table;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::messages::CancelOutcome;
use gantry_model::opcodes::JobStatus;
use gantry_model::query::Resource;
use serde_json::json;

use super::list::DEFAULT_FIELDS;
use super::{is_unknown, parse_job_id};

/// Arguments that select the jobs to act on.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct JobSelectionArgs {
    /// Job numbers
    #[arg(value_name = "JOB", value_parser = parse_job_id)]
    jobs: Vec<JobId>,
    /// Select jobs that have not started yet or are being canceled
    #[arg(long, group = "state")]
    pending: bool,
    /// Select queued jobs
    #[arg(long, group = "state")]
    queued: bool,
    /// Select jobs that are waiting for locks or nodes
    #[arg(long, group = "state")]
    waiting: bool,
    /// Do not ask for confirmation if jobs are selected by state
    #[arg(short, long)]
    force: bool,
}

/// The outcome for one job: whether the action succeeded, and the message to print.
pub(super) type ActionOutcome = (bool, String);

impl JobSelectionArgs {
    fn states(&self) -> &'static [JobStatus] {
        if self.pending {
            &[JobStatus::Queued, JobStatus::Waiting, JobStatus::Canceling]
        } else if self.queued {
            &[JobStatus::Queued]
        } else if self.waiting {
            &[JobStatus::Waiting]
        } else {
            &[]
        }
    }

    /// Returns the selected jobs. A selection by status needs confirmation, unless it is forced.
    async fn select_jobs(
        &self,
        ctx: &mut Context<'_>,
        question: &str,
    ) -> Result<Vec<JobId>, CommandError> {
        let states = self.states();
        if states.is_empty() != self.jobs.is_empty() {
            return if states.is_empty() {
                Ok(self.jobs.clone())
            } else {
                self.select_by_status(ctx, states, question).await
            };
        }
        Err(CommandError::argument(
            "Either a status filter or job ID(s) must be specified and never both",
        ))
    }

    async fn select_by_status(
        &self,
        ctx: &mut Context<'_>,
        states: &[JobStatus],
        question: &str,
    ) -> Result<Vec<JobId>, CommandError> {
        let client = ctx.client().await?;
        let mut table = client.query(Resource::Job, &DEFAULT_FIELDS, &[]).await?;
        let jobs = JobView::from_table(&table)?;
        let ids: Vec<JobId> =
            jobs.iter().filter(|job| states.contains(&job.status)).map(|job| job.id).collect();
        let mut row_jobs = jobs.iter();
        table.rows.retain(|_| row_jobs.next().is_some_and(|job| states.contains(&job.status)));
        if ids.is_empty() {
            let text = "No jobs with the requested status have been found";
            return Err(Fault::new(FaultCode::WrongState, text).into());
        }
        if !self.force {
            let style = ListArgs::default().style(UnitsArgs::default(), ctx);
            for line in format_query_table(&table, &style) {
                ctx.print_line(&line)?;
            }
            if !confirm(ctx, question, "Do it for all of them").await? {
                let kind = CommandErrorKind::ConfirmationNeeded;
                let declined = CommandError::new(kind, Failure::Declined);
                return Err(declined.hint("use --force to skip the question"));
            }
        }
        Ok(ids)
    }
}

/// Applies `action` to each selected job and prints the outcome. As in Ganeti, an unknown job is
/// reported as not being in the queue, and the remaining jobs are still processed.
///
/// # Errors
/// Fails if the selection is invalid, empty or not confirmed, or if a request fails. Returns
/// `Failure::SomeJobs` if the action did not succeed for every job.
pub(super) async fn apply_to_selected(
    ctx: &mut Context<'_>,
    selection: &JobSelectionArgs,
    question: &str,
    action: impl Fn(Client, JobId) -> BoxFuture<'static, Result<ActionOutcome, ClientError>>,
) -> Result<(), CommandError> {
    let jobs = selection.select_jobs(ctx, question).await?;
    let client = ctx.client().await?;
    let n_jobs = jobs.len();
    let mut documents = Vec::new();
    let mut n_failed = 0;
    for job in jobs {
        let (success, text) = match action(client.clone(), job).await {
            Err(error) if is_unknown(&error) => (false, CancelOutcome::AlreadyFinished.text(job)),
            outcome => outcome?,
        };
        n_failed += usize::from(!success);
        ctx.print_line(&text)?;
        documents.push(json!({"job": job, "success": success, "text": text}));
        ctx.set_document(json!({"jobs": documents}));
    }
    match n_failed {
        0 => Ok(()),
        n_failed => {
            let failure = Failure::SomeJobs { n_failed, n_jobs, unknown: None };
            Err(CommandError::new(CommandErrorKind::Failed, failure))
        }
    }
}
