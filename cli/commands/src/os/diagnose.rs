//! The `gantry os diagnose` command.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::PriorityArgs;
use gantry_framework::output::values::{entries, items, leaf_text};
use gantry_model::config::os::{API_WITH_PARAMETERS, API_WITH_VARIANTS};
use serde_json::Value;

use super::{print_definitions, query_definitions, to_strings};

/// Show for each OS definition whether it works on each node, and why not
///
/// The exit code is 1 if one is invalid or missing on any node.
///
/// Example: gantry os diagnose
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    priority: PriorityArgs,
}

/// Describes whether an OS directory is valid. `directory` is a list of: path, validity, error
/// message, variants, parameters, API versions, and whether the OS is trusted.
fn describe_validity(directory: &Value) -> String {
    if directory[1] == true {
        "valid".into()
    } else {
        format!("invalid - {}", leaf_text(&directory[2]))
    }
}

fn describe_directory(directory: &Value) -> String {
    let list = |title: &str, values: Vec<String>| {
        if values.is_empty() {
            format!(" [no {title}]")
        } else {
            format!(" [{title}: {}]", values.join(", "))
        }
    };
    let supports =
        |version: u32| items(&directory[5]).iter().any(|api| api.as_u64() >= Some(version.into()));
    let mut text = format!("{} (path: {})", describe_validity(directory), leaf_text(&directory[0]));
    text += &list("API versions", to_strings(&directory[5]));
    if supports(API_WITH_VARIANTS) {
        text += &list("variants", to_strings(&directory[3]));
    }
    if supports(API_WITH_PARAMETERS) {
        text += &list(
            "parameters",
            items(&directory[4]).iter().map(|parameter| leaf_text(&parameter[0])).collect(),
        );
    }
    text + if directory[6] == true { " [trusted]" } else { " [untrusted]" }
}

fn diagnosis_lines(os: &Value) -> Vec<String> {
    let nodes = || entries(&os["node_status"]);
    let is_valid_anywhere = nodes().any(|(_, directories)| directories[0][1] == true);
    let global = if !is_valid_anywhere {
        "invalid"
    } else if os["valid"] == true {
        "valid"
    } else {
        "partial valid"
    };
    let marks = ["hidden", "blacklisted"].into_iter().filter(|mark| os[mark] == true);
    let marks = marks.map(|mark| format!(" [{mark}]")).collect::<Vec<_>>().concat();
    let mut lines =
        vec![format!("OS: {} [global status: {global}]{marks}", leaf_text(&os["name"]))];
    let variants = to_strings(&os["variants"]);
    if !variants.is_empty() {
        lines.push(format!("  Variants: [{}]", variants.join(", ")));
    }
    for (node, directories) in nodes() {
        let first = items(directories).first().map_or("OS not found".into(), describe_directory);
        lines.push(format!("  Node: {node}, status: {first}"));
        for shadowed in items(directories).iter().skip(1) {
            lines.push(format!(
                "    [hidden] path: {}, status: {}",
                leaf_text(&shadowed[0]),
                describe_validity(shadowed)
            ));
        }
    }
    lines
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let fields = ["name", "valid", "variants", "node_status", "hidden", "blacklisted"];
    let systems = query_definitions(ctx, &fields, args.priority).await?;
    print_definitions(ctx, &systems, diagnosis_lines)?;
    match systems.iter().filter(|os| os["valid"] != true).count() {
        0 => Ok(()),
        n_failed => Err(CommandError::new(CommandErrorKind::Failed, Failure::Checks { n_failed })),
    }
}
