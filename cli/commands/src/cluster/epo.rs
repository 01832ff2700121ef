//! `gantry cluster epo`: emergency power-off.

use std::time::Duration;

use gantry_client::{Client, View};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{run_many, run_one, run_query};
use gantry_framework::options::{HeaderArgs, OpOptions, SubmitArgs};
use gantry_framework::parse::duration::parse_duration;
use gantry_model::config::AdminState;
use gantry_model::names::{GroupName, InstanceName, NodeName};
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterSetParams, InstanceShutdown, InstanceStartup, OobCommand, OpCode,
};
use gantry_model::query::Resource;
use gantry_model::units::{MiB, Millis};
use serde::Deserialize;
use tokio::time::Instant;

use crate::node::{parse_power_delay, show_power};

/// How long the watcher is paused, so that it does not restart the stopped instances. This is
/// longer than any outage. Users cannot enter this exact duration, so it also identifies a pause
/// that this command has set.
const WATCHER_PAUSE: Millis = Millis(7 * 24 * 3600 * 1000 + 1);

/// How long machines may take to boot, as in Ganeti.
const BOOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const BOOT_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Stop all guests and switch the machines off in an emergency, or bring them back
///
/// The instances stay marked as up, so --on starts the same ones again. The watcher is paused until
/// then, and automatic failover is switched off. Machines are switched by their `oob_program`.
/// Those of the voting nodes stay on, because the cluster needs them to switch the others on again;
/// shut them down by hand.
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

/// A node and its power state.
#[derive(Deserialize)]
struct Machine {
    name: NodeName,
    group: GroupName,
    offline: bool,
    /// `None` if the node has no `oob_program`.
    powered: Option<bool>,
    master: bool,
}

impl View for Machine {
    const RESOURCE: Resource = Resource::Node;
}

/// The fields that show whether a node has reported to the master.
#[derive(Deserialize)]
struct NodeReport {
    name: NodeName,
    offline: bool,
    /// `None` until the node has reported.
    #[serde(rename = "mtotal")]
    memory: Option<MiB>,
}

impl View for NodeReport {
    const RESOURCE: Resource = Resource::Node;
}

#[derive(Deserialize)]
struct Guest {
    name: InstanceName,
    #[serde(rename = "pnode")]
    primary: NodeName,
    admin_state: AdminState,
    /// Whether the guest is running. `None` if the node has not reported the guest's state.
    #[serde(rename = "oper_state")]
    runs: Option<bool>,
}

impl View for Guest {
    const RESOURCE: Resource = Resource::Instance;
}

impl Guest {
    fn may_be_running(&self) -> bool {
        self.runs != Some(false)
    }

    fn is_down(&self) -> bool {
        self.admin_state == AdminState::Up && self.runs != Some(true)
    }

    fn is_on(&self, nodes: &[String]) -> bool {
        nodes.iter().any(|node| node == self.primary.as_str())
    }
}

/// The selected nodes, excluding those marked offline.
struct Selection {
    names: Vec<String>,
    /// The nodes to power on or off.
    to_switch: Vec<NodeName>,
}

async fn select_nodes(client: &Client, args: &Args) -> Result<Selection, CommandError> {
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
    let voters = client.query_cluster().await?.raft_members.voters;
    let switched = machines.iter().filter(|machine| {
        let must_stay_on = machine.master || voters.contains(&machine.name.to_string());
        machine.powered.is_some_and(|powered| if args.on { !powered } else { !must_stay_on })
    });
    Ok(Selection {
        to_switch: switched.map(|machine| machine.name.clone()).collect(),
        names: machines.iter().map(|machine| machine.name.to_string()).collect(),
    })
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
    if !args.force {
        let n_nodes = nodes.names.len();
        let n_switched = nodes.to_switch.len();
        let (verb, state) = if args.on { ("starts", "on") } else { ("stops", "off") };
        let question = format!(
            "This {verb} the guests of {n_nodes} node(s) and switches {n_switched} machine(s) \
             {state}. Continue?"
        );
        confirm_or_abort(ctx, &question, &format!("Switch them {state}")).await?;
    }
    if args.on {
        power_on(ctx, &client, &args, &nodes).await
    } else {
        power_off(ctx, &client, &args, &nodes).await
    }
}

async fn power_off(
    ctx: &mut Context<'_>,
    client: &Client,
    args: &Args,
    nodes: &Selection,
) -> Result<(), CommandError> {
    let settings = client.query_cluster().await?.cluster.settings;
    if settings.queue_drained {
        let error = CommandError::argument("the job queue is drained, so no guest can be stopped");
        return Err(error.hint("first run `gantry cluster queue undrain`"));
    }
    if settings.watcher_pause.is_none_or(|pause| pause.time <= WATCHER_PAUSE) {
        client.pause_watcher(Some(WATCHER_PAUSE)).await?;
        ctx.print_line("The watcher is now paused for a week, or until `gnt-cluster epo --on`.")?;
    }
    if settings.auto_failover {
        let op = ClusterSetParams { auto_failover: Some(false), ..ClusterSetParams::default() };
        run_one(ctx, ctx.request(op, &OpOptions::default()), SubmitArgs::default()).await?;
        ctx.print_line(
            "Automatic failover is now off; switch it on again with `gnt-cluster modify`.",
        )?;
    }
    let stop = |instance_name| {
        let timeout = args.shutdown_timeout.into();
        let force = true;
        let ignore_offline_nodes = false;
        InstanceShutdown { instance_name, timeout, no_remember: true, force, ignore_offline_nodes }
            .into()
    };
    let result = run_per_instance(ctx, &nodes.names, Guest::may_be_running, stop).await;
    result.map_err(|error| error.hint("no machine was switched off, because guests may run"))?;
    let stays_on = |name: &&String| nodes.to_switch.iter().all(|node| node.as_str() != *name);
    let still_on: Vec<&str> = nodes.names.iter().filter(stays_on).map(String::as_str).collect();
    if !still_on.is_empty() {
        let names = still_on.join(", ");
        ctx.print_line(&format!("These nodes vote or have no oob_program, and stay on: {names}"))?;
    }
    switch_power(ctx, args, nodes, OobAction::PowerOff).await
}

