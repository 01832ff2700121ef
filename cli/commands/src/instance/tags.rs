//! The `gantry instance add-tags`, `remove-tags` and `list-tags` commands.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::InstanceName;
use gantry_model::tags::TagObject;

use crate::tags::{self, TagsArgs};

/// Add tags to an instance
///
/// Tags that are already set are ignored.
///
/// Example: gantry instance add-tags web1 owner:user2 web
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    name: InstanceName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// Remove tags from an instance
///
/// If one of the tags is missing, the command fails and removes none.
///
/// Example: gantry instance remove-tags web1 owner:user2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    name: InstanceName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// List the tags of an instance
///
/// Example: gantry instance list-tags web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    name: InstanceName,
}

pub(crate) async fn add(ctx: &mut Context<'_>, args: AddArgs) -> Result<(), CommandError> {
    tags::add(ctx, TagObject::Instance(args.name), args.tags).await
}

pub(crate) async fn remove(ctx: &mut Context<'_>, args: RemoveArgs) -> Result<(), CommandError> {
    tags::remove(ctx, TagObject::Instance(args.name), args.tags).await
}

pub(crate) async fn list(ctx: &mut Context<'_>, args: ListArgs) -> Result<(), CommandError> {
    tags::list(ctx, &TagObject::Instance(args.name)).await
}
