//! The `gantry image` commands, also available as `gnt-image`.

mod add;
mod capture;
mod cloud_init;
mod copy;
mod list;
mod published;
mod remove;

pub(crate) use add::default_name;
pub(crate) use cloud_init::{CloudInitArgs, read_parameter};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
pub(crate) use published::{PublishedArgs, default_user, published_names};

/// Commands on images.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum ImageCommand {
    Add(add::Args),
    Capture(capture::Args),
    Copy(copy::Args),
    List(list::Args),
    Remove(remove::Args),
}

impl ImageCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::Capture(args) => capture::run(ctx, args).await,
            Self::Copy(args) => copy::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
        }
    }
}
