//! `gantry gateway`

mod add_user;
mod collect;
mod disable_acme;
mod enable_acme;
pub(crate) mod keys;
mod list_users;
mod query_config;
mod remove_user;
mod renew_acme;
mod run;
mod show_acme;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on the gateway of this machine, and on the certificate of all gateways.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum GatewayCommand {
    Run(Box<run::Args>),
    AddUser(add_user::Args),
    RemoveUser(remove_user::Args),
    ListUsers(list_users::Args),
    EnableAcme(enable_acme::Args),
    ShowAcme(show_acme::Args),
    RenewAcme(renew_acme::Args),
    DisableAcme(disable_acme::Args),
    Collect(collect::Args),
    QueryConfig(query_config::Args),
    TestConfd(crate::compat::test_confd::Args),
}

impl GatewayCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Run(args) => run::run(ctx, *args).await,
            Self::AddUser(args) => add_user::run(ctx, args).await,
            Self::RemoveUser(args) => remove_user::run(ctx, args).await,
            Self::ListUsers(args) => list_users::run(ctx, &args),
            Self::EnableAcme(args) => enable_acme::run(ctx, args).await,
            Self::ShowAcme(_) => show_acme::run(ctx).await,
            Self::RenewAcme(_) => renew_acme::run(ctx).await,
            Self::DisableAcme(args) => disable_acme::run(ctx, args).await,
            Self::Collect(args) => collect::run(ctx, args).await,
            Self::QueryConfig(args) => query_config::run(ctx, args).await,
            Self::TestConfd(args) => crate::compat::test_confd::run(ctx, args).await,
        }
    }
}
