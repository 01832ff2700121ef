//! The [`CommandRunner`] trait, and its implementation that runs real processes.

use std::fs::{File, OpenOptions};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Child;

use crate::process::command::{Command, CommandError, ExitStatus, OUTPUT_BYTES_MAX, Output, tail};
use crate::process::{ProcessError, ProcessIdentity, read_command_line};

/// How long to keep reading after a program exits while one of its children holds the pipes open.
/// A shorter time could truncate a pipeline's output; a longer one delays every command that leaves
/// a child behind.
const PIPE_GRACE: Duration = Duration::from_secs(1);

/// The size of one read from a pipe: an eighth of Linux's default pipe capacity.
const READ_BYTES: usize = 8192;

/// How many milliseconds a new child gets to load its program. With fewer, a slow disk would hide
/// it from a search; more only delay the start of a child that has this process's own arguments.
const EXEC_POLLS_MAX: u32 = 5_000;

/// How much later a hard timeout strikes than the ordinary one, whose error is more helpful.
const HARD_TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

const SETPRIV: &str = "/usr/bin/setpriv";
const DIE_WITH_PARENT: [&str; 2] = ["--pdeathsig", "KILL"];

/// Runs external programs.
pub trait CommandRunner: Send + Sync + 'static {
    /// Runs a program to completion. Dropping the future kills it.
    ///
    /// # Errors
    /// A [`CommandError`] if it cannot be started, fails, times out or writes too much output.
    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>>;

    /// Starts a program that outlives this process. It gets its own process group, so that signals
    /// from our terminal do not reach it. It has no stdin, its output is appended to `log`, and the
    /// command's timeout is ignored.
    ///
    /// # Errors
    /// A [`CommandError`] if it cannot be started or exits immediately.
    fn spawn_daemon(
        &self,
        command: Command,
        log: &Path,
    ) -> BoxFuture<'_, Result<ProcessIdentity, CommandError>>;

    /// Whether a program is installed on the machine where this runner runs it.
    fn has_program(&self, program: &Path) -> bool {
        crate::may_execute(program)
    }

    /// Whether that machine has a path in `/proc`, `/sys` or `/run`.
    fn has_path(&self, path: &Path) -> bool {
        path.exists()
    }

    /// Reads a file in `/proc` or `/sys` of that machine. Backends learn the kernel's state this
    /// way, so that a recording captures that state along with the commands that changed it.
    ///
    /// # Errors
    /// The OS error if the file does not exist or cannot be read.
    fn read_kernel_file(&self, path: &Path) -> std::io::Result<String> {
        std::fs::read_to_string(path)
    }
}

/// Runs programs on this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealRunner;

impl CommandRunner for RealRunner {
    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        // Trace only the program's name: arguments may be secret, and traces leave the machine.
        let name = command.program().display();
        let span = tracing::debug_span!(target: "gantry_trace", "program", %name);
        Box::pin(tracing::Instrument::instrument(run(command), span))
    }

    fn spawn_daemon(
        &self,
        command: Command,
        log: &Path,
    ) -> BoxFuture<'_, Result<ProcessIdentity, CommandError>> {
        let log = log.to_owned();
        Box::pin(async move { spawn_daemon(&command, &log).await })
    }
}

/// A child process whose stdin and stdout are a socket. It has no timeout, and keeps running when
/// this value is dropped. To stop it, close the other end of the socket.
#[derive(Debug)]
pub struct SocketChild {
    child: Child,
    log: PathBuf,
}

/// Why a [`SocketChild`] program did not end successfully.
#[derive(Debug, thiserror::Error)]
pub enum SocketChildError {
    /// The program exited unsuccessfully.
    #[error("{log_tail} ({status})")]
    Failed {
        /// The last lines of its log.
        log_tail: String,
        /// How it ended.
        status: std::process::ExitStatus,
    },
    /// Waiting for the program failed.
    #[error(transparent)]
    Wait(std::io::Error),
}

