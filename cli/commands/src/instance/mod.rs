//! The `gantry instance` commands, also available as `gnt-instance`.

mod activate_disks;
pub(crate) mod add;
mod batch_create;
mod cdrom;
mod change_group;
mod clone;
pub(crate) mod console;
mod console_io;
mod deactivate_disks;

mod disk_info;
mod display;
mod drop_old_disks;
mod failover;
pub(crate) mod gantry;
mod grow_disk;
mod info;
mod like;
mod list;
mod list_fields;
mod list_snapshots;
mod many;
mod migrate;
mod modify;
mod r#move;
mod reboot;
mod recreate_disks;
mod reinstall;
mod remove;
mod remove_snapshot;
mod rename;
mod replace_disks;
mod replicate;
mod resolve_split_brain;
mod revert_snapshot;
mod selection;
pub(crate) mod settings;
mod shutdown;
mod snapshot;
mod startup;
mod suspend;
mod tags;

pub(crate) use add::NewInstanceArgs;
pub(crate) use console::connect;
pub(crate) use console_io::ConsoleHandle;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;

/// Commands on instances.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum InstanceCommand {
    // Boxed because it is much larger than the other variants.
    Add(Box<add::Args>),
    BatchCreate(batch_create::Args),
    Clone(Box<clone::Args>),
    Modify(Box<modify::Args>),
    Rename(rename::Args),
    List(list::Args),
    ListFields(list_fields::Args),
    #[command(visible_alias = "show")]
    Info(info::Args),
    #[command(visible_alias = "start")]
    Startup(startup::Args),
    #[command(visible_alias = "stop")]
    Shutdown(shutdown::Args),
    Suspend(suspend::Args),
    Reboot(reboot::Args),
    // Boxed because it is much larger than the other variants.
    Reinstall(Box<reinstall::Args>),
    GrowDisk(grow_disk::Args),
    Move(r#move::Args),
    RecreateDisks(recreate_disks::Args),
    ReplaceDisks(replace_disks::Args),
    ActivateDisks(activate_disks::Args),
    DeactivateDisks(deactivate_disks::Args),
    ResolveSplitBrain(resolve_split_brain::Args),
    Snapshot(snapshot::Args),
    ListSnapshots(list_snapshots::Args),
    RevertSnapshot(revert_snapshot::Args),
    RemoveSnapshot(remove_snapshot::Args),
    Replicate(replicate::Args),
    DropOldDisks(drop_old_disks::Args),
    Failover(failover::Args),
    Migrate(migrate::Args),
    ChangeGroup(change_group::Args),
    Remove(remove::Args),
    Console(console::Args),
    AddTags(tags::AddArgs),
    RemoveTags(tags::RemoveArgs),
    ListTags(tags::ListArgs),
}

impl InstanceCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Add(args) => add::run(ctx, *args).await,
            Self::BatchCreate(args) => batch_create::run(ctx, args).await,
            Self::Clone(args) => clone::run(ctx, *args).await,
            Self::Modify(args) => modify::run(ctx, *args).await,
            Self::Rename(args) => rename::run(ctx, args).await,
            Self::ChangeGroup(args) => change_group::run(ctx, args).await,
            Self::List(args) => list::run(ctx, args).await,
            Self::ListFields(args) => list_fields::run(ctx, args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Startup(args) => startup::run(ctx, args).await,
            Self::Shutdown(args) => shutdown::run(ctx, args).await,
            Self::Suspend(args) => suspend::run(ctx, args).await,
            Self::Reboot(args) => reboot::run(ctx, args).await,
            Self::Reinstall(args) => reinstall::run(ctx, *args).await,
            Self::GrowDisk(args) => grow_disk::run(ctx, args).await,
            Self::Move(args) => r#move::run(ctx, args).await,
            Self::RecreateDisks(args) => recreate_disks::run(ctx, args).await,
            Self::ReplaceDisks(args) => replace_disks::run(ctx, args).await,
            Self::ActivateDisks(args) => activate_disks::run(ctx, args).await,
            Self::ResolveSplitBrain(args) => resolve_split_brain::run(ctx, args).await,
            Self::DeactivateDisks(args) => deactivate_disks::run(ctx, args).await,
            Self::Snapshot(args) => snapshot::run(ctx, args).await,
            Self::ListSnapshots(args) => list_snapshots::run(ctx, args).await,
            Self::RevertSnapshot(args) => revert_snapshot::run(ctx, args).await,
            Self::RemoveSnapshot(args) => remove_snapshot::run(ctx, args).await,
            Self::Replicate(args) => replicate::run(ctx, args).await,
            Self::DropOldDisks(args) => drop_old_disks::run(ctx, args).await,
            Self::Failover(args) => failover::run(ctx, args).await,
            Self::Migrate(args) => migrate::run(ctx, args).await,
            Self::Remove(args) => remove::run(ctx, args).await,
            Self::Console(args) => console::run(ctx, args).await,
            Self::AddTags(args) => tags::add(ctx, args).await,
            Self::RemoveTags(args) => tags::remove(ctx, args).await,
            Self::ListTags(args) => tags::list(ctx, args).await,
        }
    }
}
