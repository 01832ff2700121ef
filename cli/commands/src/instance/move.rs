//! The `gantry instance move` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::{run_one, run_with_follow_ups};
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::parse_duration;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::Precondition;
use gantry_model::opcodes::{Compression, InstanceMove, InstanceRelocate, SHUTDOWN_TIMEOUT};
use gantry_model::units::Millis;

/// Copy an instance and its disks to other nodes
///
/// Without --live, a running guest is stopped for the time of the copy, which is verified and
/// continues after a short interruption. The disks get new UUIDs.
///
/// An instance with mirrored disks needs two nodes. Its replicas are replaced and its guest is
/// migrated, so it always keeps running.
///
/// Example: gantry instance move -n node2 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    pub(super) instance_name: InstanceName,
    /// Target node, and the secondary node for mirrored disks
    #[arg(short, long, value_name = "PRIMARY[:SECONDARY]", value_delimiter = ':', required = true)]
    pub(super) node: Vec<NodeName>,
    /// Keep the guest running (KVM only)
    #[arg(long)]
    pub(super) live: bool,
    /// Compress the data on their way, for slow networks: gzip, gzip-fast or gzip-slow
    #[arg(long, value_name = "TOOL", default_value = "none", conflicts_with = "live")]
    pub(super) compress: Compression,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) force: bool,
    /// Time for the guest to shut down
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    pub(super) shutdown_timeout: Millis,
    /// Move the instance even if this violates the instance policy
    #[arg(long)]
    pub(super) ignore_ipolicy: bool,
    /// Ignored: the disks are only copied once the guest is known to have stopped
    #[arg(long)]
    pub(super) ignore_consistency: bool,
    #[command(flatten)]
    pub(super) job: JobArgs,
    #[arg(skip)]
    pub(super) expected: Vec<Precondition>,
}

impl Args {
    /// A move to one node that the user need not confirm.
    pub(super) fn unconfirmed(instance_name: InstanceName, node: NodeName, job: JobArgs) -> Self {
        Self {
            instance_name,
            node: vec![node],
            live: false,
            compress: Compression::None,
            force: true,
            shutdown_timeout: SHUTDOWN_TIMEOUT.0,
            ignore_ipolicy: false,
            ignore_consistency: false,
            job,
            expected: Vec::new(),
        }
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, node, live, compress, force, ignore_ipolicy, job, .. } = args;
    let (target_node, snode) = match &node[..] {
        [primary] => (primary.clone(), None),
        [_, _] if ignore_ipolicy || compress != Compression::None => {
            let text = "--ignore-ipolicy and --compress only work with one node";
            return Err(CommandError::argument(text));
        }
        [primary, secondary] => (primary.clone(), Some(secondary.clone())),
        _ => {
            return Err(CommandError::argument("--node takes one node, or two for mirrored disks"));
        }
    };
    if !force && job.takes_effect() {
        let consequence = if live || snode.is_some() {
            "Its disks are copied while it runs"
        } else {
            "This requires a shutdown of the instance"
        };
        let question = format!("Instance {instance_name} will be moved. {consequence}. Continue?");
        confirm_or_abort(ctx, &question, &format!("Move instance {instance_name}")).await?;
    }
    if let Some(snode) = snode {
        let op = InstanceRelocate { instance_name, pnode: target_node, snode };
        let request = ctx.request(op, &job.op_options());
        return run_with_follow_ups(ctx, request, job.submit).await;
    }
    let shutdown_timeout = args.shutdown_timeout.into();
    let op = InstanceMove {
        instance_name,
        target_node,
        live,
        compress,
        shutdown_timeout,
        ignore_ipolicy,
    };
    let mut request = ctx.request(op, &job.op_options());
    request.common.expected = args.expected;
    run_one(ctx, request, job.submit).await.map(drop)
}
