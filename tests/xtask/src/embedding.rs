//! Builds and runs the example project outside the workspace, as an embedder would.

use std::process::Command;

use anyhow::{Context, Result};

use crate::process::{command_line, repository, run, target_dir};

const PROJECT_DIR: &str = "actors/embed/example";

const PROGRAMS: [&str; 3] = ["embedding-example", "three_nodes", "own_backends"];

pub(crate) fn run_example() -> Result<()> {
    // Cargo keeps the versions that the workspace is tested with, and drops what is not needed.
    let lock_file = repository().join(PROJECT_DIR).join("Cargo.lock");
    std::fs::copy(repository().join("Cargo.lock"), lock_file).context("cannot copy Cargo.lock")?;
    for program in PROGRAMS {
        run(project_command("cargo run --bin").arg(program))?;
    }
    run(&mut project_command("cargo test"))
}

/// The project has other features and profiles, so it shares no build with the workspace.
fn project_command(line: &str) -> Command {
    let mut command = command_line(line);
    command.current_dir(repository().join(PROJECT_DIR));
    command.env("CARGO_TARGET_DIR", target_dir().join("embedding"));
    command
}
