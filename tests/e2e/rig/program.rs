//! Child processes that a test starts, and their output.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::place::TestDir;
use super::print_uncaptured;
use super::waiting::eventually;

/// The binary under test.
pub(crate) const GANTRY: &str = env!("CARGO_BIN_EXE_gantry");

/// A child process whose output goes to files. Dropping it kills the process.
pub(crate) struct Program {
    child: Child,
    command_line: String,
    stdout: PathBuf,
    stderr: PathBuf,
}

/// The exit status and output of a program.
#[derive(Clone, Debug)]
pub(crate) struct Output {
    command_line: String,
    status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Program {
    /// Starts a program. Its environment contains only `PATH`, `LC_ALL` and `env`. It reads its
    /// input from the file `stdin`, if there is one.
    pub(crate) fn start(
        test_dir: &TestDir,
        argv: &[OsString],
        env: &[(&str, String)],
        stdin: Option<&Path>,
    ) -> Self {
        let (program, args) = argv.split_first().expect("a program");
        let stdout = test_dir.fresh_file("out");
        let stderr = test_dir.fresh_file("err");
        let input = match stdin {
            Some(path) => Stdio::from(File::open(path).expect("its input")),
            None => Stdio::null(),
        };
        #[expect(clippy::disallowed_methods, reason = "tests start, watch and kill programs")]
        let mut command = Command::new(program);
        command
            .args(args)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("LC_ALL", "C")
            .envs(env.iter().map(|(name, value)| (name, value)))
            .stdin(input)
            .stdout(File::create(&stdout).expect("a file for its output"))
            .stderr(File::create(&stderr).expect("a file for its errors"));
        let line = argv.iter().map(|arg| arg.to_string_lossy()).collect::<Vec<_>>().join(" ");
        let child = command.spawn().unwrap_or_else(|error| panic!("start {line}: {error}"));
        Self { child, command_line: line, stdout, stderr }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn stdout(&self) -> String {
        read_lossy(&self.stdout)
    }

    pub(crate) fn stderr(&self) -> String {
        read_lossy(&self.stderr)
    }

    /// Returns the output if the program has exited.
    pub(crate) fn try_wait(&mut self) -> Option<Output> {
        let status = self.child.try_wait().expect("our child")?;
        Some(Output {
            command_line: self.command_line.clone(),
            status,
            stdout: self.stdout(),
            stderr: self.stderr(),
        })
    }

    /// Waits until the program exits.
    pub(crate) fn wait(mut self) -> Output {
        let line = self.command_line.clone();
        eventually(&format!("the end of {line}"), || self.try_wait())
    }

    /// Kills the program with `SIGKILL` and reaps it.
    pub(crate) fn kill(&mut self) {
        // It does not matter if the program has already exited.
        drop(self.child.kill());
        self.child.wait().expect("our child");
    }

    /// Sends `SIGTERM` and waits until the program exits.
    pub(crate) fn terminate(self) -> Output {
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a pid"));
        kill(pid, Signal::SIGTERM).expect("our child");
        self.wait()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            print_uncaptured(&format!(
                "--- {}\n{}{}",
                self.command_line,
                self.stdout(),
                self.stderr()
            ));
        }
    }
}

impl Output {
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.code()
    }

    pub(crate) fn is_success(&self) -> bool {
        self.code() == Some(0)
    }

    pub(crate) fn signal(&self) -> Option<i32> {
        self.status.signal()
    }

    /// Asserts that the program has succeeded, and returns its stdout.
    pub(crate) fn success(&self) -> &str {
        assert_eq!(self.code(), Some(0), "{self}");
        &self.stdout
    }

    /// Asserts that the program has exited with `code`, and returns its stderr.
    pub(crate) fn failure(&self, code: i32) -> &str {
        assert_eq!(self.code(), Some(code), "{self}");
        &self.stderr
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { command_line: line, status, stdout, stderr } = self;
        write!(f, "{line}: {status}\n{stdout}{stderr}")
    }
}

fn read_lossy(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}
