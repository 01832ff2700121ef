//! Builds and checks what a release consists of, with the scripts in `packaging/`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::build;
use crate::process::{command, command_line, read_stdout, run, target_dir};

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Build only these, and do not check them
    parts: Vec<Part>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The Debian packages; needs dpkg-dev
    Deb,
    /// The same as RPMs; needs rpm
    Rpm,
    /// An archive for any distribution
    Tarball,
    /// The manual as a site; needs mdbook
    Manual,
}

pub(crate) fn build_release(args: &Args) -> Result<()> {
    let program = build::build_release("gantry")?;
    if !args.parts.is_empty() {
        return build_parts(&program, &args.parts).map(drop);
    }
    let files = build_and_check(&program)?;
    // A debug build is neither stripped nor position-independent, so only a release can pass.
    run(command_line("lintian --allow-root --fail-on error,warning").args(select(&files, "deb")))
}

/// Builds all parts, installs and removes the packages, and returns the files.
pub(crate) fn build_and_check(program: &Path) -> Result<Vec<PathBuf>> {
    let files = build_parts(program, Part::value_variants())?;
    run(command("packaging/check-deb").args(select(&files, "deb")))?;
    run(command("packaging/check-rpm").args(select(&files, "rpm")))?;
    Ok(files)
}

fn select<'a>(files: &'a [PathBuf], extension: &'a str) -> impl Iterator<Item = &'a PathBuf> {
    files.iter().filter(move |file| file.extension().is_some_and(|found| found == extension))
}

/// Replaces the content of `packages` in the target directory.
fn build_parts(program: &Path, parts: &[Part]) -> Result<Vec<PathBuf>> {
    let directory = target_dir().join("packages");
    run(command_line("rm -rf").arg(&directory))?;
    std::fs::create_dir(&directory)?;
    let mut names = Vec::new();
    for part in parts {
        let script = part.to_possible_value().context("no part is hidden")?;
        let script = format!("packaging/{}", script.get_name());
        for path in read_stdout(command(script).arg(program))?.lines() {
            let name = Path::new(path).file_name().context("the script prints paths")?;
            std::fs::rename(path, directory.join(name))?;
            names.push(name.to_owned());
        }
    }
    let checksums = read_stdout(command("sha256sum").args(&names).current_dir(&directory))?;
    std::fs::write(directory.join("SHA256SUMS"), format!("{checksums}\n"))?;
    println!("{} has SHA256SUMS for these files:\n{checksums}", directory.display());
    Ok(names.iter().map(|name| directory.join(name)).collect())
}
