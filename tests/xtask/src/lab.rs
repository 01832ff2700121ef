//! Runs the lab's scenarios through nextest.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::build;
use crate::process::{command, command_line, read_stdout, run, target_dir};

/// The variables that would make a passed scenario prove less about a release.
const WEAKENING_VARIABLES: [&str; 4] = ["BACKUPS", "GANTRY_BLESS", "GANTRY_LAB_PROGRAM", "ROUNDS"];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// List the scenarios
    #[arg(long, exclusive = true)]
    list: bool,
    /// Test a release build of this commit, and skip the scenarios that have passed with it
    ///
    /// They run one at a time. The names of those that pass are kept in target/lab-passed.
    #[arg(long, conflicts_with = "arguments")]
    release: bool,
    /// The beginning of the names of scenarios, such as drbd or smoke::rbd
    ///
    /// The default is all scenarios, which takes hours.
    name: Option<String>,
    /// Options of nextest, such as --no-capture or --stress-count 10
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run_lab(args: &Args) -> Result<()> {
    let prefix = args.name.as_deref().unwrap_or_default();
    if args.list {
        println!("{}", list_scenarios("")?.join("\n"));
        Ok(())
    } else if args.release {
        test_release(prefix)
    } else {
        run_scenarios(prefix, &args.arguments)
    }
}

pub(crate) fn run_scenarios(prefix: &str, arguments: &[String]) -> Result<()> {
    list_scenarios(prefix)?;
    let program = match std::env::var_os("GANTRY_LAB_PROGRAM") {
        Some(other) => other.into(),
        None => target_dir().join("debug/gantry"),
    };
    build_programs_disk(&program)?;
    run(nextest(&program, &format!("/^{prefix}/")).args(arguments))
}

fn test_release(prefix: &str) -> Result<()> {
    for variable in WEAKENING_VARIABLES {
        ensure!(std::env::var_os(variable).is_none(), "--release cannot be used with {variable}");
    }
    let commit = read_clean_commit()?;
    let selected = list_scenarios(prefix)?;
    let program = build::build_release("gantry")?;
    build_programs_disk(&program)?;

    let directory = target_dir().join("lab-passed");
    std::fs::create_dir_all(&directory)?;
    let mut record =
        File::options().read(true).append(true).create(true).open(directory.join(&commit))?;
    let mut recorded = String::new();
    record.read_to_string(&mut recorded)?;
    let mut passed: BTreeSet<&str> = recorded.lines().collect();
    let mut failed = Vec::new();
    for name in selected.iter().map(String::as_str) {
        if passed.contains(name) {
            continue;
        }
        if run(&mut nextest(&program, &format!("={name}"))).is_err() {
            failed.push(name);
            continue;
        }
        ensure!(read_clean_commit()? == commit, "the commit has changed during {name}");
        writeln!(record, "{name}")?;
        passed.insert(name);
    }
    println!("{} of {} scenarios have passed at {commit}", passed.len(), list_scenarios("")?.len());
    ensure!(failed.is_empty(), "these have failed:\n  {}", failed.join("\n  "));
    Ok(())
}

fn read_clean_commit() -> Result<String> {
    let changes = read_stdout(&mut command_line("git status --porcelain"))?;
    ensure!(changes.is_empty(), "--release tests a commit, but files have changed:\n{changes}");
    read_stdout(&mut command_line("git rev-parse HEAD"))
}

fn programs_disk() -> PathBuf {
    target_dir().join("lab-programs.ext4")
}

fn build_programs_disk(program: &Path) -> Result<()> {
    build::build_tests()?;
    run(command("tests/lab/programs").arg(programs_disk()).env("GANTRY_LAB_PROGRAM", program))
}

/// `matcher` selects names, in the syntax of nextest's filtersets.
fn nextest(program: &Path, matcher: &str) -> Command {
    let mut nextest =
        command_line("cargo nextest run --workspace --profile lab --run-ignored only");
    nextest.args(["--test", "scenarios", "--filterset", &format!("test({matcher})")]);
    nextest.env("GANTRY_LAB_PROGRAMS", programs_disk()).env("GANTRY_LAB_PROGRAM", program);
    if std::env::var_os("KEEP").is_some() {
        // The output says how to reach the machines.
        nextest.args(["--success-output", "final"]);
    }
    nextest
}

/// Fails if no name begins with `prefix`.
fn list_scenarios(prefix: &str) -> Result<Vec<String>> {
    let list = read_stdout(&mut command_line(
        "cargo test --quiet --workspace --test scenarios -- --list",
    ))?;
    let all = list.lines().filter_map(|line| line.strip_suffix(": test"));
    let names: Vec<String> =
        all.filter(|name| name.starts_with(prefix)).map(str::to_owned).collect();
    ensure!(
        !names.is_empty(),
        "there is no scenario {prefix:?}; `cargo xtask lab --list` shows them"
    );
    Ok(names)
}
