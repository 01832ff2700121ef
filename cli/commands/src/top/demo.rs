//! The `gantry demo` command.

use std::io::Write as _;
use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::DemoArgs;

/// Show a complete cluster on this machine
///
/// The demo starts three daemons on loopback, boots a Linux guest and runs a command in it. It
/// migrates the guest while it counts, and kills the master in the middle of a job, which then
/// finishes. It prints the commands that it runs, and needs no privileges.
///
/// The guest is made of this machine's kernel and busybox. On Debian and Ubuntu, those that are
/// missing are downloaded with apt (about 30 MB) and cached in ~/.cache/gantry/demo, or below
/// XDG_CACHE_HOME. Without them the guest is a boot sector, and without QEMU it is simulated.
///
/// Example: gantry demo --keep
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Leave the cluster running at the end, and print how to use it
    #[arg(long)]
    keep: bool,
    /// Download nothing, even if the guest then cannot run Linux
    #[arg(long)]
    offline: bool,
    /// Directory for all files, instead of a temporary directory
    ///
    /// It is not removed at the end. The path must be short, because the paths of the guests'
    /// sockets begin with it and are limited.
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let demo = DemoArgs { directory: args.directory, keep: args.keep, offline: args.offline };
    let machine = ctx.machine.clone();
    let out = if ctx.json() { &mut ctx.io.stderr } else { &mut ctx.io.stdout };
    // Ignore write errors and keep going, because the demo's cluster may be in use.
    let mut print = |line: &str| drop(writeln!(out, "{line}").and_then(|()| out.flush()));
    Ok(machine.run_demo(demo, &mut print).await?)
}
