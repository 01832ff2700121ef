//! Runs the burn-in phases, checks the instances after each phase, and removes them at the end.

use std::time::Duration;

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::text::failure_lines;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{run_many_jobs, run_quietly};
use gantry_framework::options::{OpOptions, SubmitArgs};
use gantry_framework::parse::params::parse_hypervisor_overrides;
use gantry_htools::http_get;
use gantry_model::config::DiskTemplate;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{BackupQuery, OpRequest};
use gantry_model::params::{HvOverrides, RawHvParams};
use gantry_model::query::{InstanceStatus, Resource};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::Args;
use super::phases::{PHASES, Phase, Setup, SkipReason, TestInstance, op};
use crate::os::parameters::parse_os_parameters;

/// Time for the master to learn that a guest is running after its start job has finished.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let setup = set_up(ctx, args).await?;
    let names: Vec<&str> = all_names(&setup.args).collect();
    ctx.hint_if_interrupted =
        Some(format!("remove what is left of {} with `gnt-instance remove`", names.join(", ")));
    let mut phases = Vec::new();
    let mut result = Ok(());
    for phase in PHASES.iter().filter(|phase| !(phase.is_disabled)(&setup.args)) {
        match run_phase(ctx, &setup, phase).await {
            Ok(outcome) => phases.push(outcome),
            Err(error) => {
                phases.push(json!({ "phase": phase.title, "result": "failed" }));
                result = Err(error);
                break;
            }
        }
    }
    let removed = if setup.args.keep_instances { Ok(()) } else { remove(ctx, &setup).await };
    ctx.set_document(json!({ "phases": phases }));
    if let (Err(_), Err(removal_error)) = (&result, &removed) {
        ctx.warn(&format!(
            "The removal failed too: {}",
            failure_lines(&removal_error.error, Dialect::Ganeti).join(" ")
        ))?;
    }
    result.and(removed)?;
    ctx.print_line("The burn-in has passed.")
}

fn all_names(args: &Args) -> impl Iterator<Item = &str> {
    args.names.iter().chain(&args.rename).map(InstanceName::as_str)
}

fn check_arguments(args: &Args) -> Result<(), CommandError> {
    let reject = |text: &str| Err(CommandError::argument(text));
    let names: Vec<&str> = all_names(args).collect();
    if let Some(index) = (0..names.len()).find(|index| names[..*index].contains(&names[*index])) {
        return reject(&format!("the name {} is given twice", names[index]));
    }
    if args.memory().0 > args.memory().1 {
        return reject("--minmem-size must not be larger than --maxmem-size");
    }
    match (args.disk_template, &args.ext_params) {
        (DiskTemplate::Blockdev, _) => reject("disks of template blockdev cannot be created"),
        (DiskTemplate::Ext, None) => reject("the template ext needs --ext-params provider=NAME"),
        (DiskTemplate::Ext, Some(_)) | (_, None) => Ok(()),
        (_, Some(_)) => reject("--ext-params is only for the template ext"),
    }
}

async fn set_up(ctx: &mut Context<'_>, args: Args) -> Result<Setup, CommandError> {
    check_arguments(&args)?;
    let overrides = args.hypervisor_parameters.as_ref();
    let overrides =
        overrides.map(|(name, pairs)| parse_hypervisor_overrides(name, pairs)).transpose()?;
    let osparams = json!(parse_os_parameters(args.os_parameters.as_ref())?);
    let ext_params = json!(parse_os_parameters(args.ext_params.as_ref())?);
    let client = ctx.client().await?;
    let cluster = client.query_cluster().await?.cluster;
    let default = cluster.enabled_hypervisors.first().copied();
    let hypervisor = overrides.as_ref().map(HvOverrides::kind).or(default);
    let hypervisor = hypervisor.ok_or_else(|| CommandError::failure("no hypervisor is enabled"))?;
    let node_names: Vec<String> = args.nodes.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Node, &node_names);
    let selected: Vec<NodeFlags> = client.list(&node_names).await?;
    let nodes: Vec<String> = selected
        .iter()
        .filter(|node| accepts_instances(node))
        .map(|node| node.name.to_string())
        .collect();
    let n_needed = if args.disk_template.is_mirrored() { 2 } else { 1 };
    if nodes.len() < n_needed {
        let template = args.disk_template;
        let text = format!("the template {template} needs {n_needed} node(s) that take instances");
        return Err(CommandError::argument(text));
    }
    let (instances, exports) = find_existing(ctx, &args).await?;
    if let Some(name) = instances.first().or(exports.first()) {
        let text = format!("there is an instance or an export named {name}, which would be lost");
        return Err(CommandError::argument(text).hint("choose names that are not in use"));
    }
    let hvparams = json!(overrides.as_ref().map(RawHvParams::from).unwrap_or_default());
    let is_routed = cluster.nicparams.mode.features().needs_address;
    Ok(Setup { args, nodes, hypervisor, hvparams, osparams, ext_params, is_routed })
}

