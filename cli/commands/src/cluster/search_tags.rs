//! `gantry cluster search-tags`

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::IgnoredPriorityArgs;
use gantry_model::query::Pattern;
use serde_json::json;

/// Search the tags of all objects
///
/// Prints the path of each object with a matching tag. The exit code is 1 if there is none. The
/// pattern is a regular expression that can match any part of a tag; use ^ and $ for its beginning
/// and end.
///
/// Example: gantry cluster search-tags ^owner:
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Regular expression
    #[arg(value_name = "PATTERN")]
    pattern: String,
    #[command(flatten)]
    priority: IgnoredPriorityArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let pattern = Pattern::new(&args.pattern).map_err(|error| {
        let text = format!("Invalid search pattern '{}': {error}", args.pattern);
        CommandError::argument(text)
    })?;
    let hits = ctx.client().await?.search_tags(pattern).await?;
    if ctx.json() {
        ctx.set_document(json!(hits));
    } else {
        for hit in &hits {
            ctx.print_line(&format!("{} {}", hit.path, hit.tag))?;
        }
    }
    if hits.is_empty() {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
    } else {
        Ok(())
    }
}
