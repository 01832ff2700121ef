//! The `gantry` binary. It connects the commands to the real process and machine.

mod bridges;
mod cluster_address;
mod command_log;
mod demo;
mod doctor;
mod extract;
mod gateway;
mod machine;
mod node_address;
mod tools;
mod workstation;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::Arc;

use gantry_commands::{Io, StateDirConnector, run};

use crate::machine::LocalMachine;

const _: () = assert!(
    !gantry_daemon::HAS_TEST_FEATURES || cfg!(debug_assertions),
    "test features must not be part of a release: build the program without gantry-tests"
);

fn main() -> ExitCode {
    // Commands do one thing at a time and the daemon has its own threads, so use the runtime that
    // starts fastest.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return report_runtime_error(&error),
    };
    let code = runtime.block_on(async {
        let mut io = Io::real(Arc::new(init_logging));
        run(
            std::env::args_os().collect(),
            &mut io,
            Arc::new(LocalMachine),
            Arc::new(StateDirConnector),
        )
        .await
    });
    // A thread may be blocked reading standard input, so do not wait for it.
    runtime.shutdown_background();
    ExitCode::from(code.0)
}

/// Sends a command's log to standard error, at the level that `--debug` selects.
fn init_logging(debug: u8) {
    let level = if debug > 1 { "trace" } else { "debug" };
    let coloured = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let builder = tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(coloured);
    // If a subscriber is already installed, keep it.
    drop(builder.with_env_filter(level).try_init());
}

#[expect(clippy::print_stderr, reason = "`Io` does not exist yet")]
fn report_runtime_error(error: &std::io::Error) -> ExitCode {
    eprintln!("gantry: cannot start its event loop: {error}");
    ExitCode::from(1)
}
