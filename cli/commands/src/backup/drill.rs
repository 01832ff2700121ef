//! `gantry backup drill`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::parse_opcode_duration;
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::BackupDrill;
use gantry_model::units::Seconds;

use crate::repository::RepositoryArg;

/// Check that the latest backup of an instance can be restored and boots
///
/// The backup is restored into a temporary instance without a network, which is removed
/// afterwards. The defaults are the --drill options of `gantry repository modify`.
///
/// Example: gantry backup drill --pattern login: web1.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Full name of the instance
    #[arg(value_name = "INSTANCE")]
    instance_name: InstanceName,
    /// Wait for this regular expression on the serial console; '' waits for the guest agent
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// Time for the guest to boot
    #[arg(long, value_name = "TIME", value_parser = parse_opcode_duration)]
    timeout: Option<Seconds>,
    /// Disk template of the temporary instance
    #[arg(short = 't', long, value_name = "NAME", value_parser = parse_template)]
    disk_template: Option<DiskTemplate>,
    #[command(flatten)]
    of: RepositoryArg,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = BackupDrill {
        instance_name: args.instance_name,
        repository: args.of.repository,
        pattern: args.pattern,
        timeout: args.timeout,
        disk_template: args.disk_template,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
