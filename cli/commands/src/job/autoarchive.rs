//! The `gantry job autoarchive` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::units::Millis;
use serde_json::json;

/// Archive all jobs that ended some time ago
///
/// Example: gantry job autoarchive 6h
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Minimum time since the end of the job, for example 90, 5m, 6h, 1d or 1w; `all` archives all
    /// jobs that have ended
    #[arg(value_name = "TIME|all", value_parser = parse_age)]
    age: Age,
}

#[derive(Clone, Copy, Debug)]
enum Age {
    All,
    AtLeast(Millis),
}

fn parse_age(text: &str) -> Result<Age, ParseError> {
    match text {
        "all" => Ok(Age::All),
        text => parse_duration(text).map(Age::AtLeast),
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let age = match args.age {
        Age::All => None,
        Age::AtLeast(age) => Some(age),
    };
    let result = client.auto_archive(age).await?;
    if ctx.json() {
        ctx.set_document(json!({ "archived": result.archived, "left": result.left }));
        return Ok(());
    }
    ctx.print_line(&format!("Archived {} jobs, {} unchecked left", result.archived, result.left))
}
