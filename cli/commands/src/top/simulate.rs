//! `gantry simulate`: predicts what would happen if some nodes failed.

use std::collections::{BTreeMap, BTreeSet};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::table::{Column, format_table};
use gantry_framework::target_nodes::NodesArgs;
use gantry_htools::wait_for_node_reports;
use gantry_model::forecast::{Forecast, Obstacle, StoppedInstance};
use gantry_model::names::{GroupName, InstanceName, NodeName, join_names};
use gantry_model::units::Millis;
use serde_json::json;

/// Show what would happen if nodes failed now
///
/// A copy of the cluster runs in a simulation on this machine, with the code of the real master,
/// and the nodes lose their power there. The result says which instances stop, when and where they
/// run again, and what to change for those that do not. The real cluster is only read.
///
/// The times include neither the boot of the guests nor the time that an oob_program takes.
///
/// Example: gantry simulate node2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Nodes that fail at the same time
    #[arg(value_name = "NODE", required_unless_present = "node_group")]
    nodes: Vec<NodeName>,
    /// Let all nodes of this group fail, such as a site
    #[arg(short = 'g', long, value_name = "GROUP", conflicts_with = "nodes")]
    node_group: Option<GroupName>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let selected =
        NodesArgs { nodes: args.nodes, node_group: args.node_group }.resolve(ctx).await?;
    let selected: BTreeSet<NodeName> = selected.into_iter().map(|node| node.name).collect();
    let client = ctx.client().await?;
    wait_for_node_reports(ctx, &client).await?;
    let scenario = client.query_scenario(selected.clone()).await?;
    let failing = scenario.failing.clone();
    for name in failing.difference(&selected) {
        ctx.warn(&format!("Note: {name} does not answer, so it counts as failed too"))?;
    }
    let machine = ctx.machine.clone();
    if ctx.io.stderr_is_terminal {
        ctx.show_status("Simulating ...")?;
    }
    let forecast = machine.forecast(scenario).await?;
    if ctx.json() {
        ctx.set_document(json!({ "failing": failing, "forecast": forecast }));
        return Ok(());
    }
    let verb = if failing.len() == 1 { "fails" } else { "fail" };
    ctx.print_line(&format!(
        "If {} {verb} now:",
        join_names(failing.iter().map(NodeName::as_str))
    ))?;
    for line in &format_report(&forecast) {
        ctx.print_line(line)?;
    }
    Ok(())
}

fn format_seconds(time: Millis) -> String {
    format!("{} s", time.0.div_ceil(1000))
}

fn stopped_row(instance: &StoppedInstance) -> Vec<String> {
    let time = match (&instance.new_node, instance.after) {
        (Some(_), Some(after)) => format_seconds(after),
        (Some(_), None) => "until you fail it over".to_owned(),
        (None, _) => "until its node is back".to_owned(),
    };
    let new_node = instance.new_node.as_ref().map_or("-", NodeName::as_str);
    vec![instance.name.to_string(), instance.node.to_string(), time, new_node.to_owned()]
}

fn format_report(forecast: &Forecast) -> Vec<String> {
    let Forecast { master, election, stopped, unprotected } = forecast;
    let mut lines = vec![match (master, election) {
        (Some(master), None) => format!("{master} remains the master."),
        (Some(master), Some(time)) => {
            format!(
                "Another node, such as {master}, is the master after {}.",
                format_seconds(*time)
            )
        }
        (None, _) => {
            "The cluster has no master, because half or more of the voting nodes are gone. \
                      No job runs; guests on the other nodes keep running."
                .to_owned()
        }
    }];
    if !unprotected.is_empty() {
        let names = join_names(unprotected.iter().map(InstanceName::as_str));
        lines.push(format!("These instances keep running, with one replica: {names}"));
    }
    if stopped.is_empty() {
        lines.push("No instance stops.".to_owned());
        return lines;
    }
    let n_automatic = stopped.iter().filter(|instance| instance.after.is_some()).count();
    let n_stopped = stopped.len();
    lines.push(format!("{n_stopped} instance(s) stop, and {n_automatic} restart automatically."));
    lines.push(String::new());
    let columns = ["Instance", "Node", "Down", "Then on"].map(Column::left);
    lines.extend(format_table(
        &columns,
        &Vec::from_iter(stopped.iter().map(stopped_row)),
        true,
        None,
    ));
    let mut by_obstacle: BTreeMap<&Obstacle, Vec<&str>> = BTreeMap::new();
    for instance in stopped {
        if let Some(obstacle) = &instance.obstacle {
            by_obstacle.entry(obstacle).or_default().push(instance.name.as_str());
        }
    }
    for (Obstacle { reason, advice }, names) in by_obstacle {
        lines.extend([String::new(), format!("{}: {reason}", join_names(names))]);
        lines.push(format!("  What to change: {advice}"));
    }
    lines
}
