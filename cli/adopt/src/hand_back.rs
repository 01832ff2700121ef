//! `gantry adopt hand-back`: returns the guests, ends the cluster and starts Ganeti.

use std::io::Write;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::AdminState;
use gantry_model::config::adoption::{AdoptionChange, AdoptionPhase, GuestOwner};
use gantry_model::ids::JobId;
use gantry_model::messages::ClusterInventory;
use gantry_model::names::{InstanceName, NodeName, join_names};
use gantry_model::opcodes::InstanceShutdown;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::config::export::export;
use crate::config::format::Node;
use crate::error::failed_to;
use crate::ganeti::{self, run_program};
use crate::journal::{self, Journal, Stage};
use crate::node::{Request, ganeti_host, state_dir};
use crate::ssh::Nodes;
use crate::{cluster, trial};

/// What a node still needs if it has missed the hand-back. Ganeti sends it a new certificate.
const MANUAL_CLEANUP: &str = "  systemctl disable --now gantry gantry-gateway
  mv -T /var/lib/gantry /var/lib/gantry.old
  mv /etc/cron.d/ganeti.disabled-by-gantry /etc/cron.d/ganeti";

/// Everything that is needed to start Ganeti once the cluster has ended.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Release {
    /// Which adoption it ends; see [`journal::read_serial`].
    serial: u64,
    /// The nodes that are online.
    nodes: Vec<NodeName>,
    /// The new `config.data`; `None` if Gantry has changed nothing.
    config: Option<String>,
    last_job: JobId,
    /// The commands of Ganeti that finish the hand-back.
    commands: Vec<Vec<String>>,
}

impl Release {
    fn leave_out(&mut self, lost: &[NodeName]) {
        for name in self.nodes.extract_if(.., |name| lost.contains(name)) {
            let set_offline =
                ["gnt-node", "modify", "--force", "--auto-promote", "-Oyes", name.as_str()];
            self.commands.insert(0, to_command(&set_offline));
        }
    }
}

pub(crate) async fn run(
    ctx: &mut Context<'_>,
    force: bool,
    restart: bool,
    lost: &[NodeName],
) -> Result<(), CommandError> {
    cluster::require_local(ctx)?;
    let is_adopted = journal::read_stage()?.is_some()
        || (state_dir().has_node() && cluster::query(ctx).await?.adoption.is_some());
    if !is_adopted {
        return Err(no_adoption());
    }
    let config = ganeti::read_config()?;
    let nodes = Nodes::new(&config)?;
    check_lost(&nodes, lost).await?;
    let journal = Journal::lock()?;
    let stage = journal::read_stage()?;
    if !force && !matches!(stage, Some(Stage::Releasing(_))) {
        let question = format!(
            "This stops Gantry on all nodes, and makes {} Ganeti's master. Continue?",
            nodes.local.name
        );
        confirm_or_abort(ctx, &question, "Hand the cluster back").await?;
    }
    let mut release = match stage {
        Some(Stage::Releasing(release)) => release,
        Some(Stage::Silencing | Stage::Forming { .. }) => unchanged(&nodes),
        Some(Stage::Opened) | None => {
            end_cluster(ctx, &nodes, stage.is_some(), restart, lost).await?
        }
    };
    release.leave_out(lost);
    journal.enter(&Stage::Releasing(release.clone()))?;
    let started = start_ganeti(ctx, &nodes, &release).await;
    started.map_err(|error| {
        error
            .hint("the guests keep running; `gantry adopt hand-back` continues")
            .hint("if a node has failed, switch it off and name it with --lost-node")
    })?;
    journal::remove_stage()?;
    for node in nodes.online().iter().filter(|node| !release.nodes.contains(&node.name)) {
        ctx.warn(&format!(
            "Warning: {} was left out. Before `gnt-node add --readd`, run there:\n{MANUAL_CLEANUP}",
            node.name
        ))?;
    }
    ctx.set_document(json!({ "master": nodes.local.name }));
    ctx.print_line("Ganeti is in charge again. Run `gnt-cluster verify`.")
}

/// Refuses to leave out a node that is up, because Gantry would keep running there.
async fn check_lost(nodes: &Nodes<'_>, lost: &[NodeName]) -> Result<(), CommandError> {
    for name in lost {
        let problem = match nodes.named(std::slice::from_ref(name)).pop() {
            None => "is not the full name of a node",
            Some(node) if nodes.is_reachable(node).await => "is still up; switch it off first",
            Some(_) => continue,
        };
        return Err(CommandError::argument(format!("--lost-node: {name} {problem}")));
    }
    Ok(())
}

