//! The `gantry instance migrate` command.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::disks::Reach;
use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::ids::InstanceUuid;
use gantry_model::ids::Serial;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::objects::{Expectation, ObjectRef, Version};
use gantry_model::opcodes::Precondition;
use gantry_model::query::{InstanceStatus, Resource};
use serde::Deserialize;

use crate::instance::{migrate, r#move};

/// Move an instance to another node, without stopping it
///
/// A running guest only pauses for a moment at the end. Local disks are copied while it runs; for
/// that, name the node, unless they have a replica. A stopped instance moves and stays stopped.
/// `gantry job cancel` stops a migration, and the instance stays on its node.
///
/// Example: gantry instance migrate web1 node2
///
/// Example: gantry instance migrate web1
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("target_node", |arg| arg.aliases(["node", "to", "target"]).hide(true)))]
pub(crate) struct Args {
    #[command(flatten)]
    migration: migrate::Args,
    /// Target node; by default, the cluster chooses it
    #[arg(value_name = "NODE", conflicts_with = "target_node")]
    destination: Option<NodeName>,
}

/// What decides how an instance moves.
#[derive(Deserialize)]
struct Movable {
    name: InstanceName,
    uuid: InstanceUuid,
    serial_no: u64,
    admin_state: AdminState,
    status: Option<InstanceStatus>,
    disk_template: DiskTemplate,
    replica_node: Option<NodeName>,
}

impl View for Movable {
    const RESOURCE: Resource = Resource::Instance;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { mut migration, destination } = args;
    migration.target_node = destination.or(migration.target_node);
    // Nothing is at stake: a migration that fails leaves the guest where it is.
    migration.force = true;
    let instance: Movable = ctx.client().await?.get(migration.instance_name.as_str()).await?;
    let is_up = instance.admin_state == AdminState::Up;
    if !is_up && !migration.cleanup {
        migration.expected.push(expect_stopped(&instance)?);
    }
    if migration.cleanup || instance.disk_template.rules().reach != Reach::Node {
        migration.allow_failover |= !is_up && !migration.cleanup;
        return migrate::run(ctx, migration).await;
    }

    let name = instance.name;
    if let Some(option) = find_option_for_shared_disks(&migration) {
        return Err(CommandError::argument(format!("{option} does not work with local disks")));
    }
    let Some(node) = migration.target_node.or(instance.replica_node) else {
        let error = CommandError::argument(format!("{name} has local disks, so name its new node"));
        return Err(error.hint(format!("run `gantry instance migrate {name} NODE`")));
    };
    let copy = r#move::Args {
        live: is_up,
        ignore_ipolicy: migration.ignore_ipolicy,
        expected: migration.expected,
        ..r#move::Args::unconfirmed(name, node, migration.job)
    };
    r#move::run(ctx, copy).await
}

/// The job that moves a stopped instance shuts down a guest that it finds. So none may run now, and
/// no earlier job may start one.
fn expect_stopped(instance: &Movable) -> Result<Precondition, CommandError> {
    let name = &instance.name;
    if instance.status == Some(InstanceStatus::ErrorUp) {
        let error = CommandError::argument(format!("{name} runs, although it should be stopped"));
        return Err(error.hint(format!(
            "first run `gantry instance start {name}` or `gantry instance stop {name}`"
        )));
    }
    Ok(Precondition::Unchanged(Expectation {
        object: ObjectRef::Instance(name.clone()),
        version: Some(Version::of_instance(instance.uuid, Serial(instance.serial_no))),
    }))
}

fn find_option_for_shared_disks(migration: &migrate::Args) -> Option<&'static str> {
    let options = [
        ("--non-live", migration.non_live),
        ("--migration-mode", migration.migration_mode.is_some()),
        ("--allow-failover", migration.allow_failover),
        ("--ignore-hvversions", migration.ignore_hvversions),
        ("--no-runtime-changes", migration.no_runtime_changes),
        ("--iallocator", migration.iallocator.is_some()),
    ];
    options.into_iter().find_map(|(option, is_given)| is_given.then_some(option))
}