/// Continues after errors, so that one machine that fails to boot does not keep other guests down.
async fn power_on(
    ctx: &mut Context<'_>,
    client: &Client,
    args: &Args,
    nodes: &Selection,
) -> Result<(), CommandError> {
    let switched = switch_power(ctx, args, nodes, OobAction::PowerOn).await;
    let started_at = Instant::now();
    let mut last_printed = Vec::new();
    let mut started = Ok(());
    let mut waiting = nodes.names.clone();
    while !waiting.is_empty() && started_at.elapsed() < BOOT_TIMEOUT {
        let reports: Vec<NodeReport> = client.list(&waiting).await?;
        let up;
        (up, waiting) = partition_by_report(&reports);
        let start = |name| InstanceStartup { if_wanted: true, ..InstanceStartup::new(name) }.into();
        started = started.and(run_per_instance(ctx, &up, Guest::is_down, start).await);
        if !waiting.is_empty() {
            if last_printed != waiting {
                ctx.print_line(&format!("Waiting for {} ...", waiting.join(", ")))?;
                last_printed.clone_from(&waiting);
            }
            tokio::time::sleep(BOOT_POLL_INTERVAL).await;
        }
    }
    end_pause(ctx, client, nodes).await?;
    let late = gantry_framework::target_nodes::fail_if_any(&waiting, "no answer from");
    switched.and(started).and(late)
}

/// Ends the watcher pause if this command set it and the watcher would start no other guests.
async fn end_pause(
    ctx: &mut Context<'_>,
    client: &Client,
    nodes: &Selection,
) -> Result<(), CommandError> {
    let pause = client.query_cluster().await?.cluster.settings.watcher_pause;
    let Some(pause) = pause.filter(|pause| pause.in_force_until((ctx.io.now)()).is_some()) else {
        return Ok(());
    };
    let guests: Vec<Guest> = client.list(&[]).await?;
    let others_are_down = guests.iter().any(|guest| !guest.is_on(&nodes.names) && guest.is_down());
    if pause.time != WATCHER_PAUSE || others_are_down {
        return ctx
            .print_line("The watcher stays paused; `gnt-cluster watcher continue` ends that.");
    }
    client.pause_watcher(None).await?;
    ctx.print_line("The watcher is no longer paused.")
}

/// Splits the nodes into those that have reported or are offline, and those still awaited.
fn partition_by_report(reports: &[NodeReport]) -> (Vec<String>, Vec<String>) {
    let mut up = Vec::new();
    let mut silent = Vec::new();
    for node in reports {
        if node.offline || node.memory.is_some() {
            up.push(node.name.to_string());
        } else {
            silent.push(node.name.to_string());
        }
    }
    (up, silent)
}

/// Runs one job for each instance on `nodes` that `is_selected` accepts.
async fn run_per_instance(
    ctx: &mut Context<'_>,
    nodes: &[String],
    is_selected: fn(&Guest) -> bool,
    op: impl Fn(InstanceName) -> OpCode,
) -> Result<(), CommandError> {
    if nodes.is_empty() {
        return Ok(());
    }
    let mut guests: Vec<Guest> = ctx.client().await?.list(&[]).await?;
    guests.retain(|guest| guest.is_on(nodes) && is_selected(guest));
    let names = guests.into_iter().map(|guest| guest.name);
    let request =
        |name: InstanceName| (name.to_string(), ctx.request(op(name), &OpOptions::default()));
    let requests: Vec<_> = names.map(request).collect();
    if requests.is_empty() {
        return Ok(());
    }
    run_many(ctx, requests, SubmitArgs::default(), true).await
}

async fn switch_power(
    ctx: &mut Context<'_>,
    args: &Args,
    nodes: &Selection,
    action: OobAction,
) -> Result<(), CommandError> {
    // An empty list would select all nodes.
    if nodes.to_switch.is_empty() {
        return Ok(());
    }
    let op = OobCommand {
        timeout: args.oob_timeout.into(),
        ignore_status: true,
        power_delay: args.power_delay.into(),
        ..OobCommand::new(action, nodes.to_switch.clone())
    };
    let reports = run_query(ctx, op, &OpOptions::default()).await?;
    let state = if args.on { "switched on" } else { "switched off" };
    show_power(ctx, &HeaderArgs::default(), &reports, |_| vec![state.to_owned()])
}
