//! The basic and the extended check. A step whose tool is missing fails; none is skipped.

use std::fs::File;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::process::{
    command, command_line, read_children_cpu_s, read_stdout, run, run_line, target_dir,
};
use crate::{build, code_size, lab, package, test};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Step {
    /// rustfmt
    Format,
    /// clippy, without warnings
    Clippy,
    /// shellcheck on all scripts
    Shellcheck,
    /// cargo-deny: licences, bans and sources
    Deny,
    /// The built web interface matches its source
    Web,
    /// rustdoc, without warnings
    Docs,
    /// The README's first command
    Demo,
    /// Generic code has not multiplied
    CodeSize,
    /// The test programs compile
    Build,
    /// The README's second command
    Tests,
    /// The tests that need QEMU, root or other tools
    ToolTests,
    /// Clusters with faults in virtual time
    Simulation,
    /// The simulation notices each safeguard that is taken away
    Proof,
    /// The packages and the manual, made of the tests' build
    Package,
    /// Extended: real daemons that are killed, disconnected and out of disk space
    Attack,
    /// Extended: the gateway with Ganeti's clients, a browser and an OpenID provider
    Gateway,
    /// Extended: the provider, which is a workspace of its own, with the real OpenTofu
    Tofu,
    /// Extended: the images of the lab's machines
    LabImages,
    /// Extended: one short scenario for each real backend
    Lab,
}

/// Together the two take more than an hour on two cores, so CI runs them as separate jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suite {
    /// Lints, the README's two commands, tests with QEMU, the simulation and the packages.
    Basic,
    /// The finished program under attack, with foreign clients, and on the lab's machines.
    Extended,
}

/// These steps have no timeouts, so they run at idle priority alongside the build and the tests.
/// The proof comes last, because it needs the build.
const BACKGROUND_STEPS: [Step; 5] =
    [Step::LabImages, Step::Web, Step::Clippy, Step::Docs, Step::Proof];

/// With the examples, cargo selects the same features as for clippy, and reuses its results.
const DOCUMENT: &str = "doc --no-deps --lib --examples --bin gantry --bin xtask";

/// Makes any command of cargo run clippy on the workspace's crates. Unlike with `cargo clippy`, the
/// documentation or a build then needs no second pass over the code.
const WITH_CLIPPY: [(&str, &str); 2] =
    [("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"), ("RUSTFLAGS", "-D warnings")];

/// Runs the steps in the order of their declaration, except those of [`BACKGROUND_STEPS`].
pub(crate) fn run_suite(suite: Suite) -> Result<()> {
    let foreground = suite.steps().filter(|step| !BACKGROUND_STEPS.contains(step));
    // The failure of a quick step should not have to wait for the background.
    let (quick, slow): (Vec<Step>, Vec<Step>) = foreground.partition(|step| *step < Step::Demo);
    run_steps(&quick)?;

    let log_path = target_dir().join("check-background.log");
    let log = File::create(&log_path)?;
    let mut background = command_line("chrt --idle 0")
        .arg(target_dir().join("debug/xtask"))
        .arg("check")
        .args(BACKGROUND_STEPS.into_iter().filter(|step| step.suite() == suite).map(Step::name))
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("cannot start chrt")?;
    let outcome = run_steps(&slow);
    let status = background.wait()?;
    // Return a foreground failure first, so that it is the last thing in the output.
    outcome?;
    println!("{}", std::fs::read_to_string(log_path)?);
    ensure!(status.success(), "a step in the background failed");
    if suite == Suite::Basic {
        let omitted: Vec<String> = Suite::Extended.steps().map(Step::name).collect();
        println!("Not run: {}. `cargo xtask check --extended` runs these.", omitted.join(", "));
    }
    Ok(())
}

/// Stops at the first step that fails.
pub(crate) fn run_steps(steps: &[Step]) -> Result<()> {
    let mut times = Vec::new();
    let outcome = steps.iter().try_for_each(|step| {
        let name = step.name();
        println!("\n=== {name}");
        let start = Instant::now();
        let cpu_before_s = read_children_cpu_s()?;
        let outcome = step.run();
        let cpu_s = read_children_cpu_s()? - cpu_before_s;
        times.push(format!("{:5} s {cpu_s:5} s of CPU  {name}", start.elapsed().as_secs()));
        outcome.with_context(|| format!("a step failed; `cargo xtask check {name}` repeats it"))
    });
    println!("\n{}", times.join("\n"));
    outcome
}

