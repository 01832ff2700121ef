//! The test harness: runs command lines in process and compares their output with snapshots.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_client::{Client, ClientError};
use gantry_commands::{Connect, DIALECT_VARIABLE, ExitCode, Io, ScreenSize, Terminal, run};
use gantry_model::units::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio::io::AsyncRead;

use crate::fake_cluster::FakeCluster;
use crate::fake_machine::FakeMachine;

/// The fixed current time in all tests: 2026-11-22 07:00:00 UTC.
pub(crate) const NOW: Timestamp = Timestamp(1_795_330_800_000_000);

/// An output buffer that a command writes to and the test reads.
#[derive(Clone, Default)]
pub(crate) struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SharedBuffer {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).expect("UTF-8")
    }
}

/// The output and exit code of a command.
#[derive(Debug)]
#[must_use = "compare it with a snapshot or check the exit code"]
pub(crate) struct CommandOutput {
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) code: ExitCode,
}

impl CommandOutput {
    /// Formats the result for a snapshot: the command line, stdout, the non-empty lines of stderr
    /// prefixed with `!`, and the exit code unless it is 0.
    pub(crate) fn to_snapshot(&self, line: &str) -> String {
        let mut text = format!("$ {line}\n{}", self.stdout);
        for message in self.stderr.lines().filter(|message| !message.is_empty()) {
            writeln!(text, "! {message}").expect("a string");
        }
        if self.code != ExitCode::SUCCESS {
            writeln!(text, "exit {}", self.code.0).expect("a string");
        }
        text + "\n"
    }
}

/// The environment in which commands run: a fake cluster, a fake machine and standard input.
pub(crate) struct Session {
    pub(crate) cluster: FakeCluster,
    /// Takes the place of the fake cluster.
    pub(crate) connector: Option<Arc<dyn Connect>>,
    pub(crate) machine: Arc<FakeMachine>,
    pub(crate) stdin: Vec<u8>,
    pub(crate) stdin_is_terminal: bool,
    pub(crate) stdout_is_terminal: bool,
    pub(crate) stderr_is_terminal: bool,
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) interrupted: bool,
    /// How many times the terminal entered raw mode, and how many times it was restored.
    pub(crate) raw_mode_counts: Arc<Mutex<(u32, u32)>>,
}

/// A terminal that counts how often it enters and leaves raw mode.
struct CountingTerminal(Arc<Mutex<(u32, u32)>>);
struct CountingGuard(Arc<Mutex<(u32, u32)>>);

impl Terminal for CountingTerminal {
    fn enter_raw_mode(&self) -> io::Result<Box<dyn Send>> {
        self.0.lock().0 += 1;
        Ok(Box::new(CountingGuard(self.0.clone())))
    }

    fn columns(&self) -> Option<u16> {
        Some(80)
    }

    /// The screen is lower than the tables of the fake cluster.
    fn screen_size(&self) -> Option<ScreenSize> {
        Some(ScreenSize { columns: 80, rows: 6 })
    }
}

impl Drop for CountingGuard {
    fn drop(&mut self) {
        self.0.lock().1 += 1;
    }
}

/// Connects commands to the fake cluster.
///
/// Any `--endpoint` is unreachable, and three state directories fail: `/nowhere` has no cluster,
/// the daemon of `/silent` has never run, and the daemon of `/closed` denies access.
struct FakeConnector(FakeCluster);

impl Connect for FakeConnector {
    fn connect(
        &self,
        state_dir: PathBuf,
        endpoint: Option<String>,
    ) -> BoxFuture<'_, Result<Client, ClientError>> {
        self.0.mark_contacted();
        let result = match endpoint {
            Some(address) => Err(ClientError::NoDaemon { address, reason: "no answer".to_owned() }),
            None if state_dir == Path::new("/silent") => {
                Err(ClientError::NoEndpoint { state_dir, missing: "endpoint".to_owned() })
            }
            None if state_dir == Path::new("/nowhere") => {
                Err(ClientError::NotACluster { state_dir, missing: "admin.pem".to_owned() })
            }
            None if state_dir == Path::new("/closed") => Err(ClientError::NotPermitted {
                path: "/closed/socket/gantry.sock".into(),
                reason: "user bob is neither root nor in group gantry-admin".to_owned(),
            }),
            None => Ok(self.0.client()),
        };
        std::future::ready(result).boxed()
    }
}

impl Session {
    /// A session in which `gantry` has Ganeti's dialect.
    pub(crate) fn new() -> Self {
        Self {
            cluster: FakeCluster::new(),
            connector: None,
            machine: Arc::new(FakeMachine::default()),
            stdin: Vec::new(),
            stdin_is_terminal: false,
            stdout_is_terminal: false,
            stderr_is_terminal: false,
            env: BTreeMap::from([(DIALECT_VARIABLE.to_owned(), "ganeti".to_owned())]),
            interrupted: false,
            raw_mode_counts: Arc::default(),
        }
    }

