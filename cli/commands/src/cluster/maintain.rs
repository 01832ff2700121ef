//! `gantry cluster maintain`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::target_nodes::NodesArgs;
use gantry_model::names::{GroupName, NodeName};
use gantry_model::units::Millis;
use gantry_model::verify::Code;
use gantry_model::workflows::{RollingSpec, RollingStep};

use super::rolling::{RollingTask, abort, run_rolling};
use super::verify::parse_error_code;
use crate::node::departures::DepartureArgs;

/// Run a command on nodes, each while it is out of service
///
/// The master chooses nodes that can be down together and moves their guests away. It runs the
/// shell command there, verifies the cluster, and brings the guests back. One node goes first, and
/// the master and this machine go last. The cluster must be healthy.
///
/// This is a workflow: it continues after Ctrl-C or a reboot of this machine, and pauses at the
/// first problem. Continue it with `gantry workflow resume`, or run this command again.
///
/// Example: gantry cluster maintain --reboot -- apt-get -y upgrade
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The command; as with ssh, all its words are joined into one line for /bin/sh
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    words: Vec<String>,
    /// Only these nodes
    #[arg(short, long, value_name = "NODE,...", value_delimiter = ',')]
    nodes: Vec<NodeName>,
    /// Only the nodes of this group
    #[arg(short = 'g', long, value_name = "GROUP")]
    node_group: Option<GroupName>,
    /// Reboot each node after the command has succeeded, and wait for it
    #[arg(long)]
    reboot: bool,
    #[command(flatten)]
    departures: DepartureArgs,
    /// Most nodes that are out of service at the same time
    #[arg(long, value_name = "NUMBER", default_value = "4",
        value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: u8,
    /// Time for the command on a node, and again for the reboot
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    timeout: Millis,
    /// Continue although verify reports an error with this code; can be repeated
    #[arg(short = 'I', long, value_name = "CODE", value_parser = parse_error_code)]
    ignore_errors: Vec<Code>,
    /// End an unfinished maintenance or upgrade, and bring the guests back
    #[arg(long)]
    abort: bool,
    /// Only show the order of the nodes
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation; with --abort, do not wait for a command that is running
    #[arg(short, long)]
    force: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let command = Some(args.words.join(" ")).filter(|line| !line.trim().is_empty());
    let mut commands: Vec<String> = command.into_iter().collect();
    if args.reboot && !commands.iter().any(|line| RollingStep::for_command(line).reboots()) {
        commands.push("reboot".to_owned());
    }
    match (args.abort, commands.is_empty() && !args.plan) {
        (true, true) => return abort(ctx, args.force).await,
        (true, false) => {
            return Err(CommandError::argument("--abort takes no command, --reboot or --plan"));
        }
        (false, true) => return Err(CommandError::argument("give a command, or --reboot")),
        (false, false) => {}
    }
    let spec = RollingSpec {
        nodes: Vec::new(),
        last_node: None,
        steps: commands.iter().map(|line| RollingStep::for_command(line)).collect(),
        guests: Some(args.departures.rules()),
        n_parallel: args.parallel.into(),
        timeout: args.timeout,
        ignored_errors: args.ignore_errors,
    };
    let task =
        RollingTask { spec, commands, program: None, only_plan: args.plan, force: args.force };
    run_rolling(ctx, &NodesArgs { nodes: args.nodes, node_group: args.node_group }, task).await
}