impl SocketChild {
    /// Starts the program. Its stderr goes to the file `log`, which unlike a pipe outlives us.
    ///
    /// # Errors
    /// [`CommandError::NotAbsolute`], [`CommandError::NotFound`] or [`CommandError::CannotStart`].
    pub fn start(command: &Command, socket: OwnedFd, log: &Path) -> Result<Self, CommandError> {
        let failed = |source| CommandError::CannotStart { command_line: command.line(), source };
        let stderr = File::create(log).map_err(failed)?;
        let mut os_command = build_os_command(command)?;
        os_command.stdin(socket.try_clone().map_err(failed)?).stdout(socket).stderr(stderr);
        let child = os_command.spawn().map_err(|source| start_error(command, source))?;
        Ok(Self { child, log: log.to_owned() })
    }

    /// Waits for the program to exit. Cancel-safe.
    ///
    /// # Errors
    /// [`SocketChildError::Failed`] if it failed, or [`SocketChildError::Wait`] if waiting failed.
    pub async fn wait(&mut self) -> Result<(), SocketChildError> {
        let status = self.child.wait().await.map_err(SocketChildError::Wait)?;
        if status.success() {
            return Ok(());
        }
        let log_tail = tail(&std::fs::read(&self.log).unwrap_or_default());
        Err(SocketChildError::Failed { log_tail, status })
    }
}

fn build_os_command(command: &Command) -> Result<tokio::process::Command, CommandError> {
    if !command.program().is_absolute() {
        return Err(CommandError::NotAbsolute { program: command.program().to_owned() });
    }
    // Asking for the signal ourselves, between fork and exec, would need unsafe code.
    let program = if command.dies_with_parent() { Path::new(SETPRIV) } else { command.program() };
    #[expect(clippy::disallowed_methods, reason = "the one place where programs are started")]
    let mut os_command = tokio::process::Command::new(program);
    if command.dies_with_parent() {
        os_command.args(DIE_WITH_PARENT);
        if command.has_hard_timeout() {
            let seconds = (command.get_timeout() + HARD_TIMEOUT_MARGIN).as_secs_f64().to_string();
            os_command.args(["/usr/bin/timeout", "--signal=KILL", &seconds, SETPRIV]);
            os_command.args(DIE_WITH_PARENT);
        }
        os_command.arg(command.program());
    }
    os_command
        .args(command.arguments())
        .env_clear()
        .envs(command.environment())
        .current_dir(command.directory())
        .stdin(Stdio::null())
        .process_group(0);
    Ok(os_command)
}

pub(crate) fn start_error(command: &Command, source: std::io::Error) -> CommandError {
    // `NotFound` may also refer to the working directory, so check the program itself.
    if source.kind() == std::io::ErrorKind::NotFound && !command.program().exists() {
        return CommandError::NotFound { program: command.program().to_owned() };
    }
    CommandError::CannotStart { command_line: command.line(), source }
}

async fn spawn_daemon(command: &Command, log: &Path) -> Result<ProcessIdentity, CommandError> {
    let failed = |source| CommandError::CannotStart { command_line: command.line(), source };
    let stdout = OpenOptions::new().create(true).append(true).open(log).map_err(failed)?;
    let stderr = stdout.try_clone().map_err(failed)?;
    let mut os_command = build_os_command(command)?;
    os_command.stdout(stdout).stderr(stderr).kill_on_drop(false);
    let child = os_command.spawn().map_err(|source| start_error(command, source))?;
    let exited = || failed(std::io::Error::other("it exited immediately; see its log"));
    let pid = child.id().ok_or_else(exited)?;
    // Tokio reaps a dropped child in the background when it exits.
    drop(child);
    let proc_failed = |error| failed(std::io::Error::other(error));
    let process = ProcessIdentity::from_pid(pid).map_err(proc_failed)?.ok_or_else(exited)?;
    await_exec(&process).await.map_err(proc_failed)?;
    Ok(process)
}