fn no_adoption() -> CommandError {
    CommandError::failure(
        "this node has nothing to hand back: no adoption has begun here, or it is committed",
    )
    .hint("see `gantry adopt status`")
}

fn unchanged(nodes: &Nodes<'_>) -> Release {
    let serial = nodes.config.serial_no;
    let nodes = nodes.online().into_iter().map(|node| node.name.clone()).collect();
    Release { serial, nodes, config: None, last_job: JobId(0), commands: Vec::new() }
}

async fn end_cluster(
    ctx: &mut Context<'_>,
    nodes: &Nodes<'_>,
    has_begun_here: bool,
    restart: bool,
    lost: &[NodeName],
) -> Result<Release, CommandError> {
    let inventory = cluster::query(ctx).await?;
    let mut stopped = Vec::new();
    match cluster::phase_of(&inventory) {
        None => return Err(no_adoption()),
        Some(AdoptionPhase::Importing) if has_begun_here => return Ok(unchanged(nodes)),
        Some(AdoptionPhase::Importing) => {
            return Err(CommandError::failure(
                "the adoption has not finished; run this on Ganeti's master",
            ));
        }
        Some(AdoptionPhase::HandedBack) => {
            let by = inventory.adoption.as_ref().and_then(|known| known.handed_back_by.as_ref());
            if let Some(other) = by.filter(|by| **by != nodes.local.name && !lost.contains(by)) {
                return Err(CommandError::failure(format!(
                    "the hand-back has begun on {other}; continue it there"
                )));
            }
            check_nodes(nodes, &inventory, lost).await?;
        }
        Some(AdoptionPhase::Trial) => {
            cluster::check_primary_nodes(&inventory, GuestOwner::Ganeti)?;
            check_nodes(nodes, &inventory, lost).await?;
            render_config(ctx, nodes, &inventory).await?;
            let returned =
                return_guests(ctx, &inventory, &nodes.local.name, restart, &mut stopped).await;
            returned.map_err(|mut error| {
                if !stopped.is_empty() {
                    error = error
                        .hint(format!("these instances were shut down: {}", join_names(&stopped)));
                }
                error.hint("`gantry adopt status` says who has which guest, and what to do next")
            })?;
        }
    }
    // Only now can nothing change any more.
    let inventory = cluster::query(ctx).await?;
    let mut commands = list_role_changes(nodes, &inventory);
    commands
        .extend(stopped.iter().map(|name| to_command(&["gnt-instance", "startup", name.as_str()])));
    Ok(Release {
        serial: journal::read_serial()?.unwrap_or(nodes.config.serial_no),
        nodes: trial::list_online_nodes(&inventory),
        config: Some(render_config(ctx, nodes, &inventory).await?),
        last_job: inventory.last_job,
        commands,
    })
}

async fn check_nodes(
    nodes: &Nodes<'_>,
    inventory: &ClusterInventory,
    lost: &[NodeName],
) -> Result<(), CommandError> {
    let can_be_master = |node: &gantry_model::config::Node| {
        node.uuid == nodes.local.uuid && !node.offline && !node.drained
    };
    if !nodes.local.master_candidate || !inventory.nodes.iter().any(can_be_master) {
        let text = "run this on a node that was a master candidate of Ganeti, and is neither \
                    offline nor drained";
        return Err(CommandError::failure(text));
    }
    let mut online = nodes.named(&trial::list_online_nodes(inventory));
    online.retain(|node| !lost.contains(&node.name));
    nodes.ask_all::<()>(&online, |_| Request::FindGaneti).await?;
    Ok(())
}

/// Returns the text of the configuration, after Ganeti's library has accepted it.
async fn render_config(
    ctx: &mut Context<'_>,
    nodes: &Nodes<'_>,
    inventory: &ClusterInventory,
) -> Result<String, CommandError> {
    let refusal = |reason: String| CommandError::failure(format!("Ganeti would refuse {reason}"));
    let config = export(inventory, nodes.config, nodes.local.uuid, (ctx.io.now)());
    let text = json!(config.map_err(|finding| refusal(finding.to_string()))?).to_string();
    let mut file = tempfile::NamedTempFile::new_in(ganeti::ADOPTION_DIR)?;
    file.write_all(text.as_bytes())?;
    let problems = ganeti_host()
        .check_config(file.path())
        .await
        .map_err(failed_to("check the new config.data"))?;
    if problems.is_empty() { Ok(text) } else { Err(refusal(problems.join("; "))) }
}

