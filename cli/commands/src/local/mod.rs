//! The `gantry local` commands, which act on this machine without the master.

mod check_cert_expired;
mod console;
mod daemon_util;
mod guests;
mod list;
mod start;
mod stop;
mod users_setup;
mod watcher;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on the guests of this machine alone, for when no master can act.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum LocalCommand {
    List(list::Args),
    Stop(stop::Args),
    Start(start::Args),
    Console(console::Args),
    Watcher(watcher::Args),
    DaemonUtil(daemon_util::Args),
    UsersSetup(users_setup::Args),
    CheckCertExpired(check_cert_expired::Args),
}

impl LocalCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        if ctx.globals.endpoint.is_some() {
            let text =
                "gantry local only works with the daemon of this machine; leave --endpoint out";
            return Err(CommandError::argument(text));
        }
        match self {
            Self::List(args) => list::run(ctx, args).await,
            Self::Stop(args) => stop::run(ctx, args).await,
            Self::Start(args) => start::run(ctx, args).await,
            Self::Console(args) => console::run(ctx, args).await,
            Self::Watcher(args) => watcher::run(ctx, args).await,
            Self::DaemonUtil(args) => daemon_util::run(ctx, args).await,
            Self::UsersSetup(args) => users_setup::run(ctx, args).await,
            Self::CheckCertExpired(args) => check_cert_expired::run(ctx, &args),
        }
    }
}
