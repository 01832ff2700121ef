//! The `gantry instance reinstall` command.

use gantry_framework::confirm::{confirm, select};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::{JobArgs, Priority, PriorityArgs};
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_model::config::images::Image;
use gantry_model::opcodes::InstanceReinstall;

use super::many::{confirm_all, submit_all};
use super::selection::InstanceSelectionArgs;
use crate::os::hidden_parameters::HiddenParameters;
use crate::os::parameters::parse_os_parameters;

/// Reinstall instances
///
/// The first disk, the TPM and the UEFI variables are wiped. Then the image of the OS is copied to
/// that disk, or its create script runs, which may write to other disks too. The instances must be
/// stopped.
///
/// Example: gantry instance reinstall -O os-image=/srv/debian.raw web1
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    instances: InstanceSelectionArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// New operating system, or image:NAME
    #[arg(short, long, value_name = "NAME")]
    os_type: Option<String>,
    /// Accept a variant that the OS does not list
    #[arg(long)]
    force_variant: bool,
    /// Also wipe the other disks
    #[arg(long)]
    wipe_all_disks: bool,
    /// Choose the OS or image from a list
    #[arg(long, conflicts_with = "os_type")]
    select_os: bool,
    /// OS parameters that change; os-image=PATH names the image, and KEY=default removes one
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    os_parameters: Option<KeyValuesArgument>,
    #[command(flatten)]
    hidden: HiddenParameters,
    #[command(flatten)]
    cloud_init: crate::image::CloudInitArgs,
    #[command(flatten)]
    job: JobArgs,
}

async fn select_os(ctx: &mut Context<'_>) -> Result<String, CommandError> {
    if !ctx.io.stdin_is_terminal {
        let hint = "choose from `gantry os list`, and use -o";
        return Err(CommandError::argument("--select-os needs a terminal").hint(hint));
    }
    let mut names =
        crate::os::query_os_names(ctx, PriorityArgs { priority: Priority::Normal }).await?;
    let cluster = ctx.client().await?.query_cluster().await?.cluster;
    let images = cluster.images.iter().filter_map(Image::os_name);
    names.extend(images.filter(|os| !cluster.settings.os.is_blacklisted(os)));
    if names.is_empty() {
        return Err(CommandError::argument("the cluster has no OS definition and no image"));
    }
    let selected = select(ctx, "Enter OS template number (or x to abort): ", &names).await?;
    selected.ok_or_else(|| CommandError::new(CommandErrorKind::Declined, Failure::Declined))
}

pub(crate) async fn run(ctx: &mut Context<'_>, mut args: Args) -> Result<(), CommandError> {
    let mut osparams = parse_os_parameters(args.os_parameters.as_ref())?;
    args.cloud_init.add_to(&mut osparams)?;
    let (osparams_private, osparams_secret) = args.hidden.read(ctx).await?;
    let selected = args.instances.select(ctx).await?;
    if args.select_os {
        args.os_type = Some(select_os(ctx).await?);
    }
    let os_text = match &args.os_type {
        Some(os) => format!("change the OS to '{os}'"),
        None => "keep the same OS".to_owned(),
    };
    let may_prompt = !args.instances.force_multiple && args.job.takes_effect();
    if selected.is_multiple && may_prompt {
        let extra = format!(
            "Note: this will remove *all* data for the below instances! It will {os_text}.\n"
        );
        confirm_all(ctx, "reinstall", &selected, &extra).await?;
    }
    if !selected.is_multiple && !args.force && may_prompt {
        let name = selected.targets.first().map(|target| target.name.to_string());
        let question = format!(
            "This will reinstall the instance '{}' (and {os_text}) which removes all data. \
             Continue?",
            name.unwrap_or_default()
        );
        if !confirm(ctx, &question, "Perform the operation").await? {
            let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
            return Err(declined.hint("use --force to skip the question"));
        }
    }
    let op = |target: &super::selection::Target| InstanceReinstall {
        instance_name: target.name.clone(),
        os_type: args.os_type.clone(),
        force_variant: args.force_variant,
        wipe_all_disks: args.wipe_all_disks,
        osparams: osparams.clone(),
        osparams_private: osparams_private.clone(),
        osparams_secret: osparams_secret.clone().into(),
    };
    let ops: Vec<InstanceReinstall> = selected.targets.iter().map(op).collect();
    submit_all(ctx, &selected, ops, args.job).await
}
