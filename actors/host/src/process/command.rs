//! External commands: their description, output and errors.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The default timeout of a command. A shorter one would make tools fail on a busy machine; with a
/// longer one, a hung tool would hold its caller's lock for longer.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Maximum number of bytes captured from each of stdout and stderr, which bounds the memory that a
/// broken tool can use. The longest output that we parse (a full node's logical volumes) is under
/// 1 MiB.
pub const OUTPUT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of output bytes quoted in an error: about twenty lines, which suits a job's log.
const TAIL_BYTES_MAX: usize = 2048;

/// A program to run, with an absolute path and arguments. By default its environment contains only
/// `PATH` and `LC_ALL=C`, so that its output does not depend on how the daemon was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    program: PathBuf,
    args: Vec<OsString>,
    env: BTreeMap<OsString, OsString>,
    cwd: PathBuf,
    timeout: Duration,
    input: Option<Input>,
    dies_with_parent: bool,
    has_hard_timeout: bool,
}

/// The standard input of a program. `Debug` hides it, because it is how programs get passwords.
#[derive(Clone)]
pub(super) enum Input {
    Bytes(Vec<u8>),
    File(Arc<File>),
}

impl PartialEq for Input {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Bytes(own), Self::Bytes(other)) => own == other,
            (Self::File(own), Self::File(other)) => Arc::ptr_eq(own, other),
            _ => false,
        }
    }
}

impl Eq for Input {}

impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{} bytes", bytes.len()),
            Self::File(_) => f.write_str("a file"),
        }
    }
}

impl Command {
    /// Creates a command without arguments that runs in `/` with the default timeout.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        let env = BTreeMap::from([
            ("PATH".into(), "/usr/sbin:/usr/bin:/sbin:/bin".into()),
            ("LC_ALL".into(), "C".into()),
        ]);
        Self {
            program: program.into(),
            args: Vec::new(),
            env,
            cwd: PathBuf::from("/"),
            timeout: TIMEOUT_DEFAULT,
            input: None,
            dies_with_parent: false,
            has_hard_timeout: false,
        }
    }

    /// Appends an argument.
    #[must_use]
    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Appends several arguments.
    #[must_use]
    pub fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.env.insert(name.into(), value.into());
        self
    }

    /// Replaces the whole environment, for programs whose interface specifies it exactly.
    #[must_use]
    pub fn only_env<V: Into<OsString>>(mut self, env: impl IntoIterator<Item = (V, V)>) -> Self {
        self.env = env.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        self
    }

    /// Sets the working directory.
    #[must_use]
    pub fn cwd(mut self, cwd: impl Into<PathBuf>) -> Self {
        self.cwd = cwd.into();
        self
    }

    /// Passes on these variables of our own environment, if they are set.
    #[must_use]
    pub fn inherit_env(self, names: &[&str]) -> Self {
        let set = names.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        set.fold(self, |command, (name, value)| command.env(name, value))
    }

    /// Sets the time after which the program is killed.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the standard input for [`run`](crate::CommandRunner::run). By default it is empty.
    #[must_use]
    pub fn input(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.input = Some(Input::Bytes(bytes.into()));
        self
    }

    /// Gives the program an open file as its standard input. A `flock` on that file then lasts
    /// until the program has exited, even if this process dies first.
    #[must_use]
    pub fn input_file(mut self, file: Arc<File>) -> Self {
        self.input = Some(Input::File(file));
        self
    }

    /// Lets the kernel kill the program when the thread that has started it ends. Otherwise a crash
    /// leaves it running without a timeout. The program's own children are not affected.
    #[must_use]
    pub fn die_with_parent(mut self, is_on: bool) -> Self {
        self.dies_with_parent = is_on;
        self
    }

    /// Like [`Self::die_with_parent`], and another process enforces the timeout, so that the
    /// program and its children are killed even while this process is frozen.
    #[must_use]
    pub fn with_hard_timeout(mut self, is_on: bool) -> Self {
        self.has_hard_timeout = is_on;
        self.die_with_parent(is_on)
    }

    pub(super) fn has_hard_timeout(&self) -> bool {
        self.has_hard_timeout
    }

    pub(super) fn dies_with_parent(&self) -> bool {
        self.dies_with_parent
    }

    pub(super) fn get_input(&self) -> Option<&Input> {
        self.input.as_ref()
    }

    /// The path of the program.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// The arguments, without the program's name.
    #[must_use]
    pub fn arguments(&self) -> &[OsString] {
        &self.args
    }

    /// The complete environment.
    #[must_use]
    pub fn environment(&self) -> &BTreeMap<OsString, OsString> {
        &self.env
    }

    /// The working directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.cwd
    }

    /// The time after which the program is killed.
    #[must_use]
    pub fn get_timeout(&self) -> Duration {
        self.timeout
    }

    /// The command line, quoted as for a shell.
    #[must_use]
    pub fn line(&self) -> String {
        let mut line = shell_quote(self.program.as_os_str());
        for arg in &self.args {
            line.push(' ');
            line.push_str(&shell_quote(arg));
        }
        line
    }
}

