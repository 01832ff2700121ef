//! The `gantry storage` commands. Those on providers are also available as `gnt-storage`.

pub(crate) mod attach;
mod diagnose;
mod info;

use std::collections::BTreeMap;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::options::{OpOptions, PriorityArgs};
use gantry_framework::output::values::{entries, items};
use gantry_model::opcodes::ExtStorageDiagnose;
use serde_json::{Value, json};

const FIELDS: [&str; 4] = ["name", "node_status", "nodegroup_status", "parameters"];

/// Commands on external storage providers.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum StorageCommand {
    Diagnose(diagnose::Args),
    Info(info::Args),
}

impl StorageCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Diagnose(args) => diagnose::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
        }
    }
}

async fn show_providers(
    ctx: &mut Context<'_>,
    names: Vec<String>,
    priority: PriorityArgs,
    show: fn(&Value) -> Vec<String>,
) -> Result<(), CommandError> {
    let options = OpOptions { priority: priority.priority.number(), ..OpOptions::default() };
    let op = ExtStorageDiagnose {
        output_fields: FIELDS.map(String::from).to_vec(),
        names: names.clone(),
    };
    let rows: Vec<Value> =
        run_query(ctx, op, &options).await?.into_iter().map(Value::Array).collect();
    if ctx.json() {
        let object = |row| json!(FIELDS.iter().zip(items(row)).collect::<BTreeMap<_, _>>());
        ctx.set_document(rows.iter().map(object).collect());
        return Ok(());
    }
    let missing = names.iter().filter(|name| rows.iter().all(|row| row[0] != **name));
    let mut blocks: Vec<_> = rows.iter().map(show).collect();
    blocks.extend(missing.map(|name| vec![format!("{name}: Not Found")]));
    if blocks.is_empty() {
        return ctx.print_line("No node has an external storage provider");
    }
    for lines in &blocks {
        ctx.print_line(&format!("{}\n", lines.join("\n")))?;
    }
    Ok(())
}