/// Waits until /proc shows the arguments of a new child, so that a search by arguments finds it.
/// `spawn` returns in the middle of execve(2), when it shows none, or still those of this process.
async fn await_exec(child: &ProcessIdentity) -> Result<(), ProcessError> {
    let ours = read_command_line(std::process::id())?;
    for _ in 0..EXEC_POLLS_MAX {
        let arguments = read_command_line(child.pid)?;
        if (arguments.is_some() && arguments != ours) || !child.is_alive()? {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

/// Returns an unnamed file in memory. Unlike a pipe, it needs no writer while the program runs.
fn memory_file(bytes: &[u8]) -> std::io::Result<File> {
    let file = File::from(memfd_create("input", MFdFlags::MFD_CLOEXEC)?);
    file.write_all_at(bytes, 0)?;
    Ok(file)
}

async fn run(command: Command) -> Result<Output, CommandError> {
    let mut os_command = build_os_command(&command)?;
    if let Some(input) = command.get_input() {
        let file = match input {
            super::command::Input::Bytes(bytes) => memory_file(bytes),
            super::command::Input::File(file) => file.try_clone(),
        };
        os_command.stdin(file.map_err(|source| start_error(&command, source))?);
    }
    os_command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    tracing::debug!(command = command.line(), "running a program");
    let mut child = os_command.spawn().map_err(|source| start_error(&command, source))?;
    let group = child.id();
    let mut stdout = CapturedOutput::default();
    let mut stderr = CapturedOutput::default();
    let waiting = tokio::time::timeout(
        command.get_timeout(),
        wait_and_read(&mut child, &mut stdout, &mut stderr),
    );
    let status = match waiting.await {
        Ok(Ok(status)) => status,
        Ok(Err(source)) => {
            return Err(CommandError::Lost { command_line: command.line(), source });
        }
        Err(_) => {
            kill_group(group, &mut child).await;
            return Err(CommandError::TimedOut {
                command_line: command.line(),
                timeout: command.get_timeout(),
                stdout_tail: tail(&stdout.bytes),
                stderr_tail: tail(&stderr.bytes),
            });
        }
    };
    if stdout.overflowed || stderr.overflowed {
        return Err(CommandError::OutputTooLong { command_line: command.line() });
    }
    if status.success() {
        return Ok(Output { stdout: stdout.bytes, stderr: stderr.bytes });
    }
    let status = match (status.code(), status.signal()) {
        (Some(code), _) => ExitStatus::Code(code),
        (None, signal) => ExitStatus::Signal(signal.unwrap_or_default()),
    };
    Err(CommandError::Failed {
        command_line: command.line(),
        status,
        stdout_tail: tail(&stdout.bytes),
        stderr_tail: tail(&stderr.bytes),
    })
}

async fn wait_and_read(
    child: &mut Child,
    stdout: &mut CapturedOutput,
    stderr: &mut CapturedOutput,
) -> std::io::Result<std::process::ExitStatus> {
    let pipes = (child.stdout.take(), child.stderr.take());
    let reading = async { tokio::join!(stdout.read(pipes.0), stderr.read(pipes.1)) };
    tokio::pin!(reading);
    tokio::select! {
        biased;
        _ = &mut reading => child.wait().await,
        status = child.wait() => {
            // On timeout, keep the output that has been read so far.
            let _timed_out = tokio::time::timeout(PIPE_GRACE, reading).await;
            status
        }
    }
}

/// Kills the program's process group, and waits for the program so that no zombie is left.
async fn kill_group(group: Option<u32>, child: &mut Child) {
    if let Some(pid) = group.and_then(|pid| i32::try_from(pid).ok())
        && let Err(error) = killpg(Pid::from_raw(pid), Signal::SIGKILL)
    {
        tracing::debug!(pid, %error, "a program that took too long had ended already");
    }
    if let Err(error) = child.wait().await {
        tracing::warn!(%error, "could not wait for a killed program");
    }
}

/// The output captured from one pipe so far.
#[derive(Default)]
struct CapturedOutput {
    bytes: Vec<u8>,
    overflowed: bool,
}

impl CapturedOutput {
    /// Reads until EOF. Data beyond the limit is discarded, so that the program does not block.
    async fn read(&mut self, pipe: Option<impl AsyncRead + Unpin>) {
        let Some(mut pipe) = pipe else { return };
        let mut buffer = [0; READ_BYTES];
        while let Ok(n_bytes) = pipe.read(&mut buffer).await {
            if n_bytes == 0 {
                break;
            }
            if self.bytes.len() + n_bytes > OUTPUT_BYTES_MAX {
                self.overflowed = true;
            } else {
                self.bytes.extend_from_slice(&buffer[..n_bytes]);
            }
        }
    }
}