#[derive(Deserialize)]
struct NodeFlags {
    name: NodeName,
    vm_capable: bool,
    offline: bool,
    drained: bool,
    in_maintenance: bool,
}

impl View for NodeFlags {
    const RESOURCE: Resource = Resource::Node;
}

fn accepts_instances(node: &NodeFlags) -> bool {
    node.vm_capable && !node.offline && !node.drained && !node.in_maintenance
}

/// Returns the instances and exports that match one of the burn-in names. Short names match too,
/// because opcodes expand them.
async fn find_existing(
    ctx: &mut Context<'_>,
    args: &Args,
) -> Result<(Vec<String>, Vec<String>), CommandError> {
    let is_ours = |name: &String| {
        let rest = |ours| name.strip_prefix(ours);
        all_names(args).filter_map(rest).any(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let names: Vec<String> =
        ctx.client().await?.list_column(Resource::Instance, "name", &[]).await?;
    let instances = names.into_iter().filter(is_ours).collect();
    let ends = run_quietly(ctx, vec![vec![BackupQuery { nodes: Vec::new() }.into()]]).await?;
    let mut exports = Vec::new();
    for end in &ends {
        let entries = end.output::<BackupQuery>()?.unwrap_or_default();
        exports.extend(entries.into_iter().map(|entry| entry.name).filter(is_ours));
    }
    Ok((instances, exports))
}

#[derive(Deserialize)]
struct PlacedInstance {
    name: InstanceName,
    #[serde(rename = "pnode")]
    primary: NodeName,
    #[serde(rename = "snodes")]
    secondaries: Vec<NodeName>,
    /// `None` unless the guest is known to run.
    live_migration: Option<bool>,
    status: Option<InstanceStatus>,
}

impl View for PlacedInstance {
    const RESOURCE: Resource = Resource::Instance;
}

/// Returns the test instances, and a description of the first one that is not running.
async fn query_test_instances(
    ctx: &mut Context<'_>,
    args: &Args,
) -> Result<(Vec<TestInstance>, Option<String>), CommandError> {
    let instances: Vec<PlacedInstance> = ctx.client().await?.list(&[]).await?;
    let mut instances_under_test = Vec::new();
    let mut first_problem = None;
    for (number, name) in args.names.iter().enumerate() {
        let found = instances.iter().find(|instance| instance.name == *name);
        let problem = match found.map(|instance| instance.status) {
            Some(Some(InstanceStatus::Running)) => None,
            Some(status) => Some(status.map_or("", InstanceStatus::as_str)),
            None => Some("missing"),
        };
        first_problem = first_problem.or(problem.map(|problem| format!("{name} is {problem}")));
        instances_under_test.push(TestInstance {
            name: name.to_string(),
            number,
            primary: found.map(|instance| instance.primary.to_string()).unwrap_or_default(),
            secondary: found
                .and_then(|instance| instance.secondaries.first())
                .map(ToString::to_string),
            can_migrate: found.is_some_and(|instance| instance.live_migration != Some(false)),
        });
    }
    Ok((instances_under_test, first_problem))
}

async fn run_phase(
    ctx: &mut Context<'_>,
    setup: &Setup,
    phase: &Phase,
) -> Result<Value, CommandError> {
    let started_at = Instant::now();
    let (instances, _) = query_test_instances(ctx, &setup.args).await?;
    let ops = |instance: &TestInstance| Ok((instance.name.clone(), (phase.ops)(setup, instance)?));
    let jobs = match instances.iter().map(ops).collect::<Result<Vec<_>, SkipReason>>() {
        Ok(jobs) => jobs,
        Err(reason) => {
            ctx.print_line(&format!("- {}: skipped, because {reason}", phase.title))?;
            return Ok(
                json!({ "phase": phase.title, "result": "skipped", "reason": reason.to_string() }),
            );
        }
    };
    ctx.print_line(&format!("- {}", phase.title))?;
    let batch_size = if setup.args.parallel && !phase.is_serial { jobs.len() } else { 1 };
    for batch in jobs.chunks(batch_size) {
        run_jobs(ctx, batch, setup.args.verbose).await?;
    }
    check_running(ctx, &setup.args).await?;
    let seconds = started_at.elapsed().as_secs_f64();
    Ok(json!({ "phase": phase.title, "result": "passed", "seconds": seconds }))
}

async fn run_jobs(
    ctx: &mut Context<'_>,
    jobs: &[(String, Vec<Value>)],
    verbose: bool,
) -> Result<(), CommandError> {
    let mut requests = Vec::new();
    for (name, documents) in jobs {
        ctx.print_line(&format!("  * {name}"))?;
        let ops = documents.iter().map(OpRequest::from_ganeti).collect::<Result<Vec<_>, _>>();
        requests.push(ops.map_err(|error| {
            let failure = Failure::Argument(format!("the options make no valid opcode: {error}"));
            CommandError::new(CommandErrorKind::Failed, failure)
        })?);
    }
    if !verbose {
        return run_quietly(ctx, requests).await.map(drop);
    }
    let with_reason = |op: OpRequest| ctx.request(op, &OpOptions::default());
    let requests = requests.into_iter().map(|ops| ops.into_iter().map(with_reason).collect());
    let named = jobs.iter().map(|(name, _)| name.clone()).zip(requests).collect();
    run_many_jobs(ctx, named, SubmitArgs::default(), false).await
}

async fn check_running(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let deadline = Instant::now() + STATUS_TIMEOUT;
    while let (_, Some(problem)) = query_test_instances(ctx, args).await? {
        if Instant::now() >= deadline {
            return Err(CommandError::failure(format!("{problem}, but should be running")));
        }
        sleep(POLL_INTERVAL).await;
    }
    for name in args.names.iter().filter(|_| args.http_check) {
        let address = format!("http://{name}");
        let deadline = Instant::now() + args.net_timeout.into();
        let mut reason = "no answer".to_owned();
        loop {
            match timeout_at(deadline, http_get(&address, "/hostname.txt")).await {
                Ok(Ok(text)) if text.trim_ascii() == name.as_str().as_bytes() => break,
                Ok(Ok(_)) => reason = "its hostname.txt has another name".to_owned(),
                Ok(Err(error)) => reason = error.to_string(),
                Err(_) => {}
            }
            if Instant::now() >= deadline {
                return Err(CommandError::failure(format!("the check of {name} failed: {reason}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn remove(ctx: &mut Context<'_>, setup: &Setup) -> Result<(), CommandError> {
    ctx.print_line("- Removing instances")?;
    let (instances, exports) = find_existing(ctx, &setup.args).await?;
    let fields = json!({ "shutdown_timeout": setup.shutdown_timeout_s() });
    let instances =
        instances.into_iter().map(|name| (op("INSTANCE_REMOVE", &name, fields.clone()), name));
    let exports = exports.into_iter().map(|name| (op("BACKUP_REMOVE", &name, json!({})), name));
    let is_exact = |(_, name): &(Value, String)| all_names(&setup.args).any(|ours| ours == name);
    let jobs = instances.chain(exports).filter(is_exact).map(|(op, name)| (name, vec![op]));
    run_jobs(ctx, &jobs.collect::<Vec<_>>(), false).await
}
