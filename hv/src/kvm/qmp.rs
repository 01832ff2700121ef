//! A client for the QEMU Machine Protocol (QMP), which sends one JSON object per line.
//!
//! One task owns the connection. It matches replies to requests by id and sends events to a
//! channel. Unknown fields, events and versions are tolerated. A line that is too long or not JSON
//! closes the connection with an error, which every pending request receives.

pub(crate) mod balloon;
pub(crate) mod block;
pub(crate) mod blockdev;
mod command;
pub(crate) mod hardware;
pub(crate) mod machine;
pub(crate) mod medium;
pub(crate) mod migration;

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use self::command::{QmpCommand, commands, to_json};
use self::machine::{QmpCapabilities, QueryStatus, RunState};
use crate::error::QmpError;

/// The maximum length of a line from QEMU. The longest reply that we request is under 10 KiB
/// (`query-qmp-schema` would be 200 KiB). The limit bounds the memory that a faulty QEMU can use.
pub const LINE_BYTES_MAX: usize = 1024 * 1024;

/// The capacity of the request queue. There are few callers, and each waits for its reply.
const REQUESTS_MAX: usize = 16;

/// The capacity of the event queue. When it is full, reading pauses and QEMU has to wait.
const EVENTS_MAX: usize = 256;

/// An asynchronous QMP event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QmpEvent {
    /// The guest has inflated or deflated its balloon.
    BalloonChange,
    /// The status of a migration has changed.
    Migration,
    /// The guest has reported a panic.
    Panic,
    /// The machine was reset, by the guest or by a command.
    Reset,
    /// The virtual CPUs have started.
    Resume,
    /// The machine has powered off.
    Shutdown {
        /// False if the host caused the shutdown, for example with a signal, or if the guest
        /// has panicked.
        guest: bool,
    },
    /// A SPICE client has authenticated one of its channels.
    SpiceInitialized,
    /// The virtual CPUs have stopped.
    Stop,
    /// A VNC client has authenticated.
    VncInitialized,
    /// Any other event, with its name.
    Other(String),
}

impl QmpEvent {
    fn parse(name: &str, data: &Value) -> Self {
        match name {
            "BALLOON_CHANGE" => Self::BalloonChange,
            "GUEST_PANICKED" => Self::Panic,
            "MIGRATION" => Self::Migration,
            "RESET" => Self::Reset,
            "RESUME" | "WAKEUP" => Self::Resume,
            "SHUTDOWN" => {
                Self::Shutdown { guest: data["guest"] == true && data["reason"] != "guest-panic" }
            }
            "SPICE_INITIALIZED" => Self::SpiceInitialized,
            "STOP" | "SUSPEND" => Self::Stop,
            "VNC_INITIALIZED" => Self::VncInitialized,
            _ => Self::Other(name.to_owned()),
        }
    }
}

type Reply = Result<Value, QmpError>;

struct Request {
    command: &'static str,
    arguments: Option<Value>,
    /// A file descriptor that is passed to QEMU with the command.
    file: Option<OwnedFd>,
    reply: oneshot::Sender<Reply>,
}

/// A connection to one QEMU. Clones share it, and it closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct QmpClient {
    /// Boxed, because even an empty channel allocates 32 slots.
    requests: mpsc::Sender<Box<Request>>,
    close_reason: Arc<OnceLock<QmpError>>,
    migration_completed: watch::Receiver<bool>,
}

impl QmpClient {
    /// Connects, reads the greeting and enters command mode. Events go to the returned receiver.
    /// While the receiver is full, no replies are read; once it is dropped, events are discarded.
    ///
    /// # Errors
    /// `Connect` if nobody listens, `TimedOut`, `Protocol` if the peer does not speak QMP, `Closed`
    /// if it hangs up, or `Refused` if it rejects command mode.
    pub async fn connect(
        path: &Path,
        timeout: Duration,
    ) -> Result<(Self, mpsc::Receiver<QmpEvent>), QmpError> {
        let what = "the greeting".to_owned();
        tokio::time::timeout(timeout, Self::handshake(path, timeout))
            .await
            .unwrap_or(Err(QmpError::TimedOut { what, timeout }))
    }

