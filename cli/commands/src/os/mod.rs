//! The `gantry os` commands, also available as `gnt-os`.

mod diagnose;
pub(crate) mod hidden_parameters;
mod info;
mod list;
mod modify;
pub(crate) mod parameters;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_query;
use gantry_framework::options::{OpOptions, PriorityArgs};
use gantry_framework::output::values::{items, leaf_text};
use gantry_model::opcodes::OsDiagnose;
pub(crate) use list::query_os_names;
use serde_json::Value;

/// Commands on OS definitions.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum OsCommand {
    List(list::Args),
    Diagnose(diagnose::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    Modify(modify::Args),
}

impl OsCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::List(args) => list::run(ctx, args).await,
            Self::Diagnose(args) => diagnose::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
        }
    }
}

fn to_strings(value: &Value) -> Vec<String> {
    items(value).iter().map(leaf_text).collect()
}

/// Queries the OS definitions, and returns a JSON object with `fields` for each one.
async fn query_definitions(
    ctx: &mut Context<'_>,
    fields: &[&str],
    priority: PriorityArgs,
) -> Result<Vec<Value>, CommandError> {
    let options = OpOptions { priority: priority.priority.number(), ..OpOptions::default() };
    let output_fields: Vec<_> = fields.iter().map(ToString::to_string).collect();
    let op = OsDiagnose { output_fields: output_fields.clone(), names: Vec::new() };
    let rows = run_query(ctx, op, &options).await?;
    Ok(rows.into_iter().map(|row| output_fields.iter().cloned().zip(row).collect()).collect())
}

/// Prints the lines for each OS definition, or all definitions as JSON.
fn print_definitions(
    ctx: &mut Context<'_>,
    systems: &[Value],
    lines: fn(&Value) -> Vec<String>,
) -> Result<(), CommandError> {
    ctx.set_document(systems.into());
    if ctx.json() {
        return Ok(());
    }
    if systems.is_empty() {
        return ctx.warn("No node has an OS definition; `gnt-cluster info` shows the search path.");
    }
    for os in systems {
        ctx.print_line(&format!("{}\n", lines(os).join("\n")))?;
    }
    Ok(())
}
