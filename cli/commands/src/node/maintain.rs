//! The `gantry node maintain` command.

use gantry_client::views::NodeView;
use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::workflows::{job_defaults, run_workflow};
use gantry_model::names::{NodeName, join_names};
use gantry_model::query::{DisplayedRole, Resource};
use gantry_model::workflows::{
    Departure, MaintenanceDirection, NodeMaintenanceSpec, PlannedDeparture, WorkflowPreview,
    WorkflowSpec,
};
use serde_json::json;

use super::departures::{DepartureArgs, print_departures, to_document};

/// Prepare a node for maintenance, or bring its instances back afterwards
///
/// The command shows what will happen to each instance, and how long that takes. Then the master
/// drains the node and moves them, with their disks if these are local. Nothing changes unless all
/// running guests can leave.
///
/// This is a workflow: it continues after Ctrl-C. If some moves fail, run the command again.
///
/// Example: gantry node maintain --plan node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name
    #[arg(value_name = "NODE")]
    node_name: NodeName,
    /// End the maintenance: clear the drained flag and bring the instances back
    #[arg(long)]
    revert: bool,
    #[command(flatten)]
    departures: DepartureArgs,
    /// Only show the moves
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    ctx.record_typed_names(Resource::Node, &[args.node_name.to_string()]);
    let NodeView { name: node, role, .. } = client.get(args.node_name.as_str()).await?;
    let direction =
        if args.revert { MaintenanceDirection::Return } else { MaintenanceDirection::Leave };
    let rules = args.departures.rules();
    let spec =
        WorkflowSpec::NodeMaintenance(NodeMaintenanceSpec { node: node.clone(), direction, rules });
    let WorkflowPreview::NodeMaintenance(plan) = client.preview_workflow(spec.clone()).await?
    else {
        return Err(CommandError::failure("the master has planned another kind of workflow"));
    };
    show_plan(ctx, &plan)?;
    check_obstacles(&plan)?;
    let changes_master = role == DisplayedRole::Master && !args.revert;
    if changes_master {
        ctx.print_line("Another candidate becomes the master first.")?;
    }
    if args.plan {
        return ctx.print_line("Nothing was submitted.");
    }
    let has_effect =
        |planned: &PlannedDeparture| !matches!(planned.departure, Departure::Stays { .. });
    if !args.force && (changes_master || plan.iter().any(has_effect)) {
        confirm_or_abort(ctx, &format!("Carry out this plan for {node}?"), "Carry it out").await?;
    }
    let defaults = job_defaults(ctx);
    run_workflow(ctx, spec, defaults).await
}

/// Moves from or to the same node run one after the other, so their times add up.
fn show_plan(ctx: &mut Context<'_>, plan: &[PlannedDeparture]) -> Result<(), CommandError> {
    let total: u64 = plan.iter().map(|planned| planned.duration.seconds()).sum();
    ctx.set_document(json!({ "moves": to_document(plan), "seconds": total }));
    if plan.is_empty() {
        return ctx.print_line("There are no instances to move.");
    }
    print_departures(ctx, &Vec::from_iter(plan))?;
    ctx.print_line(&format!(
        "This takes about {} min {} s: less for unused memory and disks, more for busy guests.",
        total / 60,
        total % 60
    ))
}

fn check_obstacles(plan: &[PlannedDeparture]) -> Result<(), CommandError> {
    let obstacles: Vec<_> = plan.iter().filter(|planned| planned.is_obstacle).collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    let names = join_names(obstacles.iter().map(|planned| &planned.instance));
    Err(CommandError::failure(format!(
        "these instances cannot migrate: {names}; nothing was moved"
    ))
    .hint("with --stop-instances, they restart elsewhere or stay down meanwhile")
    .hint("with --suspend-instances, KVM guests wait with their memory on disk"))
}
