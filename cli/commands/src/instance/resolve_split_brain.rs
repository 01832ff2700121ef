//! The `gantry instance resolve-split-brain` command.

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::InstanceResolveSplitBrain;

/// Keep one of two replicas that were written independently
///
/// Everything that was written on the other node since they lost each other is discarded. To keep
/// the data of the secondary node, shut the instance down first. docs/drbd.md says how to save
/// the other copy.
///
/// Example: gantry instance resolve-split-brain --keep node2 web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Node whose data are kept
    #[arg(long = "keep", value_name = "NODE")]
    keep_node: NodeName,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, keep_node, force, job } = args;
    if !force && job.takes_effect() {
        let question = format!(
            "Instance {instance_name} loses all writes that node {keep_node} lacks. Continue?"
        );
        confirm_or_abort(
            ctx,
            &question,
            &format!("Discard one replica of instance {instance_name}"),
        )
        .await?;
    }
    let request =
        ctx.request(InstanceResolveSplitBrain { instance_name, keep_node }, &job.op_options());
    run_one(ctx, request, job.submit).await?;
    Ok(())
}
