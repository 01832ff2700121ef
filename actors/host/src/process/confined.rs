//! A sandbox for programs that read untrusted files, such as disk images.
//!
//! Such a program gets two open descriptors, and runs as a user that owns no files. If the kernel
//! supports Landlock, the program can open only system programs and libraries; newer kernels also
//! block its network access. If the daemon is not root, the program runs as the daemon's user.
//!
//! These calls block their thread.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use landlock::{
    ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError,
    Scope, path_beneath_rules,
};
use nix::errno::Errno;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

use crate::accounts::own_uid;
use crate::process::command::{Command, CommandError, ExitStatus, tail};
use crate::process::runner::start_error;

/// The user and group id of sandboxed programs. Debian and systemd both leave this id unassigned,
/// so no other process uses it and it owns no files.
const SANDBOX_UID: u32 = 65_533;

/// The program that sets the resource limits below and then executes the sandboxed program.
const PRLIMIT: &str = "/usr/bin/prlimit";

/// The address space limit, which bounds the memory that a hostile image can consume. It must allow
/// for images that `xz` compressed with a large dictionary (up to 1.5 GiB).
const ADDRESS_SPACE_BYTES_MAX: u64 = 4 << 30;

/// The file size limit. The program's only regular file is the one in memory that collects its
/// stderr, so this bounds the length of its messages.
const STDERR_BYTES_MAX: u64 = 64 * 1024;

/// The paths that the program may read: executables and libraries.
const READABLE_PATHS: [&str; 9] = [
    "/bin",
    "/etc/ld.so.cache",
    "/lib",
    "/lib64",
    "/nix/store",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
];

/// A program that runs in the sandbox. Dropping this value kills the program.
pub struct SandboxedChild {
    command: Command,
    child: Child,
    stderr_file: File,
    events: Sender<WatchdogEvent>,
    watchdog: Option<JoinHandle<bool>>,
}

impl SandboxedChild {
    /// Starts a program with these descriptors as its stdin and stdout. It is killed if no
    /// [progress](Self::progress) is reported for the duration of the command's timeout.
    ///
    /// # Errors
    /// [`CommandError::NotFound`] or [`CommandError::CannotStart`].
    pub fn start(command: Command, stdin: OwnedFd, stdout: OwnedFd) -> Result<Self, CommandError> {
        if !command.program().exists() {
            return Err(CommandError::NotFound { program: command.program().to_owned() });
        }
        let failed = |source| start_error(&command, source);
        let messages = memfd_create(c"messages", MFdFlags::MFD_CLOEXEC);
        let stderr_file = File::from(messages.map_err(|errno| failed(errno.into()))?);
        let stderr = stderr_file.try_clone().map_err(failed)?;
        let os_command = build_os_command(&command, stdin, stdout, stderr);
        let (events, received) = channel();
        let (started, child) = channel();
        let timeout = command.get_timeout();
        // Landlock restricts the calling thread for good, so the program needs a dedicated thread.
        let work = move || {
            let child = start_restricted(os_command);
            let pid = child.as_ref().ok().map(Child::id);
            let is_received = started.send(child).is_ok();
            pid.is_some_and(|pid| is_received && run_watchdog(pid, &received, timeout))
        };
        let watcher = std::thread::Builder::new().name("confined".to_owned()).spawn(work);
        let watcher = watcher.map_err(failed)?;
        let lost = || io::Error::other("the thread that starts it has ended");
        let child = child.recv().map_err(|_| failed(lost()))?.map_err(failed)?;
        Ok(Self { command, child, stderr_file, events, watchdog: Some(watcher) })
    }

    /// Returns a handle for reporting that the program is making progress.
    #[must_use]
    pub fn progress(&self) -> ProgressReporter {
        ProgressReporter(self.events.clone())
    }

