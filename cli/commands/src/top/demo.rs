//! The `gantry demo` command.

use std::io::Write as _;
use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::DemoArgs;

/// Show a complete cluster on this machine
///
/// The demo starts three daemons on loopback and two real QEMU guests. It stops and removes one
/// guest, then kills and restarts a daemon while its guest keeps running. It uses the ordinary
/// commands of this program and prints them. It needs no privileges, and changes nothing outside
/// its directory. Without QEMU it uses the fake hypervisor.
///
/// Example: gantry demo --keep
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Leave the cluster running at the end, and print how to use it
    #[arg(long)]
    keep: bool,
    /// Directory for all files, instead of a temporary directory
    ///
    /// The path must be short, because the paths of the guests' sockets begin with it and are
    /// limited.
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let demo = DemoArgs { directory: args.directory, keep: args.keep };
    let machine = ctx.machine.clone();
    let out = if ctx.json() { &mut ctx.io.stderr } else { &mut ctx.io.stdout };
    // Ignore write errors and keep going, because the demo's cluster may be in use.
    let mut print = |line: &str| drop(writeln!(out, "{line}").and_then(|()| out.flush()));
    Ok(machine.run_demo(demo, &mut print).await?)
}
