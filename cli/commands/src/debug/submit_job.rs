//! `gantry debug submit-job`

use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{NamedSubmissions, finish_batch};
use gantry_framework::options::{DryRunArgs, OpOptions, Priority, SubmitArgs};
use gantry_framework::parse::number::whole_number;
use gantry_model::opcodes::{NewJob, OpRequest};
use gantry_model::units::Timestamp;
use serde_json::Value;

/// Describes the allowed repeat counts in error messages.
const REPEATS: &str = "a whole number from 1 to 65535";

/// Submit jobs from files with opcodes
///
/// Each file becomes one job. It contains a list of opcodes in JSON: objects with OP_ID and the
/// parameters, as `gantry job info --json` shows them. The common parameters (dry_run, priority,
/// depends, comment, reason) apply unless an option replaces them. If one of the files cannot be
/// read, nothing is submitted.
///
/// Example: gantry debug submit-job --job-repeat 10 startup.json
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Files with opcodes
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Print the job numbers, even if there is only one job
    #[arg(short, long)]
    verbose: bool,
    /// Number of times to repeat the opcodes of each file
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = whole_number::<u16>(1, 65_535, REPEATS))]
    op_repeat: u16,
    /// Number of jobs to submit for each file
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = whole_number::<u16>(1, 65_535, REPEATS))]
    job_repeat: u16,
    /// Print how long the submission and the jobs took
    #[arg(long)]
    timing_stats: bool,
    /// Submit one job after the other instead of all at once
    #[arg(long)]
    each: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    /// Priority of the jobs; overrides the priority in their opcodes
    #[arg(long, value_enum)]
    priority: Option<Priority>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let print_stat = |ctx: &mut Context<'_>, line: &str| {
        if args.timing_stats { ctx.print_line(line) } else { Ok(()) }
    };
    print_stat(ctx, "Loading...")?;
    let jobs = load_jobs(ctx, &args)?;
    let n_ops: usize = jobs.iter().map(|(_, job)| job.ops.len()).sum();
    let n_jobs = jobs.len();
    let started_at = (ctx.io.now)();
    print_stat(ctx, "Submitting...")?;
    let submitted = submit(ctx, jobs, args.each).await?;
    let submitted_at = (ctx.io.now)();
    print_stat(ctx, "Executing...")?;
    let result = finish_batch(ctx, submitted, SubmitArgs::default(), args.verbose).await;
    let finished_at = (ctx.io.now)();
    for line in [
        format!("C:op     {n_ops:4}"),
        format!("C:job    {n_jobs:4}"),
        format!("T:submit {}", format_elapsed(started_at, submitted_at)),
        format!("T:exec   {}", format_elapsed(submitted_at, finished_at)),
        format!("T:total  {}", format_elapsed(started_at, finished_at)),
    ] {
        print_stat(ctx, &line)?;
    }
    result
}

fn format_elapsed(from: Timestamp, to: Timestamp) -> String {
    let micros = to.micros_since(from);
    format!("{}.{:04}", micros / 1_000_000, micros % 1_000_000 / 100)
}

/// Builds the jobs from the files, each with the name under which it is reported.
fn load_jobs(ctx: &Context<'_>, args: &Args) -> Result<Vec<(String, NewJob)>, CommandError> {
    let mut jobs = Vec::new();
    let files: Vec<(&PathBuf, Vec<OpRequest>)> = args
        .files
        .iter()
        .map(|file| Ok((file, read_opcodes(ctx, file, args)?)))
        .collect::<Result<_, CommandError>>()?;
    for number in 0..args.job_repeat {
        for (file, ops) in &files {
            let name = format!("file {}/{number}", file.display());
            jobs.push((
                name,
                NewJob { ops: vec![ops.clone(); usize::from(args.op_repeat)].concat() },
            ));
        }
    }
    Ok(jobs)
}

fn read_opcodes(
    ctx: &Context<'_>,
    file: &Path,
    args: &Args,
) -> Result<Vec<OpRequest>, CommandError> {
    let path = || file.display().to_string();
    let bytes = std::fs::read(file).map_err(|source| {
        let failure = Failure::File { action: "read", path: path(), source };
        CommandError::new(CommandErrorKind::Failed, failure)
    })?;
    let document: Value = serde_json::from_slice(&bytes).map_err(|error| {
        CommandError::argument(format!("{} is not valid JSON: {error}", path()))
    })?;
    let Value::Array(documents) = document else {
        let text = format!("{} is not a list of opcodes", path());
        return Err(CommandError::argument(text).hint("put the opcode in square brackets"));
    };
    let read = |(idx, document)| {
        let request = OpRequest::from_ganeti(document).map_err(|error| {
            CommandError::argument(format!("opcode {idx} of {}: {error}", path()))
        })?;
        Ok(with_options(ctx, request, args))
    };
    documents.iter().enumerate().map(read).collect()
}

/// Applies the command-line options to `request` and extends its reason trail.
fn with_options(ctx: &Context<'_>, request: OpRequest, args: &Args) -> OpRequest {
    let options = OpOptions {
        dry_run: args.dry_run.dry_run || request.common.dry_run,
        priority: args.priority.map_or(request.common.priority, Priority::number),
    };
    let OpRequest { op, mut common } = request;
    let from_options = ctx.request(op, &options);
    common.origin = from_options.common.origin;
    common.reason.extend(from_options.common.reason);
    common.debug_level = common.debug_level.max(from_options.common.debug_level);
    common.dry_run = options.dry_run;
    common.priority = options.priority;
    OpRequest { op: from_options.op, common }
}

async fn submit(
    ctx: &mut Context<'_>,
    jobs: Vec<(String, NewJob)>,
    one_by_one: bool,
) -> Result<NamedSubmissions, CommandError> {
    let client = ctx.client().await?;
    let (names, jobs): (Vec<String>, Vec<NewJob>) = jobs.into_iter().unzip();
    let mut results = Vec::with_capacity(jobs.len());
    if one_by_one {
        for job in jobs {
            results.extend(client.submit(vec![job]).await?);
        }
    } else {
        results = client.submit(jobs).await?;
    }
    Ok(names.into_iter().zip(results).collect())
}