    pub(crate) fn in_gantrys_dialect(mut self) -> Self {
        self.env.remove(DIALECT_VARIABLE);
        self
    }

    /// A session whose stdin is a terminal on which the user types `text`.
    pub(crate) fn with_terminal_input(text: &str) -> Self {
        Self { stdin: text.as_bytes().to_vec(), stdin_is_terminal: true, ..Self::new() }
    }

    pub(crate) async fn run(&self, line: &str) -> CommandOutput {
        self.run_with_stdout(line, Box::new(io::sink())).await
    }

    /// Runs a command line with a custom stdout. The bytes that it accepts are also in the result.
    pub(crate) async fn run_with_stdout(
        &self,
        line: &str,
        stdout: Box<dyn io::Write + Send>,
    ) -> CommandOutput {
        self.execute(split_words(line).into_iter().map(Into::into).collect(), stdout).await
    }

    /// Runs arguments that a command line cannot express, such as invalid UTF-8.
    pub(crate) async fn run_args(&self, args: Vec<OsString>) -> CommandOutput {
        self.execute(args, Box::new(io::sink())).await
    }

    async fn execute(
        &self,
        args: Vec<OsString>,
        stdout: Box<dyn io::Write + Send>,
    ) -> CommandOutput {
        let captured_stdout = SharedBuffer::default();
        let stderr = SharedBuffer::default();
        let stdin: Box<dyn AsyncRead + Send + Unpin> = if self.stdin_is_terminal {
            // A terminal does not reach end of file when the user stops typing.
            Box::new(TerminalInput { bytes: self.stdin.clone(), position: 0 })
        } else {
            Box::new(io::Cursor::new(self.stdin.clone()))
        };
        let interrupt = if self.interrupted {
            std::future::ready(()).boxed()
        } else {
            std::future::pending().boxed()
        };
        let mut io = Io {
            stdout: Box::new(Tee { first: captured_stdout.clone(), second: stdout }),
            stderr: Box::new(stderr.clone()),
            stdin,
            stdin_is_terminal: self.stdin_is_terminal,
            stdout_is_terminal: self.stdout_is_terminal,
            stderr_is_terminal: self.stderr_is_terminal,
            env: self.env.iter().map(|(name, value)| (name.into(), value.into())).collect(),
            // A small file, because `gantry install` copies it.
            program: Some("/bin/true".into()),
            pid: 4711,
            now: Arc::new(|| NOW),
            // Not UTC, so that a missing time zone conversion fails the tests.
            time_zone: || TimeZone::fixed(jiff::tz::offset(1)),
            terminal: Arc::new(CountingTerminal(self.raw_mode_counts.clone())),
            interrupt,
            notice: {
                let stderr = stderr.clone();
                Arc::new(move |line| {
                    let line = format!("{line}\n");
                    io::Write::write_all(&mut stderr.clone(), line.as_bytes()).expect("in memory");
                })
            },
            start_logging: Arc::new(|_| {}),
        };
        let fake = || Arc::new(FakeConnector(self.cluster.clone())) as Arc<dyn Connect>;
        let connect = self.connector.clone().unwrap_or_else(fake);
        let code = run(args, &mut io, self.machine.clone(), connect).await;
        CommandOutput { stdout: captured_stdout.text(), stderr: stderr.text(), code }
    }

    /// Runs the command lines in order and compares their combined output with the snapshot `name`.
    pub(crate) async fn check(&self, name: &str, lines: &[&str]) {
        let mut text = String::new();
        for line in lines {
            text.push_str(&self.run(line).await.to_snapshot(line));
        }
        check_snapshot(name, &text);
    }
}

/// Writes to both writers. Only `second` can fail.
struct Tee {
    first: SharedBuffer,
    second: Box<dyn io::Write + Send>,
}

impl io::Write for Tee {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n_written = self.second.write(bytes)?;
        self.first.write(&bytes[..n_written])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.second.flush()
    }
}

/// Terminal input that yields the typed bytes and then blocks forever.
struct TerminalInput {
    bytes: Vec<u8>,
    position: usize,
}

impl AsyncRead for TerminalInput {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        _cx: &mut std::task::Context<'_>,
        buf: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        let rest = &self.bytes[self.position..];
        if rest.is_empty() {
            return std::task::Poll::Pending;
        }
        let n_read = rest.len().min(buf.remaining());
        buf.put_slice(&rest[..n_read]);
        self.position += n_read;
        std::task::Poll::Ready(Ok(()))
    }
}

/// Compares `text` with `snapshots/NAME.snap`.
pub(crate) fn check_snapshot(name: &str, text: &str) {
    insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
        // insta ignores trailing whitespace, but scripts do not.
        insta::assert_snapshot!(name, format!("{text}[end]"));
    });
}

/// Splits a command line at spaces, except inside single quotes.
pub(crate) fn split_words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quoted = false;
    for c in line.chars() {
        match c {
            '\'' => quoted = !quoted,
            ' ' if !quoted => words.push(String::new()),
            c => words.last_mut().expect("never empty").push(c),
        }
    }
    words
}