impl Suite {
    fn steps(self) -> impl Iterator<Item = Step> {
        Step::value_variants().iter().copied().filter(move |step| step.suite() == self)
    }
}

impl Step {
    fn suite(self) -> Suite {
        match self {
            Self::Attack | Self::Gateway | Self::Tofu | Self::LabImages | Self::Lab => {
                Suite::Extended
            }
            _ => Suite::Basic,
        }
    }

    fn name(self) -> String {
        self.to_possible_value().expect("no step is hidden").get_name().to_owned()
    }

    fn run(self) -> Result<()> {
        match self {
            Self::Format => run_line("cargo fmt --all --check"),
            Self::Clippy => run(&mut lint("check --all-targets")),
            Self::Shellcheck => run_shellcheck(),
            Self::Deny => run_line("cargo deny --locked --workspace check licenses bans sources"),
            Self::Web => build::check_web(),
            Self::Docs => run(lint(DOCUMENT).env("RUSTDOCFLAGS", "-D warnings")),
            Self::Demo => run(command_line("timeout 300")
                .arg(build::build_program()?)
                .args(["demo", "--offline"])),
            Self::CodeSize => code_size::check(&build::build_program()?),
            Self::Build => build::build_tests(),
            Self::Tests => run_line("cargo xtask test"),
            Self::ToolTests => run(&mut test::with_test_threads(
                "cargo nextest run --workspace --run-ignored only",
            )?),
            Self::Simulation => simulate("--seeds 300 --minutes 1"),
            Self::Proof => simulate("--prove --seeds 100"),
            Self::Package => package::build_and_check(&build::build_program()?).map(drop),
            Self::Attack => {
                let mut attack = command_line("tests/attack/attack.py --minutes 2 --program");
                run(attack.arg(build::build_program()?))
            }
            Self::Gateway => run(command("tests/gateway/run").arg(build::build_program()?)),
            Self::Tofu => check_provider(),
            Self::LabImages => {
                run(command_line("tests/lab/machine build").env("GANTRY_LAB_XEN", "single"))
            }
            Self::Lab => lab::run_scenarios(&["smoke::"], &[]),
        }
    }
}

/// Lints have their own build directory. Otherwise the tests would wait for cargo's lock on it.
fn lint(words: &str) -> std::process::Command {
    let mut cargo = command_line(&format!("cargo {words} --locked --workspace --quiet"));
    cargo.arg("--target-dir").arg(target_dir().join("lint")).envs(WITH_CLIPPY);
    cargo
}

fn check_provider() -> Result<()> {
    let target = target_dir().join("tofu");
    for words in ["fmt --check", "build --locked"] {
        run(command_line(&format!("cargo {words}"))
            .current_dir("cli/tofu")
            .envs(WITH_CLIPPY)
            .env("CARGO_TARGET_DIR", &target))?;
    }
    run(command("tests/gateway/run").arg(build::build_program()?).arg("opentofu.Provider"))
}

fn run_shellcheck() -> Result<()> {
    let is_script = r"^(#!/bin/(ba)?sh|#!/usr/bin/env bash|# shellcheck shell=)";
    let scripts = read_stdout(
        command_line("git grep --untracked -lE")
            .args([is_script, "--", ":!*.rs", ":!*.md", ":!*.py", ":!*.toml"]),
    )?;
    run(command_line("shellcheck --severity=warning").args(scripts.lines()))?;
    // The program embeds these scripts and runs them with /bin/sh.
    let embedded = read_stdout(&mut command_line("git ls-files */src/*.sh"))?;
    run(command_line("shellcheck --severity=warning --shell=sh").args(embedded.lines()))
}

fn simulate(options: &str) -> Result<()> {
    build::build_tests()?;
    run(command(target_dir().join("debug/simulate")).args(options.split(' ')))
}