    async fn handshake(
        path: &Path,
        timeout: Duration,
    ) -> Result<(Self, mpsc::Receiver<QmpEvent>), QmpError> {
        let connect_error = |error: std::io::Error| QmpError::Connect {
            path: path.to_owned(),
            reason: error.to_string(),
        };
        let mut wire = JsonStream::new(UnixStream::connect(path).await.map_err(connect_error)?);
        let greeting = wire.next().await?;
        if greeting.get("QMP").is_none() {
            return Err(QmpError::Protocol { reason: "no greeting".into() });
        }
        let (request_sender, requests) = mpsc::channel(REQUESTS_MAX);
        let (events, event_receiver) = mpsc::channel(EVENTS_MAX);
        let ended = Arc::new(OnceLock::new());
        let migration_completed = watch::Sender::new(false);
        let client = Self {
            requests: request_sender,
            close_reason: Arc::clone(&ended),
            migration_completed: migration_completed.subscribe(),
        };
        let pending = BTreeMap::new();
        let task =
            ConnectionTask { wire, requests, events, migration_completed, pending, next_id: 1 };
        gantry_tasks::spawn_once(task.run(ended));
        client.execute(QmpCapabilities, None, timeout).await?;
        Ok((client, event_receiver))
    }

    /// Executes any command by its name, and returns the reply as JSON.
    ///
    /// # Errors
    /// `Refused` if QEMU replies with an error, `TimedOut`, or `Closed` or `Protocol` if the
    /// connection has ended.
    pub async fn execute_raw(
        &self,
        command: &'static str,
        arguments: Option<Value>,
        timeout: Duration,
    ) -> Reply {
        self.send(command, arguments, None, timeout).await
    }

    /// Executes a command. `file` is for the commands that take a descriptor.
    pub(crate) async fn execute<C: QmpCommand>(
        &self,
        command: C,
        file: Option<OwnedFd>,
        timeout: Duration,
    ) -> Result<C::Answer, QmpError> {
        let arguments = command.arguments();
        let reply = self.send(C::NAME, arguments, file, timeout).await?;
        C::parse(reply).map_err(|error| QmpError::Protocol {
            reason: format!("the answer to {}: {error}", C::NAME),
        })
    }

    async fn send(
        &self,
        command: &'static str,
        arguments: Option<Value>,
        file: Option<OwnedFd>,
        timeout: Duration,
    ) -> Reply {
        tracing::debug!(command, "qmp command");
        let (reply_sender, reply) = oneshot::channel();
        let request = Box::new(Request { command, arguments, file, reply: reply_sender });
        let exchange = async {
            self.requests.send(request).await.map_err(|_| self.close_error())?;
            reply.await.map_err(|_| self.close_error())?
        };
        let what = command.to_owned();
        let span = tracing::debug_span!(target: "gantry_trace", "qmp", name = command);
        tokio::time::timeout(timeout, tracing::Instrument::instrument(exchange, span))
            .await
            .unwrap_or(Err(QmpError::TimedOut { what, timeout }))
    }

    pub(crate) async fn query_run_state(&self, timeout: Duration) -> Result<RunState, QmpError> {
        Ok(self.execute(QueryStatus, None, timeout).await?.status)
    }

    /// Returns whether this connection has seen a migration complete, in either direction. The
    /// receiver changes with each later completion, but never for one that preceded a reply that
    /// has already arrived.
    pub(crate) fn watch_migration_completion(&self) -> watch::Receiver<bool> {
        let mut completed = self.migration_completed.clone();
        completed.mark_unchanged();
        completed
    }

    fn close_error(&self) -> QmpError {
        let task_gone = || QmpError::Closed { reason: "its task is gone".into() };
        self.close_reason.get().cloned().unwrap_or_else(task_gone)
    }
}

/// Sends and receives JSON lines on a socket.
struct JsonStream {
    socket: UnixStream,
    lines: LineBuffer,
}

impl JsonStream {
    fn new(socket: UnixStream) -> Self {
        Self { socket, lines: LineBuffer::default() }
    }

    /// Reads the next line. This is cancel-safe, because partial input stays in the buffer.
    async fn next(&mut self) -> Reply {
        loop {
            if let Some(line) = self.lines.next_line()? {
                return Ok(line);
            }
            let append = |bytes: &[u8]| self.lines.received.extend_from_slice(bytes);
            if !crate::read_chunk(&mut self.socket, append).await.map_err(closed_error)? {
                return Err(QmpError::Closed { reason: "qemu closed it".into() });
            }
        }
    }

    async fn send(&mut self, message: &Value, file: Option<OwnedFd>) -> Result<(), QmpError> {
        let line = format!("{message}\n");
        let mut rest = line.as_bytes();
        if let Some(file) = file {
            // The descriptor is attached to the first byte that the socket accepts.
            let socket = self.socket.as_raw_fd();
            let send = || {
                let files = [file.as_raw_fd()];
                let files = [ControlMessage::ScmRights(&files)];
                let text = [IoSlice::new(rest)];
                Ok(sendmsg::<()>(socket, &text, &files, MsgFlags::empty(), None)?)
            };
            let n_sent =
                self.socket.async_io(Interest::WRITABLE, send).await.map_err(closed_error)?;
            rest = &rest[n_sent..];
        }
        self.socket.write_all(rest).await.map_err(closed_error)
    }
}

