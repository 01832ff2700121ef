//! The `gantry job info` command.

use std::collections::BTreeSet;

use gantry_client::{Client, ClientError};
use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::progress::find_blocker;
use gantry_framework::output::info::Info;
use gantry_framework::output::json::{fault_document, log_document};
use gantry_framework::output::time::format_time_exact;
use gantry_model::ids::JobId;
use gantry_model::jobs::{JobRecord, LogLine, OpRecord};
use gantry_model::units::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::{is_unknown, parse_job_id};

/// Show all details of jobs
///
/// Example: gantry job info 7
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Job numbers
    #[arg(value_name = "JOB", required = true, value_parser = parse_job_id)]
    pub(super) jobs: Vec<JobId>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let jobs = match ctx.dialect {
        Dialect::Gantry => client.query_jobs(args.jobs).await?.into_iter().map(Ok).collect(),
        Dialect::Ganeti => fetch_jobs(&client, args.jobs).await?,
    };
    if ctx.json() {
        let documents = jobs.iter().map(|lookup| match lookup {
            Ok(job) => job_to_json(job),
            Err(unknown) => json!({ "id": unknown, "status": null }),
        });
        ctx.set_document(Value::Array(documents.collect()));
        return Ok(());
    }
    let zone = (ctx.io.time_zone)();
    // Lock holders are only a detail, so show the jobs even if this query fails.
    let is_unfinished = jobs.iter().flatten().any(|job| !job.status().is_final());
    let locks =
        if is_unfinished { client.query_locks().await.unwrap_or_default() } else { Vec::new() };
    let trees = jobs.iter().map(|lookup| match lookup {
        Ok(job) => job_info(job, find_blocker(&locks, job.id), &zone),
        Err(unknown) => Info::Text(format!("Job ID {unknown} not found")),
    });
    let info = Info::List(trees.collect());
    ctx.print_info(info)
}

/// Fetches the jobs in one request, or one by one if some job does not exist. An unknown job is
/// returned as `Err(id)` and does not fail the command, because Ganeti scripts check the output.
async fn fetch_jobs(
    client: &Client,
    mut ids: Vec<JobId>,
) -> Result<Vec<Result<JobRecord, JobId>>, ClientError> {
    // Remove duplicates, as in Ganeti.
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));
    match client.query_jobs(ids.clone()).await {
        Ok(jobs) => return Ok(jobs.into_iter().map(Ok).collect()),
        Err(error) if is_unknown(&error) => {}
        Err(error) => return Err(error),
    }
    let mut found = Vec::with_capacity(ids.len());
    for id in ids {
        match client.query_jobs(vec![id]).await {
            Ok(jobs) => found.extend(jobs.into_iter().map(Ok)),
            Err(error) if is_unknown(&error) => found.push(Err(id)),
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// Builds the entry for a timestamp of a job or opcode, padded so that times align as in Ganeti.
fn time_entry(title: &str, value: &str) -> (String, Info) {
    const WIDTH: usize = "Processing start".len();
    (title.to_owned(), Info::Padded(WIDTH.saturating_sub(title.len()), value.to_owned()))
}

fn job_info(job: &JobRecord, waits_for: Option<String>, zone: &TimeZone) -> Info {
    let timestamp = |time: Option<Timestamp>, previous: Option<Timestamp>| match (time, previous) {
        (Some(time), Some(previous)) => {
            let text = format_time_exact(time, zone);
            format!("{text} (delta {}s)", format_seconds(time.micros_since(previous)))
        }
        (Some(time), None) => format_time_exact(time, zone),
        (None, _) => "unknown (None)".to_owned(),
    };
    let total = match job.end {
        Some(end) => format!("{} seconds", format_seconds(end.micros_since(job.received))),
        None => "N/A".to_owned(),
    };
    let ops = job.ops.iter().zip(job.inputs()).map(|(op, input)| op_info(op, &input, zone));
    let mut lines = vec![
        ("Job ID".to_owned(), Info::text(job.id)),
        ("Status".to_owned(), Info::text(job.status())),
        time_entry("Received", &timestamp(Some(job.received), None)),
        time_entry("Processing start", &timestamp(job.start, Some(job.received))),
        time_entry("Processing end", &timestamp(job.end, job.start)),
        ("Total processing time".to_owned(), Info::Text(total)),
        ("Opcodes".to_owned(), Info::List(ops.collect())),
    ];
    lines.splice(2..2, waits_for.map(|text| ("Waiting for".to_owned(), Info::Text(text))));
    Info::Map(lines)
}

fn format_seconds(micros: u64) -> String {
    format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
}

fn op_info(op: &OpRecord, input: &Value, zone: &TimeZone) -> Info {
    let timestamp = |time: Option<Timestamp>| {
        time.map_or_else(|| "N/A".to_owned(), |time| format_time_exact(time, zone))
    };
    let log = op.log.iter().map(|line| log_info(line, zone)).collect();
    Info::Map(vec![
        ("Opcode".to_owned(), Info::text(op.input.op.op_id())),
        ("Status".to_owned(), Info::text(op.status)),
        time_entry("Processing start", &timestamp(op.start)),
        time_entry("Execution start", &timestamp(op.exec)),
        time_entry("Processing end", &timestamp(op.end)),
        ("Input fields".to_owned(), Info::json(input)),
        ("Result".to_owned(), Info::json(&op.ganeti_result())),
        ("Execution log".to_owned(), Info::List(log)),
    ])
}

fn log_info(line: &LogLine, zone: &TimeZone) -> Info {
    let kind = line.kind.as_str();
    let content = [Info::text(line.serial), Info::text(kind), Info::text(&line.text)];
    Info::map(vec![
        ("Time", Info::text(format_time_exact(line.at, zone))),
        ("Content", Info::List(content.to_vec())),
    ])
}

fn job_to_json(job: &JobRecord) -> Value {
    let ops: Vec<Value> = job
        .ops
        .iter()
        .zip(job.inputs())
        .map(|(op, input)| {
            json!({
                "input": input,
                "status": op.status.as_str(),
                "result": op.result,
                "fault": op.fault.as_ref().map(fault_document),
                "log": log_document(&op.log),
                "start_us": op.start,
                "exec_us": op.exec,
                "end_us": op.end,
            })
        })
        .collect();
    json!({
        "id": job.id,
        "status": job.status().as_str(),
        "summary": job.summary(),
        "received_us": job.received,
        "start_us": job.start,
        "end_us": job.end,
        "ops": ops,
    })
}
