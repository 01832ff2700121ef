//! `gantry cluster epo`: emergency power-off.

use gantry_client::{Client, View};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::HeaderArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::workflows::{check_succeeded, follow_workflow, job_defaults, start_workflow};
use gantry_model::names::{GroupName, NodeName};
use gantry_model::opcodes::{OobOutcome, OobReport};
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use gantry_model::workflows::{
    PowerDirection, PowerProgress, PowerSpec, WorkflowPreview, WorkflowProgress, WorkflowSpec,
};
use serde::Deserialize;

use crate::node::{parse_power_delay, show_power};

/// Stop all guests and switch the machines off in an emergency, or bring them back
///
/// The instances stay marked as up, so --on starts the same ones again. The watcher is paused until
/// then, and automatic failover is switched off. Machines need a `fence_agent` or `oob_program`.
/// Those of the voting nodes stay on, because the cluster needs them to switch the others on again;
/// shut them down by hand once the command has ended. The master does the work as a workflow, which
/// continues after Ctrl-C.
///
/// Example: gantry cluster epo node1.example node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Names of nodes, or of groups with --groups
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Switch the machines on and start their instances
    #[arg(long)]
    on: bool,
    /// Select nodes by the names of their groups
    #[arg(long)]
    groups: bool,
    /// Select all nodes
    #[arg(long)]
    all: bool,
    /// Time limit for the out-of-band program, for each node
    #[arg(long, value_name = "TIME", default_value = "60", value_parser = parse_duration)]
    oob_timeout: Millis,
    /// Time for each guest to shut down before it is killed
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Number of seconds to wait after switching on a node
    #[arg(long, value_name = "SECONDS", default_value = "2.0", value_parser = parse_power_delay)]
    power_delay: Millis,
}

#[derive(Deserialize)]
struct Machine {
    name: NodeName,
    group: GroupName,
    offline: bool,
}

impl View for Machine {
    const RESOURCE: Resource = Resource::Node;
}

/// Returns the selected nodes, excluding those marked offline.
async fn select_nodes(client: &Client, args: &Args) -> Result<Vec<NodeName>, CommandError> {
    let mut machines: Vec<Machine>;
    if args.groups {
        let groups: Vec<GroupName> =
            client.list_column(Resource::Group, "name", &args.names).await?;
        machines = client.list(&[]).await?;
        machines.retain(|machine| groups.contains(&machine.group));
    } else {
        machines = client.list(&args.names).await?;
    }
    machines.retain(|machine| !machine.offline);
    Ok(machines.into_iter().map(|machine| machine.name).collect())
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.all && args.groups {
        return Err(CommandError::argument("Only one of --groups or --all are allowed"));
    }
    if args.all && !args.names.is_empty() {
        return Err(CommandError::argument("Arguments in combination with --all are not allowed"));
    }
    if !args.all && args.names.is_empty() {
        return Err(CommandError::argument("name nodes or groups, or use --all"));
    }
    let client = ctx.client().await?;
    let nodes = select_nodes(&client, &args).await?;
    let n_nodes = nodes.len();
    let spec = WorkflowSpec::Power(PowerSpec {
        direction: if args.on { PowerDirection::On } else { PowerDirection::Off },
        nodes,
        oob_timeout: args.oob_timeout,
        shutdown_timeout: args.shutdown_timeout,
        power_delay: args.power_delay,
    });
    let (verb, state) = if args.on { ("starts", "on") } else { ("stops", "off") };
    if !args.force {
        let WorkflowPreview::Power(preview) = client.preview_workflow(spec.clone()).await? else {
            return Err(CommandError::failure("the master has planned another kind of workflow"));
        };
        let n_switched = preview.machines.len();
        let question = format!(
            "This {verb} the guests of {n_nodes} node(s) and switches {n_switched} machine(s) \
             {state}. Continue?"
        );
        confirm_or_abort(ctx, &question, &format!("Switch them {state}")).await?;
    }
    if !args.on && client.query_cluster().await?.cluster.settings.queue_drained {
        let error = CommandError::argument("the job queue is drained, so no guest can be stopped");
        return Err(error.hint("first run `gantry cluster queue undrain`"));
    }
    let defaults = job_defaults(ctx);
    let workflow = start_workflow(ctx, spec, defaults).await?;
    let summary = follow_workflow(ctx, workflow, 0).await?;
    let shown = match client.query_workflow(workflow).await?.progress {
        WorkflowProgress::Power(progress) => show_machines(ctx, progress, state),
        _ => Ok(()),
    };
    check_succeeded(&summary).and(shown)?;
    let done = if args.on { "started" } else { "stopped" };
    ctx.print_line(&format!("All instances have been {done} successfully"))
}

/// Prints a table of the machines that were to be switched, if there are any.
fn show_machines(
    ctx: &mut Context<'_>,
    progress: PowerProgress,
    state: &str,
) -> Result<(), CommandError> {
    let mut reports = Vec::new();
    for node in progress.switched {
        reports.push(OobReport { node, outcome: OobOutcome::Done(None) });
    }
    for node in progress.not_switched {
        reports.push(OobReport { node, outcome: OobOutcome::Failed });
    }
    if reports.is_empty() {
        return Ok(());
    }
    show_power(ctx, &HeaderArgs::default(), &reports, |_| vec![format!("switched {state}")])
}
