//! A sample command line for every command, taken from the example in its help.
//!
//! Tests that run on all samples therefore cover a new command automatically.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use clap::Command;
use gantry_commands::{LINKS, Program, build_command};

use crate::harness::{CommandOutput, Session, split_words};

/// Options that skip confirmation prompts.
const CONFIRM_OPTIONS: [&str; 2] = ["force", "yes-do-it"];

/// Commands that always fail, because the fake cluster has no certificates or affinity rules.
pub(crate) const FAILING_COMMANDS: [&str; 3] =
    ["gantry affinity remove", "gnt-cluster issue-certificate", "gnt-cluster revoke-certificate"];

/// Commands that fail with the given message after they have validated their options. The tests
/// have no second cluster, OVF package, export, shared storage, second node for replicas, jobs with
/// logs, column `fencing`, input, or home directory, and their jobs move nothing.
const LATE_FAILING_COMMANDS: [(&str, &str); 13] = [
    ("gnt-node evacuate", "are still on"),
    ("gantry launch", "neither HOME nor XDG_DATA_HOME is set"),
    ("gantry ssh", "neither HOME nor XDG_DATA_HOME is set"),
    ("gantry teardown", "neither HOME nor XDG_DATA_HOME is set"),
    ("gantry gateway add-user", "the password must have"),
    ("gnt-cluster merge", "no daemon answers at east.example"),
    ("gnt-debug test-jobqueue", "log lines arrive"),
    ("gnt-debug fmtjson", "not JSON"),
    ("gnt-cluster burnin", "needs 2 node(s)"),
    ("gnt-cluster qualify", "fencing"),
    ("gnt-backup move", "no daemon answers at east.example"),
    ("gantry ovf export", "No such file or directory"),
    ("gantry ovf import", "No such file or directory"),
];

/// Whether the command got as far as it can against the fake cluster.
pub(crate) fn ran_as_expected(sample: &Sample, output: &CommandOutput) -> bool {
    match LATE_FAILING_COMMANDS.iter().find(|(name, _)| *name == sample.name()) {
        Some((_, message)) => output.code.0 == 1 && output.stderr.contains(message),
        None => output.code.0 == 0,
    }
}

/// Timeout for a command on the paused test clock. Longer than any timeout within a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);

/// A command and a valid command line for it.
pub(crate) struct Sample {
    pub(crate) command: Command,
    /// The program, the subcommands and the arguments from the example.
    pub(crate) words: Vec<String>,
    /// How many of the leading `words` name the command.
    pub(crate) n_names: usize,
}

/// Returns `command` and all its descendants, each with its path of subcommand names.
pub(crate) fn all_commands(command: &Command) -> Vec<(Vec<String>, &Command)> {
    let children = command.get_subcommands().filter(|child| child.get_name() != "help");
    let descendants = children.flat_map(|child| {
        all_commands(child).into_iter().map(|(mut path, command)| {
            path.insert(0, child.get_name().to_owned());
            (path, command)
        })
    });
    std::iter::once((Vec::new(), command)).chain(descendants).collect()
}

/// Returns the example from a command's help, split into words.
pub(crate) fn help_example(command: &Command) -> Option<Vec<String>> {
    let long = command.get_long_about()?.to_string();
    let example = long.lines().rev().find_map(|line| line.strip_prefix("Example: "))?;
    Some(split_words(example))
}

/// Returns samples for all commands except the hidden ones, which only shells call, and `hscan`,
/// which contacts other clusters over the network.
pub(crate) fn samples() -> Vec<Sample> {
    let gantry = build_command(Program::Gantry);
    let commands = all_commands(&gantry).into_iter();
    let commands = commands.filter(|(path, command)| {
        !command.has_subcommands() && !command.is_hide_set() && !path.contains(&"hscan".to_owned())
    });
    commands.map(|(path, command)| sample(&path, command)).collect()
}

fn sample(path: &[String], command: &Command) -> Sample {
    let example = help_example(command).unwrap_or_else(|| panic!("{path:?} has no example"));
    let (names, arguments) = example.split_at(1 + path.len());
    let link = format!("gnt-{}", path[0]);
    let mut words = if LINKS.iter().any(|program| program.name() == link) {
        [&[link], &names[2..]].concat()
    } else {
        names.to_vec()
    };
    let n_names = words.len();
    let has_option = |name: &str| command.get_arguments().any(|arg| arg.get_long() == Some(name));
    words.extend(
        CONFIRM_OPTIONS.iter().filter(|name| has_option(name)).map(|name| format!("--{name}")),
    );
    words.extend(arguments.iter().map(|word| redirect_path(word)));
    Sample { command: command.clone(), words, n_names }
}

/// Redirects an absolute path into the test's temporary directory, and a file name to the file in
/// `tests/examples`.
fn redirect_path(word: &str) -> String {
    let path = Path::new(word);
    let example = format!("tests/examples/{word}");
    match path.file_name().and_then(|name| name.to_str()) {
        Some(name) if path.is_absolute() && path.components().count() > 2 => {
            if path.extension().is_some() { format!("{{dir}}/{name}") } else { "{dir}".to_owned() }
        }
        _ if Path::new(&example).is_file() => example,
        _ => word.to_owned(),
    }
}

impl Sample {
    /// The command's name, such as `gnt-instance add`.
    pub(crate) fn name(&self) -> String {
        self.words[..self.n_names].join(" ")
    }

    /// Returns the command line with `extra` arguments added.
    pub(crate) fn with_args(&self, extra: &[&str]) -> Vec<OsString> {
        let mut words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        // Everything after a shell command belongs to that command, so insert before it.
        let has_trailing_args =
            self.command.get_positionals().any(clap::Arg::is_trailing_var_arg_set);
        let index = if has_trailing_args { 2 } else { words.len() };
        words.splice(index..index, extra.iter().copied());
        words.into_iter().map(Into::into).collect()
    }
}

/// A session in which every job succeeds and the console closes by itself.
pub(crate) fn succeeding_session() -> Session {
    let session = Session::new();
    session.cluster.make_jobs_succeed();
    session.cluster.push_console_output(0, "bye", false);
    session.cluster.push_console_output(3, "", true);
    session
}

/// Runs a command line after replacing `{dir}` with a temporary directory.
pub(crate) async fn run_in_dir(session: &Session, words: Vec<OsString>) -> CommandOutput {
    let private = std::fs::Permissions::from_mode(0o700);
    let dir = tempfile::Builder::new().permissions(private).tempdir().expect("a directory");
    let path = dir.path().display().to_string();
    let with_dir = |word: OsString| match word.to_str() {
        Some(text) => text.replace("{dir}", &path).into(),
        None => word,
    };
    let words: Vec<OsString> = words.into_iter().map(with_dir).collect();
    let run = session.run_args(words.clone());
    let output = tokio::time::timeout(COMMAND_TIMEOUT, run).await;
    output.unwrap_or_else(|_| panic!("{words:?} timed out"))
}
