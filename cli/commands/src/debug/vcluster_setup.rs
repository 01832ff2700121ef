//! `gantry debug vcluster-setup`, also available as `vcluster-setup`.

use std::io::Write as _;
use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use serde_json::json;

/// Start a cluster of several nodes on this machine, for tests
///
/// The nodes are daemons on loopback, with the fake hypervisor, the OS noop, and all their files in
/// one directory. It needs no privileges. The directory gets the scripts start-all, stop-all and
/// status-all, and nodeN/cmd, which runs a command as if on that node.
///
/// Example: gantry debug vcluster-setup -c 3 /tmp/tests/vcluster
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// A new or empty directory with a short path
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
    /// Number of nodes
    #[arg(short = 'c', long, value_name = "NUMBER", default_value = "5",
        value_parser = clap::value_parser!(u16).range(1..=500))]
    count: u16,
    /// Ignored: /etc/hosts is never changed
    #[arg(short = 'E', long)]
    no_etc_hosts: bool,
    /// Ignored: the network is never changed
    #[arg(short = 'N', long)]
    no_network: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    ctx.set_document(json!({ "directory": args.directory, "nodes": args.count }));
    let machine = ctx.machine.clone();
    let out = if ctx.json() { &mut ctx.io.stderr } else { &mut ctx.io.stdout };
    let mut print = |line: &str| drop(writeln!(out, "{line}").and_then(|()| out.flush()));
    Ok(machine.start_virtual_cluster(args.directory, args.count.into(), &mut print).await?)
}
