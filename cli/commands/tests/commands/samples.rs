//! One command line for every command: the example in its help. A command that is added meets
//! whatever is tested of all commands, without a list that it must be in.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use clap::Command;
use gantry_commands::{LINKS, Program, command_of};

use crate::harness::{Ran, Session, words};

/// Options that answer the questions of a command.
const ANSWERS: [&str; 2] = ["force", "yes-do-it"];

/// What the cluster of the tests cannot do: it has no certificates.
pub(crate) const FAILS: [&str; 2] =
    ["gnt-cluster issue-certificate", "gnt-cluster revoke-certificate"];

/// These fail too, with these words, but only after they have checked their options: there is no
/// second cluster, no package, no export, no shared storage, no second node for replicas, no
/// jobs with logs, and no input.
const FAILS_LATE: [(&str, &str); 9] = [
    ("gantry gateway add-user", "the password must have"),
    ("gnt-cluster merge", "no daemon answers at east.example"),
    ("gnt-debug test-jobqueue", "log lines arrive"),
    ("gnt-debug fmtjson", "not JSON"),
    ("gnt-cluster maintain", "cannot migrate"),
    ("gnt-cluster burnin", "needs 2 node(s)"),
    ("gnt-backup move", "no daemon answers at east.example"),
    ("gantry ovf export", "No such file or directory"),
    ("gantry ovf import", "No such file or directory"),
];

/// Whether the command has come as far as it can here.
pub(crate) fn got_through(sample: &Sample, ran: &Ran) -> bool {
    match FAILS_LATE.iter().find(|(name, _)| *name == sample.name()) {
        Some((_, words)) => ran.code.0 == 1 && ran.stderr.contains(words),
        None => ran.code.0 == 0,
    }
}

/// How long a command may take, on the clock of the test: longer than it waits for anything.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(3600);

/// A command with a command line that nothing is wrong with.
pub(crate) struct Sample {
    pub(crate) command: Command,
    /// The program, the command, and what the example gives it.
    pub(crate) words: Vec<String>,
    /// How many words lead to the command.
    pub(crate) n_names: usize,
}

/// Every command below this one and itself, with the words that lead to it.
pub(crate) fn all_commands(command: &Command) -> Vec<(Vec<String>, &Command)> {
    let below = command.get_subcommands().filter(|below| below.get_name() != "help");
    let below = below.flat_map(|below| {
        all_commands(below).into_iter().map(|(mut path, command)| {
            path.insert(0, below.get_name().to_owned());
            (path, command)
        })
    });
    std::iter::once((Vec::new(), command)).chain(below).collect()
}

/// The words of the example in the help of a command.
pub(crate) fn example_of(command: &Command) -> Option<Vec<String>> {
    let long = command.get_long_about()?.to_string();
    let example = long.lines().rev().find_map(|line| line.strip_prefix("Example: "))?;
    Some(words(example))
}

/// All commands but those that shells call, of which nobody reads what they say, and the one that
/// looks for other clusters in the network.
pub(crate) fn samples() -> Vec<Sample> {
    let gantry = command_of(Program::Gantry);
    let commands = all_commands(&gantry).into_iter();
    let commands = commands.filter(|(path, command)| {
        !command.has_subcommands() && !command.is_hide_set() && !path.contains(&"hscan".to_owned())
    });
    commands.map(|(path, command)| sample(&path, command)).collect()
}

fn sample(path: &[String], command: &Command) -> Sample {
    let example = example_of(command).unwrap_or_else(|| panic!("{path:?} has no example"));
    let (names, given) = example.split_at(1 + path.len());
    let link = format!("gnt-{}", path[0]);
    let mut words = if LINKS.iter().any(|program| program.name() == link) {
        [&[link], &names[2..]].concat()
    } else {
        names.to_vec()
    };
    let n_names = words.len();
    let has = |name: &str| command.get_arguments().any(|arg| arg.get_long() == Some(name));
    words.extend(ANSWERS.iter().filter(|name| has(name)).map(|name| format!("--{name}")));
    words.extend(given.iter().map(|word| harmless(word)));
    Sample { command: command.clone(), words, n_names }
}

/// A path becomes one in the directory of the test, and a file one of the examples.
fn harmless(word: &str) -> String {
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
    /// Such as `gnt-instance add`.
    pub(crate) fn name(&self) -> String {
        self.words[..self.n_names].join(" ")
    }

    /// The words with others behind them.
    pub(crate) fn with(&self, more: &[&str]) -> Vec<OsString> {
        let mut words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        // All that follows the shell command belongs to it.
        let is_last = self.command.get_positionals().any(clap::Arg::is_trailing_var_arg_set);
        let at = if is_last { 2 } else { words.len() };
        words.splice(at..at, more.iter().copied());
        words.into_iter().map(Into::into).collect()
    }
}

/// A session in which every job succeeds and every console ends.
pub(crate) fn obliging() -> Session {
    let session = Session::new();
    session.cluster.jobs_succeed();
    session.cluster.console_says(0, "bye", false);
    session.cluster.console_says(3, "", true);
    session
}

/// Runs words of which `{dir}` is a directory that goes again.
pub(crate) async fn run_in_dir(session: &Session, words: Vec<OsString>) -> Ran {
    let private = std::fs::Permissions::from_mode(0o700);
    let dir = tempfile::Builder::new().permissions(private).tempdir().expect("a directory");
    let path = dir.path().display().to_string();
    let with_dir = |word: OsString| match word.to_str() {
        Some(text) => text.replace("{dir}", &path).into(),
        None => word,
    };
    let words: Vec<OsString> = words.into_iter().map(with_dir).collect();
    let run = session.run_args(words.clone());
    let ran = tokio::time::timeout(COMMAND_TIME_MAX, run).await;
    ran.unwrap_or_else(|_| panic!("{words:?} does not end"))
}
