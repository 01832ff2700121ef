//! The requests that several of the commands make to the Gantry cluster.

use std::time::Duration;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::workflows::{check_succeeded, follow_workflow, job_defaults, start_workflow};
use gantry_model::config::adoption::{AdoptionChange, AdoptionPhase, GuestOwner};
use gantry_model::deltas::ConfigDelta;
use gantry_model::messages::{ChangeAdoption, ClusterInventory, ImportObjects, cluster_path};
use gantry_model::names::{InstanceName, join_names};
use gantry_model::workflows::{WorkflowProgress, WorkflowSpec, WorkflowStatus};

use crate::node::state_dir;

/// Enough for a commit of a large entry on a busy master. More only delays the error.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Refuses global options that lead to another cluster than this machine's.
pub(crate) fn require_local(ctx: &Context<'_>) -> Result<(), CommandError> {
    if ctx.state_dir() != state_dir().path() || ctx.globals.endpoint.is_some() {
        return Err(CommandError::argument(
            "an adoption works only without --state-dir and --endpoint",
        ));
    }
    Ok(())
}

pub(crate) async fn query(ctx: &mut Context<'_>) -> Result<Box<ClusterInventory>, CommandError> {
    Ok(ctx.client().await?.query_inventory().await?)
}

pub(crate) fn phase_of(inventory: &ClusterInventory) -> Option<AdoptionPhase> {
    inventory.adoption.as_ref().map(|adoption| adoption.phase)
}

pub(crate) async fn change(
    ctx: &mut Context<'_>,
    change: AdoptionChange,
) -> Result<(), CommandError> {
    Ok(ctx.client().await?.ask(&cluster_path(), &ChangeAdoption { change }, TIMEOUT).await??)
}

pub(crate) async fn import(
    ctx: &mut Context<'_>,
    deltas: Vec<ConfigDelta>,
) -> Result<(), CommandError> {
    Ok(ctx.client().await?.ask(&cluster_path(), &ImportObjects { deltas }, TIMEOUT).await??)
}

/// Fails if an instance that `owner` does not have yet cannot move, because its node is offline.
pub(crate) fn check_primary_nodes(
    inventory: &ClusterInventory,
    owner: GuestOwner,
) -> Result<(), CommandError> {
    let Some(adoption) = &inventory.adoption else { return Ok(()) };
    for node in inventory.nodes.iter().filter(|node| node.offline) {
        let stranded: Vec<InstanceName> = inventory
            .instances
            .iter()
            .filter(|instance| instance.primary == node.uuid && adoption.must_move(instance, owner))
            .map(|instance| instance.name.clone())
            .collect();
        if !stranded.is_empty() {
            let name = &node.name;
            let text = format!(
                "{owner} cannot get these instances, because node {name} is offline: {}",
                join_names(&stranded)
            );
            return Err(CommandError::failure(text)
                .hint(format!("if its daemon runs again: `gantry node modify --offline no {name}`"))
                .hint(
                    "if it is switched off: `gantry instance failover --ignore-consistency NAME`",
                ));
        }
    }
    Ok(())
}

/// Gives all instances to `owner`, or follows the workflow that is doing so. Returns those that
/// need a restart.
pub(crate) async fn move_guests(
    ctx: &mut Context<'_>,
    owner: GuestOwner,
) -> Result<Vec<InstanceName>, CommandError> {
    let client = ctx.client().await?;
    let spec = WorkflowSpec::Handover(owner);
    let workflows = client.list_workflows().await?;
    let earlier =
        workflows.iter().find(|known| known.kind == spec.kind() && !known.status.is_final());
    let workflow = match earlier {
        Some(earlier) if earlier.status == WorkflowStatus::Paused => {
            client.resume_workflow(earlier.id).await?;
            earlier.id
        }
        Some(earlier) => earlier.id,
        None => start_workflow(ctx, spec, job_defaults(ctx)).await?,
    };
    check_succeeded(&follow_workflow(ctx, workflow, 0).await?)?;
    match client.query_workflow(workflow).await?.progress {
        WorkflowProgress::Handover(progress) => Ok(progress.need_restart.into_iter().collect()),
        _ => Err(CommandError::failure("the master has run another kind of workflow")),
    }
}
