//! The `gantry report` command.

mod secrets;

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_client::views::{JobView, NodeView};
use gantry_client::{Client, ClientError};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::error::text::failure_lines;
use gantry_framework::machine::Finding;
use gantry_framework::output::escape::escape_json_controls;
use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::opcodes::JobStatus;
use gantry_wire::ErrorChain;
use serde::Serialize;
use serde_json::{Value, json};

use self::secrets::{Secrets, hide_output};
use crate::anonymize::{Scope, anonymize};
use crate::cluster::findings::{format_finding, sort_findings};
use crate::state::{load_configuration, save};

/// How long each part may take. A report is often wanted because something hangs.
const PART_TIMEOUT: Duration = Duration::from_secs(100);

/// How many failed or unfinished jobs are listed.
const JOBS_MAX: usize = 50;

/// How many lines of the daemon's log are included.
const LOG_LINES: usize = 1000;

/// The fields in which an opcode may name something that does not exist.
const NAME_FIELDS: [&str; 5] =
    ["instance_name", "node_name", "group_name", "network_name", "new_name"];

/// Collect what a bug report needs, without secrets
///
/// The report is a JSON file with the versions of all nodes, the findings of `doctor` and `verify`,
/// the latest jobs that have failed or not ended, the end of this machine's daemon log, and the
/// configuration. A part that is unavailable is listed with the reason.
///
/// Keys, passwords, OS parameters, notes, tags, URLs, and the arguments and output of programs are
/// left out. The names and IP addresses in the configuration are replaced everywhere. Paths and
/// other names remain, so read the file before you publish it.
///
/// Example: gantry report /tmp/gantry-report.json
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File to write; the default is standard output
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Keep names and IP addresses; secrets are still left out
    #[arg(long)]
    keep_names: bool,
    /// Keep the arguments and output of programs that errors quote; they may contain secrets
    #[arg(long)]
    keep_output: bool,
}

/// The parts that may quote anything. Each is `None` if it is unavailable.
#[derive(Default, Serialize)]
struct Observations {
    unavailable: Vec<String>,
    doctor: Option<Vec<String>>,
    cluster: Option<Value>,
    nodes: Option<Vec<Value>>,
    verify: Option<Vec<String>>,
    jobs: Option<Vec<Value>>,
    daemon_log: Option<Vec<String>>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut unavailable = Vec::new();
    let mut jobs = None;
    let mut configuration =
        collect(&mut unavailable, "configuration", load_configuration(ctx, None)).await;
    let mut seen = Observations {
        doctor: collect(&mut unavailable, "doctor", run_doctor(ctx)).await,
        daemon_log: collect(&mut unavailable, "daemon_log", read_daemon_log(ctx)).await,
        ..Observations::default()
    };
    if let Some(client) = collect(&mut unavailable, "cluster", ctx.client()).await {
        seen.cluster = collect(&mut unavailable, "cluster", describe_cluster(&client)).await;
        // Without a master, each further part would wait just as long.
        if seen.cluster.is_some() {
            seen.nodes = collect(&mut unavailable, "nodes", describe_nodes(&client)).await;
            seen.verify = collect(&mut unavailable, "verify", list_findings(&client)).await;
            jobs = collect(&mut unavailable, "jobs", list_jobs(&client)).await;
        }
    }
    if configuration.is_none() && jobs.take().is_some() {
        unavailable.push("jobs: only the configuration says what to hide in them".to_owned());
    }
    seen.jobs = jobs.as_ref().map(|jobs| jobs.iter().map(describe_job).collect());
    let ops = jobs.iter().flatten().flat_map(|job| job.ops.iter());
    let mut opcodes: Vec<Value> = ops.map(|op| json!(op.input.op)).collect();
    seen.unavailable.clone_from(&unavailable);

    let mut report = json!(seen);
    let mut secrets = Secrets::default();
    configuration.iter_mut().chain(&mut opcodes).for_each(|document| secrets.take_from(document));
    secrets.hide_in(&mut report);
    if !args.keep_output {
        for part in ["verify", "jobs", "daemon_log"] {
            hide_output(&mut report[part]);
        }
    }
    if !args.keep_names {
        replace_names(&mut report, configuration.as_mut().unwrap_or(&mut json!({})), &opcodes);
    }
    report["gantry"] = json!(env!("CARGO_PKG_VERSION"));
    report["configuration"] = json!(configuration);
    write(ctx, args.file, report)?;

    if configuration.is_none() && !args.keep_names {
        ctx.warn("Warning: without the configuration, no names can be replaced")?;
    }
    unavailable.iter().try_for_each(|part| ctx.warn(&format!("Warning: the report lacks {part}")))
}

