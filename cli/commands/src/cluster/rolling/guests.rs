//! Moves the guests off the nodes of a round, and back again.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_quietly;
use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{
    InstanceActivateDisks, InstanceMigrate, InstanceShutdown, InstanceStartup, OpRequest,
    Precondition, SHUTDOWN_TIMEOUT, TagsDel, TagsSet,
};
use gantry_model::query::{InstanceStatus, Resource};
use gantry_model::tags::TagObject;
use serde::Deserialize;

use super::progress::RollingNode;

/// Tag prefix for an instance that was migrated for maintenance, followed by its old node's id.
const MOVED_TAG: &str = "gantry:maintain:moved:";
/// Tag prefix for an instance that was stopped for maintenance, followed by its node's id.
const STOPPED_TAG: &str = "gantry:maintain:stopped:";

#[derive(Deserialize)]
pub(super) struct Guest {
    name: InstanceName,
    #[serde(rename = "pnode")]
    primary: NodeName,
    #[serde(rename = "snodes")]
    secondaries: Vec<NodeName>,
    admin_state: AdminState,
    status: Option<InstanceStatus>,
    disk_template: DiskTemplate,
    /// `None` unless the guest is known to be running.
    live_migration: Option<bool>,
    tags: Vec<String>,
}

impl View for Guest {
    const RESOURCE: Resource = Resource::Instance;
}

pub(super) async fn query_guests(ctx: &mut Context<'_>) -> Result<Vec<Guest>, CommandError> {
    Ok(ctx.client().await?.list::<Guest>(&[]).await?)
}

impl Guest {
    /// Whether the guest is running or should be.
    fn is_up(&self) -> bool {
        match self.status {
            Some(InstanceStatus::ErrorUp) => true,
            Some(InstanceStatus::UserDown) => false,
            _ => self.admin_state == AdminState::Up,
        }
    }

    fn can_migrate(&self) -> bool {
        let is_shared =
            self.disk_template.is_mirrored() || self.disk_template.is_reachable_everywhere();
        is_shared && self.live_migration != Some(false)
    }

    fn find_host<'a>(&self, nodes: &'a [RollingNode]) -> Option<&'a RollingNode> {
        nodes.iter().find(|node| self.is_up() && node.name == self.primary)
    }

    fn tag_object(&self) -> TagObject {
        TagObject::Instance(self.name.clone())
    }

    /// Returns the job that migrates or stops the guest. It sets the tag first, so that the guest
    /// is not forgotten after an interruption.
    fn evacuation_ops(&self, node: &RollingNode) -> Vec<OpRequest> {
        let instance_name = self.name.clone();
        let (prefix, mut op) = if self.can_migrate() {
            (MOVED_TAG, OpRequest::from(InstanceMigrate::new(instance_name)))
        } else {
            let op = InstanceShutdown {
                instance_name,
                timeout: SHUTDOWN_TIMEOUT,
                no_remember: false,
                force: false,
                ignore_offline_nodes: false,
            };
            (STOPPED_TAG, op.into())
        };
        // A job from an interrupted attempt may migrate the guest first. This one must not undo it.
        op.common.expected =
            vec![Precondition::PrimaryOut { instance: self.name.clone(), offline: false }];
        let tags = vec![format!("{prefix}{}", node.uuid)];
        vec![TagsSet { object: self.tag_object(), tags }.into(), op]
    }

    /// Returns the job that restores the guest to `node`, or no opcodes if it has no tag for that
    /// node. A migrated guest that has been shut down since stays where it is.
    fn restore_ops(&self, node: &RollingNode) -> Vec<OpRequest> {
        let moved = format!("{MOVED_TAG}{}", node.uuid);
        let stopped = format!("{STOPPED_TAG}{}", node.uuid);
        let Some(tag) = self.tags.iter().find(|tag| **tag == moved || **tag == stopped) else {
            return Vec::new();
        };
        let op = if *tag == stopped {
            Some(InstanceStartup::new(self.name.clone()).into())
        } else {
            let target_node: Option<NodeName> = Some(node.name.clone());
            let op = InstanceMigrate { target_node, ..InstanceMigrate::new(self.name.clone()) };
            (self.is_up() && self.primary != node.name).then(|| op.into())
        };
        let remove_tag = TagsDel { object: self.tag_object(), tags: vec![tag.clone()] };
        op.into_iter().chain([remove_tag.into()]).collect()
    }
}

