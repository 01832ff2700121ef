//! `gantry cluster epo` (C28)

use std::time::Duration;

use crate::jobs::run_query;
use gantry_client::Client;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterSetParams, InstanceShutdown, InstanceStartup, OobCommand, OpCode,
};
use gantry_model::query::{Resource, Table};
use gantry_model::units::Millis;
use tokio::time::Instant;

use crate::confirm::ask;
use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::{run_many, run_one};
use crate::node::{power_delay, show_power};
use crate::options::{HeaderArgs, OpOptions, SubmitArgs};
use crate::parse::duration::parse_duration;
use crate::records::{Record, records};

/// How long the watcher leaves the stopped instances alone: longer than an outage lasts. Nobody
/// can type this time, so it also tells that the pause is ours.
const WATCHER_PAUSE: Millis = Millis(7 * 24 * 3600 * 1000 + 1);

const INSTANCE_FIELDS: [&str; 4] = ["name", "pnode", "admin_state", "oper_state"];

/// How long machines may take to boot, as in Ganeti, and how often they are looked for.
const BOOT_TIME_MAX: Duration = Duration::from_secs(15 * 60);
const BOOT_LOOK: Duration = Duration::from_secs(2);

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
    #[arg(long, value_name = "SECONDS", default_value = "2.0", value_parser = power_delay)]
    power_delay: Millis,
}

/// The nodes that are meant, without those that are marked offline.
struct Selected {
    all: Vec<String>,
    /// Those whose machines are switched.
    switched: Vec<NodeName>,
}