fn replace_names(report: &mut Value, configuration: &mut Value, opcodes: &[Value]) {
    let scope =
        Scope { names: true, ips: true, os_names: false, volumes: false, domain: "example.com" };
    let mut replacements = anonymize(configuration, &scope);
    let fields = opcodes.iter().flat_map(|op| NAME_FIELDS.map(|field| &op[field]));
    replacements.add_other_names(fields.filter_map(Value::as_str));
    replacements.apply(report);
}

fn write(ctx: &mut Context<'_>, file: Option<PathBuf>, report: Value) -> Result<(), CommandError> {
    let text = escape_json_controls(&format!("{report:#}"));
    match file {
        Some(file) => {
            save(&file, format!("{text}\n").as_bytes())?;
            ctx.set_document(json!({ "file": file }));
            ctx.print_message(&format!("Wrote {}. Read it before you publish it.", file.display()))
        }
        None if ctx.json() => {
            ctx.set_document(report);
            Ok(())
        }
        None => ctx.print_line(&text),
    }
}

/// Awaits one part, and notes why it is unavailable if it fails.
async fn collect<T, E: Into<CommandError>>(
    unavailable: &mut Vec<String>,
    name: &str,
    part: impl Future<Output = Result<T, E>>,
) -> Option<T> {
    let reason = match tokio::time::timeout(PART_TIMEOUT, part).await {
        Ok(Ok(value)) => return Some(value),
        Ok(Err(error)) => {
            failure_lines(&error.into().error, gantry_framework::dialect::Dialect::Gantry).join(" ")
        }
        Err(_) => format!("no answer within {} s", PART_TIMEOUT.as_secs()),
    };
    unavailable.push(format!("{name}: {reason}"));
    None
}

async fn run_doctor(ctx: &mut Context<'_>) -> Result<Vec<String>, CommandError> {
    let mut lines = Vec::new();
    let mut add = |Finding { verdict, check, detail, .. }| {
        lines.push(format!("{}: {check}: {detail}", verdict.as_str()));
    };
    ctx.machine.clone().run_doctor(ctx.state_dir(), &mut add).await?;
    Ok(lines)
}

/// A daemon that `launch` has started without systemd writes to a file.
async fn read_daemon_log(ctx: &mut Context<'_>) -> Result<Vec<String>, CommandError> {
    let file = ctx.state_dir().join("daemon.log");
    let n_lines = LOG_LINES.to_string();
    let words = if file.exists() {
        ["/usr/bin/tail", "--lines", &n_lines, &std::path::absolute(file)?.to_string_lossy()]
            .map(String::from)
            .into()
    } else {
        let options =
            ["--unit=gantry", "--unit=gantry-gateway", "--output=cat", "--lines", &n_lines];
        Vec::from_iter(["/usr/bin/journalctl"].into_iter().chain(options).map(String::from))
    };
    let text = ctx.machine.clone().run_program(words, PART_TIMEOUT).await?;
    Ok(text.lines().map(str::to_owned).collect())
}

async fn describe_cluster(client: &Client) -> Result<Value, ClientError> {
    let info = client.query_cluster().await?;
    Ok(json!({
        "master": info.master.name,
        "term": info.term,
        "revision": info.revision,
        "versions": info.versions,
        "level": info.level,
        "raft_members": info.raft_members,
    }))
}

async fn describe_nodes(client: &Client) -> Result<Vec<Value>, ClientError> {
    let nodes: Vec<NodeView> = client.list(&[]).await?;
    let describe = async |node: &NodeView| {
        if node.offline {
            return json!({ "name": node.name, "error": "it is offline" });
        }
        match client.query_system(node.uuid).await {
            Ok(system) => json!({ "name": node.name, "system": system }),
            Err(error) => json!({ "name": node.name, "error": ErrorChain(&error).to_string() }),
        }
    };
    Ok(join_all(nodes.iter().map(describe)).await)
}

async fn list_findings(client: &Client) -> Result<Vec<String>, ClientError> {
    let health = client.query_health(None).await?;
    Ok(sort_findings(&health).into_iter().map(format_finding).collect())
}

async fn list_jobs(client: &Client) -> Result<Vec<JobRecord>, ClientError> {
    let mut jobs: Vec<JobView> = client.list(&[]).await?;
    jobs.retain(|job| job.status == JobStatus::Error || !job.status.is_final());
    let ids: Vec<JobId> = jobs.iter().rev().take(JOBS_MAX).map(|job| job.id).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    client.query_jobs(ids).await
}

/// Leaves out the input, whose parameters may be secret, and the log, which quotes scripts.
fn describe_job(job: &JobRecord) -> Value {
    let ops = job.ops.iter().map(|op| {
        json!({
            "summary": op.input.op.summary(),
            "status": op.status,
            "error": op.fault.as_ref().map(|fault| fault.one_line()),
            "steps": Vec::from_iter(op.steps.iter().map(|record| &record.step.name)),
        })
    });
    json!({ "id": job.id, "received": job.received, "end": job.end, "ops": Vec::from_iter(ops) })
}