fn format_names<'a>(guests: impl Iterator<Item = &'a Guest>) -> Option<String> {
    let names: Vec<&str> = guests.map(|guest| guest.name.as_str()).collect();
    (!names.is_empty()).then(|| gantry_framework::output::join_names(names))
}

/// Lists the guests that run on `nodes` and cannot migrate.
pub(super) fn list_unmigratable(guests: &[Guest], nodes: &[RollingNode]) -> Option<String> {
    format_names(
        guests.iter().filter(|guest| !guest.can_migrate() && guest.find_host(nodes).is_some()),
    )
}

/// Fails if a guest on `nodes` would have to be stopped.
pub(super) fn check_all_migrate(
    guests: &[Guest],
    nodes: &[RollingNode],
) -> Result<(), CommandError> {
    let Some(names) = list_unmigratable(guests, nodes) else { return Ok(()) };
    Err(CommandError::failure(format!("these instances cannot migrate: {names}"))
        .hint("use --stop-instances to shut them down while their node is out of service"))
}

/// Migrates or stops all guests that run on `nodes`.
pub(super) async fn evacuate(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
    may_stop: bool,
) -> Result<(), CommandError> {
    let before = query_guests(ctx).await?;
    if !may_stop {
        check_all_migrate(&before, nodes)?;
    }
    let on_nodes = || before.iter().filter(|guest| guest.find_host(nodes).is_some());
    if let Some(names) = format_names(on_nodes().filter(|guest| guest.can_migrate())) {
        ctx.print_line(&format!("  Migrating {names}"))?;
    }
    if let Some(names) = list_unmigratable(&before, nodes) {
        ctx.print_line(&format!("  Shutting down {names}"))?;
    }
    let jobs =
        before.iter().filter_map(|guest| Some(guest.evacuation_ops(guest.find_host(nodes)?)));
    let moved = run_quietly(ctx, jobs.collect()).await;
    // Only the outcome matters: an earlier job may already have done the work of a failed one.
    let after = query_guests(ctx).await?;
    let Some(names) = format_names(after.iter().filter(|guest| guest.find_host(nodes).is_some()))
    else {
        return Ok(());
    };
    moved?;
    Err(CommandError::failure(format!("these instances have not left their node: {names}")))
}

/// Waits until the replicas on these nodes have caught up.
pub(super) async fn resynchronise(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
) -> Result<(), CommandError> {
    let mut mirrored = query_guests(ctx).await?;
    let is_here = |name: &NodeName| nodes.iter().any(|node| node.name == *name);
    mirrored.retain(|guest| guest.is_up() && guest.secondaries.iter().any(is_here));
    let Some(names) = format_names(mirrored.iter()) else { return Ok(()) };
    ctx.print_line(&format!("  Synchronizing the disks of {names}"))?;
    let job = |guest: Guest| {
        vec![
            InstanceActivateDisks {
                instance_name: guest.name,
                wait_for_sync: true,
                ignore_consistency: false,
            }
            .into(),
        ]
    };
    run_quietly(ctx, mirrored.into_iter().map(job).collect()).await.map(drop)
}

/// Migrates guests back to `nodes`, and starts the guests that were stopped there.
pub(super) async fn restore_guests(
    ctx: &mut Context<'_>,
    nodes: &[RollingNode],
) -> Result<(), CommandError> {
    let ops_for =
        |guest: &Guest| nodes.iter().flat_map(|node| guest.restore_ops(node)).collect::<Vec<_>>();
    let before = query_guests(ctx).await?;
    let Some(names) = format_names(before.iter().filter(|guest| !ops_for(guest).is_empty())) else {
        return Ok(());
    };
    ctx.print_line(&format!("  Bringing back {names}"))?;
    let moved = run_quietly(ctx, before.iter().map(ops_for).collect()).await;
    let is_done = query_guests(ctx).await?.iter().all(|guest| ops_for(guest).is_empty());
    if is_done { Ok(()) } else { moved.map(drop) }
}
