//! `gantry cluster add-tags`, `remove-tags` and `list-tags`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::tags::TagObject;

use crate::tags::{self, TagsArgs};

/// Add tags to the cluster
///
/// Tags that are already set are ignored.
///
/// Example: gantry cluster add-tags owner:user2 web
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    tags: TagsArgs,
}

/// Remove tags from the cluster
///
/// If one of the tags is missing, the command fails and removes none.
///
/// Example: gantry cluster remove-tags owner:user2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    tags: TagsArgs,
}

/// List the tags of the cluster
///
/// Example: gantry cluster list-tags
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {}

pub(crate) async fn add(ctx: &mut Context<'_>, args: AddArgs) -> Result<(), CommandError> {
    tags::add(ctx, TagObject::Cluster, args.tags).await
}

pub(crate) async fn remove(ctx: &mut Context<'_>, args: RemoveArgs) -> Result<(), CommandError> {
    tags::remove(ctx, TagObject::Cluster, args.tags).await
}

pub(crate) async fn list(ctx: &mut Context<'_>, _args: ListArgs) -> Result<(), CommandError> {
    tags::list(ctx, &TagObject::Cluster).await
}
