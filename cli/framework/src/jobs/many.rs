//! Submits and waits for a batch of jobs, one per object.

use gantry_client::Client;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::follow_ups;
use gantry_model::opcodes::{InstanceSetParams, NewJob, OpRequest, ParameterChange};
use gantry_model::query::Resource;
use serde_json::{Value, json};

use super::plan::show_plans;
use super::progress::{JobEnd, failure_of, follow, is_success};
use super::status_line::Place;
use crate::context::Context;
use crate::error::text::fault_text;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::options::SubmitArgs;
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
    run_named(ctx, jobs, options, print_ids).await
}

/// Like [`run_many`], but each job can have several opcodes.
///
/// # Errors
/// As for [`run_many`].
pub async fn run_named(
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
    end_many(ctx, named, options, print_ids).await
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
            Ok(job) => follow(ctx, &client, job, Place::ALONE, true).await?.into_result(),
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
    let jobs: Vec<JobId> = end.results.iter().flat_map(follow_ups).collect();
    if jobs.is_empty() {
        return Ok(());
    }
    let ids: Vec<String> = jobs.iter().map(ToString::to_string).collect();
    // A job that is no longer known has no summary.
    let summaries: Vec<Option<Vec<String>>> =
        ctx.client().await?.column(Resource::Job, "summary", &ids).await?;
    let names = summaries.into_iter().map(|summary| summary.unwrap_or_default().join(", "));
    let named = names.chain(std::iter::repeat(String::new())).zip(jobs.into_iter().map(Ok));
    end_many(ctx, named.collect(), SubmitArgs::default(), true).await
}

/// The object name and the submission result of each job in a batch.
pub type Submitted = Vec<(String, Result<JobId, Fault>)>;

/// Waits for each submitted job, or with `--submit` only prints the job IDs.
///
/// # Errors
/// As for [`run_many`].
pub async fn end_many(
    ctx: &mut Context<'_>,
    named: Submitted,
    options: SubmitArgs,
    print_ids: bool,
) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let n_jobs = named.len();
    let mut batch = Many { client, n_failed: 0, documents: Vec::new(), unknown: None };
    // With --submit, each job ID is printed with its name below, as in Ganeti.
    if options.print_jobid && !options.submit {
        for job in named.iter().filter_map(|(_, answer)| answer.as_ref().ok()) {
            ctx.say(&job.to_string())?;
        }
    }
    if options.submit {
        batch.show(ctx, named)?;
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

struct Many {
    client: Client,
    n_failed: usize,
    documents: Vec<Value>,
    unknown: Option<Fault>,
}

impl Many {
    /// Prints the ID and name of each job.
    fn show(&mut self, ctx: &mut Context<'_>, named: Submitted) -> Result<(), CommandError> {
        for (name, answer) in named {
            match answer {
                Ok(job) => {
                    ctx.say(&format!("{job}: {name}"))?;
                    self.documents.push(json!({"name": name, "job": job, "status": "queued"}));
                }
                Err(fault) => {
                    ctx.warn(&format!("Failure for {name}: {}", fault_text(&fault)))?;
                    self.refused(&name, &fault);
                }
            }
        }
        Ok(())
    }

    async fn wait(
        &mut self,
        ctx: &mut Context<'_>,
        named: Submitted,
        print_ids: bool,
    ) -> Result<(), CommandError> {
        let ids: Vec<String> = named
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok())
            .map(ToString::to_string)
            .collect();
        if print_ids && !ids.is_empty() {
            ctx.say(&format!("Submitted jobs {}", ids.join(", ")))?;
        }
        let n_jobs = ids.len();
        let mut nth = 0;
        for (name, answer) in named {
            match answer {
                Ok(job) => {
                    nth += 1;
                    self.wait_one(ctx, &name, job, Place { nth, n_jobs }).await?;
                }
                Err(fault) => {
                    let text = fault_text(&fault);
                    ctx.warn(&format!("Failed to submit job for {name}: {text}"))?;
                    self.refused(&name, &fault);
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
        position: Place,
    ) -> Result<(), CommandError> {
        ctx.say(&format!("Waiting for job {job} for {name} ..."))?;
        let end = follow(ctx, &self.client, job, position, false).await?;
        let mut document = end.document();
        document["name"] = json!(name);
        self.documents.push(document);
        if is_success(&end) {
            // The job may be of any kind. Only a modification has a result of this type.
            let changes = end.output::<InstanceSetParams>().ok().flatten().unwrap_or_default();
            for names in changes.iter().filter_map(ParameterChange::pending_restart) {
                ctx.say(&format!("{name} needs a restart for {names}."))?;
            }
            return Ok(());
        }
        self.n_failed += 1;
        if let Some(fault) = &end.fault {
            self.note_unknown(fault);
        }
        ctx.warn(&format!("Job {job} for {name} has failed: {}", failure_of(end)))?;
        Ok(())
    }

    fn refused(&mut self, name: &str, fault: &Fault) {
        self.n_failed += 1;
        self.documents.push(json!({"name": name, "fault": fault_document(fault)}));
        self.note_unknown(fault);
    }

    fn note_unknown(&mut self, fault: &Fault) {
        if fault.code == FaultCode::UnknownEntity {
            self.unknown = Some(fault.clone());
        }
    }
}
