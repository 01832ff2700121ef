//! Notices when generic code is compiled too often, which makes every build slow.
//!
//! The measure is the machine code of the unoptimised program for each line of source. It does not
//! depend on the machine's speed, and ordinary growth leaves it unchanged.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::process::{command_line, read_stdout, repository};

/// A tenth above the measured value on x86-64. A higher limit would let the build slow down
/// unnoticed; a lower one would fail on a new compiler or an ordinary dependency.
const BYTES_PER_LINE_MAX: u64 = 450;

pub(crate) fn check(program: &Path) -> Result<()> {
    let code_bytes = read_code_bytes(program)?;
    let n_lines = count_source_lines()?;
    let bytes_per_line = code_bytes / n_lines;
    println!("{code_bytes} bytes of code for {n_lines} lines: {bytes_per_line} per line");
    ensure!(
        bytes_per_line <= BYTES_PER_LINE_MAX,
        "the program has {bytes_per_line} bytes of code per line of source, and the limit is \
         {BYTES_PER_LINE_MAX}. Look for a new generic function or macro that is compiled for each \
         message, opcode or closure, for a new serde format applied to large types, or for a large \
         dependency. `cargo llvm-lines -p CRATE --lib` lists the functions with the most copies; \
         docs/design/builds.md has the remedies"
    );
    Ok(())
}

fn read_code_bytes(program: &Path) -> Result<u64> {
    let sections = read_stdout(command_line("size -A").arg(program))?;
    let text = sections.lines().find_map(|line| line.strip_prefix(".text "));
    let size = text.and_then(|columns| columns.split_whitespace().next());
    Ok(size.context("the program has no section .text")?.parse()?)
}

fn count_source_lines() -> Result<u64> {
    let mut list = command_line("git ls-files --cached --others --exclude-standard");
    let files = read_stdout(list.args(["--", "*/src/*.rs", ":!tests/"]))?;
    let mut n_lines = 0;
    for path in files.lines().map(|file| repository().join(file)).filter(|path| path.exists()) {
        n_lines += std::fs::read_to_string(path)?.lines().count() as u64;
    }
    ensure!(n_lines > 0, "git lists no sources");
    Ok(n_lines)
}
