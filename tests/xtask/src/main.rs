//! `cargo xtask`: the entry point for tasks that need more than one cargo command.

#![expect(clippy::disallowed_methods, reason = "it must build without the rest of the workspace")]

mod bench;
mod build;
mod check;
mod code_size;
mod embedding;
mod lab;
mod package;
mod process;
mod test;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;

/// Build, try and check Gantry
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run a cluster of three nodes on this machine, from the build that the tests use too
    Demo {
        /// Leave the cluster running, and print the address and login of its web interface
        #[arg(long)]
        keep: bool,
        /// Download nothing, even if the guest then cannot run Linux
        #[arg(long)]
        offline: bool,
        /// Directory for the cluster; the default is a temporary one
        #[arg(long, value_name = "DIR")]
        directory: Option<PathBuf>,
    },
    /// Run the tests that need nothing but Rust, with the demo's build
    Test(test::Args),
    /// Run what every change must pass; needs root and the tools that .ci/install installs
    Check {
        /// Run only these steps
        steps: Vec<check::Step>,
        /// Run the extended steps instead of the basic ones
        #[arg(long, conflicts_with = "steps")]
        extended: bool,
    },
    /// Run scenarios on real hypervisors and storage; needs root
    ///
    /// KEEP=1 leaves the machines running. GANTRY_LAB_PROGRAM names another build to test.
    Lab(lab::Args),
    /// Build a release, and run the benchmarks
    ///
    /// --write also builds the baseline commit, and regenerates benches/RESULTS.md from the run.
    /// --render regenerates it from the last such run, with the current notes.
    /// `cargo xtask bench build` measures the build and the tests instead; see its --help.
    Bench {
        /// Benchmarks to run, and --quick, --passes N, --json, --against DIR, --write or --render
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build and run the example of docs/embedding.md as a project outside the workspace
    Embedding,
    /// Format and build the web interface; needs Node.js 26. Commit its dist/ folder too
    Web,
    /// Build a release in target/packages: .deb, .rpm, a tarball, the manual and checksums
    ///
    /// It then checks the packages, which needs lintian.
    Package(package::Args),
}

fn main() -> ExitCode {
    match run_task(Task::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run_task(task: Task) -> Result<()> {
    match task {
        Task::Demo { keep, offline, directory } => {
            let mut demo = std::process::Command::new(build::build_program()?);
            demo.arg("demo").args(keep.then_some("--keep")).args(offline.then_some("--offline"));
            if let Some(directory) = directory {
                demo.arg("--directory").arg(directory);
            }
            // The demo cleans up after Ctrl-C, and the shell should wait for that.
            Err(demo.exec()).context("cannot start the demo")
        }
        Task::Test(args) => test::run_tests(&args),
        Task::Check { extended: true, .. } => check::run_suite(check::Suite::Extended),
        Task::Check { steps, .. } if steps.is_empty() => check::run_suite(check::Suite::Basic),
        Task::Check { steps, .. } => check::run_steps(&steps),
        Task::Lab(args) => lab::run_lab(&args),
        Task::Bench { arguments } => bench::run_benchmarks(&arguments),
        Task::Embedding => embedding::run_example(),
        Task::Web => build::build_web(),
        Task::Package(args) => package::build_release(&args),
    }
}
