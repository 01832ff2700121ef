//! The `gantry instance failover` command.

use std::slice::from_ref;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::full_names;
use gantry_framework::jobs::run_one;
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_framework::parse::duration::parse_duration;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::{InstanceFailover, InstanceMigrate};
use gantry_model::units::Millis;

/// Stop an instance and start it on another node
///
/// If the node of the instance has failed, mark it offline first. A node that does not answer may
/// still be running the guest, and a guest must never run twice.
///
/// Example: gantry instance failover --force web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Fail over even if the target's copy of the disks is outdated
    ///
    /// The writes that it has missed are lost. Without this option, the refusal says since when.
    #[arg(long)]
    ignore_consistency: bool,
    /// Time for the guest to shut down
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Target node
    ///
    /// This only works if all nodes share the disks. By default, an allocator chooses the node, or
    /// the instance goes to its secondary node or its replica.
    #[arg(short = 'n', long, value_name = "NODE")]
    target_node: Option<NodeName>,
    /// Move the instance even if this violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    /// Allocator that chooses the target node: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    /// The same as `migrate --cleanup`: repair what an interrupted migration has left
    #[arg(long)]
    cleanup: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    check_allocator_or_target(args.iallocator.is_some(), args.target_node.is_some())?;
    if args.cleanup {
        let op = InstanceMigrate { cleanup: true, ..InstanceMigrate::new(args.instance_name) };
        let request = ctx.request(op, &args.job.op_options());
        return run_one(ctx, request, args.job.submit).await.map(drop);
    }
    let mut resolved = full_names::expand_instances(ctx, from_ref(&args.instance_name)).await?;
    let name = resolved.pop().unwrap_or(args.instance_name);
    if !args.force && args.job.takes_effect() {
        let mut questions = vec![format!(
            "Failover will happen to image {name}. This requires a shutdown of the instance. \
             Continue?"
        )];
        if args.ignore_consistency {
            questions.push(format!(
                "Writes that the target's copy lacks will be lost; --plan shows since when. To \
                 failover instance {name}, the source node must be marked offline first. Is this \
                 already the case?"
            ));
        }
        for question in questions {
            confirm_or_abort(ctx, &question, &format!("Fail instance {name} over")).await?;
        }
    }
    let op = InstanceFailover {
        instance_name: name,
        shutdown_timeout: args.shutdown_timeout.into(),
        ignore_consistency: args.ignore_consistency,
        unattended: false,
        target_node: args.target_node,
        iallocator: args.iallocator.and_then(Allocator::into_name),
        ignore_ipolicy: args.ignore_ipolicy,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}

/// Rejects `--iallocator` together with `--target-node`.
pub(super) fn check_allocator_or_target(
    has_allocator: bool,
    has_target: bool,
) -> Result<(), CommandError> {
    if has_allocator && has_target {
        let text = "Specify either an iallocator (-I), or a target node (-n) but not both";
        return Err(CommandError::argument(text));
    }
    Ok(())
}
