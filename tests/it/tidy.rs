//! Style checks that the compiler does not make. CONTRIBUTING.md lists the rules.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Longest line, in characters.
const LINE_CHARS_MAX: usize = 100;

/// Phrases that confuse readers and must not appear in text for users.
const FORBIDDEN_PHRASES: &[&str] = &[
    "asks no question",
    "by itself",
    "by themselves",
    "comes again",
    "for so long",
    "goes on",
    "in place of",
    "not acted on",
    "or no more",
    "other half",
    "other halves",
    "past the master",
    "so many",
    "so much",
    "so often",
    "stand in",
    "stands in",
    "without effect",
];

/// Module names that are so vague that the module would grow forever.
const FORBIDDEN_NAMES: &[&str] =
    &["util", "utils", "common", "helper", "helpers", "misc", "manager", "data"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the root").to_owned()
}

/// Returns the path, relative to the repository root, and the text of every Rust source file.
fn read_sources() -> Vec<(String, String)> {
    let root = root();
    let mut found = Vec::new();
    let mut pending_dirs: Vec<PathBuf> =
        ["actors", "transport", "hv", "storage", "cli", "tests", "benches"]
            .iter()
            .map(|dir| root.join(dir))
            .collect();
    while let Some(dir) = pending_dirs.pop() {
        for entry in fs::read_dir(&dir).expect("a directory of ours") {
            let path = entry.expect("an entry").path();
            if path.is_dir() && !path.ends_with("node_modules") && !path.ends_with("target") {
                pending_dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let name = path.strip_prefix(&root).expect("below the root");
                let text = fs::read_to_string(&path).expect("a source file is text");
                found.push((name.display().to_string(), text));
            }
        }
    }
    found.sort();
    found
}

#[test]
fn lines_are_not_long() {
    let mut long = Vec::new();
    for (name, text) in read_sources() {
        for (number, line) in text.lines().enumerate() {
            if line.chars().count() > LINE_CHARS_MAX {
                long.push(format!("{name}:{}", number + 1));
            }
        }
    }
    assert!(long.is_empty(), "longer than {LINE_CHARS_MAX} characters:\n{}", long.join("\n"));
}

/// Without `biased`, tokio uses its own RNG, and a seed would no longer determine the trace.
#[test]
fn every_select_is_biased() {
    let mut unbiased = Vec::new();
    for (name, text) in read_sources() {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (number, pair) in lines.windows(2).enumerate() {
            if pair[0].ends_with(concat!("select", "! {")) && pair[1] != "biased;" {
                unbiased.push(format!("{name}:{}", number + 1));
            }
        }
    }
    assert!(unbiased.is_empty(), "not biased:\n{}", unbiased.join("\n"));
}

/// Tests run in development builds, so only the source can show what a release does.
#[test]
fn a_release_ignores_the_environment_variables_of_tests() {
    let mut unguarded = Vec::new();
    for (name, text) in read_sources() {
        if !name.contains("/src/") || name.starts_with("tests/") || name.ends_with("/tests.rs") {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            let is_for_tests = line.contains("\"GANTRY_TEST_") || line.contains("\"GANTRY_CRASH_");
            if is_for_tests && !line.contains("cfg!(debug_assertions)") {
                unguarded.push(format!("{name}:{}", number + 1));
            }
        }
    }
    assert!(unguarded.is_empty(), "without cfg!(debug_assertions):\n{}", unguarded.join("\n"));
}

#[test]
fn every_module_starts_with_a_doc_comment() {
    let undocumented: Vec<String> = read_sources()
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//!"))
        .map(|(name, _)| name)
        .collect();
    assert!(undocumented.is_empty(), "no module documentation:\n{}", undocumented.join("\n"));
}

#[test]
fn no_module_has_a_vague_name() {
    let bad: Vec<String> = read_sources()
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| {
            Path::new(name).with_extension("").iter().any(|part| {
                FORBIDDEN_NAMES.iter().any(|forbidden| part.to_str() == Some(forbidden))
            })
        })
        .collect();
    assert!(bad.is_empty(), "{}", bad.join("\n"));
}

#[test]
fn there_are_no_stubs_or_disabled_checks() {
    let words = [
        concat!("to", "do!("),
        concat!("unimple", "mented!("),
        // An ignored test must give a reason.
        concat!("#[", "ignore]"),
        concat!("FIX", "ME"),
        concat!("#[", "allow("),
        concat!("#![", "allow("),
    ];
    let mut found = Vec::new();
    for (name, text) in read_sources() {
        for (number, line) in text.lines().enumerate() {
            if words.iter().any(|word| line.contains(word)) {
                found.push(format!("{name}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Checks help texts, messages and the manual.
#[test]
fn user_facing_text_is_plain_english() {
    let root = root();
    let mut pending_dirs =
        vec![root.join("cli/commands/tests/commands/snapshots"), root.join("docs")];
    let mut files = vec![root.join("README.md")];
    while let Some(dir) = pending_dirs.pop() {
        for entry in fs::read_dir(&dir).expect("a directory of ours") {
            let path = entry.expect("an entry").path();
            if path.is_dir() { pending_dirs.push(path) } else { files.push(path) }
        }
    }
    assert!(files.len() > 50, "the texts have moved");
    let mut found = Vec::new();
    for path in files {
        let text = fs::read_to_string(&path).expect("a text");
        // A phrase may be wrapped.
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
        let has = |phrase: &&&str| text.contains(**phrase);
        found.extend(FORBIDDEN_PHRASES.iter().filter(has).map(|phrase| (path.clone(), *phrase)));
    }
    assert!(found.is_empty(), "say it in plain English: {found:#?}");
}

#[test]
fn every_covered_ganeti_row_is_documented() {
    let list = fs::read_to_string(root().join("docs/ganeti-rows.md")).expect("the list");
    let known: BTreeSet<&str> = list.lines().filter_map(|line| line.split(' ').nth(1)).collect();
    let mut found = Vec::new();
    for (name, text) in read_sources() {
        for (_, rows) in text.lines().filter_map(|line| line.split_once(concat!("// cov", "ers: ")))
        {
            let unknown = rows.split_whitespace().filter(|row| !known.contains(row));
            found.extend(unknown.map(|row| format!("{name}: {row}")));
        }
    }
    assert!(found.is_empty(), "not in docs/ganeti-rows.md:\n{}", found.join("\n"));
}

#[test]
fn every_parameter_of_a_real_hypervisor_has_an_observed_effect() {
    use gantry_model::params::HypervisorKind;
    let table = fs::read_to_string(root().join("docs/parameters.md")).expect("the table");
    // The parameters of an external hypervisor have the effect that its provider gives them.
    let not_ours = [HypervisorKind::Fake, HypervisorKind::External];
    let real = HypervisorKind::ALL.into_iter().filter(|kind| !not_ours.contains(kind));
    let rows = real.flat_map(|kind| {
        kind.specs().iter().map(move |spec| format!("| {kind} | {} |", spec.name))
    });
    let missing: Vec<String> = rows.filter(|row| !table.contains(row)).collect();
    assert!(missing.is_empty(), "docs/parameters.md lacks {missing:#?}");
}

#[test]
fn no_error_text_repeats_its_source() {
    let mut found = Vec::new();
    for (name, text) in read_sources() {
        for (number, line) in text.lines().enumerate() {
            if line.contains("#[error(") && line.contains(concat!("{sou", "rce}")) {
                found.push(format!("{name}:{}", number + 1));
            }
        }
    }
    assert!(found.is_empty(), "the chain prints the source:\n{}", found.join("\n"));
}
