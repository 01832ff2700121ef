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

/// The instances that prevent a commit, sorted by name. None is in both lists.
#[derive(Default)]
struct PendingInstances {
    with_ganeti: Vec<InstanceName>,
    in_handover: Vec<InstanceName>,
}

impl PendingInstances {
    fn of(inventory: &ClusterInventory) -> Self {
        let mut pending = Self::default();
        let Some(adoption) = &inventory.adoption else { return pending };
        for instance in &inventory.instances {
            if adoption.in_handover.contains(&instance.uuid) {
                pending.in_handover.push(instance.name.clone());
            } else if adoption.with_ganeti.contains(&instance.uuid) {
                pending.with_ganeti.push(instance.name.clone());
            }
        }
        pending.with_ganeti.sort();
        pending.in_handover.sort();
        pending
    }

    fn check_is_empty(&self) -> Result<(), CommandError> {
        if !self.in_handover.is_empty() {
            let names = join_names(&self.in_handover);
            let text = format!("the handover of these instances has not finished: {names}");
            return Err(CommandError::failure(text).hint("`gantry adopt start` finishes it"));
        }
        if !self.with_ganeti.is_empty() {
            let names = join_names(&self.with_ganeti);
            let text = format!("these instances are still with Ganeti: {names}");
            let hint = "`gantry adopt start` moves them, or says why they need a restart";
            return Err(CommandError::failure(text).hint(hint));
        }
        Ok(())
    }
}

pub(crate) async fn show_status(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let mut pending = PendingInstances::default();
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
            pending = PendingInstances::of(&inventory);
            cluster::phase_of(&inventory)
        }
    };
    set_document(ctx, phase, &pending);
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
    if phase == Some(AdoptionPhase::Trial) {
        print_instances(
            ctx,
            "The handover of these instances has not finished, so their guests may be paused. If \
             it has failed, run `gantry adopt start` or `gantry adopt hand-back`:",
            &pending.in_handover,
        )?;
        print_instances(
            ctx,
            "These instances are still with Ganeti. `gantry adopt hand-back` returns the others \
             too. `gantry adopt start` takes these over, or says why one needs `gantry instance \
             reboot NAME`:",
            &pending.with_ganeti,
        )?;
    }
    Ok(())
}

fn set_document(ctx: &mut Context<'_>, phase: Option<AdoptionPhase>, pending: &PendingInstances) {
    let PendingInstances { with_ganeti, in_handover } = pending;
    ctx.set_document(
        json!({ "phase": phase, "with_ganeti": with_ganeti, "in_handover": in_handover }),
    );
}

fn print_instances(
    ctx: &mut Context<'_>,
    heading: &str,
    names: &[InstanceName],
) -> Result<(), CommandError> {
    if !names.is_empty() {
        ctx.print_line(heading)?;
    }
    names.iter().try_for_each(|name| ctx.print_line(&format!("  {name}")))
}

fn was_adopted() -> Result<bool, AdoptError> {
    Ok(ganeti::is_silenced() && journal::read_serial()?.is_some())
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
    let pending = PendingInstances::of(&inventory);
    pending.check_is_empty()?;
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
    set_document(ctx, None, &pending);
    ctx.print_line("The adoption is committed. To replace Ganeti, install gantry-ganeti-commands.")
}

async fn retire_configs(inventory: &ClusterInventory) -> Result<(), AdoptError> {
    let config = ganeti::read_config()?;
    let nodes = Nodes::new(&config)?;
    let others = nodes.without_local(&nodes.named(&list_online_nodes(inventory)));
    nodes.ask_all::<()>(&others, |_| Request::Commit).await?;
    nodes.ask(nodes.local, Request::Commit).await
}