async fn select(client: &Client, args: &Args) -> Result<Selected, CommandError> {
    let mut groups = Vec::new();
    if args.groups {
        let table = client.query(Resource::Group, &["name"], &args.names).await?;
        groups.extend(records(&table).map(|row| row.text("name")));
    }
    let names = if args.groups { &[][..] } else { &args.names };
    let fields = ["name", "group", "offline", "powered", "master"];
    let table = client.query(Resource::Node, &fields, names).await?;
    let is_meant = |row: &Record<'_>| {
        row.flag("offline") != Some(true) && (!args.groups || groups.contains(&row.text("group")))
    };
    let voters = client.cluster().await?.holders.voters;
    let switched = records(&table).filter(is_meant).filter(|row| {
        let stays = row.flag("master") == Some(true) || voters.contains(&row.text("name"));
        row.flag("powered").is_some_and(|powered| if args.on { !powered } else { !stays })
    });
    Ok(Selected {
        switched: switched.filter_map(|row| NodeName::new(&row.text("name")).ok()).collect(),
        all: records(&table).filter(is_meant).map(|row| row.text("name")).collect(),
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
    let nodes = select(&client, &args).await?;
    if !args.force {
        let (n_nodes, n_switched) = (nodes.all.len(), nodes.switched.len());
        let (verb, state) = if args.on { ("starts", "on") } else { ("stops", "off") };
        let question = format!(
            "This {verb} the guests of {n_nodes} node(s) and switches {n_switched} machine(s) \
             {state}. Continue?"
        );
        ask(ctx, &question, &format!("Switch them {state}")).await?;
    }
    if args.on {
        on(ctx, &client, &args, &nodes).await
    } else {
        off(ctx, &client, &args, &nodes).await
    }
}

async fn off(
    ctx: &mut Context<'_>,
    client: &Client,
    args: &Args,
    nodes: &Selected,
) -> Result<(), CommandError> {
    let settings = client.cluster().await?.cluster.settings;
    if settings.queue_drained {
        let error = CommandError::argument("the job queue is drained, so no guest can be stopped");
        return Err(error.hint("first run `gantry cluster queue undrain`"));
    }
    if settings.watcher_pause.is_none_or(|pause| pause.time <= WATCHER_PAUSE) {
        client.pause_watcher(Some(WATCHER_PAUSE)).await?;
        ctx.say("The watcher is now paused for a week, or until `gnt-cluster epo --on`.")?;
    }
    if settings.auto_failover {
        let op = ClusterSetParams { auto_failover: Some(false), ..ClusterSetParams::default() };
        run_one(ctx, ctx.request(op, &OpOptions::default()), SubmitArgs::default()).await?;
        ctx.say("Automatic failover is now off; switch it on again with `gnt-cluster modify`.")?;
    }
    let may_run = |row: &Record<'_>| row.flag("oper_state") != Some(false);
    let stop = |instance_name| {
        let (timeout, force, ignore_offline_nodes) = (args.shutdown_timeout.into(), true, false);
        InstanceShutdown { instance_name, timeout, no_remember: true, force, ignore_offline_nodes }
            .into()
    };
    let stopped = on_instances(ctx, &nodes.all, may_run, stop).await;
    stopped.map_err(|error| error.hint("no machine was switched off, because guests may run"))?;
    let is_left = |name: &&String| nodes.switched.iter().all(|it| it.as_str() != *name);
    let left: Vec<&str> = nodes.all.iter().filter(is_left).map(String::as_str).collect();
    if !left.is_empty() {
        let names = left.join(", ");
        ctx.say(&format!("These nodes vote or have no oob_program, and stay on: {names}"))?;
    }
    switch(ctx, args, nodes, OobAction::PowerOff).await
}

/// Does as much as it can: one machine that stays dark must not keep the other guests down.
async fn on(
    ctx: &mut Context<'_>,
    client: &Client,
    args: &Args,
    nodes: &Selected,
) -> Result<(), CommandError> {
    let switched = switch(ctx, args, nodes, OobAction::PowerOn).await;
    let (begun, mut told) = (Instant::now(), Vec::new());
    let mut started = Ok(());
    let mut waiting = nodes.all.clone();
    while !waiting.is_empty() && begun.elapsed() < BOOT_TIME_MAX {
        let table = client.query(Resource::Node, &["name", "mtotal"], &waiting).await?;
        let up;
        (up, waiting) = by_answer(&table);
        let start = |name| InstanceStartup { if_wanted: true, ..InstanceStartup::new(name) }.into();
        started = started.and(on_instances(ctx, &up, is_down, start).await);
        if !waiting.is_empty() {
            if told != waiting {
                ctx.say(&format!("Waiting for {} ...", waiting.join(", ")))?;
                told.clone_from(&waiting);
            }
            tokio::time::sleep(BOOT_LOOK).await;
        }
    }
    end_pause(ctx, client, nodes).await?;
    let late = crate::reached::all_done(&waiting, "no answer from");
    switched.and(started).and(late)
}

fn is_down(row: &Record<'_>) -> bool {
    row.text("admin_state") == "up" && row.flag("oper_state") != Some(true)
}

/// Only our own pause ends, and only if the watcher would not start the guests of other nodes.
async fn end_pause(
    ctx: &mut Context<'_>,
    client: &Client,
    nodes: &Selected,
) -> Result<(), CommandError> {
    let pause = client.cluster().await?.cluster.settings.watcher_pause;
    let Some(pause) = pause.filter(|it| it.in_force_until((ctx.io.now)()).is_some()) else {
        return Ok(());
    };
    let table = client.query(Resource::Instance, &INSTANCE_FIELDS, &[]).await?;
    let mut others = records(&table).filter(|row| !nodes.all.contains(&row.text("pnode")));
    if pause.time != WATCHER_PAUSE || others.any(|row| is_down(&row)) {
        return ctx.say("The watcher stays paused; `gnt-cluster watcher continue` ends that.");
    }
    client.pause_watcher(None).await?;
    ctx.say("The watcher is no longer paused.")
}

/// The nodes that have reported, or have nothing to report, and the others.
fn by_answer(table: &Table) -> (Vec<String>, Vec<String>) {
    let (mut up, mut silent) = (Vec::new(), Vec::new());
    for (row, cells) in records(table).zip(&table.rows) {
        let is_silent = cells.contains(&gantry_model::query::Cell::NoData);
        (if is_silent { &mut silent } else { &mut up }).push(row.text("name"));
    }
    (up, silent)
}

/// One job for each wanted instance of these nodes.
async fn on_instances(
    ctx: &mut Context<'_>,
    nodes: &[String],
    is_wanted: impl Fn(&Record<'_>) -> bool,
    op: impl Fn(InstanceName) -> OpCode,
) -> Result<(), CommandError> {
    if nodes.is_empty() {
        return Ok(());
    }
    let table = ctx.client().await?.query(Resource::Instance, &INSTANCE_FIELDS, &[]).await?;
    let rows = records(&table).filter(|row| nodes.contains(&row.text("pnode")));
    let names = rows.filter(is_wanted).filter_map(|row| InstanceName::new(&row.text("name")).ok());
    let request =
        |name: InstanceName| (name.to_string(), ctx.request(op(name), &OpOptions::default()));
    match names.map(request).collect::<Vec<_>>() {
        requests if requests.is_empty() => Ok(()),
        requests => run_many(ctx, requests, SubmitArgs::default(), true).await,
    }
}

async fn switch(
    ctx: &mut Context<'_>,
    args: &Args,
    nodes: &Selected,
    action: OobAction,
) -> Result<(), CommandError> {
    // No names would mean all nodes.
    if nodes.switched.is_empty() {
        return Ok(());
    }
    let op = OobCommand {
        timeout: args.oob_timeout.into(),
        ignore_status: true,
        power_delay: args.power_delay.into(),
        ..OobCommand::new(action, nodes.switched.clone())
    };
    let reports = run_query(ctx, op, &OpOptions::default()).await?;
    let state = if args.on { "switched on" } else { "switched off" };
    show_power(ctx, &HeaderArgs::default(), &reports, |_| vec![state.to_owned()])
}
