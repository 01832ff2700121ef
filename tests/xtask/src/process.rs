//! Runs programs in the root of the repository.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// The prefixes of the variables that `cargo run` sets for xtask. Build scripts such as ring's
/// watch them, so a child cargo that inherited them would rebuild everything.
const CARGO_VARIABLE_PREFIXES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

pub(crate) fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is tests/xtask")
}

/// Cargo's target directory, wherever the user has put it: this program is `debug/xtask` in it.
pub(crate) fn target_dir() -> PathBuf {
    let mut path = std::env::current_exe().expect("this program has a path");
    path.pop();
    path.pop();
    path
}

pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(repository()).env("CARGO_TARGET_DIR", target_dir());
    for (name, _) in std::env::vars_os() {
        if CARGO_VARIABLE_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Builds a command from a program and its arguments, separated by spaces.
pub(crate) fn command_line(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = command(words.next().unwrap_or_default());
    command.args(words);
    command
}

pub(crate) fn run_line(line: &str) -> Result<()> {
    run(&mut command_line(line))
}

pub(crate) fn run(command: &mut Command) -> Result<()> {
    read_stdout(command.stdin(Stdio::inherit()).stdout(Stdio::inherit())).map(drop)
}

/// Returns the standard output of a program that succeeds.
pub(crate) fn read_stdout(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let arguments = command.get_args().collect::<Vec<_>>().join(" ".as_ref());
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {program}; see .ci/install"))?;
    ensure!(
        output.status.success(),
        "`{program} {}` failed ({})",
        arguments.display(),
        output.status
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Returns the hash of `HEAD`, for results that are recorded as those of a commit.
pub(crate) fn read_clean_commit() -> Result<String> {
    let changes = read_stdout(&mut command_line("git status --porcelain"))?;
    ensure!(changes.is_empty(), "this tests HEAD, so commit these changes first:\n{changes}");
    read_stdout(&mut command_line("git rev-parse HEAD"))
}

/// Returns the CPU seconds of all children that have been waited for, including their own such
/// children. A process that detaches itself, like a guest's QEMU, is not counted.
pub(crate) fn read_children_cpu_s() -> Result<u64> {
    const TICKS_PER_S: u64 = 100;
    // proc_pid_stat(5): `cutime` and `cstime` are the 14th and 15th field after the program's name.
    let stat = std::fs::read_to_string("/proc/self/stat").context("cannot read /proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks = fields.skip(13).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(ticks / TICKS_PER_S)
}
