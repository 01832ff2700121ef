//! `gantry adopt start`: silences Ganeti, forms the cluster and moves the guests.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::JoinOptions;
use gantry_model::config::adoption::{AdoptionChange, AdoptionPhase, GuestOwner};
use gantry_model::deltas::ConfigDelta;
use gantry_model::messages::{ClusterInventory, TokenIssue};
use gantry_model::opcodes::NodeSetParams;
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use tokio::time::Instant;
use uuid::Uuid;

use crate::config::format::{Config, Node};
use crate::config::import::{Import, RunningGuests, daemon_address, import};
use crate::error::failed_to;
use crate::journal::{self, Journal, Stage};
use crate::node::{Request, state_dir};
use crate::report::Report;
use crate::ssh::Nodes;
use crate::{check, cluster, ganeti, trial};

/// How long Ganeti's jobs may take to end, and a new daemon to report. The watcher's jobs fit in.
/// With more, nobody could use the cluster for as long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A token is used at once, but the join is a job that may wait for a lock.
const TOKEN_VALIDITY: Millis = Millis(3_600_000);

/// The objects of one log entry. Many more could exceed its size.
const OBJECTS_PER_ENTRY: usize = 100;

pub(crate) async fn run(ctx: &mut Context<'_>, force: bool) -> Result<(), CommandError> {
    cluster::require_local(ctx)?;
    if state_dir().has_node() && journal::read_stage()?.is_none() {
        return move_guests(ctx).await;
    }
    let config = ganeti::read_config()?;
    let journal = Journal::lock()?;
    let stage = match journal::read_stage()? {
        Some(Stage::Releasing(_)) => {
            let error = CommandError::failure("the cluster is going back to Ganeti");
            return Err(error.hint("`gantry adopt hand-back` finishes that"));
        }
        Some(stage) => stage,
        None => {
            check_and_confirm(ctx, &config, force).await?;
            journal.enter(&Stage::Silencing)?;
            Stage::Silencing
        }
    };
    continue_from(ctx, &journal, stage).await.map_err(|error| {
        error
            .hint("`gantry adopt start` continues, and `gantry adopt hand-back` returns to Ganeti")
            .hint("no guest is shut down; `gantry adopt status` names any that may be paused")
    })
}

async fn check_and_confirm(
    ctx: &mut Context<'_>,
    config: &Config,
    force: bool,
) -> Result<(), CommandError> {
    let nodes = Nodes::new(config)?;
    check::show(ctx, &nodes, &check::survey(&nodes).await?)?;
    if force {
        return Ok(());
    }
    let question = "This stops Ganeti on all nodes, and moves its guests to Gantry. Continue?";
    confirm_or_abort(ctx, question, "Take the cluster over").await
}

async fn continue_from(
    ctx: &mut Context<'_>,
    journal: &Journal,
    mut stage: Stage,
) -> Result<(), CommandError> {
    if let Stage::Silencing = stage {
        stage = Stage::Forming { running: silence_ganeti(ctx).await? };
        journal.enter(&stage)?;
    }
    let config = ganeti::read_config()?;
    if let Stage::Forming { running } = &stage {
        form_cluster(ctx, &Nodes::new(&config)?, convert(&config, running)?).await?;
        journal.enter(&Stage::Opened)?;
    }
    if cluster::phase_of(&*cluster::query(ctx).await?) == Some(AdoptionPhase::Importing) {
        let filters = convert(&config, &RunningGuests::new())?.filters;
        cluster::change(ctx, AdoptionChange::Open { filters }).await?;
    }
    move_guests(ctx).await
}

async fn move_guests(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    if let Err(error) = cluster::move_guests(ctx, GuestOwner::Gantry).await {
        // The workflow only names the instances, but an offline node has a remedy.
        if let Ok(inventory) = cluster::query(ctx).await {
            cluster::check_primary_nodes(&inventory, GuestOwner::Gantry)?;
        }
        return Err(error);
    }
    trial::show_status(ctx).await
}

fn convert(config: &Config, running: &RunningGuests) -> Result<Import, CommandError> {
    let mut report = Report::default();
    let import = import(config, running, &mut report).filter(|_| report.obstacles.is_empty());
    import.ok_or_else(|| {
        CommandError::failure(format!("config.data has changed since the check. {report}"))
    })
}

/// Stops Ganeti, and records what it has left running. Only from then on can nothing change.
async fn silence_ganeti(ctx: &mut Context<'_>) -> Result<RunningGuests, CommandError> {
    ctx.print_line("Stopping Ganeti on all nodes")?;
    ganeti::drain_queue()?;
    wait_for_ganeti_jobs(ctx).await?;
    ganeti::silence().await?;
    // A job that was submitted just before the drain is a process of its own.
    wait_for_ganeti_jobs(ctx).await?;

    let config = ganeti::read_config()?;
    let nodes = Nodes::new(&config)?;
    let online = nodes.online();
    journal::write_serial(config.serial_no)?;
    let silence = Request::Silence { master: nodes.local.name.clone(), serial: config.serial_no };
    nodes.ask_all::<()>(&nodes.without_local(&online), |_| silence.clone()).await?;
    ctx.print_line("Checking the cluster again")?;
    let survey = check::survey(&nodes).await?;
    if !survey.report.obstacles.is_empty() {
        check::show(ctx, &nodes, &survey)?;
    }
    nodes.ask_all::<()>(&online, |node| survey.preparations[&node.uuid].clone()).await?;
    Ok(survey.running)
}

