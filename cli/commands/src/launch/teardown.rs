//! The `gantry teardown` command.

use std::path::Path;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{OpOptions, SubmitArgs};
use gantry_model::ids::ClusterUuid;
use gantry_model::opcodes::{ClusterDestroy, OpRequest};
use serde_json::json;

use super::home;
use super::plan::Plan;
use super::record::{self, Launches};
use crate::installation::disk::file_error;
use crate::ssh::profile::{Profile, data_dir};

/// Remove everything that your `gantry launch` has made
///
/// That is its instances with their disks, its images and its network. If it has created the
/// cluster, that goes too, with its daemon, its directory and the ssh key. The cluster stays if it
/// has anything else, such as other instances, nodes, users, exports or backup repositories.
/// To keep an instance, rename or protect it. The command lists everything and asks first.
///
/// Example: gantry teardown
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let _lock = record::lock(ctx).await?;
    let result = tear_down(ctx, args).await;
    // The lock has created it. It stays if it has the files of any cluster.
    let _in_use = std::fs::remove_dir(data_dir(ctx)?);
    result
}

async fn tear_down(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let state_dir = ctx.state_dir();
    let state_dir = std::path::absolute(&state_dir).map_err(file_error("find", &state_dir))?;
    if let Some(place) = home::find_place_for_cluster(ctx) {
        if home::is_unfinished(&place) {
            ctx.machine.clone().remove_node(&place).await?;
            return ctx
                .print_line(&format!("Removed the unfinished cluster in {}", place.display()));
        }
        return ctx.print_line("There is no cluster, and so nothing to remove.");
    }
    if let Some(cluster) = home::find_destroyed_cluster(&state_dir) {
        let dir = state_dir.display();
        let question = format!("The cluster has been destroyed. Delete {dir} with all its files?");
        if !args.force {
            confirm_or_abort(ctx, &question, "Delete it").await?;
        }
        return remove_files(ctx, &state_dir, cluster).await;
    }
    home::wake_own_cluster(ctx).await?;
    let client = ctx.client().await?;
    let uuid = client.query_cluster().await?.cluster.uuid;
    let mut launches = Launches::read(&Profile::new(ctx, uuid)?)?;
    launches.finish_interrupted_job(ctx).await?;
    let is_own = home::is_own_cluster(ctx)?;
    let plan = Plan::make(&client, &launches, &state_dir, is_own).await?;
    let destroys = is_own && plan.others.is_empty();

    let mut lines = plan.lines();
    lines.extend(
        destroys.then(|| format!("the cluster, with all files in {}", state_dir.display())),
    );
    if !lines.is_empty() && !args.force {
        let question = format!("This removes for good:\n  {}\nContinue?", lines.join("\n  "));
        confirm_or_abort(ctx, &question, "Remove them").await?;
        if Plan::make(&client, &launches, &state_dir, is_own).await? != plan {
            return Err(changed_meanwhile());
        }
    }
    for op in plan.opcodes()? {
        run_job(ctx, op).await?;
    }
    if destroys {
        if Plan::make(&client, &launches, &state_dir, is_own).await? != Plan::default() {
            return Err(changed_meanwhile());
        }
        run_job(ctx, ClusterDestroy {}.into()).await?;
        remove_files(ctx, &state_dir, uuid).await?;
    }
    let instances: Vec<_> = plan.instances.iter().map(|instance| &instance.name).collect();
    ctx.set_document(json!({
        "instances": instances,
        "images": plan.images,
        "networks": plan.networks,
        "cluster": destroys,
    }));
    for line in &lines {
        ctx.print_line(&format!("Removed {line}"))?;
    }
    if is_own && !destroys {
        ctx.print_line(&format!(
            "The cluster stays, because it also has: {}",
            plan.others.join(", ")
        ))?;
    } else if lines.is_empty() {
        ctx.print_line("You have launched nothing in this cluster.")?;
    }
    Ok(())
}

fn changed_meanwhile() -> CommandError {
    CommandError::failure("the cluster has changed meanwhile").hint("repeat the command")
}

async fn run_job(ctx: &mut Context<'_>, op: OpRequest) -> Result<(), CommandError> {
    let request = ctx.request(op, &OpOptions::default());
    run_one(ctx, request, SubmitArgs::default()).await.map(drop)
}

async fn remove_files(
    ctx: &mut Context<'_>,
    state_dir: &Path,
    cluster: ClusterUuid,
) -> Result<(), CommandError> {
    let profile = Profile::new(ctx, cluster)?;
    if profile.dir.exists() {
        std::fs::remove_dir_all(&profile.dir).map_err(file_error("delete", &profile.dir))?;
    }
    Ok(ctx.machine.clone().remove_node(state_dir).await?)
}