    /// Waits for the program to exit.
    ///
    /// # Errors
    /// [`CommandError::Failed`] if it failed, [`CommandError::TimedOut`] if it stalled, or
    /// [`CommandError::Lost`] if waiting failed.
    pub fn wait(mut self) -> Result<(), CommandError> {
        let command_line = self.command.line();
        let (status, was_killed) = match self.reap() {
            Ok(ended) => ended,
            Err(source) => return Err(CommandError::Lost { command_line, source }),
        };
        let stdout_tail = String::new();
        let stderr_tail = self.stderr_tail();
        if was_killed {
            let timeout = self.command.get_timeout();
            return Err(CommandError::TimedOut { command_line, timeout, stdout_tail, stderr_tail });
        }
        let status = match (status.code(), status.signal()) {
            (Some(0), _) => return Ok(()),
            (Some(code), _) => ExitStatus::Code(code),
            (None, signal) => ExitStatus::Signal(signal.unwrap_or_default()),
        };
        Err(CommandError::Failed { command_line, status, stdout_tail, stderr_tail })
    }

    /// Returns the exit status, and whether the watchdog killed the program for lack of progress.
    fn reap(&mut self) -> io::Result<(std::process::ExitStatus, bool)> {
        // Do not reap yet: the pid must stay reserved while the watchdog might still signal it.
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        while let Err(errno) = waitid(Id::Pid(to_pid(self.child.id())), flags) {
            if errno != Errno::EINTR {
                return Err(errno.into());
            }
        }
        // Sending fails if the watchdog has already killed the program and exited.
        let _sent = self.events.send(WatchdogEvent::Exited);
        let watcher = self.watchdog.take();
        let was_killed = watcher.is_some_and(|watcher| watcher.join().unwrap_or_default());
        Ok((self.child.wait()?, was_killed))
    }

    fn stderr_tail(&self) -> String {
        let mut bytes = vec![0; usize::try_from(STDERR_BYTES_MAX).unwrap_or_default()];
        let n_bytes = self.stderr_file.read_at(&mut bytes, 0).unwrap_or_default();
        tail(&bytes[..n_bytes])
    }
}

impl Drop for SandboxedChild {
    fn drop(&mut self) {
        if self.watchdog.is_none() {
            return;
        }
        kill(self.child.id());
        if let Err(error) = self.reap() {
            tracing::warn!(%error, "could not wait for a killed program");
        }
    }
}

/// Reports the progress of a [`SandboxedChild`] program to its watchdog.
#[derive(Clone)]
pub struct ProgressReporter(Sender<WatchdogEvent>);

enum WatchdogEvent {
    Progress,
    Exited,
}

impl ProgressReporter {
    /// Reports progress, which restarts the timeout.
    pub fn report(&self) {
        // Sending fails if the program was already killed; waiting for it reports that.
        let _sent = self.0.send(WatchdogEvent::Progress);
    }
}

/// Kills the program if no event arrives within `timeout`. Returns whether it was killed.
fn run_watchdog(pid: u32, events: &Receiver<WatchdogEvent>, timeout: Duration) -> bool {
    loop {
        match events.recv_timeout(timeout) {
            Ok(WatchdogEvent::Progress) => {}
            Ok(WatchdogEvent::Exited) | Err(RecvTimeoutError::Disconnected) => return false,
            Err(RecvTimeoutError::Timeout) => {
                kill(pid);
                return true;
            }
        }
    }
}

/// Starts the command under Landlock. Consuming the command closes our copies of its descriptors,
/// so that both sides see EOF.
fn start_restricted(mut os_command: std::process::Command) -> io::Result<Child> {
    apply_landlock()?;
    os_command.spawn()
}

fn to_pid(pid: u32) -> Pid {
    Pid::from_raw(i32::try_from(pid).unwrap_or(i32::MAX))
}

fn kill(pid: u32) {
    if let Err(error) = killpg(to_pid(pid), Signal::SIGKILL) {
        tracing::debug!(pid, %error, "a program that was to be killed had ended already");
    }
}

