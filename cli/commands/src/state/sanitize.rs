//! The `gantry state sanitize` command, also available as `sanitize-config`.

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::options::Choice;
use gantry_model::names::ClusterName;
use serde_json::json;

use super::export::{load_configuration, save};
use crate::anonymize::{Scope, anonymize};

/// Write the configuration as JSON that can be attached to a bug report
///
/// Keys, DRBD secrets, private parameters and notes are always left out. Names, IP addresses and OS
/// names are replaced wherever they appear. Tags, paths and other parameters are kept otherwise, so
/// read the file before you publish it; `gantry report` leaves out more. It cannot restore a
/// cluster; `gantry state export` is for that.
///
/// Example: gantry state sanitize /tmp/gantry-config.json
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File to write, or - for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Read this file of `gantry state export` instead of the cluster
    #[arg(long, value_name = "FILE")]
    path: Option<PathBuf>,
    /// Replace the names of the cluster, its groups, nodes, instances and networks
    #[arg(long, value_name = "yes|no", default_value = "yes", hide_possible_values = true)]
    sanitize_names: Choice,
    /// Replace IP addresses
    #[arg(long, value_name = "yes|no", default_value = "yes", hide_possible_values = true)]
    sanitize_ips: Choice,
    /// Replace OS names
    #[arg(long, value_name = "yes|no", default_value = "yes", hide_possible_values = true)]
    sanitize_os_names: Choice,
    /// Replace the names of logical volumes
    #[arg(long, value_name = "yes|no", default_value = "no", hide_possible_values = true)]
    sanitize_lvs: Choice,
    /// Replace nothing; secrets are still left out
    #[arg(long)]
    no_randomization: bool,
    /// Domain of the new names
    #[arg(long, value_name = "DOMAIN", default_value = "example.com")]
    base_domain: ClusterName,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let is_enabled = |choice| choice == Choice::Yes && !args.no_randomization;
    let scope = Scope {
        names: is_enabled(args.sanitize_names),
        ips: is_enabled(args.sanitize_ips),
        os_names: is_enabled(args.sanitize_os_names),
        volumes: is_enabled(args.sanitize_lvs),
        domain: args.base_domain.as_str(),
    };
    let mut config = load_configuration(ctx, args.path.as_deref()).await?;
    anonymize(&mut config, &scope);
    if args.file.as_os_str() != "-" {
        ctx.set_document(json!({ "file": args.file }));
        return save(&args.file, format!("{config:#}\n").as_bytes());
    }
    if ctx.json() {
        ctx.set_document(config);
        return Ok(());
    }
    ctx.print_line(&format!("{config:#}"))
}
