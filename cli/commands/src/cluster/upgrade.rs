//! `gantry cluster upgrade`

use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::target_nodes::NodesArgs;
use gantry_model::units::Millis;
use gantry_model::verify::Code;
use gantry_model::workflows::{RollingSpec, RollingStep};
use gantry_wire::hex;
use sha2::{Digest as _, Sha256};

use super::rolling::{NewProgram, RollingTask, run_rolling};
use super::verify::parse_error_code;

/// The maximum size of the new binary, which is held in memory. A build with debug information
/// takes a few hundred MiB.
const PROGRAM_BYTES_MAX: u64 = 1 << 30;

/// Runs on each node, with `$new` set to the new binary. It checks that the new binary starts and
/// can talk to the old daemon before it replaces anything.
const SCRIPT: &str = r#"set -e
[ -e "$new" ] || { echo "$new is missing; run gnt-cluster upgrade again"; exit 1; }
[ "$new" = "$GANTRY_PROGRAM" ] || trap 'rm -f "$new"' EXIT
"$new" --version | grep '^gantry ' || { echo "$new is not a Gantry for this machine"; exit 1; }
"$new" local list >/dev/null
is_running() { [ "/proc/$GANTRY_PID/exe" -ef "$GANTRY_PROGRAM" ]; }
if [ "$new" != "$GANTRY_PROGRAM" ]; then
  ! is_running || ln -f "$GANTRY_PROGRAM" "$GANTRY_PROGRAM.previous"
  mv "$new" "$GANTRY_PROGRAM"
  sync "${GANTRY_PROGRAM%/*}"
fi
is_running && { echo "the daemon runs this program already"; exit; }
kill -USR2 "$GANTRY_PID"
until is_running; do kill -0 "$GANTRY_PID"; sleep 0.1; done"#;

/// Upgrade Gantry node by node, while guests and jobs keep running
///
/// Each daemon restarts with the new program, and the cluster is verified before the next one
/// follows. Either run `gantry install` on all nodes first, or name the new program with --to.
/// This is a workflow, which pauses at the first problem; run the command again to continue.
///
/// Example: gantry cluster upgrade --plan
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Copy this program to the nodes; each keeps its old one, with .previous after the name
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    nodes: NodesArgs,
    /// Time for each daemon to come back
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    timeout: Millis,
    /// Continue although verify reports an error with this code; can be repeated
    #[arg(short = 'I', long, value_name = "CODE", value_parser = parse_error_code)]
    ignore_errors: Vec<Code>,
    /// Ignored: the same command always continues an unfinished upgrade
    #[arg(long)]
    resume: bool,
    /// Only show the order of the nodes
    #[arg(long)]
    plan: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

fn read_program(file: &Path) -> std::io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    let is_small = metadata.is_file() && metadata.len() <= PROGRAM_BYTES_MAX;
    let program = if is_small { std::fs::read(file)? } else { Vec::new() };
    if program.starts_with(b"\x7fELF") {
        Ok(program)
    } else {
        Err(std::io::Error::other("it is not a program"))
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let read = |file: &PathBuf| {
        read_program(file).map_err(|error| {
            CommandError::argument(format!("cannot use --to {}: {error}", file.display()))
                .hint("--to takes the file of the new gantry program, not a version")
        })
    };
    // The digest keeps another upgrade from replacing the file, and the node's name separates nodes
    // that share a directory.
    let program = args.to.as_ref().map(read).transpose()?.map(|bytes| {
        let infix = format!(".new-{}-", hex(&Sha256::digest(&bytes)[..8]));
        NewProgram { bytes, infix }
    });
    let suffix = program.as_ref().map(|program| format!("{}$GANTRY_NODE", program.infix));
    let command = format!("new=$GANTRY_PROGRAM{}\n{SCRIPT}", suffix.unwrap_or_default());
    // Node versions differ until the upgrade is done, and a daemon restart needs no spare memory.
    let ignored_errors = [args.ignore_errors, vec![Code::NodeVersion, Code::NodeN1]].concat();
    let spec = RollingSpec {
        nodes: Vec::new(),
        last_node: None,
        steps: vec![RollingStep::RestartDaemon],
        guests: None,
        n_parallel: 1,
        timeout: args.timeout,
        ignored_errors,
    };
    let commands = vec![command];
    let task = RollingTask { spec, commands, program, only_plan: args.plan, force: args.force };
    run_rolling(ctx, &args.nodes, task).await
}
