//! `gantry debug delay`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_framework::parse::duration::parse_seconds;
use gantry_framework::parse::number::whole_number;
use gantry_model::names::NodeName;
use gantry_model::opcodes::TestDelay;
use gantry_model::query::Resource;
use gantry_model::units::Millis;

/// Run a job that only waits
///
/// Example: gantry debug delay -n node1.example 2.5
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of seconds, at least 0.001; fractions down to milliseconds are allowed
    #[arg(value_name = "SECONDS", value_parser = parse_seconds)]
    duration: Millis,
    /// Do not wait on the master, only on the nodes given
    #[arg(long)]
    no_master: bool,
    /// Also wait on this node; can be repeated
    #[arg(short = 'n', long = "node", value_name = "NODE")]
    nodes: Vec<NodeName>,
    /// Number of times to wait; 0 means once, without numbering
    #[arg(short, long, value_name = "N", default_value_t = 0,
        value_parser = whole_number::<u32>(0, 1_000_000, "a whole number from 0 to 1000000"))]
    repeat: u32,
    /// Take no locks while waiting
    #[arg(short = 'l', long)]
    no_locks: bool,
    /// Wait on the master until a client connects to a socket and sends a byte or disconnects; the
    /// job's log shows the path of the socket
    #[arg(short, long)]
    interruptible: bool,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let nodes: Vec<String> = args.nodes.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Node, &nodes);
    let op = TestDelay {
        duration: args.duration.into(),
        on_master: !args.no_master,
        on_nodes: args.nodes,
        repeat: args.repeat,
        no_locks: args.no_locks,
        interruptible: args.interruptible,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
