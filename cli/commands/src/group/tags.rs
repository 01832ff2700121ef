//! `gantry group add-tags`, `remove-tags`, `list-tags`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::GroupName;
use gantry_model::tags::TagObject;

use crate::tags::{self, TagsArgs};

/// Add tags to a node group
///
/// Tags that are already set are ignored.
///
/// Example: gantry group add-tags default owner:user2 web
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    name: GroupName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// Remove tags from a node group
///
/// If one of the tags is missing, the command fails and removes none.
///
/// Example: gantry group remove-tags default owner:user2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    name: GroupName,
    #[command(flatten)]
    tags: TagsArgs,
}

/// List the tags of a node group
///
/// Example: gantry group list-tags default
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    name: GroupName,
}

pub(crate) async fn add(ctx: &mut Context<'_>, args: AddArgs) -> Result<(), CommandError> {
    tags::add(ctx, TagObject::Nodegroup(args.name), args.tags).await
}

pub(crate) async fn remove(ctx: &mut Context<'_>, args: RemoveArgs) -> Result<(), CommandError> {
    tags::remove(ctx, TagObject::Nodegroup(args.name), args.tags).await
}

pub(crate) async fn list(ctx: &mut Context<'_>, args: ListArgs) -> Result<(), CommandError> {
    tags::list(ctx, &TagObject::Nodegroup(args.name)).await
}
