//! The `gantry group` commands, also available as `gnt-group`.

mod add;
mod assign_nodes;
mod evacuate;
mod info;
mod list;
mod list_fields;
mod modify;
mod remove;
mod rename;
mod show_ispecs_cmd;
mod tags;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on node groups.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum GroupCommand {
    Add(add::Args),
    List(list::Args),
    ListFields(list_fields::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    Modify(modify::Args),
    AssignNodes(assign_nodes::Args),
    Evacuate(evacuate::Args),
    Rename(rename::Args),
    Remove(remove::Args),
    ShowIspecsCmd(show_ispecs_cmd::Args),
    AddTags(tags::AddArgs),
    RemoveTags(tags::RemoveArgs),
    ListTags(tags::ListArgs),
}

impl GroupCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
            Self::AssignNodes(args) => assign_nodes::run(ctx, args).await,
            Self::Evacuate(args) => evacuate::run(ctx, args).await,
            Self::Rename(args) => rename::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
            Self::ShowIspecsCmd(args) => show_ispecs_cmd::run(ctx, args).await,
            Self::AddTags(args) => tags::add(ctx, args).await,
            Self::RemoveTags(args) => tags::remove(ctx, args).await,
            Self::ListTags(args) => tags::list(ctx, args).await,
        }
    }
}
