//! The `gantry teardown` command.

use std::path::Path;

use gantry_client::{Client, View};
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::{Context, NODE_FILE};
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{OpOptions, SubmitArgs};
use gantry_model::config::Cluster;
use gantry_model::ids::ClusterUuid;
use gantry_model::messages::{QueryRepositories, cluster_path};
use gantry_model::names::{ImageName, InstanceName, NetworkName, NodeName};
use gantry_model::opcodes::{
    ClusterDestroy, ImageRemove, InstanceRemove, NetworkRemove, OpRequest,
};
use gantry_model::query::Resource;
use gantry_model::units::{Millis, Seconds};
use serde::Deserialize;
use serde_json::json;

use super::record::{self, Launches};
use super::{InstanceView, NetworkView, home};
use crate::installation::disk::file_error;
use crate::ssh::profile::{Profile, data_dir};

/// Remove everything that your `gantry launch` has made
///
/// That is its instances with their disks, its images and its network. If it has created the
/// cluster, that goes too, with its daemon, its directory and the ssh key. The cluster stays if it
/// has anything else: other instances, nodes, images, networks, exports or backup repositories.
/// To keep an instance, rename it. The command lists everything and asks first.
///
/// Example: gantry teardown
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

#[derive(Deserialize)]
struct NodeView {
    name: NodeName,
}

impl View for NodeView {
    const RESOURCE: Resource = Resource::Node;
}

/// What is removed.
#[derive(Default)]
struct Plan {
    instances: Vec<InstanceName>,
    images: Vec<ImageName>,
    networks: Vec<NetworkName>,
    /// What the cluster has that `launch` has not made, or that something else uses.
    others: Vec<String>,
}

async fn make_plan(
    client: &Client,
    cluster: &Cluster,
    launches: &Launches,
    state_dir: &Path,
) -> Result<Plan, CommandError> {
    let mut plan = Plan::default();
    for instance in client.list::<InstanceView>(&[]).await? {
        if launches.has_made(&instance) {
            plan.instances.push(instance.name);
        } else {
            plan.others.push(format!("instance {}", instance.name));
        }
    }
    for image in &cluster.images {
        if launches.images.contains(&image.uuid) {
            plan.images.push(image.name.clone());
        } else {
            plan.others.push(format!("image {}", image.name));
        }
    }
    for network in client.list::<NetworkView>(&[]).await? {
        let is_unused = network.inst_list.iter().all(|user| plan.instances.contains(user));
        if launches.networks.contains(&network.uuid) && is_unused {
            plan.networks.push(network.name);
        } else {
            plan.others.push(format!("network {}", network.name));
        }
    }
    let nodes = client.list::<NodeView>(&[]).await?;
    if nodes.len() > 1 {
        plan.others.extend(nodes.iter().map(|node| format!("node {}", node.name)));
    }
    let repositories = client
        .ask(&cluster_path(), &QueryRepositories {}, gantry_client::ATTEMPT_TIMEOUT)
        .await??;
    if !repositories.is_empty() {
        plan.others.push("backup repositories".to_owned());
    }
    if state_dir.join("export").read_dir().is_ok_and(|mut exports| exports.next().is_some()) {
        plan.others.push("exports".to_owned());
    }
    Ok(plan)
}

impl Plan {
    fn lines(&self) -> Vec<String> {
        let instances =
            self.instances.iter().map(|name| format!("instance {name}, with its disks"));
        let images = self.images.iter().map(|name| format!("image {name}"));
        instances
            .chain(images)
            .chain(self.networks.iter().map(|name| format!("network {name}")))
            .collect()
    }

    fn opcodes(&self) -> Vec<OpRequest> {
        let mut ops = Vec::new();
        for name in &self.instances {
            // Its disks are about to be deleted, so the guest need not shut down.
            let shutdown_timeout = Seconds(Millis(0));
            let instance_name = name.clone();
            ops.push(
                InstanceRemove {
                    instance_name,
                    shutdown_timeout,
                    ignore_failures: false,
                    serial: None,
                }
                .into(),
            );
        }
        ops.extend(self.images.iter().map(|name| ImageRemove { image_name: name.clone() }.into()));
        ops.extend(
            self.networks.iter().map(|name| NetworkRemove { network_name: name.clone() }.into()),
        );
        ops
    }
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
    let marker = home::read_marker(&state_dir).filter(|_| ctx.globals.endpoint.is_none());
    if home::find_place_for_cluster(ctx).is_some() {
        return ctx.print_line("There is no cluster, and so nothing to remove.");
    }
    if let Some(cluster) = marker.filter(|_| !state_dir.join(NODE_FILE).exists()) {
        let question = format!(
            "The cluster has been destroyed. Delete {} with all its files?",
            state_dir.display()
        );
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
    let cluster = client.query_cluster().await?.cluster;
    let plan = make_plan(&client, &cluster, &launches, &state_dir).await?;
    let is_own = marker == Some(uuid);
    let destroys = is_own && plan.others.is_empty();

    let mut lines = plan.lines();
    lines.extend(
        destroys.then(|| format!("the cluster, with all files in {}", state_dir.display())),
    );
    if !lines.is_empty() && !args.force {
        let question = format!("This removes for good:\n  {}\nContinue?", lines.join("\n  "));
        confirm_or_abort(ctx, &question, "Remove them").await?;
    }
    for op in plan.opcodes().into_iter().chain(destroys.then(|| ClusterDestroy {}.into())) {
        let request = ctx.request(op, &OpOptions::default());
        run_one(ctx, request, SubmitArgs::default()).await?;
    }
    if destroys {
        remove_files(ctx, &state_dir, uuid).await?;
    }
    ctx.set_document(json!({
        "instances": plan.instances,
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
