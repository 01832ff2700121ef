//! Submits and waits for a batch of jobs, one per object.

use gantry_client::Client;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::Origin;
use gantry_model::jobs::follow_up_jobs;
use gantry_model::messages::JobChange;
use gantry_model::opcodes::{InstanceSetParams, NewJob, OpRequest, ParameterChange};
use gantry_model::query::Resource;
use serde_json::{Value, json};

use super::plan::show_plans;
use super::prefetch::PrefetchedEnds;
use super::progress::{Detail, JobEnd, follow, follow_unless_ended, is_success, job_error_message};
use super::status_line::BatchPosition;
use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::text::rejection_text;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::options::{JobArgs, SubmitArgs};
use crate::output::json::fault_document;

/// Submits one job per name, all at once, and waits for each in turn. If `print_ids` is set, it
/// prints `Submitted jobs ...` first, even for a single job.
///
/// # Errors
/// [`Failure::SomeJobs`] if any job is rejected or fails. Each failure has been printed by then.
pub async fn run_many(
    ctx: &mut Context<'_>,
    requests: Vec<(String, OpRequest)>,
    options: SubmitArgs,
    print_ids: bool,
) -> Result<(), CommandError> {
    let jobs = requests.into_iter().map(|(name, op)| (name, vec![op])).collect();
    run_many_jobs(ctx, jobs, options, print_ids).await
}

/// Like [`run_many`], but each job can have several opcodes.
///
/// # Errors
/// As for [`run_many`].
pub async fn run_many_jobs(
    ctx: &mut Context<'_>,
    requests: Vec<(String, Vec<OpRequest>)>,
    options: SubmitArgs,
    print_ids: bool,
) -> Result<(), CommandError> {
    let (names, jobs): (Vec<String>, Vec<NewJob>) =
        requests.into_iter().map(|(name, ops)| (name, NewJob { ops })).unzip();
    if options.plan {
        return show_plans(ctx, jobs).await;
    }
    let answers = ctx.client().await?.submit(jobs).await?;
    let named = names.into_iter().zip(answers).collect();
    finish_batch(ctx, named, options, print_ids).await
}

/// Submits jobs at once and waits for all of them without showing their logs. For commands that
/// report their own progress.
///
/// # Errors
/// The first failure, after all jobs have finished.
pub async fn run_quietly(
    ctx: &mut Context<'_>,
    jobs: Vec<Vec<OpRequest>>,
) -> Result<Vec<JobEnd>, CommandError> {
    let with_common_fields = |mut op: OpRequest| {
        if op.common.origin == Origin::Program {
            op.common.origin = ctx.origin();
        }
        op.common.reason.splice(..0, ctx.reason());
        op.common.debug_level = ctx.globals.debug.into();
        op
    };
    let jobs = jobs.into_iter().filter(|ops| !ops.is_empty());
    let jobs: Vec<_> =
        jobs.map(|ops| NewJob { ops: ops.into_iter().map(with_common_fields).collect() }).collect();
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    let client = ctx.client().await?;
    let mut ends = Vec::new();
    for answer in client.submit(jobs).await? {
        ends.push(match answer {
            Ok(job) => follow(ctx, &client, job, BatchPosition::SINGLE, true).await?.into_result(),
            Err(fault) => Err(fault.into()),
        });
    }
    ends.into_iter().collect()
}

/// Runs an opcode that submits follow-up jobs, and waits for those too.
///
/// # Errors
/// If the job or one of its follow-up jobs fails.
pub async fn run_with_follow_ups(
    ctx: &mut Context<'_>,
    request: OpRequest,
    options: SubmitArgs,
) -> Result<(), CommandError> {
    match super::run_one(ctx, request, options).await? {
        Some(end) => follow_submitted(ctx, &end).await,
        None => Ok(()),
    }
}

/// Waits for the jobs that a job has submitted.
///
/// # Errors
/// [`Failure::SomeJobs`] if any of them fails.
pub async fn follow_submitted(ctx: &mut Context<'_>, end: &JobEnd) -> Result<(), CommandError> {
    let jobs: Vec<JobId> = end.results.iter().flat_map(follow_up_jobs).collect();
    if jobs.is_empty() {
        return Ok(());
    }
    let ids: Vec<String> = jobs.iter().map(ToString::to_string).collect();
    // A job that is no longer known has no summary.
    let summaries: Vec<Option<Vec<String>>> =
        ctx.client().await?.list_column(Resource::Job, "summary", &ids).await?;
    let dialect = ctx.dialect;
    let names = summaries.into_iter().map(|summary| dialect.name_job(summary.unwrap_or_default()));
    let named = names.chain(std::iter::repeat(String::new())).zip(jobs.into_iter().map(Ok));
    finish_batch(ctx, named.collect(), SubmitArgs::default(), true).await
}

/// Prints the last line of a batch, which scripts written for Ganeti look for. `failure` gets the
/// number of failed jobs. Nothing is printed if the jobs were only submitted, planned or tried.
///
/// # Errors
/// The error in `outcome`.
pub fn print_summary(
    ctx: &mut Context<'_>,
    options: &JobArgs,
    outcome: Result<(), CommandError>,
    success: &str,
    failure: impl FnOnce(usize) -> String,
) -> Result<(), CommandError> {
    if options.takes_effect() && !options.submit.submit {
        match outcome.as_ref().map_err(|error| &*error.error) {
            Ok(()) => ctx.print_line(success)?,
            Err(Failure::SomeJobs { n_failed, .. }) => ctx.print_line(&failure(*n_failed))?,
            Err(_) => {}
        }
    }
    outcome
}

