//! `gantry adopt status` and `gantry adopt commit`.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::adoption::{AdoptionChange, AdoptionPhase};
use gantry_model::messages::ClusterInventory;
use gantry_model::names::{InstanceName, NodeName, join_names};
use serde_json::json;

use crate::error::AdoptError;
use crate::journal::{self, Stage};
use crate::node::{Request, state_dir};
use crate::ssh::Nodes;
use crate::{cluster, ganeti};

pub(crate) async fn show_status(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let mut with_ganeti = Vec::new();
    let phase = match journal::read_stage()? {
        Some(Stage::Silencing | Stage::Forming { .. }) => Some(AdoptionPhase::Importing),
        Some(Stage::Releasing(_)) => Some(AdoptionPhase::HandedBack),
        None if !state_dir().has_node() && was_adopted()? => {
            let text =
                "an adoption or a hand-back is under way; ask on the node where it has begun";
            return Err(CommandError::failure(text));
        }
        None if !state_dir().has_node() => None,
        Some(Stage::Opened) | None => {
            let inventory = cluster::query(ctx).await?;
            with_ganeti = list_with_ganeti(&inventory);
            cluster::phase_of(&inventory)
        }
    };
    ctx.set_document(json!({ "phase": phase, "with_ganeti": with_ganeti }));
    ctx.print_line(match phase {
        None if was_adopted()? => "The adoption is committed.",
        None => "No adoption is under way.",
        Some(AdoptionPhase::Importing) => {
            "The adoption has not finished. On Ganeti's master, `gantry adopt start` continues it, \
             and `gantry adopt hand-back` undoes it."
        }
        Some(AdoptionPhase::Trial) => {
            "Gantry is in charge, on trial. `gantry adopt hand-back` returns the cluster to \
             Ganeti, and `gantry adopt commit` gives up that way back."
        }
        Some(AdoptionPhase::HandedBack) => {
            "The hand-back has not finished. `gantry adopt hand-back` continues it."
        }
    })?;
    if phase == Some(AdoptionPhase::Trial) && !with_ganeti.is_empty() {
        ctx.print_line(
            "These instances are still with Ganeti. `gantry adopt start` tries to move them \
             again, and `gantry instance reboot NAME` restarts one:",
        )?;
        with_ganeti.iter().try_for_each(|name| ctx.print_line(&format!("  {name}")))?;
    }
    Ok(())
}

fn was_adopted() -> Result<bool, AdoptError> {
    Ok(ganeti::is_silenced() && journal::read_serial()?.is_some())
}

fn list_with_ganeti(inventory: &ClusterInventory) -> Vec<InstanceName> {
    let Some(adoption) = &inventory.adoption else { return Vec::new() };
    let instances =
        inventory.instances.iter().filter(|known| adoption.with_ganeti.contains(&known.uuid));
    let mut names: Vec<InstanceName> = instances.map(|instance| instance.name.clone()).collect();
    names.sort();
    names
}

pub(crate) fn list_online_nodes(inventory: &ClusterInventory) -> Vec<NodeName> {
    inventory.nodes.iter().filter(|node| !node.offline).map(|node| node.name.clone()).collect()
}

pub(crate) async fn commit(ctx: &mut Context<'_>, force: bool) -> Result<(), CommandError> {
    cluster::require_local(ctx)?;
    let no_adoption =
        || Err(CommandError::failure("no adoption is on trial; see `gantry adopt status`"));
    if !state_dir().has_node() || !matches!(journal::read_stage()?, Some(Stage::Opened) | None) {
        return no_adoption();
    }
    let inventory = cluster::query(ctx).await?;
    if inventory.adoption.is_none() && !(ganeti::has_config() && ganeti::is_silenced()) {
        return no_adoption();
    }
    let with_ganeti = list_with_ganeti(&inventory);
    if !with_ganeti.is_empty() {
        let error = CommandError::failure(format!(
            "these instances are still with Ganeti: {}",
            join_names(&with_ganeti)
        ));
        return Err(error.hint("`gantry adopt start` moves them, or says why they need a restart"));
    }
    if inventory.adoption.is_some() {
        if !force {
            let question = "After this, the cluster cannot be handed back to Ganeti. Continue?";
            confirm_or_abort(ctx, question, "Give up the way back").await?;
        }
        cluster::change(ctx, AdoptionChange::Commit).await?;
    }
    // The commit must not depend on Ganeti's files or on ssh, so this only warns.
    if let Err(error) = retire_configs(&inventory).await {
        ctx.warn(&format!("Warning: Ganeti's outdated config.data is still in place: {error}"))?;
    }
    ctx.set_document(json!({ "phase": null, "with_ganeti": [] }));
    ctx.print_line("The adoption is committed. To replace Ganeti, install gantry-ganeti-commands.")
}

async fn retire_configs(inventory: &ClusterInventory) -> Result<(), AdoptError> {
    let config = ganeti::read_config()?;
    let nodes = Nodes::new(&config)?;
    let others = nodes.without_local(&nodes.named(&list_online_nodes(inventory)));
    nodes.ask_all::<()>(&others, |_| Request::Commit).await?;
    nodes.ask(nodes.local, Request::Commit).await
}