/// Gives all instances to Ganeti, and ends the cluster. `stopped` gets those to be started.
async fn return_guests(
    ctx: &mut Context<'_>,
    inventory: &ClusterInventory,
    master: &NodeName,
    restart: bool,
    stopped: &mut Vec<InstanceName>,
) -> Result<(), CommandError> {
    let remaining = cluster::move_guests(ctx, GuestOwner::Ganeti).await?;
    if !remaining.is_empty() {
        if !restart {
            let error = CommandError::failure(format!(
                "these guests need a restart: {}",
                join_names(&remaining)
            ));
            return Err(error.hint("--restart shuts them down, and lets Ganeti start them"));
        }
        for instance in inventory.instances.iter().filter(|known| remaining.contains(&known.name)) {
            let name = &instance.name;
            ctx.print_line(&format!("Shutting down {name}, for up to two minutes"))?;
            if instance.admin_state == AdminState::Up {
                stopped.push(name.clone());
            }
            let shutdown = ctx.client().await?.execute(InstanceShutdown::new(name.clone())).await;
            shutdown.map_err(failed_to(format!("shut down {name}")))?;
        }
        cluster::move_guests(ctx, GuestOwner::Ganeti).await?;
    }
    cluster::change(ctx, AdoptionChange::HandBack { by: master.clone() }).await
}

/// Ganeti has to make these changes itself, because they need other keys on the nodes.
fn list_role_changes(nodes: &Nodes<'_>, inventory: &ClusterInventory) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for node in inventory.nodes.iter().filter(|node| !node.offline) {
        let Some(old) = nodes.config.nodes.get(&node.uuid) else { continue };
        let changes = [
            (node.drained && old.master_candidate, "--drained=yes"),
            (node.master_capable && !old.master_capable, "--master-capable=yes"),
            (!node.master_capable && old.master_capable, "--master-capable=no"),
        ];
        for (_, option) in changes.into_iter().filter(|(applies, _)| *applies) {
            commands.push(to_command(&[
                "gnt-node",
                "modify",
                "--auto-promote",
                option,
                node.name.as_str(),
            ]));
        }
    }
    commands
}

fn to_command(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

async fn start_ganeti(
    ctx: &mut Context<'_>,
    nodes: &Nodes<'_>,
    release: &Release,
) -> Result<(), CommandError> {
    let online = nodes.named(&release.nodes);
    ctx.print_line("Stopping Gantry on all nodes")?;
    let leave = |node: &Node| Request::Leave {
        serial: release.serial,
        keeps_stage: node.uuid == nodes.local.uuid,
    };
    for (node, warning) in online.iter().zip(nodes.ask_all::<Option<String>>(&online, leave).await?)
    {
        if let Some(warning) = warning {
            ctx.warn(&format!("Warning: node {}: {warning}", node.name))?;
        }
    }

    ctx.print_line("Starting Ganeti on all nodes")?;
    let configure = |node: &Node| Request::Configure {
        master: nodes.local.name.clone(),
        config: release.config.clone().filter(|_| node.master_candidate),
        last_job: release.last_job,
    };
    nodes.ask_all::<()>(&online, configure).await?;
    // The master starts only once most nodes vote for it.
    nodes.ask_all::<()>(&nodes.without_local(&online), |_| Request::Revive).await?;
    nodes.ask::<()>(nodes.local, Request::Revive).await?;
    // This shows that the master has accepted the configuration. A filter could reject any job.
    if ganeti::require_master(&nodes.local.name).is_ok() {
        run_program(&["gnt-node", "list", "-o", "name"]).await?;
    }

    let first =
        ["redist-conf", "activate-master-ip"].map(|verb| to_command(&["gnt-cluster", verb]));
    for command in first.iter().chain(&release.commands) {
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        if let Err(error) = run_program(&words).await {
            ctx.warn(&format!("Warning: run `{}` yourself: {error}", words.join(" ")))?;
        }
    }
    Ok(())
}
