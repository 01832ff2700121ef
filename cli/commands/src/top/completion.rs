//! The `gantry completion` command.

use clap::ValueEnum as _;
use clap::builder::PossibleValuesParser;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::program::Program;
use serde_json::json;

use crate::installation::shells::{Shell, completion_script};

/// Print the completion script for a shell
///
/// The script calls this program at each Tab, so it knows the current names of instances, nodes and
/// jobs. It completes all command names of this program, or only one of them.
///
/// Example: gantry completion bash --program gnt-instance
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the shell
    #[arg(value_enum)]
    shell: Shell,
    /// Only complete the commands under this name
    #[arg(
        long,
        value_name = "NAME",
        value_parser = PossibleValuesParser::new(Program::ALL.map(Program::name))
    )]
    program: Option<String>,
}

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let names = match &args.program {
        Some(name) => vec![name.as_str()],
        None => Program::ALL.map(Program::name).to_vec(),
    };
    let script = completion_script(args.shell, &names);
    if ctx.json() {
        let shell = args.shell.to_possible_value().map(|value| value.get_name().to_owned());
        ctx.set_document(json!({"shell": shell, "script": script}));
        return Ok(());
    }
    ctx.print(&script)
}
