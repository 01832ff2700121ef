//! The `gantry node add-tags`, `remove-tags` and `list-tags` commands.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::NodeName;
use gantry_model::tags::TagObject;

use crate::tags::{self, TagsArgs};

/// Add tags to a node
///
/// Tags that are already set are ignored.
///
/// Example: gantry node add-tags node1 owner:user2 web
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Node name
    #[arg(value_name = "NODE")]
    name: NodeName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// Remove tags from a node
///
/// If one of the tags is missing, the command fails and removes none.
///
/// Example: gantry node remove-tags node1 owner:user2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Node name
    #[arg(value_name = "NODE")]
    name: NodeName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// List the tags of a node
///
/// Example: gantry node list-tags node1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Node name
    #[arg(value_name = "NODE")]
    name: NodeName,
}

pub(crate) async fn add(ctx: &mut Context<'_>, args: AddArgs) -> Result<(), CommandError> {
    tags::add(ctx, TagObject::Node(args.name), args.tags).await
}

pub(crate) async fn remove(ctx: &mut Context<'_>, args: RemoveArgs) -> Result<(), CommandError> {
    tags::remove(ctx, TagObject::Node(args.name), args.tags).await
}

pub(crate) async fn list(ctx: &mut Context<'_>, args: ListArgs) -> Result<(), CommandError> {
    tags::list(ctx, &TagObject::Node(args.name)).await
}
