//! `gantry cluster verify`

use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{BatchPosition, follow, run_one};
use gantry_framework::options::{DryRunArgs, JobArgs, PriorityArgs, SubmitArgs};
use gantry_framework::output::time::format_log_time;
use gantry_model::jobs::follow_up_jobs;
use gantry_model::names::GroupName;
use gantry_model::opcodes::{ClusterVerify, ClusterVerifyGroup, OpRequest, Operation};
use gantry_model::verify::{Code, ReportOptions, SkippableCheck, VerifyReportPart};
use gantry_model::verify::{VerifyReport, format_age};
use serde_json::json;

use super::findings::{format_finding, sort_findings};

/// Check the health of the cluster
///
/// The master checks the cluster whenever something changes, so the answer comes at once, even
/// while jobs run. Each finding says what to do and when it was first seen. Nodes with findings are
/// examined again first; the results of the others are at most five minutes old. The exit code is 1
/// if there is an error.
///
/// Example: gantry cluster verify --error-codes
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Examine all nodes now and run the cluster-verify hooks; waits for running jobs
    #[arg(long)]
    live: bool,
    /// Check only this node group
    #[arg(short = 'g', long, value_name = "GROUP")]
    node_group: Option<GroupName>,
    /// Print findings as TYPE:CODE:OBJECT_TYPE:NAME:TEXT
    #[arg(long)]
    error_codes: bool,
    /// Report errors with this code, such as ENODEN1, as warnings; can be repeated
    #[arg(short = 'I', long, value_name = "CODE", value_parser = parse_error_code)]
    ignore_errors: Vec<Code>,
    /// Do not check whether each node could fail
    #[arg(long)]
    no_nplus1_mem: bool,
    /// Do not give advice on hypervisor parameters
    #[arg(long)]
    no_hv_param_assessment: bool,
    /// Show when each node was examined
    #[arg(short, long)]
    verbose: bool,
    /// Make up an error of each code, to test programs that read the output
    #[arg(long)]
    debug_simulate_errors: bool,
    /// Ignored: Gantry does not use ssh
    #[arg(long)]
    verify_ssh_clutter: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    priority: PriorityArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("it is no error code; --error-codes shows the code of each finding")]
pub(super) struct UnknownCode;

pub(super) fn parse_error_code(word: &str) -> Result<Code, UnknownCode> {
    Code::from_word(word).ok_or(UnknownCode)
}

/// Runs an opcode that submits one job per node group, and returns the results of those jobs. Each
/// job consists of a single `O`.
pub(super) async fn run_for_groups<O: Operation>(
    ctx: &mut Context<'_>,
    request: OpRequest,
) -> Result<Vec<O::Output>, CommandError> {
    let end = run_one(ctx, request, SubmitArgs::default()).await?;
    let jobs: Vec<_> = end.iter().flat_map(|end| &end.results).flat_map(follow_up_jobs).collect();
    if !jobs.is_empty() {
        let numbers: Vec<String> = jobs.iter().map(ToString::to_string).collect();
        ctx.print_line(&format!("Submitted jobs {}", numbers.join(", ")))?;
    }
    let client = ctx.client().await?;
    let mut ends = Vec::new();
    for job in jobs {
        ctx.print_line(&format!("Waiting for job {job} ..."))?;
        ends.push(follow(ctx, &client, job, BatchPosition::SINGLE, false).await?);
    }
    ctx.set_document(json!({"jobs": Vec::from_iter(ends.iter().map(|end| end.to_json()))}));
    let mut results = Vec::new();
    for end in ends {
        results.extend(end.into_result()?.output::<O>()?);
    }
    Ok(results)
}

/// Unless `is_good`, returns an error that exits with 1 and prints nothing.
pub(super) fn fail_silently_unless(is_good: bool) -> Result<(), CommandError> {
    if is_good {
        Ok(())
    } else {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let skips = [
        args.no_nplus1_mem.then_some(SkippableCheck::NplusoneMem),
        args.no_hv_param_assessment.then_some(SkippableCheck::HvparamAssessment),
    ];
    let op = ClusterVerify {
        group_name: args.node_group,
        debug_simulate_errors: args.debug_simulate_errors,
        error_codes: args.error_codes,
        ignore_errors: args.ignore_errors,
        verbose: args.verbose,
        skip_checks: skips.into_iter().flatten().collect(),
    };
    if !args.live && !args.dry_run.dry_run {
        return show_current(ctx, op).await;
    }
    let job =
        JobArgs { submit: SubmitArgs::default(), dry_run: args.dry_run, priority: args.priority };
    let request = ctx.request(op, &job.op_options());
    fail_silently_unless(
        !run_for_groups::<ClusterVerifyGroup>(ctx, request).await?.contains(&false),
    )
}

fn print_findings(ctx: &mut Context<'_>, verdict: &VerifyReport) -> Result<(), CommandError> {
    let findings = sort_findings(verdict);
    if findings.is_empty() {
        ctx.print_line("No problems were found.")?;
    }
    for finding in findings {
        ctx.print_message(&format_finding(finding))?;
        if let Some(since) = finding.since {
            let cause = finding.cause.as_ref().map(|cause| format!(", after: {cause}"));
            let age = format_age(since, verdict.now);
            ctx.print_line(&format!("  first seen {age} ago{}", cause.unwrap_or_default()))?;
        }
    }
    for note in verdict.parts.iter().flat_map(|part| part.notes.iter().chain(&part.assessment)) {
        ctx.print_message(&format!("note: {note}"))?;
    }
    Ok(())
}

async fn show_current(ctx: &mut Context<'_>, op: ClusterVerify) -> Result<(), CommandError> {
    let mut verdict = ctx.client().await?.query_health(op.group_name).await?;
    let wording = ReportOptions {
        error_codes: op.error_codes,
        ignored: &op.ignore_errors,
        skipped: &op.skip_checks,
        verbose: op.verbose,
        simulate_errors: op.debug_simulate_errors,
    };
    for part in &mut verdict.parts {
        wording.apply(part);
    }
    if ctx.json() {
        ctx.set_document(json!(verdict));
    } else if ctx.dialect == Dialect::Gantry && !op.verbose && !op.error_codes {
        print_findings(ctx, &verdict)?;
    } else {
        let time = format_log_time(verdict.now, &(ctx.io.time_zone)());
        for line in verdict.parts.iter().flat_map(|part| wording.format_part(part, verdict.now)) {
            ctx.print_message(&format!("{time} {line}"))?;
        }
    }
    fail_silently_unless(verdict.parts.iter().all(VerifyReportPart::is_healthy))
}
