//! Runs the tests of the workspace.

use std::process::Command;

use anyhow::Result;

use crate::process::{command_line, run};

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Test every failpoint of the two longest sweeps, instead of one in five
    #[arg(long)]
    all_failpoints: bool,
    /// Arguments of `cargo test`, such as a part of a test's name, or --test e2e
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run_tests(args: &Args) -> Result<()> {
    let mut cargo = with_test_threads("cargo test --locked --workspace")?;
    if args.all_failpoints {
        cargo.env("GANTRY_TEST_SHARD", "0/1");
    }
    run(cargo.args(&args.arguments))?;
    if args.arguments.is_empty() {
        print_omissions(args);
    }
    Ok(())
}

/// Cargo's output has thousands of lines, and ends with the result of the last crate only.
fn print_omissions(args: &Args) {
    println!("All tests that ran have passed. These did not run:");
    println!("- tests that need QEMU, root or other tools: `cargo xtask check tool-tests`");
    println!("- tests that need a lab machine: `cargo xtask lab`");
    if !args.all_failpoints {
        println!("- most failpoints of two sweeps: `cargo xtask test --all-failpoints`");
    }
}

/// Runs two tests per core, because many tests mostly wait for daemons and guests.
pub(crate) fn with_test_threads(line: &str) -> Result<Command> {
    let n_threads = 2 * std::thread::available_parallelism()?.get();
    let mut command = command_line(line);
    for variable in ["RUST_TEST_THREADS", "NEXTEST_TEST_THREADS"] {
        if std::env::var_os(variable).is_none() {
            command.env(variable, n_threads.to_string());
        }
    }
    Ok(command)
}
