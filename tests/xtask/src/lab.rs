//! Runs the lab's scenarios through nextest.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::build;
use crate::process::{command, command_line, read_clean_commit, read_stdout, run, target_dir};

/// The variables that would make a passed scenario prove less about a release.
const WEAKENING_VARIABLES: [&str; 4] = ["BACKUPS", "GANTRY_BLESS", "GANTRY_LAB_PROGRAM", "ROUNDS"];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// List the scenarios
    #[arg(long, exclusive = true)]
    list: bool,
    /// Test a release build of this commit, and skip the scenarios that have passed with it
    ///
    /// They run one at a time, in the given order. Those that pass are listed in target/lab-passed.
    #[arg(long, conflicts_with = "arguments")]
    release: bool,
    /// The beginning of the names of scenarios, such as drbd or smoke::rbd
    ///
    /// Separate several with commas. The default is all scenarios, which takes hours.
    names: Option<String>,
    /// Options of nextest, such as --no-capture or --stress-count 10
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run_lab(args: &Args) -> Result<()> {
    let prefixes: Vec<&str> = args.names.as_deref().unwrap_or_default().split(',').collect();
    if args.list {
        println!("{}", list_scenarios()?.join("\n"));
        Ok(())
    } else if args.release {
        test_release(&prefixes)
    } else {
        run_scenarios(&prefixes, &args.arguments)
    }
}

pub(crate) fn run_scenarios(prefixes: &[&str], arguments: &[String]) -> Result<()> {
    select_scenarios(&list_scenarios()?, prefixes)?;
    let program = match std::env::var_os("GANTRY_LAB_PROGRAM") {
        Some(other) => other.into(),
        None => target_dir().join("debug/gantry"),
    };
    build_programs_disk(&program)?;
    run(nextest(&program, &format!("/^({})/", prefixes.join("|"))).args(arguments))
}

fn test_release(prefixes: &[&str]) -> Result<()> {
    for variable in WEAKENING_VARIABLES {
        ensure!(std::env::var_os(variable).is_none(), "--release cannot be used with {variable}");
    }
    let commit = read_clean_commit()?;
    let all = list_scenarios()?;
    let selected = select_scenarios(&all, prefixes)?;
    let program = build::build_release("gantry")?;
    build_programs_disk(&program)?;

    let directory = target_dir().join("lab-passed");
    std::fs::create_dir_all(&directory)?;
    let path = directory.join(&commit);
    let mut record = File::options().append(true).create(true).open(&path)?;
    let mut failed = Vec::new();
    for name in selected {
        // Another run may be adding to the record.
        if read_passed(&path)?.contains(name) {
            continue;
        }
        if run(&mut nextest(&program, &format!("={name}"))).is_err() {
            failed.push(name);
            continue;
        }
        ensure!(read_clean_commit()? == commit, "the commit has changed during {name}");
        record.write_all(format!("{name}\n").as_bytes())?;
    }
    println!("{} of {} scenarios have passed at {commit}", read_passed(&path)?.len(), all.len());
    ensure!(failed.is_empty(), "these have failed:\n  {}", failed.join("\n  "));
    Ok(())
}

fn read_passed(record: &Path) -> Result<BTreeSet<String>> {
    Ok(std::fs::read_to_string(record)?.lines().map(str::to_owned).collect())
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

fn list_scenarios() -> Result<Vec<String>> {
    let list = read_stdout(&mut command_line(
        "cargo test --quiet --workspace --test scenarios -- --list",
    ))?;
    Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Returns the names in the order of `prefixes`. Fails if one of those matches nothing.
fn select_scenarios<'a>(all: &'a [String], prefixes: &[&str]) -> Result<Vec<&'a str>> {
    let mut selected = Vec::new();
    for prefix in prefixes {
        let mut names: Vec<&str> =
            all.iter().map(String::as_str).filter(|name| name.starts_with(prefix)).collect();
        ensure!(
            !names.is_empty(),
            "there is no scenario {prefix:?}; `cargo xtask lab --list` shows them"
        );
        names.retain(|name| !selected.contains(name));
        selected.extend(names);
    }
    Ok(selected)
}
