//! Runs shell commands and makes assertions about their outcome.

use std::fmt;
use std::io::{Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use regex::bytes::{Regex, RegexBuilder};

use crate::sequences::Outcome;

/// The timeout of each command. It is enough for the slowest ones on a busy host: Ceph's
/// conformance suite, or a build.
const COMMAND_TIMEOUT: &str = "90m";

/// How long a condition may take to become true. Only a scenario that fails waits that long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Scenarios read the output of `gantry` in Ganeti's dialect, where it is fixed.
const PREAMBLE: &str =
    "set -euo pipefail; PATH=$PATH:/usr/local/bin:/usr/local/sbin; export GANTRY_DIALECT=ganeti";

/// Exit codes from here upward come from `timeout`, the shell, a signal or ssh, not from the
/// command.
const FIRST_RESERVED_CODE: i32 = 124;

/// The exit code of a Rust program that has panicked.
const PANIC_CODE: i32 = 101;

/// Returns the root directory of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is tests/lab")
}

/// Runs bash scripts on the host, a machine or a container. A script fails if any of its commands
/// does, even in a pipeline.
pub struct Shell {
    name: String,
    /// The command line that the script is appended to.
    launcher: Vec<String>,
}

/// The exit code and output of a script.
pub struct Output {
    script: String,
    exit_code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Shell {
    /// Creates a shell that passes each script as the last argument of `launcher`. `name` labels it
    /// in the transcript.
    pub fn new(name: &str, launcher: &[&str]) -> Self {
        Self { name: name.to_owned(), launcher: launcher.iter().map(|&word| word.into()).collect() }
    }

    /// Returns a shell on the machine that runs the scenario, in the root of the repository.
    pub fn host() -> Self {
        Self::new("host", &["bash", "-c"])
    }

    /// Returns a shell that passes each script to `command` in this one, which must be local.
    #[must_use]
    pub fn nest(&self, name: &str, command: &str) -> Self {
        let mut launcher = self.launcher.clone();
        launcher.push(format!("{command} \"$0\""));
        Self { name: name.to_owned(), launcher }
    }

    /// Runs a script that must succeed.
    #[track_caller]
    pub fn run(&self, script: &str) -> Output {
        let output = self.log(script, || self.try_run(script));
        assert!(output.succeeded(), "{output}");
        output
    }

    /// Runs a script that must fail, with a message that matches a regular expression.
    #[track_caller]
    pub fn assert_fails(&self, script: &str, pattern: &str) {
        let output = self.log(script, || self.try_run(script));
        let is_ordinary_failure =
            matches!(output.exit_code, Some(code @ 1..FIRST_RESERVED_CODE) if code != PANIC_CODE);
        assert!(is_ordinary_failure, "expected a refusal, but {output}");
        output.assert_matches(pattern);
    }

    /// Repeats a script until it succeeds and its output matches a regular expression.
    #[track_caller]
    pub fn wait_for(&self, script: &str, pattern: &str) -> Output {
        let is_reached = |output: &Output| output.succeeded() && output.matches(pattern);
        let output = self.log(script, || poll(|| self.try_run(script), is_reached));
        assert!(is_reached(&output), "no /{pattern}/ within {WAIT_TIMEOUT:?}: {output}");
        output
    }

    /// Runs a Rust test program, which must pass and must have run a test.
    #[track_caller]
    pub fn run_tests(&self, script: &str) {
        self.run(script).assert_matches(r"^test result: ok\. [1-9]");
    }

    /// Fails unless these Debian packages are installed. `.ci/install` has only what CI needs.
    #[track_caller]
    pub fn require_packages(&self, packages: &str) {
        let is_installed = self.try_run(&format!("dpkg --status {packages}")).succeeded();
        assert!(is_installed, "install the Debian packages {packages}");
    }

    /// Creates or replaces a file, ending it with a newline.
    #[track_caller]
    pub fn write(&self, path: &str, text: &str) {
        self.run(&format!("cat >{path} <<'END'\n{}\nEND", text.trim_end()));
    }

    /// Runs `consumer` with the output that `producer` prints in another shell. Both must succeed.
    #[track_caller]
    pub fn pipe_from(&self, source: &Self, producer: &str, consumer: &str) {
        Self::host().run(&format!(
            "{} | {}",
            source.command_line(producer),
            self.command_line(consumer)
        ));
    }

    /// The command of the host that runs `script` in this shell.
    pub fn command_line(&self, script: &str) -> String {
        let words = self.launcher.iter().cloned().chain([format!("{PREAMBLE}; {script}")]);
        let quoted: Vec<_> =
            words.map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
        quoted.join(" ")
    }

    /// Runs a script and leaves it to the caller to check the exit code.
    #[must_use]
    pub fn try_run(&self, script: &str) -> Output {
        // Use files, because a daemon started by the script would keep a pipe open.
        let files = [(); 2].map(|()| tempfile::tempfile().expect("a temporary file"));
        let [stdout, stderr] = files.each_ref().map(|file| file.try_clone().expect("a descriptor"));
        let status = Command::new("timeout")
            .args(["--foreground", COMMAND_TIMEOUT])
            .args(&self.launcher)
            .arg(format!("{PREAMBLE}\n{script}"))
            .current_dir(repository())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .status()
            .expect("timeout is installed");
        let [stdout, stderr] = files.map(|mut file| {
            let mut bytes = Vec::new();
            file.rewind().and_then(|()| file.read_to_end(&mut bytes)).expect("can be read");
            String::from_utf8_lossy(&bytes).into_owned()
        });
        Output { script: script.to_owned(), exit_code: status.code(), stdout, stderr }
    }

    /// The command line that runs a shell command on this machine, for other programs.
    pub fn launcher(&self) -> String {
        self.launcher.join(" ")
    }

    fn log(&self, script: &str, run: impl FnOnce() -> Output) -> Output {
        println!("{}$ {script}", self.name);
        let start = Instant::now();
        let output = run();
        println!("    ({:.1?})", start.elapsed());
        output
    }
}

/// Calls `check` until its result is accepted or `WAIT_TIMEOUT` expires. Returns the last result.
pub fn poll<T>(mut check: impl FnMut() -> T, is_accepted: impl Fn(&T) -> bool) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let value = check();
        if is_accepted(&value) || Instant::now() > deadline {
            return value;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Output {
    /// Whether the exit code was 0.
    pub fn succeeded(&self) -> bool {
        self.exit_code == Some(0)
    }

    /// The standard output, with surrounding whitespace removed.
    pub fn text(&self) -> &str {
        self.stdout.trim()
    }

    /// `line` has the arguments of the `gantry` that the script has run.
    pub(crate) fn into_outcome(self, line: &str) -> Outcome {
        let succeeded = self.succeeded();
        Outcome { line: line.to_owned(), succeeded, stdout: self.stdout, stderr: self.stderr }
    }

    /// The join token that `node add` has printed.
    #[track_caller]
    pub fn join_token(&self) -> &str {
        let token = self.stdout.split_whitespace().find(|word| word.starts_with("gantry-join"));
        token.unwrap_or_else(|| panic!("there is no token: {self}"))
    }

    /// The first group of the last match of a regular expression in stdout.
    #[track_caller]
    pub fn last_capture(&self, pattern: &str) -> String {
        let found = compile(pattern).captures_iter(self.stdout.as_bytes()).last();
        let Some(groups) = found else { panic!("expected /{pattern}/, but {self}") };
        String::from_utf8_lossy(&groups[1]).into_owned()
    }

    /// Like [`last_capture`](Self::last_capture), for a group of digits.
    #[track_caller]
    pub fn last_number(&self, pattern: &str) -> u64 {
        self.last_capture(pattern).parse().expect("a number")
    }

    /// Asserts that [`text`](Self::text) equals `expected`.
    #[track_caller]
    pub fn assert_is(&self, expected: &str) {
        assert!(self.text() == expected, "expected {expected:?}, but {self}");
    }

    /// Asserts that the regular expression matches stdout or stderr.
    #[track_caller]
    pub fn assert_matches(&self, pattern: &str) {
        assert!(self.matches(pattern), "expected /{pattern}/, but {self}");
    }

    /// Asserts that the regular expression matches neither stdout nor stderr.
    #[track_caller]
    pub fn assert_lacks(&self, pattern: &str) {
        assert!(!self.matches(pattern), "did not expect /{pattern}/, but {self}");
    }

    /// Whether the regular expression matches stdout or stderr.
    pub fn matches(&self, pattern: &str) -> bool {
        let regex = compile(pattern);
        regex.is_match(self.stdout.as_bytes()) || regex.is_match(self.stderr.as_bytes())
    }
}

fn compile(pattern: &str) -> Regex {
    RegexBuilder::new(pattern)
        .unicode(false)
        .multi_line(true)
        .build()
        .expect("the pattern is valid")
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.exit_code {
            Some(code) => writeln!(f, "`{}` ended with exit code {code}:", self.script)?,
            None => writeln!(f, "`{}` was killed:", self.script)?,
        }
        write!(f, "{}{}", self.stdout, self.stderr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "exit code 1")]
    fn a_failure_in_a_pipeline_fails_the_scenario() {
        Shell::host().run("false | wc -l").assert_is("0");
    }

    #[test]
    #[should_panic(expected = "expected a refusal")]
    fn a_missing_program_is_not_a_refusal() {
        Shell::host().assert_fails("/nonexistent", "nonexistent");
    }

    #[test]
    #[should_panic(expected = "0 passed")]
    fn a_filter_that_matches_no_test_fails_the_scenario() {
        let tests = std::env::current_exe().expect("has a path");
        Shell::host().run_tests(&format!("'{}' --exact nothing", tests.display()));
    }
}
