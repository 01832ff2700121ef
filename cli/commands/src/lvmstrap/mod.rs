//! The `gantry lvmstrap` commands, also available as `lvmstrap`.

mod create;
mod diskinfo;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on the disks of this machine.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum LvmstrapCommand {
    Diskinfo(diskinfo::Args),
    Create(create::Args),
}

impl LvmstrapCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Diskinfo(args) => diskinfo::run(ctx, args).await,
            Self::Create(args) => create::run(ctx, args).await,
        }
    }
}
