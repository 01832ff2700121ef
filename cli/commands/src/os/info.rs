//! The `gantry os info` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::PriorityArgs;
use gantry_framework::output::values::{entries, items, leaf_text};
use gantry_model::config::os::split_variant;
use serde_json::Value;

use super::{print_definitions, query_definitions, to_strings};

const FIELDS: [&str; 9] = [
    "name",
    "valid",
    "hidden",
    "blacklisted",
    "api_versions",
    "variants",
    "parameters",
    "osparams",
    "trusted",
];

/// Show the variants and parameters of OS definitions
///
/// Example: gantry os info debootstrap
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Definitions to show; without any, all of them
    #[arg(value_name = "OS")]
    names: Vec<String>,
    #[command(flatten)]
    priority: PriorityArgs,
}

fn description_lines(os: &Value) -> Vec<String> {
    let flag =
        |name: &str| format!("  - {name}: {}", if os[name] == true { "True" } else { "False" });
    let mut lines = vec![format!("{}:", leaf_text(&os["name"]))];
    lines.extend(["valid", "hidden", "blacklisted"].map(flag));
    let mut list = |title: &str, values: Vec<String>| {
        lines.push(format!("  - {title}:"));
        lines.extend(values.iter().map(|entry| format!("    - {entry}")));
    };
    if os["valid"] == true {
        let parameter = |parameter: &Value| {
            format!("{}: {}", leaf_text(&parameter[0]), leaf_text(&parameter[1]))
        };
        list("API versions", to_strings(&os["api_versions"]));
        list("variants", to_strings(&os["variants"]));
        list("parameters", items(&os["parameters"]).iter().map(parameter).collect());
    }
    for (name, defaults) in entries(&os["osparams"]) {
        let values = entries(defaults).map(|(key, value)| format!("{key}: {}", leaf_text(value)));
        list(&format!("defaults of {name}"), values.collect());
    }
    lines.push(flag("trusted"));
    lines
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut systems = query_definitions(ctx, &FIELDS, args.priority).await?;
    let has_name = |os: &Value, name: &String| os["name"] == split_variant(name).0;
    for name in args.names.iter().filter(|name| !systems.iter().any(|os| has_name(os, name))) {
        // As in Ganeti, this is not an error.
        ctx.warn(&format!("No node has OS {name}; `gantry os diagnose` lists all definitions."))?;
    }
    systems.retain(|os| args.names.is_empty() || args.names.iter().any(|name| has_name(os, name)));
    if systems.is_empty() && !args.names.is_empty() && !ctx.json() {
        return Ok(());
    }
    print_definitions(ctx, &systems, description_lines)
}
