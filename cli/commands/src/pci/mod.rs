//! The `gantry pci` commands.

mod add;
mod info;
mod list;
mod modify;
mod remove;
mod scan;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on pools of PCI devices.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum PciCommand {
    Add(add::Args),
    List(list::Args),
    Info(info::Args),
    Modify(modify::Args),
    Remove(remove::Args),
    Scan(scan::Args),
}

impl PciCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
            Self::Scan(args) => scan::run(ctx, args).await,
        }
    }
}
