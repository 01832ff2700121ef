//! The `gantry instance startup` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::params::{parse_backend_overrides, parse_hypervisor_overrides};
use gantry_model::opcodes::{InstanceStartup, OpCode};
use gantry_model::params::{ParamValue, RawHvParams};

use super::many::submit_for_each;
use super::selection::{InstanceSelectionArgs, Target};

/// Start instances
///
/// A suspended instance continues from its saved memory. This also resumes a guest that was started
/// with `--paused` or was paused by a full disk, and wakes one that has suspended itself to RAM.
///
/// Example: gantry instance startup web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    instances: InstanceSelectionArgs,
    /// Start even if the secondary node's disks are unreachable
    #[arg(short, long)]
    force: bool,
    /// Hypervisor parameters for this run only, for example acpi=false
    #[arg(short = 'H', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    hypervisor_parameters: Option<KeyValuesArgument>,
    /// Backend parameters for this run only, for example memory=1G
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    backend_parameters: Option<KeyValuesArgument>,
    /// If the node is offline, only record that the instance should run
    #[arg(long)]
    ignore_offline: bool,
    /// Do not record that the instance should run
    #[arg(long)]
    no_remember: bool,
    /// Pause the guest before its first instruction; a `startup` without this option resumes it
    #[arg(long)]
    paused: bool,
    /// Boot a stopped KVM guest from its first CD; its next reboot starts from the disk
    #[arg(long)]
    boot_cdrom: bool,
    /// Add Microsoft's secure boot certificates of 2023 to a stopped KVM guest
    ///
    /// Suspend BitLocker in the guest first, or it asks for its recovery key.
    #[arg(long)]
    enroll_certificates: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    submit_for_each(ctx, "startup", &args.instances, args.job, |target| build_opcode(&args, target))
        .await
}

fn build_opcode(args: &Args, target: &Target) -> Result<OpCode, CommandError> {
    let hvparams = args.hypervisor_parameters.as_ref();
    let hvparams =
        hvparams.map(|pairs| parse_hypervisor_overrides(target.hypervisor.as_str(), &pairs.0));
    let hvparams = hvparams.transpose()?;
    let beparams = args.backend_parameters.as_ref().map(|pairs| parse_backend_overrides(&pairs.0));
    let mut op = InstanceStartup {
        no_remember: args.no_remember,
        startup_paused: args.paused,
        force: args.force,
        ignore_offline_nodes: args.ignore_offline,
        hvparams: hvparams.as_ref().map(RawHvParams::from).unwrap_or_default(),
        beparams: beparams.transpose()?.unwrap_or_default(),
        ..InstanceStartup::new(target.name.clone())
    };
    if args.boot_cdrom {
        op.hvparams.insert("cdrom_boot_once".to_owned(), ParamValue::Flag(true));
    }
    if args.enroll_certificates {
        op.hvparams.insert("enroll_certificates".to_owned(), ParamValue::Flag(true));
    }
    Ok(op.into())
}
