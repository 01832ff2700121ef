//! The `gantry storage info` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::PriorityArgs;
use gantry_framework::output::values::leaf_text;
use serde_json::Value;

use super::{entries, items, show_providers};

/// Show the node groups in which providers work, and their parameters
///
/// Example: gantry storage info
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Provider names; the default is all
    #[arg(value_name = "PROVIDER")]
    names: Vec<String>,
    #[command(flatten)]
    priority: PriorityArgs,
}

fn detail_lines(row: &Value) -> Vec<String> {
    let valid = entries(&row[2]).filter(|(_, is_valid)| *is_valid == true);
    let groups: Vec<_> = valid.map(|(group, _)| format!("      {group}")).collect();
    let mut lines = vec![format!("{}:", leaf_text(&row[0]))];
    if groups.is_empty() {
        lines.push("  - Invalid for all nodegroups".to_owned());
        return lines;
    }
    lines.push("  - Valid for nodegroups:".to_owned());
    lines.extend(groups.into_iter().chain(["  - Supported parameters:".to_owned()]));
    lines.extend(items(&row[3]).iter().map(|parameter| {
        format!("      {}: {}", leaf_text(&parameter[0]), leaf_text(&parameter[1]))
    }));
    lines
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    show_providers(ctx, args.names, args.priority, detail_lines).await
}