/// The object name and the submission result of each job in a batch.
pub type NamedSubmissions = Vec<(String, Result<JobId, Fault>)>;

/// Waits for each submitted job, or with `--submit` only prints the job IDs.
///
/// # Errors
/// As for [`run_many`].
pub async fn finish_batch(
    ctx: &mut Context<'_>,
    named: NamedSubmissions,
    options: SubmitArgs,
    print_ids: bool,
) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let n_jobs = named.len();
    let mut batch = JobBatch { client, n_failed: 0, documents: Vec::new(), unknown: None };
    // With --submit, each job ID is printed with its name below, as in Ganeti.
    if options.print_jobid && !options.submit {
        for job in named.iter().filter_map(|(_, answer)| answer.as_ref().ok()) {
            ctx.print_line(&job.to_string())?;
        }
    }
    if options.submit {
        batch.print_job_ids(ctx, named)?;
    } else {
        batch.wait(ctx, named, print_ids).await?;
    }
    ctx.set_document(json!({"jobs": batch.documents}));
    match batch.n_failed {
        0 => Ok(()),
        n_failed => {
            let error = Failure::SomeJobs { n_failed, n_jobs, unknown: batch.unknown };
            Err(CommandError::new(CommandErrorKind::Failed, error))
        }
    }
}

struct JobBatch {
    client: Client,
    n_failed: usize,
    documents: Vec<Value>,
    unknown: Option<Fault>,
}

impl JobBatch {
    /// Prints the ID and name of each job.
    fn print_job_ids(
        &mut self,
        ctx: &mut Context<'_>,
        named: NamedSubmissions,
    ) -> Result<(), CommandError> {
        for (name, answer) in named {
            match answer {
                Ok(job) => {
                    ctx.print_line(&format!("{job}: {name}"))?;
                    self.documents.push(json!({"name": name, "job": job, "status": "queued"}));
                }
                Err(fault) => {
                    let text = rejection_text(&fault, ctx.dialect);
                    ctx.warn(&format!("Failure for {name}: {text}"))?;
                    self.record_rejection(&name, &fault);
                }
            }
        }
        Ok(())
    }

    async fn wait(
        &mut self,
        ctx: &mut Context<'_>,
        named: NamedSubmissions,
        print_ids: bool,
    ) -> Result<(), CommandError> {
        let jobs: Vec<JobId> =
            named.iter().filter_map(|(_, answer)| answer.as_ref().ok()).copied().collect();
        if print_ids && !jobs.is_empty() {
            let ids: Vec<String> = jobs.iter().map(ToString::to_string).collect();
            ctx.print_line(&format!("Submitted jobs {}", ids.join(", ")))?;
        }
        let n_jobs = jobs.len();
        let mut prefetched = PrefetchedEnds::new();
        let mut nth = 0;
        for (name, answer) in named {
            match answer {
                Ok(job) => {
                    ctx.print_line(&format!("Waiting for job {job} for {name} ..."))?;
                    ctx.awaited_job = Some(job);
                    let end = prefetched.take_next(&self.client, &jobs[nth..]).await?;
                    nth += 1;
                    self.wait_one(ctx, &name, job, BatchPosition { nth, n_jobs }, end).await?;
                }
                Err(fault) => {
                    let text = rejection_text(&fault, ctx.dialect);
                    ctx.warn(&format!("Failed to submit job for {name}: {text}"))?;
                    self.record_rejection(&name, &fault);
                }
            }
        }
        Ok(())
    }

    async fn wait_one(
        &mut self,
        ctx: &mut Context<'_>,
        name: &str,
        job: JobId,
        position: BatchPosition,
        prefetched: Option<JobChange>,
    ) -> Result<(), CommandError> {
        let end =
            follow_unless_ended(ctx, &self.client, job, position, Detail::Log, prefetched).await?;
        let mut document = end.to_json();
        document["name"] = json!(name);
        self.documents.push(document);
        if is_success(&end) {
            // The job may be of any kind. Only a modification has a result of this type.
            let changes = end.output::<InstanceSetParams>().ok().flatten().unwrap_or_default();
            for names in changes.iter().filter_map(ParameterChange::pending_restart) {
                let names = ctx.dialect.name_parameters(names);
                ctx.print_line(&format!("{name} needs a restart for {names}."))?;
            }
            if ctx.dialect == Dialect::Gantry {
                ctx.print_line(&format!("Job {job} for {name} has succeeded"))?;
            }
            return Ok(());
        }
        self.n_failed += 1;
        if let Some(fault) = &end.fault {
            self.record_unknown_entity(fault);
        }
        let message = job_error_message(end, ctx.dialect);
        ctx.warn(&match ctx.dialect {
            Dialect::Gantry => format!("error: {name}: {message} (job {job})"),
            Dialect::Ganeti => format!("Job {job} for {name} has failed: {message}"),
        })?;
        Ok(())
    }

    fn record_rejection(&mut self, name: &str, fault: &Fault) {
        self.n_failed += 1;
        self.documents.push(json!({"name": name, "fault": fault_document(fault)}));
        self.record_unknown_entity(fault);
    }

    fn record_unknown_entity(&mut self, fault: &Fault) {
        if fault.code == FaultCode::UnknownEntity {
            self.unknown = Some(fault.clone());
        }
    }
}
