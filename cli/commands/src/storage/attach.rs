//! `gantry storage attach`

use std::collections::BTreeMap;
use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::inherited_params::parse_disk_parameter_changes;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::template::parse_template;
use gantry_framework::target_nodes::{NodesArgs, fail_if_any};
use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::ClusterSetParams;

use crate::cluster::copyfile::LocalFile;
use crate::cluster::init::settings::VG_DEFAULT;

/// Let instances use a storage
///
/// Every node tries the storage first. If one cannot use it, the command says what is missing
/// where, and changes no setting. Repeat it to send new disks to another pool.
///
/// The usual parameters are pool for zfs, vg for san, pool and user-id for rbd, and host and volume
/// for gluster.
///
/// Example: gantry storage attach zfs pool=tank
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Disk template, such as plain, thin, drbd, zfs, san, rbd or gluster
    #[arg(value_name = "TEMPLATE", value_parser = parse_template)]
    template: DiskTemplate,
    /// Its parameters
    #[arg(value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument)]
    parameters: Option<KeyValuesArgument>,
    /// Use it for instances that name no storage
    #[arg(long)]
    default: bool,
    /// First copy this file to the same path on all nodes, such as Ceph's keyring; can be repeated
    #[arg(long, value_name = "FILE")]
    copy_file: Vec<PathBuf>,
    /// The volume group that plain, thin and drbd share; xenvg, unless the cluster has one
    #[arg(long, value_name = "GROUP")]
    vg_name: Option<String>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let template = args.template;
    if args.vg_name.is_some() && !template.is_on_lvm() {
        let text = format!("--vg-name is for plain, thin and drbd, not for {template}");
        return Err(CommandError::argument(text));
    }
    let mut diskparams = None;
    // Even without values, this makes the nodes try a pool that is attached already.
    if args.parameters.is_some() || template.has_pool_parameters() {
        let pairs = args.parameters.clone().map(|KeyValuesArgument(pairs)| pairs);
        let values = parse_disk_parameter_changes(template.as_str(), &pairs.unwrap_or_default())?;
        diskparams = Some(BTreeMap::from([(template.to_string(), values)]));
    }
    copy_files(ctx, &args).await?;

    let cluster = ctx.client().await?.query_cluster().await?.cluster;
    let needs_group = template.is_on_lvm() && cluster.settings.vg_name.is_none();
    let mut enabled = cluster.enabled_disk_templates;
    if args.default {
        enabled.retain(|other| *other != template);
        enabled.insert(0, template);
    } else if !enabled.contains(&template) {
        enabled.push(template);
    }
    let is_default = enabled.first() == Some(&template);
    let op = ClusterSetParams {
        enabled_disk_templates: Some(enabled),
        vg_name: args.vg_name.or_else(|| needs_group.then(|| VG_DEFAULT.to_owned())),
        diskparams,
        ..ClusterSetParams::default()
    };
    let request = ctx.request(op, &args.job.op_options());
    if run_one(ctx, request, args.job.submit).await?.is_some() && !ctx.json() {
        let usage =
            if is_default { "by default".into() } else { format!("with --storage {template}") };
        ctx.print_line(&format!("New instances use it {usage}"))?;
    }
    Ok(())
}

async fn copy_files(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let files = args.copy_file.iter().map(|path| LocalFile::read(path));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    if files.is_empty() {
        return Ok(());
    }
    if !args.job.takes_effect() {
        return ctx.warn("Note: no file is copied, so the nodes try the files that they have");
    }
    let nodes = NodesArgs::default().resolve(ctx).await?;
    for file in files {
        let failed = file.copy_to(ctx, &nodes).await?;
        fail_if_any(&failed, "the file was not copied to")?;
    }
    Ok(())
}