fn build_os_command(
    command: &Command,
    stdin: OwnedFd,
    stdout: OwnedFd,
    stderr: File,
) -> std::process::Command {
    #[expect(clippy::disallowed_methods, reason = "the one place where confined programs start")]
    let mut os_command = std::process::Command::new(PRLIMIT);
    os_command
        .arg(format!("--as={ADDRESS_SPACE_BYTES_MAX}"))
        .arg(format!("--fsize={STDERR_BYTES_MAX}"))
        .args(["--core=0", "--"])
        .arg(command.program())
        .args(command.arguments())
        .env_clear()
        .envs(command.environment())
        .current_dir(command.directory())
        .process_group(0)
        .stdin(Stdio::from(stdin))
        .stdout(Stdio::from(stdout))
        .stderr(Stdio::from(stderr));
    if own_uid() == 0 {
        os_command.uid(SANDBOX_UID).gid(SANDBOX_UID);
    }
    os_command
}

/// Restricts this thread and its children as far as the kernel's Landlock version allows.
fn apply_landlock() -> io::Result<()> {
    let restricted = || -> Result<_, RulesetError> {
        let abi = ABI::V6;
        Ruleset::default()
            .handle_access(AccessFs::from_all(abi))?
            .handle_access(AccessNet::from_all(abi))?
            .scope(Scope::from_all(abi))?
            .create()?
            .add_rules(path_beneath_rules(READABLE_PATHS, AccessFs::from_read(abi)))?
            .restrict_self()
    };
    let status = restricted().map_err(io::Error::other)?;
    tracing::debug!(?status, "confined a program");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    /// Runs a shell script with `input` on stdin, and returns its stdout and its result.
    fn run(script: &str, input: &str, timeout: Duration) -> (String, Result<(), CommandError>) {
        let mut stdin = tempfile::tempfile().expect("made");
        stdin.write_all(input.as_bytes()).expect("written");
        std::io::Seek::rewind(&mut stdin).expect("rewound");
        let (mut reader, writer) = std::io::pipe().expect("made");
        let command = Command::new("/bin/sh").args(["-c", script]).timeout(timeout);
        let program = SandboxedChild::start(command, stdin.into(), writer.into()).expect("started");
        let mut output = String::new();
        reader.read_to_string(&mut output).expect("text");
        (output, program.wait())
    }

    const LONG_TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn program_reads_stdin_and_writes_stdout() {
        let (output, result) = run("read line; echo got $line", "this\n", LONG_TIMEOUT);
        result.expect("succeeds");
        assert_eq!(output, "got this\n");
    }

    #[test]
    fn program_cannot_open_world_readable_files() {
        let (output, result) = run("read line </etc/passwd && echo $line", "", LONG_TIMEOUT);
        let error = result.expect_err("not allowed").to_string();
        assert!(error.contains("ermission denied") && output.is_empty(), "{output} {error}");
    }

    #[test]
    fn program_runs_as_the_sandbox_user_if_the_daemon_is_root() {
        let (output, _) = run("/usr/bin/id -u; /usr/bin/id -G", "", LONG_TIMEOUT);
        let expected = match own_uid() {
            0 => "65533\n65533\n".to_owned(),
            uid => format!("{uid}\n"),
        };
        assert!(output.starts_with(&expected), "{output}");
    }

    #[test]
    fn stalled_program_is_killed() {
        let (_, result) = run("kill -STOP $$", "", Duration::from_millis(50));
        let error = result.expect_err("killed");
        assert!(matches!(error, CommandError::TimedOut { .. }), "{error}");
    }

    #[test]
    fn error_contains_the_exit_code_and_stderr() {
        let (_, result) = run("echo that went wrong >&2; exit 3", "", LONG_TIMEOUT);
        let error = result.expect_err("failed").to_string();
        assert!(error.contains("exit code 3") && error.contains("that went wrong"), "{error}");
    }

    #[test]
    fn missing_program_is_reported_as_not_found() {
        let (reader, writer) = std::io::pipe().expect("made");
        let command = Command::new("/usr/bin/no-such-program");
        let error =
            SandboxedChild::start(command, reader.into(), writer.into()).err().expect("refused");
        assert!(matches!(error, CommandError::NotFound { .. }), "{error}");
    }
}
