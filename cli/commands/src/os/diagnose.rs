//! The `gantry os diagnose` command.

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::PriorityArgs;
use gantry_framework::output::values::{entries, items, leaf};
use gantry_model::config::os::{API_WITH_PARAMETERS, API_WITH_VARIANTS};
use serde_json::Value;

use super::{ask, show, words};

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
fn validity(found: &Value) -> String {
    if found[1] == true { "valid".into() } else { format!("invalid - {}", leaf(&found[2])) }
}

fn status(found: &Value) -> String {
    let list = |what: &str, all: Vec<String>| {
        if all.is_empty() {
            format!(" [no {what}]")
        } else {
            format!(" [{what}: {}]", all.join(", "))
        }
    };
    let has = |version: u32| items(&found[5]).iter().any(|it| it.as_u64() >= Some(version.into()));
    let mut text = format!("{} (path: {})", validity(found), leaf(&found[0]));
    text += &list("API versions", words(&found[5]));
    if has(API_WITH_VARIANTS) {
        text += &list("variants", words(&found[3]));
    }
    if has(API_WITH_PARAMETERS) {
        text += &list("parameters", items(&found[4]).iter().map(|it| leaf(&it[0])).collect());
    }
    text + if found[6] == true { " [trusted]" } else { " [untrusted]" }
}

fn diagnosis(os: &Value) -> Vec<String> {
    let nodes = || entries(&os["node_status"]);
    let global = match nodes().any(|(_, all)| all[0][1] == true) {
        true if os["valid"] == true => "valid",
        true => "partial valid",
        false => "invalid",
    };
    let marks = ["hidden", "blacklisted"].into_iter().filter(|mark| os[mark] == true);
    let marks = marks.map(|mark| format!(" [{mark}]")).collect::<Vec<_>>().concat();
    let mut lines = vec![format!("OS: {} [global status: {global}]{marks}", leaf(&os["name"]))];
    let variants = words(&os["variants"]);
    lines.extend((!variants.is_empty()).then(|| format!("  Variants: [{}]", variants.join(", "))));
    for (node, all) in nodes() {
        let first = items(all).first().map_or("OS not found".into(), status);
        lines.push(format!("  Node: {node}, status: {first}"));
        for other in items(all).iter().skip(1) {
            lines.push(format!(
                "    [hidden] path: {}, status: {}",
                leaf(&other[0]),
                validity(other)
            ));
        }
    }
    lines
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let fields = ["name", "valid", "variants", "node_status", "hidden", "blacklisted"];
    let systems = ask(ctx, &fields, args.priority).await?;
    show(ctx, &systems, diagnosis)?;
    match systems.iter().filter(|os| os["valid"] != true).count() {
        0 => Ok(()),
        n_failed => Err(CommandError::new(CommandErrorKind::Failed, Failure::Checks { n_failed })),
    }
}
