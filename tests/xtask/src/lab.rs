//! Runs the lab: the scenarios in Rust through nextest, and those that are still scripts.

use std::path::Path;

use anyhow::{Result, ensure};

use crate::build;
use crate::process::{command, command_line, read_stdout, repository, run, target_dir};

const SCRIPTS_DIR: &str = "tests/lab/scripts";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// List the scenarios and scripts
    #[arg(long, exclusive = true)]
    list: bool,
    /// A script, or the beginning of the names of scenarios, such as drbd or smoke::rbd
    ///
    /// The default is all scenarios, but no script. That takes hours.
    name: Option<String>,
    /// Arguments of the script, or options of nextest such as --no-capture or --stress-count 10
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run_lab(args: &Args) -> Result<()> {
    if args.list {
        println!("Scenarios:\n  {}", list_scenarios()?.join("\n  "));
        println!("Scripts:\n  {}", list_scripts()?.join("\n  "));
        return Ok(());
    }
    let name = args.name.clone().unwrap_or_default();
    if list_scripts()?.contains(&name) {
        run_script(&name, &args.arguments)
    } else {
        run_scenarios(&name, &args.arguments)
    }
}

pub(crate) fn run_script(name: &str, arguments: &[String]) -> Result<()> {
    build::build_program()?;
    run(command(Path::new(SCRIPTS_DIR).join(name)).args(arguments))
}

pub(crate) fn run_scenarios(prefix: &str, arguments: &[String]) -> Result<()> {
    ensure!(
        list_scenarios()?.iter().any(|name| name.starts_with(prefix)),
        "there is no scenario or script {prefix:?}; `cargo xtask lab --list` shows them"
    );
    build::build_tests()?;
    let programs = target_dir().join("lab-programs.ext4");
    run(command("tests/lab/programs").arg(&programs))?;
    let program = match std::env::var_os("GANTRY_LAB_PROGRAM") {
        Some(other) => other.into(),
        None => target_dir().join("debug/gantry"),
    };

    let mut nextest =
        command_line("cargo nextest run --workspace --profile lab --run-ignored only");
    nextest.args(["--test", "scenarios", "--filterset", &format!("test(/^{prefix}/)")]);
    nextest.env("GANTRY_LAB_PROGRAMS", programs).env("GANTRY_LAB_PROGRAM", program);
    if std::env::var_os("KEEP").is_some() {
        // The output says how to reach the machines.
        nextest.args(["--success-output", "final"]);
    }
    run(nextest.args(arguments))
}

fn list_scenarios() -> Result<Vec<String>> {
    let list = read_stdout(&mut command_line(
        "cargo test --quiet --workspace --test scenarios -- --list",
    ))?;
    Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

fn list_scripts() -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in repository().join(SCRIPTS_DIR).read_dir()? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}
