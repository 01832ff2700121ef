//! `gantry storage`, `gnt-storage` (C131, C132). Both commands show the same answer.

use std::collections::BTreeMap;

use gantry_model::opcodes::ExtStorageDiagnose;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_one;
use crate::options::{OpOptions, PriorityArgs, SubmitArgs};
use crate::records::leaf;

const FIELDS: [&str; 4] = ["name", "node_status", "nodegroup_status", "parameters"];

/// Commands on external storage providers.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum StorageCommand {
    /// Show for each provider whether it works on each node, and why not
    ///
    /// Example: gantry storage diagnose
    Diagnose {
        #[command(flatten)]
        priority: PriorityArgs,
    },
    /// Show the node groups in which providers work, and their parameters
    ///
    /// Example: gantry storage info
    Info {
        /// Provider names; the default is all
        #[arg(value_name = "PROVIDER")]
        names: Vec<String>,
        #[command(flatten)]
        priority: PriorityArgs,
    },
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Of one directory: its path, whether it works, why not, and its parameters.
fn status(found: &Value) -> String {
    let names: Vec<_> = items(&found[3]).iter().map(|it| leaf(&it[0])).collect();
    let parameters = match names.is_empty() {
        true => "no parameters".to_owned(),
        false => format!("parameters: {}", names.join(", ")),
    };
    let state =
        if found[1] == true { "valid".into() } else { format!("invalid - {}", leaf(&found[2])) };
    format!("{state} (path: {}) [{parameters}]", leaf(&found[0]))
}

fn diagnosis(row: &Value) -> Vec<String> {
    let mut lines = vec![format!("Provider: {}", leaf(&row[0])), "---".to_owned()];
    for (node, found) in entries(&row[1]) {
        let status = items(found).first().map_or("ExtStorage provider not found".into(), status);
        lines.push(format!("  Node: {node}, status: {status}"));
    }
    lines.push("  --".to_owned());
    for (group, works) in entries(&row[2]) {
        let word = if works == true { "valid" } else { "invalid" };
        lines.push(format!("  For nodegroup: {group} --> {word}"));
    }
    lines
}

fn details(row: &Value) -> Vec<String> {
    let valid = entries(&row[2]).filter(|(_, works)| *works == true);
    let groups: Vec<_> = valid.map(|(group, _)| format!("      {group}")).collect();
    let mut lines = vec![format!("{}:", leaf(&row[0]))];
    if groups.is_empty() {
        lines.push("  - Invalid for all nodegroups".to_owned());
        return lines;
    }
    lines.push("  - Valid for nodegroups:".to_owned());
    lines.extend(groups.into_iter().chain(["  - Supported parameters:".to_owned()]));
    lines.extend(
        items(&row[3]).iter().map(|it| format!("      {}: {}", leaf(&it[0]), leaf(&it[1]))),
    );
    lines
}

impl StorageCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let (names, priority, show): (_, _, fn(&Value) -> Vec<String>) = match self {
            Self::Diagnose { priority } => (Vec::new(), priority, diagnosis),
            Self::Info { names, priority } => (names, priority, details),
        };
        let options = OpOptions { priority: priority.priority.number(), ..OpOptions::default() };
        let op = ExtStorageDiagnose {
            output_fields: FIELDS.map(String::from).to_vec(),
            names: names.clone(),
        };
        let request = ctx.request(op, &options);
        let end = run_one(ctx, request, SubmitArgs::default()).await?;
        let rows = end.as_ref().and_then(|end| end.results.last()).map_or(&[][..], items);
        if ctx.json() {
            let object = |row| json!(FIELDS.iter().zip(items(row)).collect::<BTreeMap<_, _>>());
            ctx.set_document(rows.iter().map(object).collect());
            return Ok(());
        }
        let missing = names.iter().filter(|name| rows.iter().all(|row| row[0] != **name));
        let mut blocks: Vec<_> = rows.iter().map(show).collect();
        blocks.extend(missing.map(|name| vec![format!("{name}: Not Found")]));
        if blocks.is_empty() {
            return ctx.say("No node has an external storage provider");
        }
        blocks.iter().try_for_each(|lines| ctx.say(&format!("{}\n", lines.join("\n"))))
    }
}
