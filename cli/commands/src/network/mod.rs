//! The `gantry network` commands, also available as `gnt-network`.

mod add;
mod add_forward;
mod connect;
mod create;
mod disconnect;
mod info;
mod list;
mod list_fields;
mod modify;
mod remove;
mod remove_forward;
mod rename;
mod set_firewall;
mod tags;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on networks.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum NetworkCommand {
    Create(create::Args),
    Add(add::Args),
    List(list::Args),
    ListFields(list_fields::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    Modify(modify::Args),
    Connect(connect::Args),
    Disconnect(disconnect::Args),
    SetFirewall(set_firewall::Args),
    AddForward(add_forward::Args),
    RemoveForward(remove_forward::Args),
    Rename(rename::Args),
    Remove(remove::Args),
    AddTags(tags::AddArgs),
    RemoveTags(tags::RemoveArgs),
    ListTags(tags::ListArgs),
}

impl NetworkCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Create(args) => create::run(ctx, args).await,
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
            Self::Connect(args) => connect::run(ctx, args).await,
            Self::Disconnect(args) => disconnect::run(ctx, args).await,
            Self::SetFirewall(args) => set_firewall::run(ctx, args).await,
            Self::AddForward(args) => add_forward::run(ctx, args).await,
            Self::RemoveForward(args) => remove_forward::run(ctx, args).await,
            Self::Rename(args) => rename::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
            Self::AddTags(args) => tags::add(ctx, args).await,
            Self::RemoveTags(args) => tags::remove(ctx, args).await,
            Self::ListTags(args) => tags::list(ctx, args).await,
        }
    }
}
