//! The `gantry instance migrate` command.

use std::slice::from_ref;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::full_names;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::InstanceMigrate;
use gantry_model::opcodes::Precondition;
use gantry_model::params::MigrationMode;

use super::failover::check_allocator_or_target;

/// Move a running instance to another node
///
/// The guest keeps running while its memory is copied over the encrypted connections between the
/// daemons; it only pauses for a moment at the end. The kvm parameters migration_downtime and
/// migration_bandwidth limit this pause and the network traffic; see also migration_caps. `gantry
/// job cancel` stops a migration, and the instance stays on its node.
///
/// Example: gantry instance migrate --force web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    pub(super) instance_name: InstanceName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) force: bool,
    /// Pause the guest while its memory is copied
    #[arg(long)]
    pub(super) non_live: bool,
    /// Migration mode; the default is the hypervisor's setting
    #[arg(long, value_name = "MODE", value_parser = ["live", "non-live"])]
    pub(super) migration_mode: Option<String>,
    /// Clean up after a failed migration: find out where the instance runs, and repair its disks
    #[arg(long)]
    pub(super) cleanup: bool,
    /// Target node
    ///
    /// This only works if all nodes share the disks. By default, an allocator chooses the node.
    #[arg(short = 'n', long, value_name = "NODE")]
    pub(super) target_node: Option<NodeName>,
    /// If the instance cannot migrate while it runs, stop it and start it on the target node
    #[arg(long)]
    pub(super) allow_failover: bool,
    /// Move the instance even if this violates the instance policy
    #[arg(long)]
    pub(super) ignore_ipolicy: bool,
    /// Migrate even if the nodes have different versions of the hypervisor
    #[arg(long)]
    pub(super) ignore_hvversions: bool,
    /// Fail instead of reducing the guest's memory if the target node has too little
    #[arg(long)]
    pub(super) no_runtime_changes: bool,
    /// Allocator that chooses the target node: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    pub(super) iallocator: Option<Allocator>,
    #[command(flatten)]
    pub(super) job: JobArgs,
    #[arg(skip)]
    pub(super) expected: Vec<Precondition>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    check_allocator_or_target(args.iallocator.is_some(), args.target_node.is_some())?;
    if args.non_live && args.migration_mode.is_some() {
        let text = "Only one of the --non-live and --migration-mode options can be passed";
        return Err(CommandError::argument(text));
    }
    let mut resolved = full_names::expand_instances(ctx, from_ref(&args.instance_name)).await?;
    let name = resolved.pop().unwrap_or(args.instance_name);
    if !args.force && args.job.takes_effect() {
        let introduction = if args.cleanup {
            format!(
                "Instance {name} will be recovered from a failed migration. Note that the \
                 migration procedure (including cleanup)"
            )
        } else {
            format!("Instance {name} will be migrated. Note that migration")
        };
        let question = format!(
            "{introduction} might impact the instance if anything goes wrong (e.g. due to bugs \
             in the hypervisor). Continue?"
        );
        confirm_or_abort(ctx, &question, &format!("Migrate instance {name}")).await?;
    }
    let op = InstanceMigrate {
        mode: if args.non_live {
            Some(MigrationMode::NonLive)
        } else {
            args.migration_mode.as_deref().and_then(MigrationMode::from_name)
        },
        cleanup: args.cleanup,
        target_node: args.target_node,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        allow_failover: args.allow_failover,
        ignore_ipolicy: args.ignore_ipolicy,
        ignore_hvversions: args.ignore_hvversions,
        allow_runtime_changes: !args.no_runtime_changes,
        ..InstanceMigrate::new(name)
    };
    let mut request = ctx.request(op, &args.job.op_options());
    request.common.expected = args.expected;
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
