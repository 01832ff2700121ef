//! The `gantry instance list` command.

use clap::builder::PossibleValuesParser;
use gantry_client::views::NodeView;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::vocabulary::status_word;
use gantry_model::names::{NodeName, ProjectName};
use gantry_model::query::{Filter, FilterValue, InstanceStatus};

use crate::instance::list;

/// List instances and their states
///
/// `gantry instance list-fields` shows the fields for --output and for filters.
///
/// Example: gantry instance list --node node1 --status running
///
/// Example: gantry instance list -o name,storage,last_backup 'cpus > 2 and memory >= 4096'
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Only those on this node
    #[arg(long, value_name = "NODE")]
    node: Option<NodeName>,
    /// Only those with this status, such as running, stopped or failed
    #[arg(long, value_parser = status_parser(), hide_possible_values = true)]
    status: Option<String>,
    /// Only those of this project
    #[arg(long, value_name = "PROJECT")]
    project: Option<ProjectName>,
    /// Only those with this tag
    #[arg(long, value_name = "TAG")]
    tag: Option<String>,
    #[command(flatten)]
    list: list::Args,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let equal = |field, text: &str| Filter::equal(field, FilterValue::Text(text.to_owned()));
    let mut conditions = Vec::new();
    if let Some(short_name) = &args.node {
        let node: NodeView = ctx.client().await?.get(short_name.as_str()).await?;
        conditions.push(equal("node", node.name.as_str()));
    }
    conditions.extend(args.status.map(|status| equal("status", &status)));
    conditions.extend(args.project.map(|project| equal("project", project.as_str())));
    if let Some(tag) = args.tag {
        let value = FilterValue::Text(tag);
        conditions.push(Filter::Contains { field: "tags".to_owned(), value });
    }
    let filter = (!conditions.is_empty()).then_some(Filter::All(conditions));
    list::list_matching(ctx, args.list, filter).await
}

fn status_parser() -> PossibleValuesParser {
    InstanceStatus::ALL.iter().copied().map(status_word).into()
}
