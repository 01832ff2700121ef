//! `gantry cluster verify-disks`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_many;
use gantry_framework::options::{DryRunArgs, JobArgs, PriorityArgs, SubmitArgs};
use gantry_model::names::GroupName;
use gantry_model::opcodes::{ClusterVerifyDisks, GroupVerifyDisks, InstanceActivateDisks};

use super::verify::{fail_silently_unless, run_for_groups};

/// Look for missing disks, and reconnect replicas
///
/// Running instances whose replicas are not connected get `gantry instance activate-disks`. The
/// exit code is 1 if a disk is missing, a node does not answer, or an activation fails.
///
/// Example: gantry cluster verify-disks
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Check only this node group
    #[arg(short = 'g', long, value_name = "GROUP")]
    node_group: Option<GroupName>,
    /// Leave out instances that jobs are changing, instead of waiting for them
    #[arg(long)]
    no_strict: bool,
    #[command(flatten)]
    priority: PriorityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let submit = SubmitArgs::default();
    let dry_run = DryRunArgs::default();
    let options = JobArgs { submit, dry_run, priority: args.priority }.op_options();
    let op = ClusterVerifyDisks { group_name: args.node_group, is_strict: !args.no_strict };
    let request = ctx.request(op, &options);
    let mut lines = Vec::new();
    let mut activations = Vec::new();
    for check in run_for_groups::<GroupVerifyDisks>(ctx, request).await? {
        for (node, reason) in &check.node_errors {
            lines.push(format!("Error gathering data on node {node}: {reason}"));
        }
        for (instance, volumes) in &check.missing {
            lines.push(format!("Instance {instance} has missing logical volumes:"));
            lines.extend(volumes.iter().map(|lost| format!("\t{} {}", lost.node, lost.volume)));
        }
        for name in check.activatable_instances() {
            ctx.print_line(&format!("Activating disks for instance '{name}'"))?;
            let op = InstanceActivateDisks {
                instance_name: name.clone(),
                wait_for_sync: false,
                ignore_consistency: false,
            };
            activations.push((name.to_string(), ctx.request(op, &options)));
        }
    }
    for line in &lines {
        ctx.print_line(line)?;
    }
    if !lines.is_empty() {
        ctx.print_message("`gnt-cluster verify --live` says how to repair each of them.")?;
    }
    if !activations.is_empty() {
        run_many(ctx, activations, submit, true).await?;
    } else if lines.is_empty() {
        ctx.print_line("No disks need to be activated.")?;
    }
    fail_silently_unless(lines.is_empty())
}
