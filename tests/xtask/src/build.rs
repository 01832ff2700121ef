//! Builds the program and the web interface.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::process::{command_line, repository, run, run_line, target_dir};

const WEB_DIR: &str = "cli/web";

/// Builds `gantry` as `cargo test --workspace` does, so that neither has to recompile a crate.
///
/// Cargo selects features by the named packages, and only adds the features of dev-dependencies if
/// it builds a test. The lab's test target is the smallest one. Without xtask, only a macro would
/// use anyhow, and cargo would build a second variant of it and of everything that uses that macro.
pub(crate) const BUILD_PROGRAM: &str =
    "cargo build --locked --workspace --bin gantry --bin xtask --test scenarios";

/// The harness turns on no feature that the program lacks. Alone it would get fewer, and most
/// crates would be compiled twice.
pub(crate) const BUILD_BENCHMARKS: &str =
    "cargo build --locked --release --package gantry --package gantry-benches";

pub(crate) fn build_program() -> Result<PathBuf> {
    run_line(BUILD_PROGRAM)?;
    Ok(target_dir().join("debug/gantry"))
}

pub(crate) fn build_tests() -> Result<()> {
    run_line("cargo test --locked --workspace --no-run --quiet")
}

/// Builds one package alone, so that it gets none of the features that only tests turn on.
pub(crate) fn build_release(package: &str) -> Result<PathBuf> {
    run(command_line("cargo build --locked --release --package").arg(package))?;
    Ok(target_dir().join("release").join(package))
}

pub(crate) fn build_web() -> Result<()> {
    run_npm(&repository().join(WEB_DIR), &["ci", "run format", "run build"])
}

/// Builds a copy, and compares the result with the files in git.
pub(crate) fn check_web() -> Result<()> {
    let root = target_dir().join("web");
    run(command_line("rm -rf").arg(&root))?;
    std::fs::create_dir_all(&root)?;
    run(command_line("cp -r --parents transport/api/openapi.json").arg(WEB_DIR).arg(&root))?;
    let copy = root.join(WEB_DIR);
    run_npm(&copy, &["ci", "run build"])?;
    run(command_line("diff -rq").arg(Path::new(WEB_DIR).join("dist")).arg(copy.join("dist")))
        .context("the web interface does not match its source; run `cargo xtask web`")
}

fn run_npm(directory: &Path, commands: &[&str]) -> Result<()> {
    for words in commands {
        run(command_line(&format!("npm --loglevel=error {words}")).current_dir(directory))?;
    }
    Ok(())
}
