//! The `gantry workflow info` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::info::Info;
use gantry_framework::output::time::format_time;
use gantry_framework::workflows::next_steps;
use gantry_model::ids::WorkflowId;
use gantry_model::workflows::{WorkflowEvent, WorkflowJob, WorkflowRecord};
use jiff::tz::TimeZone;
use serde_json::json;

use super::parse_workflow_id;

/// Show a workflow: its status, what to do next, its current jobs and its log
///
/// With --json, the output also has the options of the workflow and its exact progress.
///
/// Example: gantry workflow info 3
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Workflow number
    #[arg(value_name = "WORKFLOW", value_parser = parse_workflow_id)]
    workflow: WorkflowId,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let record = ctx.client().await?.query_workflow(args.workflow).await?;
    if ctx.json() {
        let mut document = json!(record);
        document["kind"] = json!(record.spec.kind());
        ctx.set_document(document);
        return Ok(());
    }
    let info = describe(&record, &(ctx.io.time_zone)());
    ctx.print_info(info)
}

fn describe(record: &WorkflowRecord, zone: &TimeZone) -> Info {
    let summary = record.summary();
    let trail = record.job_defaults.reason.iter();
    let trail: Vec<String> =
        trail.map(|reason| format!("{} ({})", reason.text, reason.source)).collect();
    let mut entries = vec![
        ("Workflow", Info::text(summary.id)),
        ("Kind", Info::text(summary.kind.as_str())),
        ("Status", Info::text(summary.status.as_str())),
        ("Progress", Info::text(&summary.progress)),
        ("Reason", Info::words(&trail)),
        ("Started", Info::time(summary.started, zone)),
    ];
    if let Some(ended) = summary.ended {
        entries.push(("Ended", Info::time(ended, zone)));
    }
    if let Some(problem) = &summary.problem {
        entries.push(("Problem", Info::text(&problem.text)));
    }
    let mut log = Vec::new();
    for entry in &record.log {
        log.push(format!("{} {}", format_time(entry.at, zone), describe_event(&entry.event)));
    }
    let jobs: Vec<String> = record.jobs.iter().map(describe_job).collect();
    for (title, lines) in [("What to do", next_steps(&summary)), ("Jobs", jobs), ("Log", log)] {
        if !lines.is_empty() {
            entries.push((title, Info::List(lines.into_iter().map(Info::Text).collect())));
        }
    }
    Info::map(entries)
}

fn describe_job(job: &WorkflowJob) -> String {
    let status = if job.outcome.is_some() { job.error().unwrap_or("success") } else { "not ended" };
    format!("{} for {} ({status})", job.id, job.subject)
}

fn describe_event(event: &WorkflowEvent) -> String {
    match event {
        WorkflowEvent::Message(text) | WorkflowEvent::Warning(text) => text.clone(),
        WorkflowEvent::Jobs(jobs) => {
            let ids: Vec<String> = jobs.iter().map(|job| job.id.to_string()).collect();
            format!("Submitted jobs {}", ids.join(", "))
        }
        WorkflowEvent::CommandEnded { name, run, .. } => {
            format!("The output of the command is in runs/{run} on {name}")
        }
    }
}
