//! The `gantry instance rename` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_op;
use gantry_framework::options::JobArgs;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::InstanceRename;
use gantry_model::query::Resource;

use super::add::NameCheckArgs;

/// Rename a stopped instance
///
/// Its disk files move to a directory with the new name. The host name inside the guest does not
/// change.
///
/// Example: gantry instance rename web1 web5
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instance name
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// New name; no other instance may have it
    #[arg(value_name = "NEWNAME")]
    new_name: InstanceName,
    #[command(flatten)]
    checks: NameCheckArgs,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { instance_name, new_name, job, checks } = args;
    checks.warn_deprecated(ctx)?;
    let NameCheckArgs { name_check, ip_check, .. } = checks;
    ctx.record_typed_names(Resource::Instance, &[instance_name.to_string()]);
    let op =
        InstanceRename { instance_name: instance_name.clone(), new_name, name_check, ip_check };
    match run_op(ctx, op, &job.op_options(), job.submit).await? {
        Some(name) => ctx.print_line(&format!("Instance '{instance_name}' renamed to '{name}'")),
        None => Ok(()),
    }
}
