//! The `gantry network add-tags`, `remove-tags` and `list-tags` commands.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::NetworkName;
use gantry_model::tags::TagObject;

use crate::tags::{self, TagsArgs};

/// Add tags to a network
///
/// Tags that are already set are ignored.
///
/// Example: gantry network add-tags net1 owner:user2 web
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    name: NetworkName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// Remove tags from a network
///
/// If one of the tags is missing, the command fails and removes none.
///
/// Example: gantry network remove-tags net1 owner:user2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    name: NetworkName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// List the tags of a network
///
/// Example: gantry network list-tags net1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Network (name or UUID)
    #[arg(value_name = "NETWORK")]
    name: NetworkName,
}

pub(crate) async fn add(ctx: &mut Context<'_>, args: AddArgs) -> Result<(), CommandError> {
    tags::add(ctx, TagObject::Network(args.name), args.tags).await
}

pub(crate) async fn remove(ctx: &mut Context<'_>, args: RemoveArgs) -> Result<(), CommandError> {
    tags::remove(ctx, TagObject::Network(args.name), args.tags).await
}

pub(crate) async fn list(ctx: &mut Context<'_>, args: ListArgs) -> Result<(), CommandError> {
    tags::list(ctx, &TagObject::Network(args.name)).await
}
