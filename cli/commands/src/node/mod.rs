//! The `gantry node` commands, also available as `gnt-node`.

mod add;
pub(crate) mod departures;
mod evacuate;
mod failover;
mod health;
mod info;
mod list;
mod list_drbd;
mod list_fields;
mod list_storage;
mod maintain;
mod migrate;
mod modify;
mod modify_storage;
mod on_nodes;
mod out_of_band;
mod power;
mod powercycle;
mod remove;
mod repair_storage;
mod restricted_command;
pub(crate) mod show;
mod ssh_join;
mod tags;
mod volumes;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
pub(crate) use out_of_band::print_reports as show_power;
pub(crate) use power::parse_power_delay;

/// Commands on nodes.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum NodeCommand {
    Add(add::Args),
    List(list::Args),
    ListFields(list_fields::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    // Boxed because it is much larger than the other variants.
    Modify(Box<modify::Args>),
    Evacuate(evacuate::Args),
    Migrate(migrate::Args),
    Failover(failover::Args),
    Maintain(maintain::Args),
    Power(power::Args),
    Powercycle(powercycle::Args),
    RestrictedCommand(restricted_command::Args),
    Health(health::Args),
    Remove(remove::Args),
    Volumes(volumes::Args),
    ListDrbd(list_drbd::Args),
    ListStorage(list_storage::Args),
    ModifyStorage(modify_storage::Args),
    RepairStorage(repair_storage::Args),
    AddTags(tags::AddArgs),
    RemoveTags(tags::RemoveArgs),
    ListTags(tags::ListArgs),
}

impl NodeCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, *args).await,
            Self::Evacuate(args) => evacuate::run(ctx, args).await,
            Self::Migrate(args) => migrate::run(ctx, args).await,
            Self::Failover(args) => failover::run(ctx, args).await,
            Self::Power(args) => power::run(ctx, args).await,
            Self::Maintain(args) => maintain::run(ctx, args).await,
            Self::Powercycle(args) => powercycle::run(ctx, args).await,
            Self::RestrictedCommand(args) => restricted_command::run(ctx, args).await,
            Self::Health(args) => health::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
            Self::Volumes(args) => volumes::run(ctx, args).await,
            Self::ListDrbd(args) => list_drbd::run(ctx, args).await,
            Self::ListStorage(args) => list_storage::run(ctx, args).await,
            Self::ModifyStorage(args) => modify_storage::run(ctx, args).await,
            Self::RepairStorage(args) => repair_storage::run(ctx, args).await,
            Self::AddTags(args) => tags::add(ctx, args).await,
            Self::RemoveTags(args) => tags::remove(ctx, args).await,
            Self::ListTags(args) => tags::list(ctx, args).await,
        }
    }
}
