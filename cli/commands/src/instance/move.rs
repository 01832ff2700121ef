//! `gantry instance move` (C65)

use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::InstanceMove;
use gantry_model::units::Millis;

use crate::confirm::ask;
use crate::context::Context;
use crate::error::CommandError;
use crate::jobs::run_one;
use crate::options::JobArgs;
use crate::parse::duration::parse_duration;

/// Copy an instance with local disks to another node
///
/// A running guest is stopped for the time of the copy. Holes and zeros are not sent. The copy is
/// verified, and continues after a short interruption. The disks get new UUIDs.
///
/// Example: gantry instance move -n node2 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Target node
    #[arg(short, long, value_name = "NODE")]
    node: NodeName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Time for the guest to shut down
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    shutdown_timeout: Millis,
    /// Move the instance even if this violates the instance policy
    #[arg(long)]
    ignore_ipolicy: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, node: target_node, force, ignore_ipolicy, job, .. } = args;
    if !force && job.takes_effect() {
        let question = format!(
            "Instance {instance_name} will be moved. This requires a shutdown of the instance. \
             Continue?"
        );
        ask(ctx, &question, &format!("Move instance {instance_name}")).await?;
    }
    let shutdown_timeout = args.shutdown_timeout.into();
    let op = InstanceMove { instance_name, target_node, shutdown_timeout, ignore_ipolicy };
    let request = ctx.request(op, &job.op());
    run_one(ctx, request, job.submit).await.map(drop)
}
