//! The `gantry storage diagnose` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::PriorityArgs;
use gantry_framework::output::values::leaf_text;
use serde_json::Value;

use super::{entries, items, show_providers};

/// Show for each provider whether it works on each node, and why not
///
/// Example: gantry storage diagnose
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    priority: PriorityArgs,
}

/// Describes a provider directory, which is a list of: path, validity, error message, parameters.
fn describe_directory(directory: &Value) -> String {
    let names: Vec<_> =
        items(&directory[3]).iter().map(|parameter| leaf_text(&parameter[0])).collect();
    let parameters = if names.is_empty() {
        "no parameters".to_owned()
    } else {
        format!("parameters: {}", names.join(", "))
    };
    let state = if directory[1] == true {
        "valid".into()
    } else {
        format!("invalid - {}", leaf_text(&directory[2]))
    };
    format!("{state} (path: {}) [{parameters}]", leaf_text(&directory[0]))
}

fn diagnosis_lines(row: &Value) -> Vec<String> {
    let mut lines = vec![format!("Provider: {}", leaf_text(&row[0])), "---".to_owned()];
    for (node, directories) in entries(&row[1]) {
        let status = items(directories)
            .first()
            .map_or("ExtStorage provider not found".into(), describe_directory);
        lines.push(format!("  Node: {node}, status: {status}"));
    }
    lines.push("  --".to_owned());
    for (group, is_valid) in entries(&row[2]) {
        let word = if is_valid == true { "valid" } else { "invalid" };
        lines.push(format!("  For nodegroup: {group} --> {word}"));
    }
    lines
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    show_providers(ctx, Vec::new(), args.priority, diagnosis_lines).await
}