/// Splits a byte stream into JSON lines.
#[derive(Default)]
struct LineBuffer {
    received: Vec<u8>,
    /// The length of the prefix of `received` that is known to contain no newline.
    searched: usize,
}

impl LineBuffer {
    fn next_line(&mut self) -> Result<Option<Value>, QmpError> {
        loop {
            let end = self.received[self.searched..].iter().position(|byte| *byte == b'\n');
            let Some(end) = end.map(|end| self.searched + end) else {
                self.searched = self.received.len();
                if self.searched > LINE_BYTES_MAX {
                    let reason = format!("a line of more than {LINE_BYTES_MAX} bytes");
                    return Err(QmpError::Protocol { reason });
                }
                return Ok(None);
            };
            let line: Vec<u8> = self.received.drain(..=end).collect();
            self.searched = 0;
            if self.received.is_empty() {
                self.received = Vec::new();
            }
            if line.iter().all(u8::is_ascii_whitespace) {
                continue;
            }
            return match serde_json::from_slice(&line) {
                Ok(value @ Value::Object(_)) => Ok(Some(value)),
                Ok(_) => {
                    Err(QmpError::Protocol { reason: "a line that is not a JSON object".into() })
                }
                Err(error) => Err(QmpError::Protocol { reason: error.to_string() }),
            };
        }
    }
}

fn closed_error(error: std::io::Error) -> QmpError {
    QmpError::Closed { reason: error.to_string() }
}

/// The task that owns a connection.
struct ConnectionTask {
    wire: JsonStream,
    requests: mpsc::Receiver<Box<Request>>,
    events: mpsc::Sender<QmpEvent>,
    /// Not part of `events`, which may be handled after later replies.
    migration_completed: watch::Sender<bool>,
    pending: BTreeMap<u64, oneshot::Sender<Reply>>,
    next_id: u64,
}

impl ConnectionTask {
    async fn run(mut self, ended: Arc<OnceLock<QmpError>>) {
        let reason = loop {
            let step = tokio::select! {
                biased;
                line = self.wire.next() => match line {
                    Ok(line) => self.handle_line(line).await,
                    Err(error) => Err(error),
                },
                request = self.requests.recv() => match request {
                    Some(request) => Box::pin(self.send_request(*request)).await,
                    None => Err(QmpError::Closed { reason: "nobody uses it any more".into() }),
                },
            };
            if let Err(error) = step {
                break error;
            }
        };
        // Set this before the requests are dropped, because their callers then read it.
        ended.get_or_init(|| reason.clone());
        for (_, reply_sender) in std::mem::take(&mut self.pending) {
            let _caller_gone = reply_sender.send(Err(reason.clone()));
        }
    }

    async fn send_request(&mut self, request: Request) -> Result<(), QmpError> {
        let id = self.next_id;
        self.next_id += 1;
        let mut message = json!({ "execute": request.command, "id": id });
        if let Some(arguments) = request.arguments {
            message["arguments"] = arguments;
        }
        // Abandoned requests would otherwise pile up if QEMU never answers.
        self.pending.retain(|_, reply_sender| !reply_sender.is_closed());
        self.pending.insert(id, request.reply);
        self.wire.send(&message, request.file).await
    }

    async fn handle_line(&mut self, mut line: Value) -> Result<(), QmpError> {
        if let Some(name) = line.get("event").and_then(Value::as_str) {
            let event = QmpEvent::parse(name, &line["data"]);
            if event == QmpEvent::Migration && line["data"]["status"] == "completed" {
                self.migration_completed.send_replace(true);
            }
            let _nobody_listens = self.events.send(event).await;
            return Ok(());
        }
        let id = line.get("id").and_then(Value::as_u64);
        let reply = if line.get("return").is_some() {
            Ok(line["return"].take())
        } else if let Some(error) = line.get("error") {
            Err(parse_error_reply(error))
        } else {
            // Neither an event nor a reply, so it must come from a newer QEMU.
            return Ok(());
        };
        match (id.and_then(|id| self.pending.remove(&id)), reply) {
            (Some(reply_sender), reply) => {
                let _caller_gone = reply_sender.send(reply);
                Ok(())
            }
            // QEMU replies without an id if it could not parse the request.
            (None, Err(error)) if id.is_none() => Err(error),
            // The caller has stopped waiting for this reply.
            (None, _) => Ok(()),
        }
    }
}

fn parse_error_reply(error: &Value) -> QmpError {
    let text =
        |field: &str| error.get(field).and_then(Value::as_str).unwrap_or("(nothing)").to_owned();
    QmpError::Refused { class: text("class"), description: text("desc") }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
