//! The `gantry cluster` commands, also available as `gnt-cluster`.

mod activate_master_ip;
mod allocators;
mod burnin;
mod command;
pub(crate) mod copyfile;
mod deactivate_master_ip;
mod destroy;
mod epo;
pub(crate) mod findings;
mod getmaster;
mod info;
pub(crate) mod init;
mod issue_certificate;
mod list_certificates;
mod maintain;
mod master_failover;
mod master_ip;
mod master_ping;
mod merge;
mod modify;
mod queue;
mod redist_conf;
mod rename;
mod renew_crypto;
mod repair_disk_sizes;
mod revoke_certificate;
mod rolling;
mod search_tags;
mod show_ispecs_cmd;
mod tags;
mod upgrade;
mod verify;
mod verify_disks;
mod version;
mod watcher;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
pub(crate) use info::{PolicyPart, policy_rows};
pub(crate) use init::policy::GroupPolicyArgs;
pub(crate) use show_ispecs_cmd::bounds_option;

/// Commands on the cluster itself.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum ClusterCommand {
    // Some variants are boxed because they are much larger than the others.
    Init(Box<init::Args>),
    #[command(visible_alias = "show")]
    Info(info::Args),
    Verify(verify::Args),
    VerifyDisks(verify_disks::Args),
    RepairDiskSizes(repair_disk_sizes::Args),
    Getmaster(getmaster::Args),
    #[command(alias = "masterfailover")]
    MasterFailover(master_failover::Args),
    MasterPing(master_ping::Args),
    ActivateMasterIp(activate_master_ip::Args),
    DeactivateMasterIp(deactivate_master_ip::Args),
    Modify(Box<modify::Args>),
    Rename(rename::Args),
    RedistConf(redist_conf::Args),
    ShowIspecsCmd(show_ispecs_cmd::Args),
    Queue(queue::Args),
    Command(command::Args),
    Copyfile(copyfile::Args),
    Maintain(maintain::Args),
    Upgrade(upgrade::Args),
    Merge(merge::Args),
    Burnin(Box<burnin::Args>),
    Qualify(Box<gantry_qualify::Args>),
    Epo(epo::Args),
    IssueCertificate(issue_certificate::Args),
    ListCertificates(list_certificates::Args),
    RevokeCertificate(revoke_certificate::Args),
    Watcher(watcher::Args),
    Version(version::Args),
    Destroy(destroy::Args),
    RenewCrypto(Box<renew_crypto::Args>),
    AddTags(tags::AddArgs),
    RemoveTags(tags::RemoveArgs),
    ListTags(tags::ListArgs),
    SearchTags(search_tags::Args),
}

impl ClusterCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        match self {
            Self::Init(args) => init::run(ctx, *args).await,
            Self::Info(args) => info::run(ctx, args).await,
            Self::Verify(args) => verify::run(ctx, args).await,
            Self::VerifyDisks(args) => verify_disks::run(ctx, args).await,
            Self::RepairDiskSizes(args) => repair_disk_sizes::run(ctx, args).await,
            Self::Getmaster(_) => getmaster::run(ctx).await,
            Self::MasterFailover(args) => master_failover::run(ctx, args).await,
            Self::Modify(args) => modify::run(ctx, *args).await,
            Self::ActivateMasterIp(args) => activate_master_ip::run(ctx, args).await,
            Self::DeactivateMasterIp(args) => deactivate_master_ip::run(ctx, args).await,
            Self::MasterPing(_) => master_ping::run(ctx).await,
            Self::IssueCertificate(args) => issue_certificate::run(ctx, args).await,
            Self::ListCertificates(args) => list_certificates::run(ctx, args).await,
            Self::RevokeCertificate(args) => revoke_certificate::run(ctx, args).await,
            Self::Rename(args) => rename::run(ctx, args).await,
            Self::RedistConf(args) => redist_conf::run(ctx, args).await,
            Self::ShowIspecsCmd(_) => show_ispecs_cmd::run(ctx).await,
            Self::Queue(args) => queue::run(ctx, args).await,
            Self::Command(args) => command::run(ctx, args).await,
            Self::Copyfile(args) => copyfile::run(ctx, args).await,
            Self::Maintain(args) => maintain::run(ctx, args).await,
            Self::Upgrade(args) => upgrade::run(ctx, args).await,
            Self::Merge(args) => merge::run(ctx, args).await,
            Self::Burnin(args) => burnin::run(ctx, *args).await,
            Self::Qualify(args) => gantry_qualify::run(ctx, *args).await,
            Self::Epo(args) => epo::run(ctx, args).await,
            Self::Watcher(args) => watcher::run(ctx, args).await,
            Self::Version(_) => version::run(ctx).await,
            Self::Destroy(args) => destroy::run(ctx, args).await,
            Self::RenewCrypto(args) => renew_crypto::run(ctx, *args).await,
            Self::AddTags(args) => tags::add(ctx, args).await,
            Self::RemoveTags(args) => tags::remove(ctx, args).await,
            Self::ListTags(args) => tags::list(ctx, args).await,
            Self::SearchTags(args) => search_tags::run(ctx, args).await,
        }
    }
}
