//! Runs administrators' commands in a shell on this node.

use std::time::Duration;

use gantry_host::{Command, CommandError};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::ProgramResult;

use crate::env::NodeEnv;

/// The maximum size of the output in an answer. A lower value truncates long listings; a higher one
/// may not fit in a message.
const OUTPUT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Runs its arguments with stderr merged into stdout, and appends the exit status.
const WRAPPER_SCRIPT: &str = r#""$@" 2>&1; printf '\n%d' $?"#;

/// `/bin/sh` with the variables that `docs/maintenance.md` promises.
pub(crate) fn shell_command(env: &NodeEnv) -> Command {
    Command::new("/bin/sh")
        .env("HOME", std::env::var_os("HOME").unwrap_or_else(|| "/root".into()))
        .env("GANTRY_NODE", env.name.as_str())
        .env("GANTRY_STATE_DIR", &env.state_dir)
        .env("GANTRY_PROGRAM", gantry_host::own_program().unwrap_or_default())
        .env("GANTRY_PID", std::process::id().to_string())
}

/// Runs a program and keeps its output, whatever its exit status.
pub(crate) async fn run(
    env: &NodeEnv,
    args: &[&str],
    timeout: Duration,
) -> Result<ProgramResult, Fault> {
    let command = shell_command(env).args(["-c", WRAPPER_SCRIPT, "sh"]).args(args).timeout(timeout);
    let to_fault = |text: String| Fault::new(FaultCode::EnvironmentError, text);
    let output = env.programs.run(command).await.map_err(|error| match error {
        CommandError::TimedOut { stdout_tail, .. } => {
            let seconds = timeout.as_secs();
            let text = format!("the command was killed after {seconds} s; output: {stdout_tail:?}");
            to_fault(text)
        }
        error => Fault::from_error(FaultCode::EnvironmentError, "run the command", &error),
    })?;
    parse_output(&output.text())
        .ok_or_else(|| to_fault("the exit status of the command is unknown".into()))
}

fn parse_output(text: &str) -> Option<ProgramResult> {
    let (output, status) = text.rsplit_once('\n')?;
    let kept = &output[..output.floor_char_boundary(OUTPUT_BYTES_MAX)];
    let cut = if kept.len() < output.len() { "\n[cut off]\n" } else { "" };
    Some(ProgramResult { status: status.parse().ok()?, output: format!("{kept}{cut}") })
}
