//! `gantry backup import`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::NodeName;
use gantry_model::opcodes::{Compression, CreateMode, InstanceCreate};

use super::identity::IdentityArg;
use crate::instance::NewInstanceArgs;

/// Create an instance from an export of Gantry or Ganeti
///
/// The instance gets the disks, interfaces, parameters and tags of the export, unless options say
/// otherwise. To import it beside the original, use --net 0:mac=generate.
///
/// Example: gantry backup import -t file --src-dir web1 web2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node that keeps the export; by default, all nodes are asked
    #[arg(long, value_name = "NODE")]
    src_node: Option<NodeName>,
    /// Directory of the export, in /srv/ganeti/export; the default is the name of the instance
    #[arg(long, value_name = "DIR")]
    src_dir: Option<String>,
    /// Compress the data on their way, for slow networks: gzip, gzip-fast or gzip-slow
    #[arg(long, value_name = "TOOL", default_value = "none")]
    compress: Compression,
    /// Do not store parameters of the export that equal the cluster's defaults
    #[arg(long)]
    identify_defaults: bool,
    #[command(flatten)]
    identity: IdentityArg,
    #[command(flatten)]
    new: NewInstanceArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = InstanceCreate {
        src_node: args.src_node,
        src_path: args.src_dir,
        compress: args.compress,
        identify_defaults: args.identify_defaults,
        keep_identity: args.identity.keeps(),
        ..args.new.build_opcode(ctx, CreateMode::Import).await?
    };
    args.new.submit(ctx, op).await
}
