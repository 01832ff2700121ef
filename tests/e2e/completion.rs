//! Tests of tab completion in real shells against a running daemon.

use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::rig::{Cluster, GANTRY, Program, path};

/// Partial command lines and their completions, sorted because each shell has its own order.
const EXPECTED: &[(&str, &[&str])] = &[
    ("gantry inst", &["install", "instance"]),
    ("gnt-instance start", &["startup"]),
    ("gnt-instance startup w", &["web1", "web2"]),
    ("gantry instance startup web1 w", &["web1", "web2"]),
    ("gnt-instance startup --prio", &["--priority"]),
    ("gnt-instance startup --priority ", &["high", "low", "normal"]),
    ("gnt-instance add -n node", &["node1.t"]),
    ("gnt-instance list -o name,disk_t", &["name,disk_template"]),
    ("gnt-job info 1", &["1"]),
];

/// Returns a cluster with two instances, and a `PATH` that contains `gantry` and `gnt-*` links.
fn cluster() -> (Cluster, String) {
    let cluster = Cluster::of_one();
    for name in ["web1", "web2"] {
        cluster.gantry(&Cluster::fake_words(name)).success();
    }
    let bin = cluster.place.join("bin");
    std::fs::create_dir(&bin).expect("our directory");
    for name in ["gantry", "gnt-instance", "gnt-job"] {
        symlink(GANTRY, bin.join(name)).expect("our directory");
    }
    let search = format!("{}:/usr/bin:/bin", path(&bin));
    (cluster, search)
}

/// Asserts that the shell printed the expected completions, in any order.
fn check(shell: &str, answered: &str) {
    let mut lines = answered.lines();
    for (line, expected) in EXPECTED {
        let answer = lines.next().and_then(|answer| answer.strip_prefix(line)?.strip_prefix('>'));
        let answer = answer.unwrap_or_else(|| panic!("{shell} says nothing of {line}: {answered}"));
        let mut found: Vec<&str> = answer.split_whitespace().collect();
        found.sort_unstable();
        assert_eq!(&found, expected, "{shell}: {line}");
    }
}

/// Runs a script from `tests/e2e/shells` against a cluster with two instances. Returns its stdout.
fn in_shell(shell: &str, script: &str, before: &[&str], after: &[&str]) -> String {
    let program = format!("/usr/bin/{shell}");
    assert!(Path::new(&program).exists(), "install the Debian package {shell}");
    let (cluster, search) = cluster();
    let file = cluster.place.join(script);
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/shells");
    std::fs::copy(Path::new(scripts).join(script), &file).expect("our script");
    let mut words: Vec<OsString> = vec![program.into()];
    words.extend(before.iter().map(OsString::from));
    words.push(file.into());
    words.extend(after.iter().map(OsString::from));
    let env = [
        ("GANTRY_STATE_DIR", path(&cluster.node(1).state_dir).to_owned()),
        ("HOME", path(cluster.place.path()).to_owned()),
        ("TERM", "dumb".to_owned()),
        ("PATH", search),
    ];
    let ran = Program::start(&cluster.place, &words, &env, None).finish();
    ran.success().to_owned()
}

fn ask(shell: &str, script: &str, before: &[&str]) {
    let lines: Vec<&str> = EXPECTED.iter().map(|(line, _)| *line).collect();
    check(shell, &in_shell(shell, script, before, &lines));
}

// covers: C217
#[test]
fn bash_offers_what_may_come_next() {
    ask("bash", "ask.bash", &["--norc"]);
}

// covers: C217
#[test]
#[ignore = "needs fish"]
fn fish_offers_what_may_come_next() {
    ask("fish", "ask.fish", &["--no-config"]);
}

// covers: C217
#[test]
#[ignore = "needs zsh"]
fn zsh_offers_what_may_come_next() {
    ask("zsh", "ask.zsh", &["-f"]);
}
