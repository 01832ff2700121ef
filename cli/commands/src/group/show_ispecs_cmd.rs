//! `gantry group show-ispecs-cmd`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

use super::info::query_groups;
use crate::cluster::bounds_option;

/// Print commands that create groups with the same instance sizes in their policies
///
/// Example: gantry group show-ispecs-cmd --include-defaults default
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Groups to show; the default is all
    #[arg(value_name = "GROUP")]
    names: Vec<String>,
    /// Also print the sizes that a group inherits from the cluster
    #[arg(long)]
    include_defaults: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let (cluster, groups) = query_groups(ctx, &args.names).await?;
    let inherited = if args.include_defaults { cluster.policy.bounds } else { Vec::new() };
    let commands = groups.iter().map(|group| {
        let bounds = bounds_option(group.settings.policy.minmax.as_ref().unwrap_or(&inherited));
        format!("gnt-group add{bounds} {}", group.name)
    });
    let commands: Vec<String> = commands.collect();
    ctx.set_document(json!({ "commands": commands }));
    for command in &commands {
        ctx.print_line(command)?;
    }
    Ok(())
}