/// Quotes a word for a shell, if necessary.
// Not shlex: it also quotes words with `=`, which would change the lines that tests compare.
fn shell_quote(word: &OsStr) -> String {
    let word = word.to_string_lossy();
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,+@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.into_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitStatus {
    /// It exited with this code.
    Code(i32),
    /// It was killed by this signal.
    Signal(i32),
}

impl ExitStatus {
    /// The exit code; `None` if a signal ended it.
    #[must_use]
    pub fn code(self) -> Option<i32> {
        if let Self::Code(code) = self { Some(code) } else { None }
    }
}

impl std::fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

/// The output of a program that succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The captured standard output.
    pub stdout: Vec<u8>,
    /// The captured standard error.
    pub stderr: Vec<u8>,
}

impl Output {
    /// The standard output as text. Invalid UTF-8 becomes replacement characters.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The program's path is relative.
    #[error("program path {program} is not absolute")]
    NotAbsolute {
        /// The path.
        program: PathBuf,
    },
    /// The program does not exist.
    #[error("program {program} does not exist")]
    NotFound {
        /// The path.
        program: PathBuf,
    },
    /// The program exists, but could not be started.
    #[error("could not start `{command_line}`")]
    CannotStart {
        /// The command, quoted as for a shell.
        command_line: String,
        /// The OS error.
        #[source]
        source: std::io::Error,
    },
    /// Waiting for the program failed.
    #[error("lost track of `{command_line}`")]
    Lost {
        /// The command, quoted as for a shell.
        command_line: String,
        /// The OS error.
        #[source]
        source: std::io::Error,
    },
    /// The program was killed because it timed out.
    #[error("`{command_line}` was killed after {timeout:?}; stderr ends: {stderr_tail:?}")]
    TimedOut {
        /// The command, quoted as for a shell.
        command_line: String,
        /// The timeout that expired.
        timeout: Duration,
        /// The end of its standard output.
        stdout_tail: String,
        /// The end of its standard error.
        stderr_tail: String,
    },
    /// The program wrote more than [`OUTPUT_BYTES_MAX`] bytes to stdout or stderr.
    #[error("`{command_line}` wrote more than {OUTPUT_BYTES_MAX} bytes")]
    OutputTooLong {
        /// The command, quoted as for a shell.
        command_line: String,
    },
    /// The program exited with a non-zero code or was killed by a signal.
    #[error("`{command_line}` ended with {status}; stderr ends: {stderr_tail:?}")]
    Failed {
        /// The command, quoted as for a shell.
        command_line: String,
        /// How it ended.
        status: ExitStatus,
        /// The end of its standard output.
        stdout_tail: String,
        /// The end of its standard error.
        stderr_tail: String,
    },
    /// A scripted runner did not expect this command.
    #[cfg(any(test, feature = "testing"))]
    #[error("`{command_line}` is not in the script; next would be: {expected}")]
    Unscripted {
        /// The command, quoted as for a shell.
        command_line: String,
        /// The next line of the script.
        expected: String,
    },
}

/// The end of an output as trimmed text, for use in an error.
#[must_use]
pub fn tail(output: &[u8]) -> String {
    let start = output.len().saturating_sub(TAIL_BYTES_MAX);
    String::from_utf8_lossy(&output[start..]).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_can_be_pasted_into_a_shell() {
        let command = Command::new("/bin/echo").args(["a b", "it's", "", "-x=1"]);
        assert_eq!(command.line(), r"/bin/echo 'a b' 'it'\''s' '' -x=1");
    }

    #[test]
    fn a_tail_keeps_the_end() {
        let long = [b"start".as_slice(), &[b'x'; 4000], b" the end\n"].concat();
        let tail = tail(&long);
        assert!(tail.ends_with(" the end") && !tail.contains("start"));
    }
}
