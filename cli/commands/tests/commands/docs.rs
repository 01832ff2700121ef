//! Checks that every command in the README and in docs/ exists and accepts the options shown.

use std::ffi::OsStr;
use std::path::Path;

use clap::error::ErrorKind;
use gantry_commands::{Program, build_command};

use crate::harness::split_words;

/// Extracts the command lines from the indented code blocks of a page and joins continuation lines.
fn extract_commands(page: &str) -> Vec<String> {
    let joined = page.replace("\\\n", " ");
    let code = joined.lines().filter_map(|line| line.strip_prefix("    "));
    let code = code.map(|line| {
        let words = line.trim_start_matches("sudo ").split_whitespace();
        // A redirection is for the shell.
        words.take_while(|word| !word.starts_with('>')).collect::<Vec<_>>().join(" ")
    });
    code.filter(|line| line.starts_with("gantry ") || line.starts_with("gnt-")).collect()
}

#[test]
fn every_command_in_the_documentation_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let pages = std::fs::read_dir(root.join("docs")).expect("the manual");
    let pages = pages.map(|page| page.expect("a page").path()).filter(|path| path.is_file());
    let pages = pages.chain([root.join("README.md")]);
    let mut n_commands = 0;
    let mut failures = Vec::new();
    for path in pages {
        let page = std::fs::read_to_string(&path).expect("text");
        for line in extract_commands(&page) {
            n_commands += 1;
            let words = split_words(&line);
            let program = Program::from_path(OsStr::new(&words[0]));
            match build_command(program).try_get_matches_from(&words) {
                Err(error) if error.kind() != ErrorKind::DisplayHelp => {
                    failures.push(format!("{}: {line}: {error}", path.display()));
                }
                _ => {}
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(n_commands > 60, "{n_commands}");
}