async fn wait_for_ganeti_jobs(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let jobs = ganeti::list_unfinished_jobs()?.join(", ");
        if jobs.is_empty() {
            return ctx.clear_status();
        }
        if Instant::now() > deadline {
            let text =
                format!("these jobs of Ganeti have not ended, and its queue is drained: {jobs}");
            return Err(CommandError::failure(text));
        }
        ctx.show_status(&format!("Waiting for Ganeti's jobs {jobs}"))?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn form_cluster(
    ctx: &mut Context<'_>,
    nodes: &Nodes<'_>,
    import: Import,
) -> Result<(), CommandError> {
    ctx.print_line(&format!("Starting Gantry on {}", nodes.local.name))?;
    if !state_dir().has_node() {
        ganeti::release_master_ip(nodes.config).await?;
        let created = gantry_daemon::init_with(&state_dir(), import.first_entry).await;
        created.map_err(failed_to("create the cluster"))?;
    }
    nodes.ask::<()>(nodes.local, Request::StartGantry).await?;
    let inventory = cluster::query(ctx).await?;
    if inventory.adoption.is_none() {
        let begin = AdoptionChange::Begin {
            parameters: import.parameters,
            last_job: ganeti::read_last_job()?,
        };
        cluster::change(ctx, begin).await?;
    }
    let present = list_objects(&inventory);
    let mut missing = import.objects;
    missing.retain(|deltas| added_object(&deltas[0]).is_none_or(|uuid| !present.contains(&uuid)));
    for objects in missing.chunks(OBJECTS_PER_ENTRY) {
        cluster::import(ctx, objects.concat()).await?;
    }

    // The pool is filled in the order of joining, so Ganeti's candidates become Gantry's.
    let mut others = nodes.without_local(&nodes.online());
    others.sort_by_key(|node| (!node.master_candidate, node.drained));
    for node in others {
        ctx.print_line(&format!("Starting Gantry on {}", node.name))?;
        join(ctx, nodes, node).await?;
    }
    Ok(())
}

fn list_objects(inventory: &ClusterInventory) -> BTreeSet<Uuid> {
    let mut present = BTreeSet::new();
    present.extend(inventory.networks.iter().map(|network| network.uuid.0));
    present.extend(inventory.groups.iter().map(|group| group.uuid.0));
    present.extend(inventory.nodes.iter().map(|node| node.uuid.0));
    present.extend(inventory.instances.iter().map(|instance| instance.uuid.0));
    present
}

/// Returns `None` for a change that can simply be repeated.
fn added_object(delta: &ConfigDelta) -> Option<Uuid> {
    match delta {
        ConfigDelta::NetworkSet { network, .. } => Some(network.uuid.0),
        ConfigDelta::GroupAdd(group) => Some(group.uuid.0),
        ConfigDelta::NodeAdd(node) => Some(node.uuid.0),
        ConfigDelta::InstanceAdd(instance) => Some(instance.uuid.0),
        _ => None,
    }
}

async fn join(ctx: &mut Context<'_>, nodes: &Nodes<'_>, node: &Node) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    if !nodes.ask::<bool>(node, Request::HasJoined).await? {
        let request = TokenIssue {
            node_name: node.name.clone(),
            valid: TOKEN_VALIDITY,
            join_options: JoinOptions::default(),
            readd: Some(Box::default()),
            priority: 0,
            origin: ctx.origin(),
            reason: ctx.reason(),
        };
        let token = client.issue_token(&request).await?.token;
        nodes
            .ask::<()>(node, Request::Join { token, address: daemon_address(node).to_string() })
            .await?;
    }
    nodes.ask::<()>(node, Request::StartGantry).await?;

    let deadline = Instant::now() + WAIT_TIMEOUT;
    let names = [node.name.to_string()];
    while node.vm_capable
        && client
            .list_column::<Option<String>>(Resource::Node, "bootid", &names)
            .await?
            .contains(&None)
    {
        if Instant::now() > deadline {
            let error =
                CommandError::failure(format!("the daemon of {} does not report", node.name));
            return Err(error.hint("run `gantry doctor` there"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if node.drained {
        let drain = NodeSetParams {
            drained: Some(true),
            auto_promote: true,
            ..NodeSetParams::new(node.name.clone())
        };
        client.execute(drain).await.map_err(failed_to(format!("drain {}", node.name)))?;
    }
    Ok(())
}
